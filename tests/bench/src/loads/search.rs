//! SEARCH TEXT and BODY over 10,000 realistic messages, for a word in none of them and for one in
//! ten.

use std::io;

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::corpus::{Corpus, Message};

use super::{amount, append_all};
use crate::sample::{Better, Metric, Sample, Stopwatch};
use crate::system::System;
use crate::xapian;

const MESSAGES: usize = 10_000;
/// Largest message: a few of a megabyte would decide the result alone.
const BYTES_MAX: usize = 200_000;
const PRESENT: usize = 10;
const WARM_UP: &str = "UID SEARCH TEXT xylographer";
const TEXT_ABSENT: Metric = Metric {
    name: "SEARCH TEXT, absent word, 10,000 messages",
    unit: "ms",
    better: Better::Lower,
    target: None,
};
const TEXT_PRESENT: Metric = Metric {
    name: "SEARCH TEXT, present word, 10,000 messages",
    unit: "ms",
    better: Better::Lower,
    target: None,
};
const BODY_ABSENT: Metric = Metric {
    name: "SEARCH BODY, absent word, 10,000 messages",
    unit: "ms",
    better: Better::Lower,
    target: None,
};
const BODY_PRESENT: Metric = Metric {
    name: "SEARCH BODY, present word, 10,000 messages",
    unit: "ms",
    better: Better::Lower,
    target: None,
};

/// Implements [`super::Load::prepare`].
pub fn prepare(system: &mut System, quick: bool) -> io::Result<()> {
    let mut corpus = Corpus::new(10);
    let mut messages: Vec<_> =
        (0..amount(MESSAGES, quick)).map(|_| corpus.message_up_to(BYTES_MAX)).collect();
    for uid in present_uids(quick) {
        let mut special = corpus.fixed(4_000);
        special.bytes.extend_from_slice(b"Zwetschgenkuchen, sagte sie.\r\n");
        messages[uid as usize - 1] = special;
    }
    fill_and_index(system, &messages)
}

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let mut imap = system.imap(0)?;
    imap.ok("EXAMINE INBOX")?;
    // Dovecot loads its plugin's data at the first search of a session.
    imap.ok(WARM_UP)?;
    // A new word in each round, as a cached answer would be no search.
    let absent = format!("quixotry{round}zyzzyva");
    let present = present_uids(quick);
    let stopwatch = Stopwatch::new(system);
    let mut search =
        |metric, key: &str, uids: &[u32]| timed_search(&stopwatch, &mut imap, metric, key, uids);
    Ok(vec![
        search(TEXT_ABSENT, &format!("TEXT {absent}"), &[])?,
        search(TEXT_PRESENT, "TEXT wetschgenkuche", &present)?,
        search(BODY_ABSENT, &format!("BODY {absent}"), &[])?,
        search(BODY_PRESENT, "BODY wetschgenkuche", &present)?,
    ])
}

/// Fills the first account's INBOX, with UIDs from 1 in order, and has the server index it.
pub(super) fn fill_and_index(system: &System, messages: &[Message]) -> io::Result<()> {
    let append = || {
        let mut imap = system.imap(0)?;
        append_all(&mut imap, "INBOX", messages)?;
        imap.logout()
    };
    match system.indexed_peer() {
        Some(peer) => xapian::fill(peer, messages, append)?,
        None => append()?,
    }
    let mut imap = system.imap(0)?;
    imap.ok("SELECT INBOX")?;
    imap.ok(WARM_UP)?;
    imap.logout()
}

/// Measures a search, which must find exactly these UIDs.
pub(super) fn timed_search(
    stopwatch: &Stopwatch,
    imap: &mut Imap,
    metric: Metric,
    key: &str,
    expected: &[u32],
) -> io::Result<Sample> {
    let command = format!("UID SEARCH {key}");
    let (reply, sample) = stopwatch.time(metric, || imap.ok(&command))?;
    let mut found = reply.search();
    found.sort_unstable();
    if found != expected {
        return Err(wire_error(format!("{command} found {found:?}, not {expected:?}")));
    }
    Ok(sample)
}

/// UIDs of the messages with the word.
fn present_uids(quick: bool) -> Vec<u32> {
    (1..).step_by(amount(MESSAGES, quick) / PRESENT).take(PRESENT).collect()
}
