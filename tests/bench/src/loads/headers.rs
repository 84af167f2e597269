//! Thunderbird's listing of 1,000 new realistic messages.

use std::io;

use mailrook_tests::client::{Imap, wire_error};

use super::mixed::selected;
use super::{amount, append_all};
use crate::body_reads::BodyReads;
use crate::mail_sets::realistic_mail;
use crate::sample::{Metric, Sample, Stopwatch};
use crate::storage::evict;
use crate::system::System;

const MESSAGES: usize = 1_000;
const REPEATS: usize = 7;
const LISTING: &str = "UID FETCH 1:* (UID RFC822.SIZE FLAGS BODY.PEEK[HEADER.FIELDS (From To Cc Bcc \
    Subject Date Message-ID Priority X-Priority References Newsgroups In-Reply-To Content-Type Reply-To)])";
const COLD: Metric = Metric::cost("header fields of 1,000 new messages, cold page cache", "ms");
const REPEATED: Metric = Metric::cost("the same, repeated", "ms");
const READS: Metric = Metric::cost("its body reads after a restart", "reads");

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let mail: Vec<_> = realistic_mail(round).take(amount(MESSAGES, quick)).collect();
    // Once a client has listed these fields, Dovecot caches them as it saves a message.
    append_all(&mut system.imap(0)?, "INBOX", &mail[..1])?;
    let mut imap = selected(system, 0)?;
    list(&mut imap, 1)?;
    imap.logout()?;
    append_all(&mut system.imap(0)?, "INBOX", &mail[1..])?;
    system.await_index()?;

    system.restart()?;
    evict(&system.mail_folder())?;
    let mut imap = selected(system, 0)?;
    let stopwatch = Stopwatch::new(system);
    let mut timed = |metric| -> io::Result<Sample> {
        Ok(stopwatch.time(metric, || list(&mut imap, mail.len()))?.1)
    };
    let cold = timed(COLD)?;
    let repeats = (0..REPEATS).map(|_| timed(REPEATED));
    let mut samples = vec![cold, Sample::median_of(repeats.collect::<io::Result<_>>()?)];
    imap.logout()?;

    if system.mailrook().is_some() {
        let disk = BodyReads::restart(system)?;
        system.await_index()?;
        let reads = disk.count(|| list(&mut selected(system, 0)?, mail.len()))?;
        disk.check_counting(system)?;
        samples.push(Sample::plain(READS, reads as f64));
    }
    Ok(samples)
}

fn list(imap: &mut Imap, expected: usize) -> io::Result<()> {
    let (headers, _) = imap.fetch_discarding(LISTING)?;
    if headers != expected as u64 {
        return Err(wire_error(format!("{headers} of {expected} headers")));
    }
    Ok(())
}
