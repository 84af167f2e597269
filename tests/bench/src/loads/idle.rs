//! Memory of idle IMAP connections: proportional set size of all server processes, before and with
//! many connections that have sent SELECT and IDLE.
//!
//! The peer skips the rows with more connections than `fs.inotify.max_user_instances`.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use mailrook_tests::client::Imap;
use mailrook_tests::harness::{in_parallel, wait_until};

use crate::sample::{Metric, Sample};
use crate::system::{Kind, System};

const OPENERS: usize = 10;
/// Dovecot's services stay below this number of processes once no session has its own.
const PROCESSES_MAX: usize = 30;
const HIBERNATION_TIMEOUT: Duration = Duration::from_secs(90);
const THOUSAND: Metric = Metric::cost("memory per idle connection, 1,000", "KiB");
const TEN_THOUSAND: Metric = Metric::cost("memory per idle connection, 10,000", "KiB");
const BEFORE: Metric = Metric::cost("memory before", "KiB");

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    // One login first, so that the memory of a server's first login is not counted for a
    // connection.
    system.imap(0)?.logout()?;
    thread::sleep(Duration::from_secs(1));
    let before = system.processes().pss_kib();
    let mut samples = Vec::new();
    let open = Mutex::new(Vec::new());
    let mut there = 0;
    let stages: &[(usize, Metric)] =
        if quick { &[(300, THOUSAND)] } else { &[(1_000, THOUSAND), (10_000, TEN_THOUSAND)] };
    for &(wanted, metric) in stages {
        if system.kind == Kind::MdboxHibernating && wanted > hibernated_sessions_max()? {
            break;
        }
        in_parallel(OPENERS, |opener| {
            let source =
                Ipv4Addr::new(127, 0, 2, u8::try_from(opener + 1).map_err(io::Error::other)?);
            for index in (there + opener..wanted).step_by(OPENERS) {
                let account = system.account(index);
                let mut imap = Imap::login_from(
                    source,
                    system.ports().imap,
                    &account.user,
                    &account.password,
                )?;
                imap.ok("SELECT INBOX")?;
                imap.idle()?;
                open.lock().map_err(|_| io::Error::other("poisoned"))?.push(imap);
            }
            Ok(())
        })?;
        there = wanted;
        wait_until(HIBERNATION_TIMEOUT, "sessions to hibernate", || {
            system.processes().pids().len() < PROCESSES_MAX
        })?;
        thread::sleep(Duration::from_secs(2));
        let during = system.processes().pss_kib();
        samples.push(Sample::plain(metric, during.saturating_sub(before) as f64 / wanted as f64));
    }
    samples.push(Sample::plain(BEFORE, before as f64));
    Ok(samples)
}

/// Dovecot needs an inotify instance for each hibernated session. Other sessions keep their process.
fn hibernated_sessions_max() -> io::Result<usize> {
    let limit = fs::read_to_string("/proc/sys/fs/inotify/max_user_instances")?;
    limit.trim().parse().map_err(io::Error::other)
}
