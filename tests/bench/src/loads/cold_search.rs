//! SEARCH TEXT in realistic mail, after a crash and from a cold page cache.

use std::io;

use super::amount;
use super::search::{fill_and_index, timed_search};
use crate::marked_mail::{COMMON, RARE, marked_mail};
use crate::sample::{Metric, Sample, Stopwatch};
use crate::storage::evict;
use crate::system::System;

/// About 46 MB, for which Xapian needs minutes.
const MESSAGES: usize = 2_000;
const FIRST: Metric = Metric::cost(
    "SEARCH TEXT, rare word, 2,000 realistic messages, after a crash, cold page cache",
    "ms",
);
const NEXT: Metric = Metric::cost("then another rare word", "ms");
const FREQUENT: Metric = Metric::cost("then a word in 3 % of the messages", "ms");

/// Implements [`super::Load::prepare`].
pub fn prepare(system: &mut System, quick: bool) -> io::Result<()> {
    let messages: Vec<_> = marked_mail().take(amount(MESSAGES, quick)).collect();
    fill_and_index(system, &messages)?;
    // Flushes the mail, which the recovery from a crash would otherwise load into memory.
    system.restart()
}

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    system.kill9()?;
    system.restart()?;
    evict(&system.mail_folder())?;
    let mut imap = system.imap(0)?;
    imap.ok("EXAMINE INBOX")?;
    let (stopwatch, [first, next, ..]) = (Stopwatch::new(system), RARE.words());
    let mut samples = Vec::new();
    for (metric, word) in [(FIRST, first), (NEXT, next), (FREQUENT, COMMON.words()[0])] {
        let (key, uids) = (format!("TEXT {}", word.text), word.uids(amount(MESSAGES, quick)));
        samples.push(timed_search(&stopwatch, &mut imap, metric, &key, &uids)?);
    }
    Ok(samples)
}
