//! APPEND of real mail, twenty sessions, each into its own mailbox.

use std::io;
use std::path::Path;

use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::in_parallel;

use super::{COUNT_SEED, amount};
use crate::callgrind::{Callgrind, Count};
use crate::sample::{Meter, Metric, Sample};
use crate::system::System;

pub(super) const SESSIONS: usize = 20;
const RATE: Metric = Metric::rate("APPEND, 20 sessions, real sizes", "messages/s").target(2.0);
const OCTETS: Metric = Metric::rate("APPEND, the same in MB", "MB/s");

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let count = amount(4_000, quick);
    let mut corpus = Corpus::new(round);
    let messages: Vec<_> = (0..count).map(|_| corpus.message()).collect();
    let octets: usize = messages.iter().map(|m| m.bytes.len()).sum();
    let sessions: Vec<_> = (0..SESSIONS)
        .map(|n| Ok(std::sync::Mutex::new(system.imap(n)?)))
        .collect::<io::Result<_>>()?;
    let meter = Meter::start(system);
    in_parallel(SESSIONS, |session| {
        let mut imap = sessions[session].lock().map_err(|_| io::Error::other("poisoned"))?;
        for message in messages.iter().skip(session).step_by(SESSIONS) {
            imap.append("INBOX", "", &message.bytes)?;
        }
        Ok(())
    })?;
    let reading = meter.stop();
    let rate = reading.rate(RATE, count);
    Ok(vec![
        rate,
        reading.sample(
            OCTETS,
            octets as f64 / 1e6 / reading.elapsed.as_secs_f64(),
            octets / 1_000_000,
        ),
    ])
}

/// Implements [`super::CountedLoad::count`].
pub(super) fn count(system: &mut System, quick: bool, profile: &Path) -> io::Result<Count> {
    let callgrind = Callgrind::restart(system)?;
    let mut sessions: Vec<_> = (0..SESSIONS).map(|n| system.imap(n)).collect::<io::Result<_>>()?;
    let mut corpus = Corpus::new(COUNT_SEED);
    callgrind.count(amount(600, quick), profile, |step| {
        sessions[step % SESSIONS].append("INBOX", "", &corpus.message().bytes)?;
        Ok(1)
    })
}
