//! Disk per byte of mail, for one replica without its Raft log: the growth of a stopped server's
//! files while 100 accounts receive mail by LMTP and list it.
//!
//! The processor time is that of delivering one MB, which includes its compression.

use std::io;

use mailrook_tests::client::{Smtp, dot_stuffed, wire_error};
use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::in_parallel;

use super::delivery::deliver;
use super::{LIST_MESSAGES, amount};
use crate::mail_sets::MailSet;
use crate::sample::{Meter, Metric, Sample};
use crate::storage::{bytes_of_mail, bytes_of_search_index};
use crate::system::System;

const SESSIONS: usize = 8;
const ATTACHMENTS: Metric = Metric::cost("disk per GB of mail with attachments", "GB").target(1.3);
const SHORT_TEXT: Metric = Metric::cost("disk per GB of short text", "GB").target(0.8);
/// A row of its own, because Dovecot has no full-text index here.
const INDEX: Metric = Metric::cost("in addition, the search index", "GB");

/// Implements [`super::Load::run`].
pub fn attachments(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    measure(system, quick, MailSet::Attachments, ATTACHMENTS)
}

/// Implements [`super::Load::run`].
pub fn short_text(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    measure(system, quick, MailSet::ShortText, SHORT_TEXT)
}

fn measure(
    system: &mut System,
    quick: bool,
    set: MailSet,
    metric: Metric,
) -> io::Result<Vec<Sample>> {
    // A first message creates each mailbox's files, and a restart RocksDB's second info log.
    // These fixed costs would distort the figure of so small a site.
    let (accounts, mut corpus) = (system.account_count(), Corpus::new(0));
    let first: Vec<_> =
        (0..accounts).map(|account| (account, dot_stuffed(&corpus.tiny().bytes))).collect();
    system.restart()?;
    deliver_all(system, &first)?;
    let before = list_and_stop(system, accounts)?;
    let index_before = bytes_of_search_index(&system.mail_folder())?;
    system.restart()?;

    let mut mail = set.site();
    mail.truncate(amount(mail.len(), quick));
    let octets: usize = mail.iter().map(|(_, message)| message.bytes.len()).sum();
    let mail: Vec<_> =
        mail.into_iter().map(|(account, message)| (account, dot_stuffed(&message.bytes))).collect();
    let meter = Meter::start(system);
    deliver_all(system, &mail)?;
    let reading = meter.stop();
    let growth = list_and_stop(system, accounts + mail.len())?.saturating_sub(before);
    let mut samples =
        vec![reading.sample(metric, growth as f64 / octets as f64, octets / 1_000_000)];
    if system.mailrook().is_some() {
        let growth = bytes_of_search_index(&system.mail_folder())?.saturating_sub(index_before);
        samples.push(Sample::plain(INDEX, growth as f64 / octets as f64));
    }
    Ok(samples)
}

/// Delivers each account's mail in order, as a reply follows the message that it quotes.
fn deliver_all(system: &System, mail: &[(usize, Vec<u8>)]) -> io::Result<()> {
    in_parallel(SESSIONS, |session| {
        let mut lmtp = Smtp::connect_lmtp(system.ports().lmtp)?;
        for (account, text) in mail.iter().filter(|(account, _)| account % SESSIONS == session) {
            deliver(&mut lmtp, &system.account(*account).user, text)?;
        }
        lmtp.quit()
    })
    .map(drop)
}

/// Returns the bytes on disk. Listing fills Dovecot's cache, and stopping flushes Mailrook's tables.
fn list_and_stop(system: &mut System, expected: usize) -> io::Result<u64> {
    let mut found = 0;
    for account in 0..system.account_count() {
        let mut imap = system.imap(account)?;
        found += imap.ok("SELECT INBOX")?.exists().unwrap_or(0) as usize;
        imap.fetch_discarding(LIST_MESSAGES)?;
        imap.logout()?;
    }
    if found != expected {
        return Err(wire_error(format!("{found} of {expected} messages")));
    }
    system.await_index()?;
    system.stop()?;
    bytes_of_mail(&system.mail_folder())
}
