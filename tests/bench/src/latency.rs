//! Duration of FETCH in round trips, at 50 ms between nodes. Of four nodes one leads the account's shard, two follow it,
//! and one has no replica.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use mailrook_tests::cluster::{Cluster, ClusterOptions};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

use super::sample::median;
use super::search_index;

/// Round-trip time between nodes: two sites on one continent.
const ROUND_TRIP: Duration = Duration::from_millis(50);
/// Size of a small message.
const SMALL_BYTES: usize = 3_000;
/// Size of the large message.
const LARGE_BYTES: usize = 5_000_000;
/// Messages in one APPEND.
const APPENDED_AT_ONCE: usize = 100;

/// Measures FETCH of this many small messages and of a large one at every node, and returns a table of medians.
pub fn measure_latency(
    messages: usize,
    rounds: usize,
    progress: &mut dyn Write,
) -> io::Result<String> {
    let mut cluster =
        Cluster::start(ClusterOptions { nodes: 4, accounts: 1, ..ClusterOptions::default() })?;
    fill(&cluster, messages)?;
    cluster.add_latency(ROUND_TRIP)?;
    search_index::await_cluster(&cluster)?;
    writeln!(progress, "{messages} messages, {ROUND_TRIP:?} between nodes")?;
    let (small, large) = (format!("1:{messages}"), (messages + 1).to_string());
    let loads = [
        ("small messages", &small, "BODY.PEEK[]", messages),
        ("headers", &small, "BODY.PEEK[HEADER]", messages),
        ("message of 5 MB", &large, "BODY.PEEK[]", 1),
    ];
    let mut table = "| FETCH at 50 ms between nodes | round trips at each node | worst | target |\n|---|---|---|---|\n".to_owned();
    for (name, set, item, count) in loads {
        let command = format!("FETCH {set} {item}");
        let mut medians = Vec::new();
        for node in cluster.numbers() {
            medians.push(round_trips(&cluster, node, &command, count, rounds)?);
        }
        let worst = medians.iter().copied().fold(0.0, f64::max);
        let _ = writeln!(table, "| {count} {name} | {medians:.1?} | {worst:.1} | ≤ 20 |");
    }
    Ok(table)
}

/// Median duration of a FETCH that returns `count` literals, divided by the round-trip time.
fn round_trips(
    cluster: &Cluster,
    node: usize,
    command: &str,
    count: usize,
    rounds: usize,
) -> io::Result<f64> {
    let mut imap = cluster.imap(node, 0)?;
    imap.ok("SELECT INBOX")?;
    let mut measured = Vec::new();
    for _ in 0..rounds {
        let begun = Instant::now();
        let (literals, _octets) = imap.fetch_discarding(command)?;
        measured.push(begun.elapsed().div_duration_f64(ROUND_TRIP));
        if literals != count as u64 {
            let text = format!("{command}: {literals} literals instead of {count}");
            return Err(io::Error::other(text));
        }
    }
    Ok(median(&measured).0)
}

/// Appends the small messages, and then the large one.
fn fill(cluster: &Cluster, messages: usize) -> io::Result<()> {
    let random = &mut StdRng::seed_from_u64(9);
    let mut message = |len: usize| {
        let mut text = "Subject: latency\r\n\r\n".to_owned();
        while text.len() < len {
            let (one, two) = (random.random::<u128>(), random.random::<u128>());
            let _ = write!(text, "{one:032x}{two:032x}\r\n");
        }
        text
    };
    let small: Vec<String> = (0..messages).map(|_| message(SMALL_BYTES)).collect();
    let mut imap = cluster.imap(0, 0)?;
    for some in small.chunks(APPENDED_AT_ONCE) {
        let some: Vec<(&str, &[u8])> = some.iter().map(|text| ("", text.as_bytes())).collect();
        imap.append_many("INBOX", &some)?;
    }
    imap.append("INBOX", "", message(LARGE_BYTES).as_bytes())?;
    imap.logout()
}
