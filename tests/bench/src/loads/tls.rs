//! IMAP over TLS: short commands, a download, and logins with full handshakes.

use std::io;

use mailrook_tests::harness::in_parallel;

use super::{amount, bodies, mixed};
use crate::sample::{Meter, Metric, Sample};
use crate::system::System;

const LOGINS_PER_CLIENT: usize = 100;
const READING: Metric = Metric::rate("TLS: IMAP, mostly reading, 30 sessions", "commands/s");
const LOGINS: Metric = Metric::rate("TLS: logins, 15 clients", "logins/s");
const BODIES: Metric = Metric::rate("TLS: FETCH BODY.PEEK[], 98 MB, first read", "MB/s");

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    bodies::prepare(system, quick)?;
    system.await_index()?;
    system.restart_with_tls()?;
    system.await_index()?;
    let bodies = bodies::measure(system, quick, 1, 1, BODIES)?;
    // The first account has the bodies.
    let reading = mixed::reading_realistic(system, 1, quick, round, READING, mixed::NO_TRAINING)?;
    let (each, meter) = (amount(LOGINS_PER_CLIENT, quick), Meter::start(system));
    in_parallel(mixed::MAILBOXES, |client| {
        (0..each).try_for_each(|_| system.imap(client)?.logout())
    })?;
    Ok(vec![reading, bodies, meter.stop().rate(LOGINS, mixed::MAILBOXES * each)])
}
