//! Spam caught and wanted mail lost, after different kinds of training, beside other filters.
//!
//! Every row starts afresh and is tested on the same mail, which is later than all training mail.

mod corpus;
mod download;
mod peers;
mod site;

use std::io::{self, Write};
use std::process::Command;
use std::time::Instant;

use mailrook_tests::peer::run_command;
use tempfile::TempDir;

use crate::training::message_files;
use corpus::{Category, Corpus, Mail};
use peers::Peer;
use site::{Habits, Site};

const ROWS: [(&str, Training); 7] = [
    ("none", Training::None),
    ("users", Training::Users(Habits { careless: 0, deletes_bulk: false })),
    ("deleting", Training::Users(Habits { careless: 0, deletes_bulk: true })),
    ("careless", Training::Users(Habits { careless: 2, deletes_bulk: false })),
    ("50", Training::Labelled(50)),
    ("200", Training::Labelled(200)),
    ("1000", Training::Labelled(1_000)),
];
/// Filters by the name of their program.
const FILTERS: [(&str, Option<Peer>); 3] = [
    ("mailrook", None),
    ("bogofilter", Some(Peer::Bogofilter)),
    ("spamassassin", Some(Peer::SpamAssassin)),
];
/// Messages of each class that the users receive before the test.
const USERS_MAIL: usize = 600;

#[derive(Clone, Copy)]
enum Training {
    None,
    /// Only by the actions of users.
    Users(Habits),
    /// By command, with so many messages of each class.
    Labelled(usize),
}

/// Number of messages classified as spam, by [`Category`].
type Junked = [usize; 3];

/// Measures the named rows and filters, or else all, and writes their table.
pub fn measure_spam(
    names: &[String],
    table: &mut dyn Write,
    progress: &mut dyn Write,
) -> io::Result<()> {
    let known = [&ROWS.map(|row| row.0)[..], &FILTERS.map(|filter| filter.0)].concat();
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(io::Error::other(format!(
            "unknown row or filter {name}; choose from {}",
            known.join(", ")
        )));
    }
    let filters = installed_filters(names, progress)?;
    let corpus = Corpus::read(&download::unpack(tempfile::tempdir()?.path())?)?;
    let tests = corpus.tests();
    let totals =
        Category::ALL.map(|category| tests.iter().filter(|mail| mail.category == category).count());
    let [spam_total, easy_total, hard_total] = totals;
    let mut text = format!(
        "| training | filter | spam caught, of {spam_total} | easy ham in Junk, of {easy_total} \
         | hard ham in Junk, of {hard_total} |\n|---|---|---|---|---|"
    );
    for (row, training) in chosen(&ROWS, names) {
        writeln!(progress, "training: {row}")?;
        for &(filter, peer) in &filters {
            let begin = Instant::now();
            let [spam, easy, hard] = match (peer, training) {
                (None, _) => trained_site(&corpus, training)?.test(&tests, progress)?,
                (Some(peer), Training::Labelled(count)) => {
                    peer.measure(&corpus.training(count), &tests)?
                }
                (Some(peer @ Peer::SpamAssassin), Training::None) => peer.measure(&[], &tests)?,
                // No peer learns from reading, and bogofilter has no rules.
                (Some(_), _) => continue,
            };
            let percent = 100.0 * spam as f64 / spam_total as f64;
            let line = format!("| {row} | {filter} | {percent:.1} % | {easy} | {hard} |");
            writeln!(progress, "  {line} took {} s", begin.elapsed().as_secs())?;
            text += &format!("\n{line}");
        }
    }
    writeln!(table, "{text}")
}

/// The named entries, or all if none is named.
fn chosen<T: Copy>(all: &[(&'static str, T)], names: &[String]) -> Vec<(&'static str, T)> {
    let mut named = all.to_vec();
    named.retain(|entry| names.iter().any(|name| name == entry.0));
    if named.is_empty() { all.to_vec() } else { named }
}

/// The chosen filters. A missing peer is an error only if it is named.
fn installed_filters(
    names: &[String],
    progress: &mut dyn Write,
) -> io::Result<Vec<(&'static str, Option<Peer>)>> {
    let mut filters = Vec::new();
    for (program, peer) in chosen(&FILTERS, names) {
        let missing = format!("{program} is not installed (apt-get install {program})");
        if peer.is_none() || run_command(Command::new(program).arg("-V")).is_ok() {
            filters.push((program, peer));
        } else if names.iter().any(|name| name == program) {
            return Err(io::Error::other(missing));
        } else {
            writeln!(progress, "skipped: {missing}")?;
        }
    }
    Ok(filters)
}

fn trained_site(corpus: &Corpus, training: Training) -> io::Result<Site> {
    let site = Site::start()?;
    match training {
        Training::None => {}
        Training::Users(habits) => site.replay(&corpus.training(USERS_MAIL), habits)?,
        Training::Labelled(count) => site.train(&corpus.training(count))?,
    }
    Ok(site)
}

fn files_of(mail: &[&Mail], is_wanted: impl Fn(&Mail) -> bool) -> io::Result<TempDir> {
    message_files(mail.iter().filter(|mail| is_wanted(mail)).map(|mail| &mail.text))
}
