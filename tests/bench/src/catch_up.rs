//! Cost of a node's return when the log no longer reaches it: the bytes that it receives, and the deliveries meanwhile.
//!
//! Bytes are counted at the network interface, with TLS and TCP. The bytes missed are those that a node which stayed
//! received in the same time: fewer than the mail has, as bodies are compressed.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::cluster::{Cluster, ClusterOptions, FilledCluster};
use serde_json::Value;

use super::delivery_rates::DeliveryRates;
use super::search_index;

/// Node that stays and takes no mail from clients.
const STAYS: usize = 1;
/// Node that is away.
const RETURNS: usize = 2;
/// Shares of the stored mail that are missed. Deliveries are measured with the last.
const MISSED_PERCENT: [u64; 2] = [1, 10];
/// Time over which deliveries without a catch-up are measured.
const WINDOW: Duration = Duration::from_secs(15);
/// Interval of status requests, each of which starts a process.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Measures with `bytes` of stored mail, and `rounds` rounds of deliveries. Returns the table.
pub fn measure_catch_up(bytes: u64, rounds: usize, progress: &mut dyn Write) -> io::Result<String> {
    let options = ClusterOptions {
        // The shortest log, which does not reach back 1 % of 10 GB.
        store_settings: "log_max = \"64MiB\"".to_owned(),
        ..ClusterOptions::default()
    };
    writeln!(progress, "filling three nodes with {} MB", bytes / 1_000_000)?;
    let mut filled = FilledCluster::start(options, bytes)?;
    search_index::await_cluster(&filled.cluster)?;
    let mut table = String::from("| load | figure | to reach |\n|---|---|---|\n");
    for percent in MISSED_PERCENT {
        let row = measure_return(&mut filled, bytes * percent / 100)?;
        writeln!(progress, "{percent} %: {row}")?;
        let _ = writeln!(table, "| a node missed {percent} %: {row} | ≤ 1.3 × |");
    }
    let mut rates = DeliveryRates::default();
    for round in 1..=rounds {
        let miss = |filled: &mut FilledCluster| {
            filled.cluster.stop(RETURNS)?;
            filled.fill(bytes * MISSED_PERCENT[1] / 100).map(drop)
        };
        let measured = DeliveryRates::measure(&mut filled, 1, WINDOW, miss, come_back)?;
        writeln!(progress, "round {round}: {measured:.0?}")?;
        rates.without.extend(measured.without);
        rates.during.extend(measured.during);
        filled.cluster.wait_until_whole()?;
    }
    filled.cluster.verify()?;
    Ok(table + &rates.row("a catch-up"))
}

/// Lets a node miss this much mail, and returns the first two cells of its row.
fn measure_return(filled: &mut FilledCluster, bytes: u64) -> io::Result<String> {
    filled.cluster.wait_until_whole()?;
    filled.cluster.stop(RETURNS)?;
    let before = received_bytes(&filled.cluster, STAYS)?;
    let mail = filled.fill(bytes)?.bytes;
    search_index::await_cluster(&filled.cluster)?;
    let cluster = &mut filled.cluster;
    let missed = received_bytes(cluster, STAYS)? - before;
    let (before, begun) = (received_bytes(cluster, RETURNS)?, Instant::now());
    come_back(cluster)?;
    let received = received_bytes(cluster, RETURNS)? - before;
    let status = node_status(cluster, RETURNS)?;
    let transferred = status["catch_up_received_bytes"].as_u64().unwrap_or(0);
    let [mail, missed, received, transferred] =
        [mail, missed, received, transferred].map(|bytes| bytes as f64 / 1e6);
    Ok(format!(
        "{mail:.1} MB of mail, {missed:.1} MB between nodes. It received {received:.1} MB in {:.0} s, \
         {transferred:.1} MB of them beyond the log's reach | {:.2} ×",
        begun.elapsed().as_secs_f64(),
        received / missed
    ))
}

/// Starts the absent node, and waits until it has applied what the first node has now.
fn come_back(cluster: &mut Cluster) -> io::Result<()> {
    let wanted = applied_indexes(&node_status(cluster, 0)?);
    cluster.start_node(RETURNS)?;
    let begun = Instant::now();
    while begun.elapsed() < CATCH_UP_TIMEOUT {
        thread::sleep(POLL_INTERVAL);
        // It does not answer while it starts.
        if has_applied(&node_status(cluster, RETURNS).unwrap_or_default(), &wanted) {
            return Ok(());
        }
    }
    Err(io::Error::other(format!("no catch-up: {}", cluster.state())))
}

fn node_status(cluster: &Cluster, node: usize) -> io::Result<Value> {
    Ok(cluster.member(node).ask(&["status"], "")?["node"].take())
}

/// True if every group in a node's status has reached its wanted index.
pub(crate) fn has_applied(node: &Value, wanted: &[u64]) -> bool {
    let applied = applied_indexes(node);
    applied.len() == wanted.len() && applied.iter().zip(wanted).all(|(is, ought)| is >= ought)
}

pub(crate) fn applied_indexes(node: &Value) -> Vec<u64> {
    let groups = node["groups"].as_array().into_iter().flatten();
    groups.filter_map(|group| group["applied_index"].as_u64()).collect()
}

/// Bytes that a node has received from the others (proc_net(5)).
fn received_bytes(cluster: &Cluster, node: usize) -> io::Result<u64> {
    let pid = cluster.member(node).space().pid();
    let devices = fs::read_to_string(format!("/proc/{pid}/net/dev"))?;
    let counters = (devices.lines()).find_map(|line| line.trim_start().strip_prefix("eth0:"));
    let first = counters.and_then(|counters| counters.split_whitespace().next()?.parse().ok());
    first.ok_or_else(|| io::Error::other(format!("no eth0 in {devices}")))
}
