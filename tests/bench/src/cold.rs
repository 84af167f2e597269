//! The cold tier on one realistic mailbox, all of it old: the bytes that leave the disk, the downloads
//! that other work causes, and the speed of full downloads from a distant bucket.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Pop3, set_patience};
use mailrook_tests::cluster::{Bucket, Cluster, ClusterOptions, PORTS};
use mailrook_tests::harness::wait_until;
use sha2::{Digest, Sha256};

use super::mail_sets::realistic_mail;
use super::overload::health;
use super::search_index;
use super::soak::Repository;
use super::storage::{allocated_bytes, bytes_of_mail};

const SEED: u64 = 11;
/// Messages in one APPEND.
const BATCH: usize = 20;
/// Latency of a request to object storage in the same region.
const REQUEST_DELAY: Duration = Duration::from_millis(50);
/// Time without progress after which the move counts as complete.
const QUIET: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(1_800);
/// Searches that match nothing, and so must consider every message.
const SEARCHES: [&str; 3] = ["TEXT zqxjv", "BODY zq", "HEADER X-Ledger-Id zqxjv"];

/// Measures with `bytes` of mail on three nodes, and returns the table.
pub fn measure_cold_tier(bytes: u64, progress: &mut dyn Write) -> io::Result<String> {
    let (bucket, repository) = (Arc::new(Bucket::start()?), Repository::new("24h")?);
    let mut cluster = Cluster::start(ClusterOptions {
        accounts: 1,
        settings: format!("{}{}after = \"30d\"\n", repository.settings, bucket.settings()),
        bucket: Some(Arc::clone(&bucket)),
        ..ClusterOptions::default()
    })?;
    let mut table = String::from("| load | figure | target |\n|---|---|---|\n");
    let mut row = |load: &str, figure: String, target: &str| {
        let _ = writeln!(table, "| {load} | {figure} | {target} |");
        writeln!(progress, "{load}: {figure}")
    };
    let (sent, binary) = fill(&cluster, bytes)?;
    row(
        "mail as sent",
        format!("{sent:.1} MB, with {binary:.1} MB of distinct non-text parts"),
        "",
    )?;
    search_index::await_cluster(&cluster)?;
    back_up(&cluster)?;
    let (tables_before, all_before) = disk_megabytes(&cluster)?;
    let (imap, pop3) = (download_by_imap(&cluster)?, download_by_pop3(&cluster)?);
    row("full download of local mail", format!("IMAP {imap:.1} MB/s, POP3 {pop3:.1} MB/s"), "")?;

    cluster.replace_setting("after = \"30d\"", "after = \"1s\"")?;
    let reported = megabytes(await_move(&cluster)?);
    // The scrub's interval follows this setting. Its samples would count as downloads.
    cluster.replace_setting("after = \"1s\"", "after = \"30d\"")?;
    let (tables, all) = disk_megabytes(&cluster)?;
    let uploaded = megabytes(bucket.take_traffic().uploaded_bytes);
    let share = |part: f64, whole: f64| format!("{:.1} %", part / whole * 100.0);
    let freed = tables_before - tables;
    row("non-text bytes that left a node's disk", share(freed, binary), "≥ 95 %")?;
    row("uploaded packs", format!("{uploaded:.1} MB; `cold status` has {reported:.1} MB"), "")?;
    for (what, before, after) in
        [("a node's tables", tables_before, tables), ("its data directory", all_before, all)]
    {
        row(what, format!("{before:.1} MB, then {after:.1} MB: {}", share(after, before)), "")?;
    }

    let traffic = || {
        let traffic = bucket.take_traffic();
        let (count, size) = (traffic.downloads, megabytes(traffic.downloaded_bytes));
        format!("{count} downloads of {size:.1} MB, {} probes", traffic.probes)
    };
    let mut session = cluster.imap(0, 0)?;
    session.conn.set_read_timeout(TIMEOUT)?;
    session.ok("EXAMINE INBOX")?;
    for keys in SEARCHES {
        session.ok(&format!("SEARCH {keys}"))?;
    }
    row("searches", traffic(), "0 downloads")?;
    back_up(&cluster)?;
    row("second backup", traffic(), "0 downloads")?;
    replace_follower(&mut cluster)?;
    row("replacement of a node", traffic(), "0 downloads")?;

    bucket.set_delay(REQUEST_DELAY);
    let rate = download_by_imap(&cluster)?;
    row("full IMAP download at 50 ms", format!("{rate:.1} MB/s; {}", traffic()), "≥ 20 MB/s")?;
    let rate = download_by_pop3(&cluster)?;
    row("full POP3 download at 50 ms", format!("{rate:.1} MB/s; {}", traffic()), "≥ 20 MB/s")?;
    Ok(table + "\nThe scrub reads up to four parts every ten minutes, and after an election.")
}

