//! Delivery by SMTP and LMTP: twenty sessions, each with one connection for all its messages.
//!
//! SMTP is not done when the server accepts a message: the clock stops when IMAP shows the last
//! one.

use std::io;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, wire_error};
use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::in_parallel;

use super::{COUNT_SEED, amount};
use crate::callgrind::{Callgrind, Count};
use crate::sample::{Meter, Metric, Sample};
use crate::system::System;

const SESSIONS: usize = 20;
/// Different texts, so that neither compression nor a page cache sees only one message.
const TEMPLATES: usize = 64;
/// Placeholder of the serial number: of the same length, and unique in the text.
const PLACE: &[u8] = b"serial-00000000";
/// Timeout for the queue to drain.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

const SMTP_4K: Metric = Metric::rate("SMTP in until readable, 4 KiB", "messages/s");
const SMTP_4K_THREE: Metric =
    Metric::rate("SMTP in until readable, 4 KiB, three nodes", "messages/s").target(5.5);
const SMTP_4K_THREE_ACCEPTED: Metric =
    Metric::rate("SMTP accepted, 4 KiB, three nodes", "messages/s");
const SMTP_4K_ACCEPTED: Metric = Metric::rate("SMTP accepted, 4 KiB", "messages/s");
const SMTP_64K: Metric = Metric::rate("SMTP in until readable, 64 KiB", "messages/s");
const SMTP_64K_ACCEPTED: Metric = Metric::rate("SMTP accepted, 64 KiB", "messages/s");
const LMTP_4K: Metric = Metric::rate("LMTP delivery, 4 KiB", "messages/s").target(6.0);
const LMTP_64K: Metric = Metric::rate("LMTP delivery, 64 KiB", "messages/s");
const LMTP_HOT: Metric = Metric::rate("LMTP delivery, 4 KiB, one mailbox", "messages/s");

/// Messages of one size, complete except for their serial number.
pub(crate) struct Templates {
    texts: Vec<(Vec<u8>, usize)>,
}

impl Templates {
    /// Makes messages of this size.
    pub(crate) fn new(seed: u64, octets: usize) -> Self {
        let mut corpus = Corpus::new(seed);
        let head = [b"X-Serial: ".as_slice(), PLACE, b"\r\n"].concat();
        let texts = (0..TEMPLATES).map(|_| {
            let message = [head.as_slice(), &corpus.fixed(octets - head.len()).bytes].concat();
            let stuffed = dot_stuffed(&message);
            (stuffed, b"X-Serial: ".len())
        });
        Self { texts: texts.collect() }
    }

    /// Writes the message with this serial number.
    pub(crate) fn fill(&self, serial: usize, out: &mut Vec<u8>) {
        let (text, place) = &self.texts[serial % TEMPLATES];
        out.clear();
        out.extend_from_slice(text);
        out[*place..place + PLACE.len()].copy_from_slice(format!("serial-{serial:08}").as_bytes());
    }
}

/// Implements [`super::Load::run`].
pub fn smtp_4k(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    smtp(system, 4096, amount(4_000, quick), round, SMTP_4K, SMTP_4K_ACCEPTED)
}

/// Implements [`super::Load::run`].
pub fn smtp_4k_three(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    smtp(system, 4096, amount(6_000, quick), round, SMTP_4K_THREE, SMTP_4K_THREE_ACCEPTED)
}

/// Implements [`super::Load::run`].
pub fn smtp_64k(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    smtp(system, 65_536, amount(2_000, quick), round, SMTP_64K, SMTP_64K_ACCEPTED)
}

/// Implements [`super::Load::run`].
pub fn lmtp_4k(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    lmtp(system, 4096, amount(6_000, quick), round, LMTP_4K, usize::MAX, "INBOX")
}

/// Implements [`super::Load::run`].
pub fn lmtp_64k(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    lmtp(system, 65_536, amount(3_000, quick), round, LMTP_64K, usize::MAX, "INBOX")
}

/// Implements [`super::Load::run`].
pub fn lmtp_hot(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    lmtp(system, 4096, amount(4_000, quick), round, LMTP_HOT, 1, "INBOX")
}

fn smtp(
    system: &System,
    octets: usize,
    count: usize,
    round: u64,
    readable: Metric,
    accepted: Metric,
) -> io::Result<Vec<Sample>> {
    let templates = Templates::new(round, octets);
    let port = system.ports().smtp;
    // Logged in before the clock starts, so that logins are not measured.
    let mut readers: Vec<Imap> =
        (0..system.account_count()).map(|n| system.imap(n)).collect::<io::Result<_>>()?;
    let meter = Meter::start(system);
    let begin = Instant::now();
    in_parallel(SESSIONS, |session| {
        let mut smtp = Smtp::connect(port)?;
        let mut text = Vec::new();
        for serial in (session..count).step_by(SESSIONS) {
            templates.fill(serial, &mut text);
            smtp.send_stuffed("sender@client.example", &[&system.account(serial).user], &text)?;
        }
        smtp.quit()
    })?;
    let accepted_in = begin.elapsed().as_secs_f64();
    for (index, reader) in readers.iter_mut().enumerate() {
        let expected = (index..count).step_by(system.account_count()).count() as u64;
        await_messages(reader, expected)?;
    }
    let reading = meter.stop();
    verify_last(&mut readers[(count - 1) % system.account_count()], count - 1)?;
    Ok(vec![
        reading.rate(readable, count),
        // Acceptance and delivery overlap, so the processor time is that of both.
        reading.sample(accepted, count as f64 / accepted_in, count),
    ])
}

