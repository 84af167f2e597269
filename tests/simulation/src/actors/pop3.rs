//! POP3 clients.

use std::io;

use mailrook_tests::client::Pop3;

use super::{Turn, connect_tls, not_applicable};
use crate::{
    checker::Place,
    mail::{self, MessageId},
};

/// Logs in, has the checker judge each UIDL, and returns the messages by number.
fn open(turn: &Turn) -> io::Result<(Pop3, Vec<(u32, MessageId)>)> {
    let mut pop3 = Pop3 { conn: connect_tls(995)? };
    pop3.status()?;
    pop3.command(&format!("USER {}", turn.address()))?;
    turn.logged_in(pop3.command(&format!("PASS {}", turn.password())))?;
    let mut messages = Vec::new();
    for (number, uidl) in pop3.uidl()? {
        let header = pop3.lines(&format!("TOP {number} 0"))?.join(&b'\n');
        if let Some(id) = mail::identify(&String::from_utf8_lossy(&header)) {
            turn.world.ledger().check_name(turn.account, format!("UIDL {uidl}"), id);
            messages.push((number, id));
        }
    }
    Ok((pop3, messages))
}

/// Reads the headers of INBOX.
pub fn read(turn: &mut Turn) -> io::Result<String> {
    let (pop3, messages) = open(turn)?;
    pop3.quit()?;
    Ok(format!("{} messages", messages.len()))
}

/// Deletes a message.
pub fn delete(turn: &mut Turn) -> io::Result<String> {
    let (mut pop3, messages) = open(turn)?;
    let chosen = turn
        .chance
        .pick(&messages)
        .and_then(|&(number, id)| Some((number, id, turn.world.ledger().certain_place(id)?)));
    let Some((number, id, Place::Folder(filing))) = chosen else {
        return pop3.quit().and(Err(not_applicable()));
    };
    pop3.command(&format!("DELE {number}"))?;
    turn.place(&[(id, Place::Kept(filing))], || pop3.quit())
}
