//! One large shard on a node with little memory, through scrub, erasure and rebuild.

use std::time::{Duration, Instant};
use std::{fs, io, thread};

use mailrook_tests::cluster::{Cluster, ClusterOptions, DiskFault, DiskOp, FilledCluster};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::options::Options;
use super::run::Run;
use super::{admin, ensure};
use crate::search_index;
use crate::storage::bytes_of_mail;
use crate::stored_mail::{BODY_RETENTION, delete_a_tenth};

/// At the default limits, the rates would only show those limits.
const STORE_SETTINGS: &str = r#"
scrub_every = "0s"
scrub_rate_max = "0B"
gc_rate_max = "1GiB"
catch_up_rate_max = "1GiB"
"#;
/// Parts of the fill, whose rates show whether it slows down.
const FILL_PARTS: u64 = 5;
const FETCHES_PER_ACCOUNT: usize = 50;

/// Runs `mailrook-bench upkeep` with these arguments, and prints its report.
pub fn run_upkeep(arguments: &[String]) -> io::Result<()> {
    Run::execute(Options::parse("upkeep", arguments)?, 2, upkeep)
}

fn upkeep(run: &Run) -> io::Result<()> {
    let options = ClusterOptions {
        nodes: 1,
        shards: 1,
        store_settings: STORE_SETTINGS.to_owned(),
        ..run.cluster_options("")
    };
    let mut filled = FilledCluster::start(options, 0)?;
    let known_problems = admin::begin(run, &filled.cluster)?;
    let mut phase = |name: &'static str,
                     work: &dyn Fn(&mut FilledCluster) -> io::Result<String>| {
        run.step(name, || with_io_counts(run, || work(&mut filled)));
        run.restart_crashed(&mut filled.cluster);
        run.save_logs(&filled.cluster);
    };
    for _ in 0..FILL_PARTS {
        phase("fill", &|filled| {
            let delivered = filled.fill(run.options.bytes / FILL_PARTS)?;
            let rate = delivered.bytes as f64 / 1e6 / delivered.seconds;
            Ok(format!("{} messages at {rate:.1} MB/s", delivered.messages))
        });
    }
    phase("delete", &|filled| {
        delete_a_tenth(&filled.cluster)?;
        Ok(format!("{} messages remain", count_messages(&filled.cluster)?))
    });
    let deleted = Instant::now();
    if run.options.awaits_index {
        phase("index", &|filled| {
            search_index::await_cluster(&filled.cluster).map(|()| "complete".to_owned())
        });
    }
    phase("fetch", &|filled| fetch(&filled.cluster, 1));
    phase("scrub", &|filled| whole_pass(&mut filled.cluster, |cluster| admin::scrub(run, cluster)));
    run.step("wait", || {
        thread::sleep(BODY_RETENTION.saturating_sub(deleted.elapsed()));
        Ok("the deleted bodies have expired".to_owned())
    });
    phase("erase", &|filled| whole_pass(&mut filled.cluster, |cluster| admin::erase(run, cluster)));
    // Without users, no deleted mail may remain.
    phase("erase rest", &|filled| {
        let erase = || admin::ask(run, filled.cluster.member(0), &["cluster", "erase-deleted"]);
        admin::retry(run, erase).map(|report| report.to_string())
    });
    phase("fetch", &|filled| fetch(&filled.cluster, 2));
    phase("status", &|filled| admin::check_status(run, &filled.cluster, &known_problems));
    phase("rebuild", &|filled| whole_pass(&mut filled.cluster, |cluster| rebuild(run, cluster)));
    phase("verify", &|filled| admin::verify(run, &filled.cluster));
    Ok(())
}

