//! Delivery of realistic mail by LMTP, with one connection per message, during flushes and compactions.

use std::io;
use std::path::Path;

use mailrook_tests::client::{Smtp, dot_stuffed};
use mailrook_tests::harness::in_parallel;

use super::delivery::{deliver, expect_messages};
use super::{COUNT_SEED, amount};
use crate::callgrind::{Callgrind, Count};
use crate::mail_sets::realistic_mail;
use crate::sample::{Meter, Metric, Sample};
use crate::system::System;

const SESSIONS: usize = 20;
const MESSAGES: usize = 10_000;
/// A sixteenth of the default, so that this load flushes and compacts as often as sixteen times as
/// much mail would.
const WRITE_BUFFER: &str = "write_buffer = \"16MiB\"";
const RATE: Metric = Metric::rate(
    "LMTP delivery, realistic mail, one connection each, with compactions",
    "messages/s",
);

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    system.restart_with_store_setting(WRITE_BUFFER)?;
    let mail = realistic_mail(round).take(amount(MESSAGES, quick));
    let mail: Vec<_> = mail.map(|message| dot_stuffed(&message.bytes)).collect();
    let meter = Meter::start(system);
    in_parallel(SESSIONS, |session| {
        // Runs of consecutive messages give every session the same mix of sizes.
        let each = mail.len() / SESSIONS;
        (session * each..(session + 1) * each)
            .try_for_each(|serial| connect_and_deliver(system, serial, &mail[serial]))
    })?;
    let sample = meter.stop().rate(RATE, mail.len());
    expect_messages(system, system.account_count(), "INBOX", mail.len())?;
    Ok(vec![sample])
}

/// Implements [`super::CountedLoad::count`], without flushes.
pub(super) fn count(system: &mut System, quick: bool, profile: &Path) -> io::Result<Count> {
    let callgrind = Callgrind::restart(system)?;
    let mut mail = realistic_mail(COUNT_SEED);
    callgrind.count(amount(400, quick), profile, |serial| {
        let message = mail.next().expect("the generator is endless");
        connect_and_deliver(system, serial, &dot_stuffed(&message.bytes))?;
        Ok(1)
    })
}

fn connect_and_deliver(system: &System, serial: usize, text: &[u8]) -> io::Result<()> {
    let mut lmtp = Smtp::connect_lmtp(system.ports().lmtp)?;
    // Without the offset, the same accounts would get all large messages, and all sessions would
    // deliver to the same account at once.
    let account = serial + serial / system.account_count();
    deliver(&mut lmtp, &system.account(account).user, text)?;
    lmtp.quit()
}
