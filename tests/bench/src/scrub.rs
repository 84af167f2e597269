//! Delivery rate during a scrub of all nodes at the default rate limit, beside the rate without one.

use std::io;
use std::thread;
use std::time::Duration;

use mailrook_tests::cluster::{Cluster, ClusterOptions, FilledCluster};

use super::delivery_rates::DeliveryRates;

/// Duration of the deliveries without a scrub.
const WINDOW: Duration = Duration::from_secs(20);
/// Interval of status requests, which take processor time from the deliveries.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Fills a cluster with `megabytes` of mail, and returns the row of the table.
pub fn measure_scrub(megabytes: u64, rounds: usize) -> io::Result<String> {
    let options = ClusterOptions::default();
    let mut filled = FilledCluster::start(options, megabytes * 1_000_000)?;
    let rates =
        DeliveryRates::measure(&mut filled, rounds, WINDOW, |_| Ok(()), |cluster| scrub(cluster))?;
    Ok(rates.row("a scrub"))
}

/// Runs one pass on all nodes.
fn scrub(cluster: &Cluster) -> io::Result<()> {
    cluster.member(0).ask(&["cluster", "scrub"], "")?;
    for number in cluster.numbers() {
        loop {
            let status = cluster.member(number).ask(&["status"], "")?;
            match status["scrub"]["pending_replicas"].as_u64() {
                Some(0) => break,
                Some(_) => thread::sleep(POLL_INTERVAL),
                None => return Err(io::Error::other("the status has no scrub")),
            }
        }
    }
    Ok(())
}
