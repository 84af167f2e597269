//! A user who asks little of the server.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use super::{Check, Site, status_item};
use crate::client::{Imap, Smtp, dot_stuffed, set_patience};
use crate::harness::Account;

/// Pause between two looks for a message that Postfix has accepted but not yet delivered.
const POLL_PAUSE: Duration = Duration::from_millis(20);

/// Logs in, and returns checks for NOOP, a small APPEND, and incoming mail until it is
/// readable.
pub fn quiet_user<'a>(site: &'a Site, account: &'a Account) -> io::Result<[Check<'a>; 3]> {
    let mut imap = site.imap(account)?;
    imap.ok("CREATE Quiet")?;
    let mut received = status_item(&mut imap, "INBOX", "MESSAGES")?;
    let append = |imap: &mut Imap| imap.append("Quiet", "", &small_message()).map(drop);
    Ok([
        in_session(site, account, |imap| imap.ok("NOOP").map(drop))?,
        in_session(site, account, append)?,
        in_session(site, account, move |imap| receive(site, account, imap, &mut received))?,
    ])
}

/// Runs `command` in one session, which is replaced after a failure.
fn in_session<'a>(
    site: &'a Site,
    account: &'a Account,
    mut command: impl FnMut(&mut Imap) -> io::Result<()> + Send + 'a,
) -> io::Result<Check<'a>> {
    let open = move || -> io::Result<Imap> {
        let mut imap = site.imap(account)?;
        // Without a selected mailbox, NOOP does not reach the store.
        imap.ok("SELECT Quiet")?;
        Ok(imap)
    };
    let mut session = Some(open()?);
    Ok(Box::new(move || {
        let mut imap = session.take().map_or_else(open, Ok)?;
        command(&mut imap)?;
        session = Some(imap);
        Ok(())
    }))
}

fn receive(
    site: &Site,
    account: &Account,
    imap: &mut Imap,
    received: &mut usize,
) -> io::Result<()> {
    let deadline = Instant::now() + site.timeout;
    set_patience(site.timeout);
    let mut smtp = Smtp::connect_from(site.quiet_sender, site.ports.smtp)?;
    let message = dot_stuffed(&small_message());
    smtp.send_stuffed("friend@remote.test", &[&account.user], &message)?;
    *received += 1;
    smtp.quit()?;
    while status_item(imap, "INBOX", "MESSAGES")? < *received {
        if Instant::now() > deadline {
            return Err(io::Error::other("accepted mail did not arrive"));
        }
        thread::sleep(POLL_PAUSE);
    }
    Ok(())
}

/// A unique message of about 200 bytes.
pub(super) fn small_message() -> Vec<u8> {
    let id: u64 = rand::random();
    format!(
        "From: friend@remote.test\r\nTo: user@example.test\r\nDate: Thu, 1 Jan 2026 00:00:00 +0000\r\n\
         Message-ID: <{id}@remote.test>\r\nSubject: note {id}\r\n\r\nSee you at noon.\r\n"
    )
    .into_bytes()
}
