//! Logins: connect, AUTHENTICATE PLAIN, LOGOUT, repeated. No TLS, loopback.

use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use mailrook_tests::client::Imap;
use mailrook_tests::harness::{Account, ProcessTree, in_parallel};

use crate::sample::{Better, Meter, Metric, Sample};
use crate::system::System;

const CLIENTS: usize = 20;
const RATE: Metric = Metric {
    name: "logins, 20 clients",
    unit: "logins/s",
    better: Better::Higher,
    target: Some(3.0),
};

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, _round: u64) -> io::Result<Vec<Sample>> {
    let duration = Duration::from_secs(if quick { 1 } else { 5 });
    let accounts = (0..system.account_count()).map(|index| system.account(index).clone());
    let (port, accounts) = (system.ports().imap, accounts.collect::<Vec<_>>());
    let sample = measure(RATE, port, &accounts, &system.processes(), duration)?;
    Ok(vec![sample])
}

/// Measures the logins of these accounts at an IMAP port.
pub fn measure(
    metric: Metric,
    port: u16,
    accounts: &[Account],
    processes: &ProcessTree,
    duration: Duration,
) -> io::Result<Sample> {
    // One login of each account first: clients usually return, so repeated logins are measured.
    for account in accounts {
        Imap::login(port, &account.user, &account.password)?.logout()?;
    }
    let meter = Meter::of(processes.clone());
    let end = Instant::now() + duration;
    let counts = in_parallel(CLIENTS, |client| {
        // Each client has its own address, as closed connections keep their ports for a minute.
        let source = Ipv4Addr::new(127, 0, 1, u8::try_from(client + 1).map_err(io::Error::other)?);
        let mut count = 0;
        while Instant::now() < end {
            let account = &accounts[(client + count * CLIENTS) % accounts.len()];
            Imap::login_from(source, port, &account.user, &account.password)?.logout()?;
            count += 1;
        }
        Ok(count)
    })?;
    Ok(meter.stop().rate(metric, counts.iter().sum()))
}
