//! SMTP and LMTP client that pipelines the envelope as MTAs do.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::{Conn, wire_error};

/// Reply with its code and the text of its lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SmtpReply {
    /// Code of three digits.
    pub code: u16,
    /// Text of each line, without code and separator.
    pub lines: Vec<String>,
}

impl SmtpReply {
    /// True if the server accepted the command: 2yz.
    pub fn is_positive(&self) -> bool {
        (200..300).contains(&self.code)
    }

    /// Returns the reply if it has this code, else an error that quotes it.
    pub fn expect(self, code: u16) -> io::Result<Self> {
        if self.code == code {
            Ok(self)
        } else {
            Err(wire_error(format!(
                "expected {code}, server said {} {}",
                self.code,
                self.lines.join(" / ")
            )))
        }
    }
}

/// A client session of SMTP or LMTP.
pub struct Smtp {
    /// The connection, for input and output that the methods do not cover.
    pub conn: Conn,
    /// Keywords of the EHLO or LHLO reply, one per line.
    pub capabilities: Vec<String>,
}

/// Formats a message for DATA: CRLF line ends, doubled leading dots, and the final `<CRLF>.<CRLF>`
/// (RFC 5321 §4.5.2).
pub fn dot_stuffed(message: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(message.len() + message.len() / 64 + 5);
    let mut at_line_start = true;
    for &byte in message {
        if at_line_start && byte == b'.' {
            out.push(b'.');
        }
        out.push(byte);
        at_line_start = byte == b'\n';
    }
    if !out.ends_with(b"\r\n") {
        out.extend_from_slice(b"\r\n");
    }
    out.extend_from_slice(b".\r\n");
    out
}

impl Smtp {
    /// Connects, reads the greeting and says EHLO.
    pub fn connect(port: u16) -> io::Result<Self> {
        Self::open(Ipv4Addr::LOCALHOST, port, "EHLO client.example.test")
    }

    /// Connects, reads the greeting and says LHLO.
    pub fn connect_lmtp(port: u16) -> io::Result<Self> {
        Self::open(Ipv4Addr::LOCALHOST, port, "LHLO client.example.test")
    }

    /// Connects to another host of the network, as another mail system.
    pub fn connect_to(address: SocketAddr) -> io::Result<Self> {
        Self::greet(Conn::connect_to(address)?, "EHLO client.example.test")
    }

    /// Connects from another loopback address.
    pub fn connect_from(source: Ipv4Addr, port: u16) -> io::Result<Self> {
        Self::open(source, port, "EHLO client.example.test")
    }

    /// Connects and logs in, as a user who submits mail.
    pub fn login(port: u16, user: &str, password: &str) -> io::Result<Self> {
        let mut smtp = Self::connect(port)?;
        let response = BASE64.encode(format!("\0{user}\0{password}"));
        smtp.command(&format!("AUTH PLAIN {response}"))?.expect(235)?;
        Ok(smtp)
    }

    fn open(source: Ipv4Addr, port: u16, hello: &str) -> io::Result<Self> {
        Self::greet(Conn::connect_from(source, port)?, hello)
    }

    fn greet(conn: Conn, hello: &str) -> io::Result<Self> {
        let mut smtp = Self { conn, capabilities: Vec::new() };
        smtp.reply()?.expect(220)?;
        smtp.capabilities = smtp.command(hello)?.expect(250)?.lines;
        Ok(smtp)
    }

    /// Reads one reply with all its lines.
    pub fn reply(&mut self) -> io::Result<SmtpReply> {
        let mut lines = Vec::new();
        loop {
            let line = self.conn.line()?;
            let text = String::from_utf8_lossy(&line).into_owned();
            let code: u16 = text
                .get(..3)
                .and_then(|c| c.parse().ok())
                .ok_or_else(|| wire_error(format!("no reply code: {text}")))?;
            lines.push(text.get(4..).unwrap_or("").to_owned());
            match line.get(3) {
                Some(b'-') => {}
                Some(b' ') | None => return Ok(SmtpReply { code, lines }),
                Some(_) => {
                    return Err(wire_error(format!(
                        "neither space nor dash after the code: {text}"
                    )));
                }
            }
        }
    }

    /// Sends one command and reads its reply.
    pub fn command(&mut self, line: &str) -> io::Result<SmtpReply> {
        self.conn.send(format!("{line}\r\n").as_bytes())?;
        self.reply()
    }

    /// Sends one message to one or more recipients by SMTP, the envelope in one write. `stuffed`
    /// comes from [`dot_stuffed`]. The error quotes the refusal.
    pub fn send_stuffed(
        &mut self,
        from: &str,
        recipients: &[&str],
        stuffed: &[u8],
    ) -> io::Result<SmtpReply> {
        self.envelope(from, recipients)?;
        self.conn.send(stuffed)?;
        self.reply()?.expect(250)
    }

    /// Sends one message by LMTP: returns a reply for each recipient (RFC 2033 §4.2).
    pub fn lmtp_stuffed(
        &mut self,
        from: &str,
        recipients: &[&str],
        stuffed: &[u8],
    ) -> io::Result<Vec<SmtpReply>> {
        self.lmtp_begin(from, recipients, stuffed)?;
        recipients.iter().map(|_| self.reply()).collect()
    }

    /// Sends one message by LMTP without reading the recipients' replies: [`Smtp::reply`] returns
    /// them one by one.
    pub fn lmtp_begin(
        &mut self,
        from: &str,
        recipients: &[&str],
        stuffed: &[u8],
    ) -> io::Result<()> {
        self.envelope(from, recipients)?;
        self.conn.send(stuffed)
    }

    fn envelope(&mut self, from: &str, recipients: &[&str]) -> io::Result<()> {
        let mut lines = format!("MAIL FROM:<{from}>\r\n");
        for recipient in recipients {
            lines.push_str(&format!("RCPT TO:<{recipient}>\r\n"));
        }
        lines.push_str("DATA\r\n");
        self.conn.send(lines.as_bytes())?;
        self.reply()?.expect(250)?;
        for _ in recipients {
            self.reply()?.expect(250)?;
        }
        self.reply()?.expect(354)?;
        Ok(())
    }

    /// Ends the session with QUIT.
    pub fn quit(mut self) -> io::Result<()> {
        self.command("QUIT")?.expect(221)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dot_stuffing_doubles_only_leading_dots() {
        assert_eq!(dot_stuffed(b".a\r\nb.c\r\n..d"), b"..a\r\nb.c\r\n...d\r\n.\r\n");
        assert_eq!(dot_stuffed(b""), b"\r\n.\r\n");
    }
}
