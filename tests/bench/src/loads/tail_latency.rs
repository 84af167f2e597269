//! Latency of IMAP commands at a fixed rate, beside deliveries and a download at full speed.
//!
//! A command's latency counts from the time at which it was due. A stall therefore also counts for
//! the commands that it holds back, which avoids coordinated omission.

use std::io;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use mailrook_tests::client::{Smtp, dot_stuffed};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::delivery::deliver;
use super::mixed::{MAILBOXES, fill_realistic, one_command, selected};
use super::{amount, append_all, bodies, mail_of};
use crate::mail_sets::realistic_mail;
use crate::sample::{Metric, Sample, profile, settle};
use crate::system::System;

const SECONDS: usize = 10;
/// Interval between the commands of one session: 300 per second for all of them.
const COMMAND_INTERVAL: Duration = Duration::from_millis(50);
const DELIVERY_INTERVAL: Duration = Duration::from_millis(40);
/// Size of the downloaded mailbox: more than the default `imap.body_cache`.
const DOWNLOAD_OCTETS: usize = 150_000_000;
const P99: Metric = Metric::cost(
    "300 IMAP commands/s beside 25 deliveries/s and a download, p99",
    "ms",
)
.target(2.0);
const MEDIAN: Metric = Metric::cost("the same, median", "ms");
const DELIVERY: Metric = Metric::cost("those deliveries, p99", "ms");
const DOWNLOAD: Metric = Metric::rate("that download", "MB/s");

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let system = &*system;
    let messages = &fill_realistic(system, 0, round)?;
    let octets = amount(DOWNLOAD_OCTETS, quick);
    let mut downloader = system.imap(MAILBOXES)?;
    append_all(&mut downloader, "INBOX", &mail_of(100 + round, octets))?;
    downloader.ok("EXAMINE INBOX")?;
    let duration = Duration::from_secs(amount(SECONDS, quick) as u64);
    let incoming =
        realistic_mail(200 + round).take(duration.div_duration_f64(DELIVERY_INTERVAL) as usize + 1);
    let incoming: Vec<_> = incoming
        .map(|message| dot_stuffed(&message.bytes))
        .collect();
    settle(&system.processes());
    let sessions: Vec<_> = (0..MAILBOXES)
        .map(|account| selected(system, account))
        .collect::<io::Result<_>>()?;
    let mut lmtp = Smtp::connect_lmtp(system.ports().lmtp)?;

    let _profile = profile(&system.processes());
    let begin = Instant::now();
    let end = begin + duration;
    thread::scope(|scope| {
        let deliveries = scope.spawn(|| {
            paced(begin, end, DELIVERY_INTERVAL, |serial| {
                deliver(
                    &mut lmtp,
                    &system.account(serial % MAILBOXES).user,
                    &incoming[serial],
                )
            })
        });
        let mut clients = Vec::new();
        for (number, mut imap) in (0_u32..).zip(sessions) {
            let first = begin + COMMAND_INTERVAL * number / MAILBOXES as u32;
            let mut random = StdRng::seed_from_u64(round * 1_000 + u64::from(number));
            let command = move |_| one_command(&mut imap, &mut random, messages);
            clients.push(scope.spawn(move || paced(first, end, COMMAND_INTERVAL, command)));
        }
        let mut downloaded = 0;
        while Instant::now() < end {
            downloaded += bodies::fetch_all(&mut downloader, octets)?;
        }
        let download_rate = downloaded as f64 / 1e6 / begin.elapsed().as_secs_f64();
        let (commands, deliveries) = (sorted(clients)?, sorted(vec![deliveries])?);
        Ok(vec![
            Sample::plain(P99, percentile_ms(&commands, 99)),
            Sample::plain(MEDIAN, percentile_ms(&commands, 50)),
            Sample::plain(DELIVERY, percentile_ms(&deliveries, 99)),
            Sample::plain(DOWNLOAD, download_rate),
        ])
    })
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
        latencies.extend(
            client
                .join()
                .map_err(|_| io::Error::other("a client panicked"))??,
        );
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
