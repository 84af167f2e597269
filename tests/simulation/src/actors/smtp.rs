//! Mail from remote servers, and submission.

use std::io;

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use mailrook_tests::client::{Smtp, dot_stuffed};

use super::{Turn, connect_tls, not_applicable};
use crate::{
    checker::{Account, DOMAIN, Filing, Place, REVOCATION_DELAY, Rule, Sending},
    mail,
    world::internet::CORRESPONDENT,
};

/// Script of the first accounts, on sites that use Sieve.
pub const SIEVE_SCRIPT: &str = r#"require ["fileinto", "mailbox"];
if exists "X-Project" { fileinto :create "Projects"; }"#;

/// Delivers to the account.
pub fn deliver(turn: &mut Turn) -> io::Result<String> {
    deliver_to(turn, &turn.address())
}

/// Delivers to the catch-all.
pub fn deliver_to_unknown(turn: &mut Turn) -> io::Result<String> {
    if !turn.world.plan.has_catch_all {
        return Err(not_applicable());
    }
    turn.account = 0;
    deliver_to(turn, &format!("nobody@{DOMAIN}"))
}

fn deliver_to(turn: &mut Turn, recipient: &str) -> io::Result<String> {
    let mut smtp = Smtp::connect(25)?;
    smtp.command(&format!("MAIL FROM:<{CORRESPONDENT}>"))?.expect(250)?;
    let reply = smtp.command(&format!("RCPT TO:<{recipient}>"))?;
    let mut ledger = turn.world.ledger();
    if reply.code >= 500 && ledger.existing_accounts().contains(&turn.account) {
        ledger.violate(Rule::AddressesAreNotRejected, format!("{recipient} gets {reply:?}"));
    }
    reply.expect(250)?;
    let id = ledger.new_message(turn.account);
    ledger.messages[id.0].is_delivered = true;
    let time = turn.began.saturating_sub(REVOCATION_DELAY);
    let forwarding = &ledger.accounts[turn.account].is_forwarding;
    let is_off = forwarding.is_since(false, time, &ledger.history, turn.moment);
    ledger.messages[id.0].unforwarded_at =
        is_off.then(|| forwarding.requested().filter(|it| *it).count());
    drop(ledger);
    let is_filed = turn.world.plan.has_sieve && turn.account == 0 && turn.chance.percent(40);
    let (folder, field) = if is_filed { ("Projects", "X-Project: yes\r\n") } else { ("INBOX", "") };
    let message = mail::compose(id, CORRESPONDENT, recipient, field);
    let place = Place::Folder(Filing { folder, is_flagged: false });
    let description = turn.place(&[(id, place)], || send_data(&mut smtp, &message))?;
    let ledger = turn.world.ledger();
    let Account { is_forwarding, is_disabled, .. } = &ledger.accounts[turn.account];
    let is_forwarded = is_forwarding.is_since(true, time, &ledger.history, turn.moment)
        && is_disabled.is_since(false, time, &ledger.history, turn.moment)
        && !ledger.history.has_forked();
    drop(ledger);
    if is_forwarded {
        turn.change(|ledger| &mut ledger.messages[id.0].sending, Sending::Submitted, || Ok(()))?;
    }
    let _ = smtp.quit();
    Ok(description)
}

/// Sends a message to the remote correspondent.
pub fn submit(turn: &mut Turn) -> io::Result<String> {
    let address = turn.address();
    let mut smtp = Smtp { conn: connect_tls(465)?, capabilities: Vec::new() };
    smtp.reply()?.expect(220)?;
    smtp.command("EHLO client.example.test")?.expect(250)?;
    let credentials = BASE64.encode(format!("\0{address}\0{}", turn.password()));
    turn.logged_in(smtp.command(&format!("AUTH PLAIN {credentials}"))?.expect(235))?;
    smtp.command(&format!("MAIL FROM:<{address}>"))?.expect(250)?;
    smtp.command(&format!("RCPT TO:<{CORRESPONDENT}>"))?.expect(250)?;
    let id = turn.world.ledger().new_message(turn.account);
    let message = mail::compose(id, &address, CORRESPONDENT, "");
    let send = || send_data(&mut smtp, &message);
    turn.change(|ledger| &mut ledger.messages[id.0].sending, Sending::Submitted, send)?;
    Ok(id.to_string())
}

fn send_data(smtp: &mut Smtp, message: &str) -> io::Result<()> {
    smtp.command("DATA")?.expect(354)?;
    smtp.conn.send(&dot_stuffed(message.as_bytes()))?;
    smtp.reply()?.expect(250).map(drop)
}
