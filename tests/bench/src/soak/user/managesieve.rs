//! A ManageSieve client that replaces the active script.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mailrook_tests::client::{Conn, quoted, wire_error};
use rand::RngExt;

use super::User;
use crate::soak::{MANAGESIEVE_PORT, ensure};

impl User<'_> {
    pub(super) fn edit_script(&mut self) -> io::Result<()> {
        // It runs at every delivery, and never matches.
        let serial: u64 = self.random.random();
        let script = format!("if header :contains \"subject\" \"offer {serial}\" {{ discard; }}");
        let login = BASE64.encode(format!("\0{}\0{}", self.account.user, self.account.password));
        let mut conn = Conn::connect(MANAGESIEVE_PORT)?;
        response(&mut conn)?;
        let mut command = |line: &str| -> io::Result<String> {
            conn.send(format!("{line}\r\n").as_bytes())?;
            response(&mut conn)
        };
        command(&format!("AUTHENTICATE \"PLAIN\" \"{login}\""))?;
        command(&format!("PUTSCRIPT \"rules\" {}", quoted(&script)))?;
        command("SETACTIVE \"rules\"")?;
        let stored = command("GETSCRIPT \"rules\"")?;
        ensure(stored.contains(&script), format!("stale script: {stored}"))?;
        command("LOGOUT").map(drop)
    }
}

/// Reads the lines before an OK.
fn response(conn: &mut Conn) -> io::Result<String> {
    let mut text = String::new();
    loop {
        let line = String::from_utf8_lossy(&conn.line()?).into_owned();
        match line.split(' ').next() {
            Some("OK") => return Ok(text),
            Some("NO" | "BYE") => return Err(wire_error(line.as_str())),
            _ => text += &line,
        }
    }
}
