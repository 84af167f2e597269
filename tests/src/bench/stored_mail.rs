//! Costs of stored mail: deliveries during garbage collection, and start-up time and memory as the mail grows.

use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use super::filled_cluster::FilledCluster;
use super::sample::median;
use crate::cluster::{Cluster, ClusterOptions};
use crate::harness::ProcessTree;

/// Time after which a forced erasure takes the bodies of deleted mail: five minutes, and some seconds.
const BODY_RETENTION: Duration = Duration::from_secs(310);
/// Duration of the deliveries without garbage collection, in each round.
const WINDOW: Duration = Duration::from_secs(20);
/// Starts that are measured at each size.
const STARTS: usize = 5;
/// Time after a start at which the memory is read.
const SETTLE: Duration = Duration::from_secs(2);

/// Measures deliveries while three nodes with `bytes` of mail rewrite all their bodies, and returns the table.
pub fn measure_garbage_collection(
    bytes: u64,
    rounds: usize,
    progress: &mut dyn Write,
) -> io::Result<String> {
    writeln!(
        progress,
        "filling three nodes with {} MB",
        bytes / 1_000_000
    )?;
    let mut filled = FilledCluster::start(ClusterOptions::default(), bytes)?;
    let prepare = |filled: &mut FilledCluster| {
        writeln!(
            progress,
            "deleting a tenth of the mail, and waiting five minutes"
        )?;
        delete_a_tenth(&filled.cluster)?;
        thread::sleep(BODY_RETENTION);
        Ok(())
    };
    let erase = |cluster: &mut Cluster| cluster.member(0).ask(&["erase-deleted"], "").map(drop);
    let rates = filled.compare_rates(rounds, WINDOW, prepare, erase)?;
    let row = rates.row("garbage collection");
    Ok(format!("| load | figure | target |\n|---|---|---|\n{row}"))
}

/// Deletes every tenth message, so that every blob file has garbage.
fn delete_a_tenth(cluster: &Cluster) -> io::Result<()> {
    for account in 0..cluster.accounts().len() {
        let mut imap = cluster.imap(0, account)?;
        let messages = imap.ok("SELECT INBOX")?.exists().unwrap_or(0);
        let numbers: Vec<String> = (1..=messages).step_by(10).map(|n| n.to_string()).collect();
        for numbers in numbers.chunks(500) {
            imap.ok(&format!(
                "STORE {} +FLAGS.SILENT (\\Deleted)",
                numbers.join(",")
            ))?;
        }
        imap.ok("CLOSE")?;
        imap.logout()?;
    }
    Ok(())
}

/// Measures the start of a node with a tenth of `bytes` of mail and with all of it, and returns the table.
pub fn measure_start_up(bytes: u64, progress: &mut dyn Write) -> io::Result<String> {
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    writeln!(progress, "filling a node with {} MB", bytes / 10_000_000)?;
    let mut filled = FilledCluster::start(options, bytes / 10)?;
    let small = measure_starts(&mut filled.cluster)?;
    writeln!(progress, "filling it up to {} MB", bytes / 1_000_000)?;
    filled.fill(bytes - bytes / 10)?;
    let large = measure_starts(&mut filled.cluster)?;
    let row = |what: &str, unit: &str, small: f64, large: f64| {
        let (megabytes, ratio) = (bytes / 1_000_000, large / small);
        format!(
            "| {what} with {megabytes} MB of mail: {large:.0} {unit}, beside {small:.0} {unit} with a tenth | {ratio:.2} × | ≤ 2 × |"
        )
    };
    Ok(format!(
        "| load | figure | target |\n|---|---|---|\n{}\n{}",
        row("start-up", "ms", small.0, large.0),
        row("memory after the start", "MiB", small.1, large.1)
    ))
}

/// Medians of the milliseconds from the start until the node is ready, and of its allocated MiB.
fn measure_starts(cluster: &mut Cluster) -> io::Result<(f64, f64)> {
    let (mut times, mut memory) = (Vec::new(), Vec::new());
    for _ in 0..STARTS {
        cluster.stop(0)?;
        let started = Instant::now();
        cluster.start_node(0)?;
        cluster.wait_until_ready(0)?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
        thread::sleep(SETTLE);
        let process = ProcessTree::new(cluster.member(0).pid().into_iter().collect());
        memory.push(process.allocated_kib() as f64 / 1024.0);
    }
    Ok((median(&times).0, median(&memory).0))
}
