//! POP3: a login and RETR of every message, by one client and by four, each with its own maildrop.
//!
//! POP3 clients download a message once, so the server is restarted before each measurement.

use std::io;

use mailrook_tests::client::{Pop3, wire_error};
use mailrook_tests::harness::in_parallel;

use super::{amount, append_all, mail_of};
use crate::sample::{Better, Meter, Metric, Sample};
use crate::system::System;

pub(super) const CLIENTS: usize = 4;
const OCTETS: usize = 50_000_000;
const ONE: Metric = Metric {
    name: "POP3 RETR, one client",
    unit: "MB/s",
    better: Better::Higher,
    target: Some(1.5),
};
const FOUR: Metric = Metric {
    name: "POP3 RETR, four clients",
    unit: "MB/s",
    better: Better::Higher,
    target: Some(1.5),
};

/// Implements [`super::Load::prepare`].
pub fn prepare(system: &mut System, quick: bool) -> io::Result<()> {
    in_parallel(CLIENTS, |client| {
        let mut imap = system.imap(client)?;
        append_all(&mut imap, "INBOX", &mail_of(client as u64, amount(OCTETS, quick)))?;
        // Neither server then sets the flag at RETR, whatever its settings and in every round.
        imap.ok("SELECT INBOX")?;
        imap.ok("STORE 1:* +FLAGS.SILENT (\\Seen)")?;
        imap.logout()
    })?;
    Ok(())
}

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    let mut samples = Vec::new();
    for (clients, metric) in [(1, ONE), (CLIENTS, FOUR)] {
        system.restart()?;
        // A restart also empties the cache of passwords, whose hashing is not part of this load.
        for client in 0..clients {
            system.imap(client)?.logout()?;
        }
        let meter = Meter::start(system);
        let octets = in_parallel(clients, |client| retrieve_all(system, client))?;
        let reading = meter.stop();
        if octets.iter().any(|o| *o < amount(OCTETS, quick) as u64) {
            return Err(wire_error("less came than was stored"));
        }
        let megabytes = octets.iter().sum::<u64>() as f64 / 1e6;
        samples.push(reading.sample(
            metric,
            megabytes / reading.elapsed.as_secs_f64(),
            megabytes as usize,
        ));
    }
    Ok(samples)
}

fn retrieve_all(system: &System, client: usize) -> io::Result<u64> {
    let account = system.account(client);
    let mut pop3 = Pop3::login(system.ports().pop3, &account.user, &account.password)?;
    let (count, _) = pop3.stat()?;
    let mut octets = 0;
    for number in 1..=count {
        pop3.conn.send(format!("RETR {number}\r\n").as_bytes())?;
        pop3.status()?;
        octets += pop3.conn.skip_to_dot()?;
    }
    pop3.quit()?;
    Ok(octets)
}
