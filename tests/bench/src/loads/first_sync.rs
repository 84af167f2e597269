//! A new client's first sync over a slow link, from a cold page cache.
//!
//! The client lists the mailbox, and then pipelines one FETCH per message, as mbsync does. In a
//! cluster, it connects to a follower.

use std::io;
use std::time::Duration;

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::cluster::delayed_port;

use super::{LIST_MESSAGES, amount, bodies};
use crate::leaders::Role;
use crate::sample::{Meter, Metric, Sample};
use crate::storage::evict;
use crate::system::System;

const ROUND_TRIP: Duration = Duration::from_millis(30);
const SYNC: Metric =
    Metric::rate("first sync of 98 MB at 30 ms, cold page cache", "messages/s").target(1.5);

/// Implements [`super::Load::run`], on the mailbox of [`bodies::prepare`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    system.restart()?;
    system.at_role(Role::Follower, |system| {
        evict(&system.mail_folder())?;
        let (port, account) = (delayed_port(system.imap_port(0), ROUND_TRIP)?, system.account(0));
        let mut imap = Imap::login(port, &account.user, &account.password)?;
        let meter = Meter::start(system);
        imap.list()?;
        let messages = imap.ok("SELECT INBOX")?.exists().unwrap_or(0) as usize;
        imap.fetch_discarding(LIST_MESSAGES)?;
        let octets = fetch_pipelined(&mut imap, messages)?;
        let sample = meter.stop().rate(SYNC, messages);
        if octets < amount(bodies::OCTETS, quick) {
            return Err(wire_error(format!("only {octets} octets were fetched")));
        }
        imap.logout()?;
        Ok(vec![sample])
    })
}

/// Returns the octets of all untagged responses. Commands may complete in any order.
fn fetch_pipelined(imap: &mut Imap, messages: usize) -> io::Result<usize> {
    let commands: Vec<_> =
        (1..=messages).map(|uid| format!("f{uid} UID FETCH {uid} (BODY.PEEK[])\r\n")).collect();
    // The relay buffers them all, so this cannot block on unread responses.
    imap.conn.send(commands.concat().as_bytes())?;
    let (mut completed, mut octets) = (0, 0);
    while completed < messages {
        let response = imap.response()?;
        if response.starts_with(b"* ") {
            octets += response.len();
        } else if response.split(|&byte| byte == b' ').nth(1) == Some(b"OK") {
            completed += 1;
        } else {
            return Err(wire_error(String::from_utf8_lossy(&response)));
        }
    }
    Ok(octets)
}
