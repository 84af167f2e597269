//! FETCH of single 4 KiB messages: from the server's caches, the page cache, and a slow disk.
//!
//! Each body is read once after a restart, so no server has it cached. The slow disk delays every
//! `pread` of a body, at any queue depth.

use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::harness::in_parallel;

use super::amount;
use crate::body_reads::BodyReads;
use crate::sample::{Meter, Metric, Sample, median};
use crate::system::System;

const READERS: usize = 32;
/// Messages per reader: five seconds of slow reads.
const MESSAGES: usize = 100;
const READ_DELAY: Duration = Duration::from_millis(50);
const NOOP_INTERVAL: Duration = Duration::from_millis(10);

const CACHED: Metric = Metric::cost("FETCH ENVELOPE, one message, cached, median", "µs");
const PAGE_CACHE: Metric = Metric::cost("FETCH BODY.PEEK[], 4 KiB, page cache, median", "µs");
const NOOP: Metric = Metric::cost("50 ms disk, 32 readers: another session's NOOP, median", "ms");
const RATE: Metric = Metric::rate("50 ms disk, 32 readers: FETCH BODY.PEEK[]", "commands/s");
const IN_FLIGHT: Metric = Metric::rate("50 ms disk, 32 readers: reads in flight", "reads");

/// Implements [`super::Load::prepare`].
pub fn prepare(system: &mut System, quick: bool) -> io::Result<()> {
    for reader in 0..READERS {
        let messages: Vec<_> = (0..amount(MESSAGES, quick)).map(|_| message()).collect();
        let batch: Vec<_> = messages.iter().map(|text| ("", text.as_bytes())).collect();
        system.imap(reader)?.append_many("INBOX", &batch)?;
    }
    Ok(())
}

/// Implements [`super::Load::run`] for one client at a time.
pub fn cached(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    system.restart()?;
    let mut sessions = open_sessions(system)?;
    let mut samples = Vec::new();
    for (metric, item) in [(CACHED, "ENVELOPE"), (PAGE_CACHE, "BODY.PEEK[]")] {
        let (meter, mut times) = (Meter::start(system), Vec::new());
        for imap in &mut sessions {
            for number in 1..=amount(MESSAGES, quick) {
                let begin = Instant::now();
                fetch(imap, number, item)?;
                times.push(begin.elapsed().as_secs_f64() * 1e6);
            }
        }
        samples.push(meter.stop().sample(metric, median(&times).0, times.len()));
    }
    Ok(samples)
}

/// Implements [`super::Load::run`] for concurrent readers of a slow disk.
pub fn slow_disk(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    let disk = BodyReads::restart(system)?;
    system.await_index()?;
    let sessions: Vec<_> = open_sessions(system)?.into_iter().map(std::sync::Mutex::new).collect();
    let mut bystander = system.imap(READERS)?;
    bystander.ok("EXAMINE INBOX")?;
    disk.delay(READ_DELAY)?;

    let (messages, meter) = (amount(MESSAGES, quick), Meter::start(system));
    let end = Instant::now() + READ_DELAY * messages as u32;
    let read = |reader: usize| -> io::Result<usize> {
        let mut imap = sessions[reader].lock().map_err(|_| io::Error::other("poisoned"))?;
        // Backwards, so that a read buffer never contains the next message.
        let numbers = (1..=messages).rev().take_while(|_| Instant::now() < end);
        numbers.map(|number| fetch(&mut imap, number, "BODY.PEEK[]").map(|()| 1)).sum()
    };
    let mut noops = Vec::new();
    let fetches = std::thread::scope(|scope| {
        let readers = scope.spawn(|| in_parallel(READERS, read));
        while noops.is_empty() || !readers.is_finished() {
            sleep(NOOP_INTERVAL);
            let begin = Instant::now();
            bystander.ok("NOOP")?;
            noops.push(begin.elapsed().as_secs_f64() * 1e3);
        }
        readers.join().map_err(|_| io::Error::other("a reader panicked"))?
    })?;
    let (reading, reads) = (meter.stop(), disk.stop()?);
    if reads == 0 {
        return Err(io::Error::other("no read was delayed"));
    }
    let (fetches, seconds) = (fetches.iter().sum::<usize>(), reading.elapsed.as_secs_f64());
    Ok(vec![
        Sample::plain(NOOP, median(&noops).0),
        reading.sample(RATE, fetches as f64 / seconds, fetches),
        // Little's law.
        Sample::plain(IN_FLIGHT, reads as f64 * READ_DELAY.as_secs_f64() / seconds),
    ])
}

/// Opens each reader's mailbox, and brings its metadata into the server's caches.
fn open_sessions(system: &System) -> io::Result<Vec<Imap>> {
    let open = |reader| {
        let mut imap = system.imap(reader)?;
        imap.ok("EXAMINE INBOX")?;
        imap.ok("FETCH 1:* (ENVELOPE RFC822.SIZE)")?;
        Ok(imap)
    };
    (0..READERS).map(open).collect()
}

fn fetch(imap: &mut Imap, number: usize, item: &str) -> io::Result<()> {
    match imap.ok(&format!("FETCH {number} {item}"))?.untagged.is_empty() {
        true => Err(wire_error(format!("message {number} is missing"))),
        false => Ok(()),
    }
}

fn message() -> String {
    let lines = (0..120).map(|_| format!("{:032x}\r\n", rand::random::<u128>()));
    format!("Subject: test\r\n\r\n{}", lines.collect::<String>())
}
