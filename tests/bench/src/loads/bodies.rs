//! FETCH BODY.PEEK[] of a whole mailbox of real mail, 98 MB, by one client and by eight at once.
//!
//! The first row reads the mailbox once after a restart. The others read it repeatedly, and so also
//! measure a server's cache of bodies.

use std::io;

use mailrook_tests::client::wire_error;
use mailrook_tests::harness::in_parallel;

use super::{amount, append_all, mail_of};
use crate::sample::{Better, Meter, Metric, Sample};
use crate::system::System;

/// Octets in the mailbox, the same as for earlier results that this load is compared with.
const OCTETS: usize = 98_000_000;
/// Repetitions, as a single fetch takes a seventh of a second.
const REPEATS: usize = 4;
const FIRST: Metric = Metric {
    name: "FETCH BODY.PEEK[], 98 MB, one client, first read",
    unit: "MB/s",
    better: Better::Higher,
    target: Some(2.0),
};
const ONE: Metric = Metric {
    name: "FETCH BODY.PEEK[], 98 MB, one client",
    unit: "MB/s",
    better: Better::Higher,
    target: Some(2.0),
};
const EIGHT: Metric = Metric {
    name: "FETCH BODY.PEEK[], 98 MB, eight clients",
    unit: "MB/s",
    better: Better::Higher,
    target: Some(2.0),
};

/// Implements [`super::Load::prepare`].
pub fn prepare(system: &mut System, quick: bool) -> io::Result<()> {
    append_all(
        &mut system.imap(0)?,
        "INBOX",
        &mail_of(98, amount(OCTETS, quick), 4_000_000),
    )
}

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    system.restart()?;
    let mut samples = Vec::new();
    for (clients, repeats, metric) in [(1, 1, FIRST), (1, REPEATS, ONE), (8, REPEATS, EIGHT)] {
        let least = (amount(OCTETS, quick) * repeats) as u64;
        let sessions: Vec<_> = (0..clients)
            .map(|_| {
                let mut imap = system.imap(0)?;
                imap.ok("EXAMINE INBOX")?;
                Ok(std::sync::Mutex::new(imap))
            })
            .collect::<io::Result<_>>()?;
        let meter = Meter::start(system);
        let octets = in_parallel(clients, |client| {
            let mut imap = sessions[client]
                .lock()
                .map_err(|_| io::Error::other("poisoned"))?;
            let mut octets = 0;
            for _ in 0..repeats {
                octets += imap.fetch_discarding("UID FETCH 1:* (UID BODY.PEEK[])")?.1;
            }
            if octets < least {
                Err(wire_error(format!("{octets} of {least} octets")))
            } else {
                Ok(octets)
            }
        })?;
        let reading = meter.stop();
        let megabytes = octets.iter().sum::<u64>() as f64 / 1e6;
        samples.push(reading.sample(
            metric,
            megabytes / reading.elapsed.as_secs_f64(),
            megabytes as usize,
        ));
    }
    Ok(samples)
}
