//! Costs of stored mail: deliveries during garbage collection, and start-up time and memory as the mail grows.

use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::cluster::{Cluster, ClusterOptions, FilledCluster};
use mailrook_tests::harness::ProcessTree;

use super::delivery_rates::DeliveryRates;
use super::sample::median;
use super::search_index;

/// Time after which a forced erasure takes the bodies of deleted mail: five minutes, and some seconds.
pub(crate) const BODY_RETENTION: Duration = Duration::from_secs(310);
/// Duration of the deliveries without garbage collection, before and after it.
const WINDOW: Duration = Duration::from_secs(20);
/// Duration of the deliveries that fill the caches after a restart.
const WARM_UP: Duration = Duration::from_secs(10);
/// Longest duration of the deliveries during an erasure, which then ends without them.
const ERASURE_WINDOW_MAX: Duration = Duration::from_secs(240);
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
    writeln!(progress, "filling three nodes with {} MB", bytes / 1_000_000)?;
    let mut filled = FilledCluster::start(ClusterOptions::default(), bytes)?;
    let (mut rates, mut notes) = (DeliveryRates::default(), String::new());
    for round in 1..=rounds as u32 {
        delete_a_tenth(&filled.cluster)?;
        (filled.cluster).restart_with_clocks_ahead(BODY_RETENTION * round)?;
        search_index::await_cluster(&filled.cluster)?;
        filled.deliver_for(WARM_UP)?;
        let before = filled.deliver_for(WINDOW)?.per_second();
        let (written_before, begun) = (written_bytes(&filled.cluster)?, Instant::now());
        let during = filled.deliver_during(ERASURE_WINDOW_MAX, |cluster| erase(cluster))?;
        let seconds = begun.elapsed().as_secs();
        let megabytes = (written_bytes(&filled.cluster)? - written_before) / 1_000_000;
        // The store has grown meanwhile, which slows deliveries by itself.
        let after = filled.deliver_for(WINDOW)?.per_second();
        rates.without.push(before.midpoint(after));
        rates.during.push(during.per_second());
        notes += &format!(
            "\nround {round}: {before:.0}/s before, {:.0}/s for {:.0} s, {after:.0}/s after; the nodes rewrote {megabytes} MB in {seconds} s",
            during.per_second(),
            during.seconds
        );
    }
    let row = rates.row("garbage collection");
    Ok(format!("| load | figure | target |\n|---|---|---|\n{row}\n{notes}"))
}

/// Has every node rewrite its bodies. A wait for recent deletions would count idle minutes as garbage collection,
/// so those may remain, and the command may report them by its exit status.
fn erase(cluster: &Cluster) -> io::Result<()> {
    let output =
        (cluster.member(0)).output(&["cluster", "erase-deleted", "--no-wait", "--json"], "")?;
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    if report["erased_on"].as_array().map(Vec::len) == Some(cluster.numbers().len()) {
        return Ok(());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("no erasure: {report} {error}")))
}

/// Bytes that the garbage collection of all nodes has written.
pub(crate) fn written_bytes(cluster: &Cluster) -> io::Result<u64> {
    let of_node = |node: usize| {
        let status = cluster.member(node).ask(&["status"], "")?;
        let bytes = status["node"]["garbage"]["written_bytes"].as_u64();
        bytes.ok_or_else(|| io::Error::other("the status has no garbage collection"))
    };
    cluster.numbers().into_iter().map(of_node).sum()
}

/// Turns the retention of deleted mail off, unless the release under test has none.
pub(crate) fn keep_no_deleted_mail(cluster: &Cluster) -> io::Result<()> {
    let member = cluster.member(0);
    let help = member.output(&["autoexpunge", "set", "--help"], "")?;
    if String::from_utf8_lossy(&help.stdout).contains("--keep-deleted") {
        member.ask(&["autoexpunge", "set", "--keep-deleted", "none", "--yes"], "")?;
    }
    Ok(())
}

/// Deletes every tenth message, so that every blob file has garbage.
pub(crate) fn delete_a_tenth(cluster: &Cluster) -> io::Result<()> {
    // Kept mail is no garbage.
    keep_no_deleted_mail(cluster)?;
    for account in 0..cluster.accounts().len() {
        let mut imap = cluster.imap(0, account)?;
        let messages = imap.ok("SELECT INBOX")?.exists().unwrap_or(0);
        let numbers: Vec<String> = (1..=messages).step_by(10).map(|n| n.to_string()).collect();
        for numbers in numbers.chunks(500) {
            imap.ok(&format!("STORE {} +FLAGS.SILENT (\\Deleted)", numbers.join(",")))?;
        }
        imap.ok("CLOSE")?;
        imap.logout()?;
    }
    Ok(())
}

/// Measures the start of a node with a tenth of `bytes` of mail and with all of it, and returns the table.
pub fn measure_start_up(bytes: u64, progress: &mut dyn Write) -> io::Result<String> {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    writeln!(progress, "filling a node with {} MB", bytes / 10_000_000)?;
    let mut filled = FilledCluster::start(options, bytes / 10)?;
    search_index::await_cluster(&filled.cluster)?;
    let small = measure_starts(&mut filled.cluster)?;
    writeln!(progress, "filling it up to {} MB", bytes / 1_000_000)?;
    filled.fill(bytes - bytes / 10)?;
    search_index::await_cluster(&filled.cluster)?;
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
