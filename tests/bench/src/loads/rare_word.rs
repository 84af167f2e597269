//! SEARCH TEXT for rare words in 100,000 short messages with a large vocabulary.
//!
//! No word is searched twice. Each result must equal that of a scan of the generated text.

use std::io;

use mailrook_tests::corpus::{Corpus, Vocabulary};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::amount;
use super::search::{fill_and_index, timed_search};
use crate::sample::{Metric, Sample, Stopwatch};
use crate::system::System;

const MESSAGES: usize = 100_000;
const SEED: u64 = 1;
/// Longest body. Xapian's indexing time grows with it, and is minutes already.
const LINES_MAX: usize = 7;
/// Shortest word to search for: shorter ones are often part of common words.
const LETTERS_MIN: usize = 8;
/// Searches in a round: the first after the restart, and the repeats.
const SEARCHES: usize = 22;
const FIRST: Metric =
    Metric::cost("SEARCH for a rare word in 100,000 messages, first after a restart", "ms")
        .target(1.0);
const REPEATED: Metric =
    Metric::cost("SEARCH for a rare word in 100,000 messages", "ms").target(2.0);

/// Implements [`super::Load::prepare`].
pub fn prepare(system: &mut System, quick: bool) -> io::Result<()> {
    let (_, bodies) = generate(quick);
    let mut corpus = Corpus::new(SEED);
    let messages: Vec<_> = bodies.iter().map(|body| corpus.with_body(body)).collect();
    fill_and_index(system, &messages)
}

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let (vocabulary, bodies) = generate(quick);
    let searches: Vec<_> = vocabulary
        .rarest_first()
        .filter(|word| word.len() >= LETTERS_MIN)
        .skip(round as usize * SEARCHES)
        .take(SEARCHES)
        .map(|word| (format!("TEXT {word}"), scan(&bodies, word)))
        .collect();
    system.restart()?;
    let mut imap = system.imap(0)?;
    imap.ok("EXAMINE INBOX")?;
    let stopwatch = Stopwatch::new(system);
    let mut search = |metric, (key, uids): &(String, Vec<u32>)| {
        timed_search(&stopwatch, &mut imap, metric, key, uids)
    };
    let first = search(FIRST, &searches[0])?;
    let repeats = searches[1..].iter().map(|next| search(REPEATED, next));
    let repeated = Sample::median_of(repeats.collect::<io::Result<_>>()?);
    Ok(vec![first, repeated])
}

/// The vocabulary and the body of each message, the same at every call.
fn generate(quick: bool) -> (Vocabulary, Vec<String>) {
    let mut random = StdRng::seed_from_u64(SEED);
    let vocabulary = Vocabulary::new(&mut random);
    let bodies = (0..amount(MESSAGES, quick))
        .map(|_| {
            let lines = random.random_range(1..=LINES_MAX);
            vocabulary.text(&mut random, lines)
        })
        .collect();
    (vocabulary, bodies)
}

/// UIDs of the messages that contain the word.
fn scan(bodies: &[String], word: &str) -> Vec<u32> {
    (1..).zip(bodies).filter(|(_, body)| body.contains(word)).map(|(uid, _)| uid).collect()
}
