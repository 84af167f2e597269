//! FETCH BODY.PEEK[] of a whole mailbox of realistic mail, 98 MB, by one client and by eight at once.
//!
//! Two rows read the mailbox once after a restart: from the disk, and from the page cache. The
//! others read it repeatedly, and so also measure a server's cache of bodies.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::harness::in_parallel;

use super::{LIST_MESSAGES, amount, append_all, mail_of};
use crate::sample::{Meter, Metric, Sample};
use crate::storage::evict;
use crate::system::System;

/// Octets in the mailbox.
pub(super) const OCTETS: usize = 98_000_000;
/// Repetitions, as a single fetch takes a seventh of a second.
const REPEATS: usize = 4;
/// Time from a restart to the first read. Idling slows that read, and Mailrook idles while the
/// benchmark waits for its word index, so every server gets a pause that is longer than this wait.
const PAUSE: Duration = Duration::from_secs(8);
const COLD: Metric = Metric::rate("FETCH BODY.PEEK[], 98 MB, one client, cold page cache", "MB/s");
const FIRST: Metric =
    Metric::rate("FETCH BODY.PEEK[], 98 MB, one client, first read", "MB/s").target(1.0);
const ONE: Metric = Metric::rate("FETCH BODY.PEEK[], 98 MB, one client", "MB/s").target(2.0);
const EIGHT: Metric = Metric::rate("FETCH BODY.PEEK[], 98 MB, eight clients", "MB/s").target(2.0);

/// Implements [`super::Load::prepare`].
pub fn prepare(system: &mut System, quick: bool) -> io::Result<()> {
    let mut imap = system.imap(0)?;
    append_all(&mut imap, "INBOX", &mail_of(98, amount(OCTETS, quick)))?;
    // An earlier client has filled Dovecot's cache.
    imap.ok("SELECT INBOX")?;
    imap.fetch_discarding(LIST_MESSAGES)?;
    imap.logout()
}

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    system.restart()?;
    evict(&system.mail_folder())?;
    let mut samples = vec![measure(system, quick, 1, 1, COLD)?];
    let restarted = Instant::now();
    system.restart()?;
    if !quick {
        thread::sleep(PAUSE.saturating_sub(restarted.elapsed()));
    }
    for (clients, repeats, metric) in [(1, 1, FIRST), (1, REPEATS, ONE), (8, REPEATS, EIGHT)] {
        samples.push(measure(system, quick, clients, repeats, metric)?);
    }
    Ok(samples)
}

/// Measures the MB/s of clients that each fetch the prepared mailbox `repeats` times.
pub(super) fn measure(
    system: &System,
    quick: bool,
    clients: usize,
    repeats: usize,
    metric: Metric,
) -> io::Result<Sample> {
    let sessions: Vec<_> = (0..clients)
        .map(|_| {
            let mut imap = system.imap(0)?;
            imap.ok("EXAMINE INBOX")?;
            Ok(std::sync::Mutex::new(imap))
        })
        .collect::<io::Result<_>>()?;
    let meter = Meter::start(system);
    let octets: Vec<u64> = in_parallel(clients, |client| {
        let mut imap = sessions[client].lock().map_err(|_| io::Error::other("poisoned"))?;
        (0..repeats).map(|_| fetch_all(&mut imap, amount(OCTETS, quick))).sum()
    })?;
    let reading = meter.stop();
    let megabytes = octets.iter().sum::<u64>() as f64 / 1e6;
    Ok(reading.sample(metric, megabytes / reading.elapsed.as_secs_f64(), megabytes as usize))
}

/// Fetches the selected mailbox, and returns its octets, which must reach `octets_min`.
pub(super) fn fetch_all(imap: &mut Imap, octets_min: usize) -> io::Result<u64> {
    let (_, octets) = imap.fetch_discarding("UID FETCH 1:* (UID BODY.PEEK[])")?;
    if octets < octets_min as u64 {
        return Err(wire_error(format!("{octets} of {octets_min} octets")));
    }
    Ok(octets)
}
