//! SELECT and FETCH 1:* (UID FLAGS) on a mailbox of 100,000 messages.
//!
//! Cold is the first command after the server was restarted; warm is the median of the following
//! ones.

use std::io;

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::in_parallel;

use super::{amount, append_all};
use crate::sample::{Better, Metric, Sample, Stopwatch};
use crate::system::System;

const MESSAGES: usize = 100_000;
const WRITERS: usize = 4;
const REPEATS: usize = 7;
const SELECT_COLD: Metric = Metric {
    name: "SELECT, 100,000 messages, cold",
    unit: "ms",
    better: Better::Lower,
    target: Some(1.2),
};
const SELECT_WARM: Metric = Metric {
    name: "SELECT, 100,000 messages, warm",
    unit: "ms",
    better: Better::Lower,
    target: Some(1.2),
};
const FETCH_COLD: Metric = Metric {
    name: "FETCH 1:* (UID FLAGS), 100,000, cold",
    unit: "ms",
    better: Better::Lower,
    target: None,
};
const FETCH_WARM: Metric = Metric {
    name: "FETCH 1:* (UID FLAGS), 100,000",
    unit: "ms",
    better: Better::Lower,
    target: Some(3.0),
};
const ENVELOPES: Metric = Metric {
    name: "FETCH 1:10000 (UID FLAGS ENVELOPE)",
    unit: "ms",
    better: Better::Lower,
    target: Some(4.0),
};

/// Implements [`super::Load::prepare`].
pub fn prepare(system: &mut System, quick: bool) -> io::Result<()> {
    let each = amount(MESSAGES, quick) / WRITERS;
    in_parallel(WRITERS, |writer| {
        let mut corpus = Corpus::new(writer as u64);
        let messages: Vec<_> = (0..each).map(|_| corpus.tiny()).collect();
        append_all(&mut system.imap(0)?, "INBOX", &messages)
    })?;
    // One command, so that the server builds its caches.
    let mut imap = system.imap(0)?;
    imap.ok("SELECT INBOX")?;
    imap.ok("FETCH 1:* (UID FLAGS ENVELOPE)")?;
    imap.ok("STORE 1:1000 +FLAGS (\\Seen)")?;
    imap.logout()
}

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    let count = amount(MESSAGES, quick) / WRITERS * WRITERS;
    system.restart()?;
    let mut imap = system.imap(0)?;
    let stopwatch = Stopwatch::new(system);
    let timed = |imap: &mut Imap, metric, command: &str, expected: usize| {
        let (fetched, sample) = stopwatch.time(metric, || count_fetches(imap, command))?;
        if fetched != expected {
            return Err(wire_error(format!("{command}: {fetched} of {expected} lines")));
        }
        Ok(sample)
    };
    let select_cold = timed(&mut imap, SELECT_COLD, "SELECT INBOX", 0)?;
    let fetch_cold = timed(&mut imap, FETCH_COLD, "FETCH 1:* (UID FLAGS)", count)?;
    let (mut select, mut fetch) = (Vec::new(), Vec::new());
    for _ in 0..REPEATS {
        imap.ok("CLOSE")?;
        select.push(timed(&mut imap, SELECT_WARM, "SELECT INBOX", 0)?);
        fetch.push(timed(&mut imap, FETCH_WARM, "FETCH 1:* (UID FLAGS)", count)?);
    }
    let envelopes = timed(&mut imap, ENVELOPES, "FETCH 1:10000 (UID FLAGS ENVELOPE)", 10_000)?;
    Ok(vec![
        select_cold,
        Sample::median_of(select),
        fetch_cold,
        Sample::median_of(fetch),
        envelopes,
    ])
}

/// Runs a command, and counts its FETCH responses as they arrive.
fn count_fetches(imap: &mut Imap, command: &str) -> io::Result<usize> {
    let mut count = 0;
    imap.for_each_line(command, |line| {
        count += usize::from(line.windows(7).take(16).any(|w| w == b" FETCH "));
    })?;
    Ok(count)
}