/// Sum of a counter over all nodes.
pub(crate) fn sum_of_counter(cluster: &Cluster, name: &str) -> io::Result<f64> {
    let of_node = |node: usize| -> io::Result<f64> {
        let page = health::get(cluster.member(node), "/metrics")?;
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.ok_or_else(|| io::Error::other(format!("the metrics lack {name}")))
    };
    cluster.numbers().into_iter().map(of_node).sum()
}

/// Stores the mail. Returns its megabytes, and those of its distinct non-text parts, decoded.
fn fill(cluster: &Cluster, bytes: u64) -> io::Result<(f64, f64)> {
    let (mut imap, mut mail) = (cluster.imap(0, 0)?, realistic_mail(SEED));
    let (mut sent, mut binary, mut seen) = (0, 0, HashSet::new());
    while sent < bytes {
        let batch: Vec<_> = mail.by_ref().take(BATCH).collect();
        let literals: Vec<_> = batch.iter().map(|it| ("", it.bytes.as_slice())).collect();
        imap.append_many("INBOX", &literals)?;
        for message in &batch {
            sent += message.bytes.len() as u64;
            // The generator uses base64 for all non-text parts, and only for them.
            let text = String::from_utf8_lossy(&message.bytes);
            for rest in text.split("Content-Transfer-Encoding: base64\r\n\r\n").skip(1) {
                let encoded = rest.split('-').next().unwrap_or_default().trim_end();
                if seen.insert(Sha256::digest(encoded)) {
                    let digits = encoded.bytes().filter(|byte| !b"\r\n=".contains(byte));
                    binary += digits.count() as u64 * 3 / 4;
                }
            }
        }
    }
    Ok((megabytes(sent), megabytes(binary)))
}

/// Takes a snapshot of the current state. The first request may join one that is running.
fn back_up(cluster: &Cluster) -> io::Result<()> {
    (0..2).try_for_each(|_| cluster.member(0).ask(&["backup", "create"], "").map(drop))
}

/// Waits until the cold bytes have stopped growing, and returns them.
fn await_move(cluster: &Cluster) -> io::Result<u64> {
    let (begun, mut last) = (Instant::now(), 0);
    while begun.elapsed() < TIMEOUT {
        thread::sleep(QUIET);
        let status = cluster.member(0).ask(&["cold", "status"], "")?;
        let bytes = status["cold_bytes"].as_u64().unwrap_or(0);
        if bytes > 0 && bytes == last {
            return Ok(bytes);
        }
        last = bytes;
    }
    Err(io::Error::other(format!("the move is incomplete at {last} bytes: {}", cluster.state())))
}

/// Collects all garbage, which may wait five minutes. Returns the first node's megabytes without and
/// with its Raft log and search index.
fn disk_megabytes(cluster: &Cluster) -> io::Result<(f64, f64)> {
    cluster.member(0).ask(&["cluster", "erase-deleted"], "")?;
    let data = cluster.member(0).data();
    Ok((megabytes(bytes_of_mail(&data)?), megabytes(allocated_bytes(&data, |_| true)?)))
}

/// Replaces a follower other than the first node, since a new leader would begin a scrub.
fn replace_follower(cluster: &mut Cluster) -> io::Result<()> {
    let victim = if cluster.leader_of(0)? == 1 { 2 } else { 1 };
    let name = cluster.member(victim).name();
    cluster.destroy_node(victim)?;
    wait_until(TIMEOUT, "the replacement", || {
        let answer = cluster.member(0).ask(&["node", "replace", &name, "--yes"], "");
        answer.map_err(|error| error.to_string())
    })?;
    cluster.add_node()?;
    cluster.wait_until_whole()?;
    cluster.verify()?;
    search_index::await_cluster(cluster)
}

/// Returns the megabytes per second of one FETCH of all messages.
fn download_by_imap(cluster: &Cluster) -> io::Result<f64> {
    let mut imap = cluster.imap(0, 0)?;
    imap.ok("EXAMINE INBOX")?;
    let begun = Instant::now();
    let (_, bytes) = imap.fetch_discarding("FETCH 1:* BODY.PEEK[]")?;
    Ok(megabytes(bytes) / begun.elapsed().as_secs_f64())
}

/// Returns the megabytes per second of a client that retrieves all messages without pipelining.
fn download_by_pop3(cluster: &Cluster) -> io::Result<f64> {
    let account = &cluster.accounts()[0];
    cluster.member(0).space().within(|| -> io::Result<f64> {
        set_patience(TIMEOUT);
        let mut pop3 = Pop3::login(PORTS.pop3, &account.user, &account.password)?;
        let (count, bytes) = pop3.stat()?;
        let begun = Instant::now();
        for number in 1..=count {
            pop3.command(&format!("RETR {number}"))?;
            pop3.conn.skip_to_dot()?;
        }
        let seconds = begun.elapsed().as_secs_f64();
        pop3.quit()?;
        Ok(megabytes(bytes) / seconds)
    })?
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