/// Adds the nodes' disk traffic to the result of `work`.
fn with_io_counts(run: &Run, work: impl FnOnce() -> io::Result<String>) -> io::Result<String> {
    let counters = || -> io::Result<[u64; 3]> {
        let mut text = String::new();
        for node in run.nodes() {
            text += &fs::read_to_string(format!("/proc/{}/io", node.pid))?;
        }
        Ok(["read_bytes: ", "write_bytes: ", "syscr: "].map(|name| {
            let values =
                text.lines().filter_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
            values.sum::<u64>()
        }))
    };
    let (before, result, after) = (counters()?, work()?, counters()?);
    let [read, written, calls] = [0_usize, 1, 2].map(|at| after[at].saturating_sub(before[at]));
    Ok(format!(
        "{result}; disk: {} MB read, {} MB written; {calls} read calls",
        read / 1_000_000,
        written / 1_000_000
    ))
}

/// Adds the rates to the result of `work`, which handles the whole shard and must keep all mail.
fn whole_pass(
    cluster: &mut Cluster,
    work: impl FnOnce(&mut Cluster) -> io::Result<String>,
) -> io::Result<String> {
    let data = cluster.member(0).data();
    let megabytes = || bytes_of_mail(&data).map(|bytes| bytes as f64 / 1e6);
    let (messages, before, started) = (count_messages(cluster)?, megabytes()?, Instant::now());
    let result = work(cluster)?;
    let seconds = started.elapsed().as_secs_f64();
    ensure(count_messages(cluster)? == messages, "the number of messages changed")?;
    Ok(format!(
        "{result}; tables of {before:.0} MB, then {:.0} MB; {:.1} MB/s, {:.0} messages/s",
        megabytes()?,
        before / seconds,
        messages as f64 / seconds
    ))
}

fn rebuild(run: &Run, cluster: &mut Cluster) -> io::Result<String> {
    let node = cluster.add_node()?;
    run.publish_nodes(cluster);
    admin::await_catch_up(run, cluster, node)?;
    let bytes = bytes_of_mail(&cluster.member(node).data())?;
    Ok(format!("a new node has {} MB", bytes / 1_000_000))
}

fn count_messages(cluster: &Cluster) -> io::Result<u64> {
    let of_account = |account: usize| -> io::Result<u64> {
        let reply = cluster.imap(0, account)?.ok("STATUS INBOX (MESSAGES)")?;
        reply.status_item("MESSAGES").ok_or_else(|| io::Error::other("STATUS has no count"))
    };
    (0..cluster.accounts().len()).map(of_account).sum()
}

/// Fetches random bodies, and counts the reads of SST and blob files meanwhile.
fn fetch(cluster: &Cluster, seed: u64) -> io::Result<String> {
    let control = &cluster.member(0).control;
    let before = (control.hits(DiskOp::TableRead)?, control.hits(DiskOp::BodyRead)?);
    let (mut random, mut elapsed) = (StdRng::seed_from_u64(seed), Duration::ZERO);
    for account in 0..cluster.accounts().len() {
        let mut imap = cluster.imap(0, account)?;
        let count = imap.ok("EXAMINE INBOX")?.exists().unwrap_or(0).max(1);
        // The shim counts only the calls that it delays.
        for reads in [DiskOp::TableRead, DiskOp::BodyRead] {
            control.inject(reads, DiskFault::Slow(Duration::from_micros(1)))?;
        }
        let started = Instant::now();
        let outcome = (0..FETCHES_PER_ACCOUNT).try_for_each(|_| {
            let command = format!("FETCH {} BODY.PEEK[]", random.random_range(1..=count));
            ensure(imap.fetch_discarding(&command)?.0 == 1, "FETCH returned no body")
        });
        elapsed += started.elapsed();
        control.calm().and(outcome)?;
    }
    let all = (control.hits(DiskOp::TableRead)? - before.0) as f64;
    let blobs = (control.hits(DiskOp::BodyRead)? - before.1) as f64;
    let bodies = (cluster.accounts().len() * FETCHES_PER_ACCOUNT) as f64;
    Ok(format!(
        "per body, {:.2} SST reads, {:.2} blob reads and {:.1} ms",
        (all - blobs) / bodies,
        blobs / bodies,
        elapsed.as_secs_f64() * 1e3 / bodies
    ))
}
