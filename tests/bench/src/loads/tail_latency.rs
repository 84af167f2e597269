//! Latency of IMAP commands at a fixed rate, beside deliveries, without and with a download.
//!
//! A command's latency counts from the time at which it was due. A stall therefore also counts for
//! the commands that it holds back, which avoids coordinated omission.

use std::io;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, literal_at_end, wire_error};
use mailrook_tests::corpus::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::delivery::deliver;
use super::mixed::{MAILBOXES, NO_TRAINING, fill_realistic, one_command, selected};
use super::{amount, append_all, mail_of};
use crate::mail_sets::realistic_mail;
use crate::sample::{Meter, Metric, Sample, settle};
use crate::system::System;

/// Duration of each run: that of three downloads.
const SECONDS: usize = 9;
/// Interval between the commands of one session: 300 per second for all of them.
const COMMAND_INTERVAL: Duration = Duration::from_millis(50);
const DELIVERY_INTERVAL: Duration = Duration::from_millis(40);
/// Size of the downloaded mailbox: more than the default `imap.body_cache`.
const DOWNLOAD_OCTETS: usize = 150_000_000;
/// A fixed rate, as a faster server would otherwise get a heavier load.
const DOWNLOAD_OCTETS_PER_SECOND: f64 = 50e6;
const WITHOUT_DOWNLOAD: [Metric; 3] = [
    Metric::cost("300 IMAP commands/s beside 25 deliveries/s, p99", "ms"),
    Metric::cost("those commands, median", "ms"),
    Metric::cost("those deliveries, p99", "ms"),
];
const WITH_DOWNLOAD: [Metric; 3] = [
    Metric::cost("beside a download at 50 MB/s: commands, p99", "ms").target(1.0),
    Metric::cost("beside that download: commands, median", "ms"),
    Metric::cost("beside that download: deliveries, p99", "ms"),
];
const DOWNLOAD: Metric = Metric::rate("that download", "MB/s");

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let mail = mail_of(100 + round, amount(DOWNLOAD_OCTETS, quick));
    append_all(&mut system.imap(MAILBOXES)?, "INBOX", &mail)?;
    let messages = &fill_realistic(system, 0, round, NO_TRAINING)?;
    let duration = Duration::from_secs(amount(SECONDS, quick) as u64);
    let mut samples = measure(system, messages, duration, 2 * round, None)?;
    let mut downloader = system.imap(MAILBOXES)?;
    downloader.ok("EXAMINE INBOX")?;
    samples.extend(measure(system, messages, duration, 2 * round + 1, Some(downloader))?);
    Ok(samples)
}

/// Measures one run. Its processor time is per command, and includes deliveries and the download.
fn measure(
    system: &System,
    messages: &[Message],
    duration: Duration,
    seed: u64,
    mut downloader: Option<Imap>,
) -> io::Result<Vec<Sample>> {
    let incoming =
        realistic_mail(200 + seed).take(duration.div_duration_f64(DELIVERY_INTERVAL) as usize + 1);
    let incoming: Vec<_> = incoming.map(|message| dot_stuffed(&message.bytes)).collect();
    system.await_index()?;
    settle(&system.processes());
    let mut sessions: Vec<_> =
        (0..MAILBOXES).map(|account| selected(system, account)).collect::<io::Result<_>>()?;
    let mut lmtp = Smtp::connect_lmtp(system.ports().lmtp)?;

    let meter = Meter::start(system);
    let begin = Instant::now();
    let end = begin + duration;
    thread::scope(|scope| {
        let deliveries = scope.spawn(|| {
            paced(begin, end, DELIVERY_INTERVAL, |serial| {
                deliver(&mut lmtp, &system.account(serial % MAILBOXES).user, &incoming[serial])
            })
        });
        let mut clients = Vec::new();
        for (number, imap) in (0_u32..).zip(&mut sessions) {
            let first = begin + COMMAND_INTERVAL * number / MAILBOXES as u32;
            let mut random = StdRng::seed_from_u64(seed * 1_000 + u64::from(number));
            let command = move |_| one_command(imap, &mut random, messages, NO_TRAINING);
            clients.push(scope.spawn(move || paced(first, end, COMMAND_INTERVAL, command)));
        }
        let rate = downloader.as_mut().map(|imap| download(imap, end)).transpose()?;
        let (commands, deliveries) = (sorted(clients)?, sorted(vec![deliveries])?);
        let [p99, median, delivery] = rate.map_or(WITHOUT_DOWNLOAD, |_| WITH_DOWNLOAD);
        let mut samples = vec![
            meter.stop().sample(p99, percentile_ms(&commands, 99), commands.len()),
            Sample::plain(median, percentile_ms(&commands, 50)),
            Sample::plain(delivery, percentile_ms(&deliveries, 99)),
        ];
        samples.extend(rate.map(|rate| Sample::plain(DOWNLOAD, rate)));
        Ok(samples)
    })
}

/// Fetches the selected mailbox repeatedly until `end`, at the fixed rate. Returns the MB/s reached.
fn download(imap: &mut Imap, end: Instant) -> io::Result<f64> {
    let (begin, mut octets) = (Instant::now(), 0);
    while Instant::now() < end {
        imap.for_each_line("UID FETCH 1:* (UID BODY.PEEK[])", |line| {
            octets += literal_at_end(line).unwrap_or(0);
            let due = Duration::from_secs_f64(octets as f64 / DOWNLOAD_OCTETS_PER_SECOND);
            thread::sleep(due.saturating_sub(begin.elapsed()));
        })?;
    }
    if octets == 0 {
        return Err(wire_error("the download returned no message"));
    }
    Ok(octets as f64 / 1e6 / begin.elapsed().as_secs_f64())
}

/// Runs each operation that is due before `end`, however late, and returns the latencies.
fn paced(
    mut due: Instant,
    end: Instant,
    interval: Duration,
    mut operation: impl FnMut(usize) -> io::Result<()>,
) -> io::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    while due < end {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        operation(latencies.len())?;
        latencies.push(due.elapsed());
        due += interval;
    }
    Ok(latencies)
}

fn sorted(
    clients: Vec<ScopedJoinHandle<'_, io::Result<Vec<Duration>>>>,
) -> io::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    for client in clients {
        latencies.extend(client.join().map_err(|_| io::Error::other("a client panicked"))??);
    }
    latencies.sort_unstable();
    Ok(latencies)
}

/// Nearest-rank percentile of at least one value.
fn percentile_ms(sorted: &[Duration], percent: usize) -> f64 {
    sorted[(sorted.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_counts_for_the_operations_that_it_delays() {
        let (begin, ms) = (Instant::now(), Duration::from_millis);
        let stall_once = |serial| {
            thread::sleep(ms(if serial == 0 { 50 } else { 0 }));
            Ok(())
        };
        let latencies = paced(begin, begin + ms(10), ms(1), stall_once).unwrap();
        assert_eq!(latencies.len(), 10);
        assert!(latencies.iter().all(|latency| *latency >= ms(40)));
    }
}