/// Waits until INBOX has so many messages.
pub(super) fn await_messages(reader: &mut Imap, expected: u64) -> io::Result<()> {
    let begin = Instant::now();
    loop {
        let there = reader.ok("STATUS INBOX (MESSAGES)")?.status_item("MESSAGES").unwrap_or(0);
        if there >= expected {
            return Ok(());
        }
        if begin.elapsed() > DRAIN_TIMEOUT {
            return Err(wire_error(format!(
                "{there} of {expected} messages after {DRAIN_TIMEOUT:?}"
            )));
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// Fetches the last message, as the count alone does not show that it is complete.
fn verify_last(reader: &mut Imap, serial: usize) -> io::Result<()> {
    reader.ok("SELECT INBOX")?;
    let found = reader.ok(&format!("UID SEARCH HEADER X-Serial serial-{serial:08}"))?.search();
    if found.len() == 1 {
        Ok(())
    } else {
        Err(wire_error(format!("message {serial} found {} times", found.len())))
    }
}

/// Delivers to the first `mailboxes` accounts, and checks that all messages are in their `folder`.
pub(super) fn lmtp(
    system: &System,
    octets: usize,
    count: usize,
    round: u64,
    metric: Metric,
    mailboxes: usize,
    folder: &str,
) -> io::Result<Vec<Sample>> {
    let templates = Templates::new(round, octets);
    let port = system.ports().lmtp;
    let meter = Meter::start(system);
    in_parallel(SESSIONS, |session| {
        let mut lmtp = Smtp::connect_lmtp(port)?;
        let mut text = Vec::new();
        for serial in (session..count).step_by(SESSIONS) {
            templates.fill(serial, &mut text);
            let user = &system.account(serial % mailboxes).user;
            deliver(&mut lmtp, user, &text)?;
        }
        lmtp.quit()
    })?;
    let reading = meter.stop();
    expect_messages(system, mailboxes, folder, count)?;
    Ok(vec![reading.rate(metric, count)])
}

/// Checks that `folder` of the first `mailboxes` accounts has `count` messages in all.
pub(super) fn expect_messages(
    system: &System,
    mailboxes: usize,
    folder: &str,
    count: usize,
) -> io::Result<()> {
    let boxes = mailboxes.min(system.account_count());
    let mut there = 0;
    for index in 0..boxes {
        there += system
            .imap(index)?
            .ok(&format!("STATUS {folder} (MESSAGES)"))?
            .status_item("MESSAGES")
            .unwrap_or(0);
    }
    if there != count as u64 {
        return Err(wire_error(format!("{count} messages acknowledged, {there} there")));
    }
    Ok(())
}

/// Implements [`super::CountedLoad::count`].
pub(super) fn count_lmtp_4k(system: &mut System, quick: bool, profile: &Path) -> io::Result<Count> {
    let callgrind = Callgrind::restart(system)?;
    let templates = Templates::new(COUNT_SEED, 4096);
    let mut lmtp = Smtp::connect_lmtp(system.ports().lmtp)?;
    let mut text = Vec::new();
    callgrind.count(amount(800, quick), profile, |serial| {
        templates.fill(serial, &mut text);
        deliver(&mut lmtp, &system.account(serial).user, &text)?;
        Ok(1)
    })
}

/// Implements [`super::CountedLoad::count`]. The client is trusted, so its mail is not filtered.
pub(super) fn count_smtp_4k(system: &mut System, quick: bool, profile: &Path) -> io::Result<Count> {
    let callgrind = Callgrind::restart(system)?;
    let templates = Templates::new(COUNT_SEED, 4096);
    let mut smtp = Smtp::connect(system.ports().smtp)?;
    let mut text = Vec::new();
    callgrind.count(amount(400, quick), profile, |serial| {
        templates.fill(serial, &mut text);
        let user = &system.account(serial).user;
        smtp.send_stuffed("sender@client.example", &[user], &text)?;
        Ok(1)
    })
}

/// Delivers a dot-stuffed message by LMTP.
pub(super) fn deliver(lmtp: &mut Smtp, user: &str, text: &[u8]) -> io::Result<()> {
    for reply in lmtp.lmtp_stuffed("sender@client.example", &[user], text)? {
        reply.expect(250)?;
    }
    Ok(())
}
