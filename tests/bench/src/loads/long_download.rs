//! Concurrency of one long FETCH: threads that compete for the cores, and reads on a slow disk.

use std::fs;
use std::io;
use std::time::{Duration, Instant};

use super::mixed::selected;
use super::{amount, bodies};
use crate::body_reads::BodyReads;
use crate::sample::{Metric, Sample, settle};
use crate::system::System;

/// Long enough for the disk to be the limit, and not the processor.
const READ_DELAY: Duration = Duration::from_millis(20);
/// Messages that are fetched from the slow disk: about 23 MB.
const SLOW_MESSAGES: usize = 1_000;
const RUNNABLE: Metric = Metric::cost("first download of 98 MB: runnable threads", "threads");
const IN_FLIGHT: Metric = Metric::rate("download from a 20 ms disk: reads in flight", "reads");

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    bodies::prepare(system, quick)?;
    system.await_index()?;
    system.restart()?;
    settle(&system.processes());
    let mut imap = selected(system, 0)?;
    let pids = system.processes().pids();
    let (before, begin) = (runnable_time(&pids), Instant::now());
    bodies::fetch_all(&mut imap, amount(bodies::OCTETS, quick))?;
    let elapsed = begin.elapsed();
    let runnable = runnable_time(&pids).saturating_sub(before);
    imap.logout()?;
    let mut samples = vec![Sample::plain(RUNNABLE, runnable.div_duration_f64(elapsed))];

    // Dovecot has one thread per session, and so one read in flight.
    if system.mailrook().is_some() {
        let disk = BodyReads::restart(system)?;
        system.await_index()?;
        let mut imap = selected(system, 0)?;
        disk.delay(READ_DELAY)?;
        let (last, begin) = (amount(SLOW_MESSAGES, quick), Instant::now());
        imap.fetch_discarding(&format!("UID FETCH 1:{last} (UID BODY.PEEK[])"))?;
        // Little's law.
        let in_flight = disk.stop()? as f64 * READ_DELAY.div_duration_f64(begin.elapsed());
        samples.push(Sample::plain(IN_FLIGHT, in_flight));
    }
    Ok(samples)
}

/// Time for which the living threads have run or waited for a core: two fields of `schedstat`.
fn runnable_time(pids: &[u32]) -> Duration {
    let threads = pids.iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).ok());
    let mut nanoseconds = 0;
    for thread in threads.flatten().flatten() {
        let text = fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
        let fields = text.split(' ').take(2);
        nanoseconds += fields.filter_map(|field| field.parse::<u64>().ok()).sum::<u64>();
    }
    Duration::from_nanos(nanoseconds)
}
