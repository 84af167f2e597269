//! Duration of a large EXPUNGE and its purge when deleted mail is kept, beside when it is not.

use std::io::{self, Write};
use std::time::Duration;

use mailrook_tests::client::Imap;
use mailrook_tests::harness::{Node, http_get};

use super::sample::{Meter, median, settle};
use super::search_index;

const BACKLOG: &str = "mailrook_shard_purge_backlog";
/// Messages in one MULTIAPPEND.
const APPEND_BATCH: usize = 500;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const POLLS_MAX: usize = 6_000;

/// Expunges so many messages on a new node of each kind, in turn, and returns the table.
pub fn measure_expunge(
    messages: usize,
    rounds: usize,
    progress: &mut dyn Write,
) -> io::Result<String> {
    let (mut wall, mut cpu) = ([vec![], vec![]], [vec![], vec![]]);
    for round in 1..=rounds {
        for (at, keep) in ["none", "14d"].into_iter().enumerate() {
            let (wall_ms, cpu_ms) = expunge(messages, keep)?;
            writeln!(progress, "round {round}, {keep}: {wall_ms:.0} ms, CPU {cpu_ms:.0} ms")?;
            wall[at].push(wall_ms);
            cpu[at].push(cpu_ms);
        }
    }
    let row = |name: &str, values: [Vec<f64>; 2], target: &str| {
        let [none, kept] = values.map(|values| median(&values).0);
        format!("| {name} | {none:.0} ms | {kept:.0} ms | {:.2} × | {target} |", kept / none)
    };
    Ok(format!(
        "| EXPUNGE and purge of {messages} messages | nothing kept | kept | ratio | target |\n\
         |---|---|---|---|---|\n{}\n{}",
        row("wall time", wall, "≤ 1.5 ×"),
        row("server CPU", cpu, "")
    ))
}

/// Returns the milliseconds of wall time and of the server's CPU.
fn expunge(messages: usize, keep: &str) -> io::Result<(f64, f64)> {
    let node = Node::start(1)?;
    let set = node.command(&["autoexpunge", "set", "--keep-deleted", keep, "--yes"])?;
    if !set.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&set.stderr)));
    }
    let account = node.add_account("expunge")?;
    let mut bulk = Imap::login(node.ports().imap, &account.user, &account.password)?;
    bulk.ok("CREATE Bulk")?;
    append(&mut bulk, "Bulk", 0..messages)?;
    bulk.ok("SELECT Bulk")?;
    bulk.ok("STORE 1:* +FLAGS.SILENT (\\Deleted)")?;
    search_index::await_node(&node)?;
    settle(&node.processes());

    let (meter, mut polls) = (Meter::of(node.processes()), 1);
    bulk.for_each_line("EXPUNGE", |_| {})?;
    while !is_purged(&http_get(node.ports().http, "/metrics")?) {
        std::thread::sleep(POLL_INTERVAL);
        polls += 1;
        if polls > POLLS_MAX {
            return Err(io::Error::other(format!("{BACKLOG} is missing, or does not reach 0")));
        }
    }
    let all = meter.stop();

    let expected = if keep == "none" { 0 } else { messages as u64 };
    let kept = count_kept(&node, &account.user)?;
    if kept != expected {
        return Err(io::Error::other(format!("{kept} messages are kept instead of {expected}")));
    }
    Ok((all.elapsed.as_secs_f64() * 1e3, all.server_cpu_ms as f64))
}

/// Appends small messages, each with a body of its own.
pub(crate) fn append(
    imap: &mut Imap,
    mailbox: &str,
    numbers: std::ops::Range<usize>,
) -> io::Result<()> {
    let text = |n: usize| {
        format!(
            "From: friend@remote.test\r\nMessage-ID: <{n}@remote.test>\r\nSubject: note {n}\r\n\r\n\
             This is note {n}.\r\n"
        )
    };
    let texts: Vec<_> = numbers.map(text).collect();
    let messages: Vec<_> = texts.iter().map(|text| ("", text.as_bytes())).collect();
    for batch in messages.chunks(APPEND_BATCH) {
        let reply = imap.append_many(mailbox, batch)?;
        if !reply.is_ok() {
            return Err(io::Error::other(reply.text()));
        }
    }
    Ok(())
}

fn is_purged(metrics: &str) -> bool {
    let mut samples = metrics.lines().filter(|line| line.starts_with(BACKLOG)).peekable();
    samples.peek().is_some() && samples.all(|line| line.ends_with(" 0"))
}

/// Counts the messages that a restore would bring back. Without any, the command prints no report.
fn count_kept(node: &Node, user: &str) -> io::Result<u64> {
    let output = node.command(&["restore", "deleted", user, "--dry-run", "--json"])?;
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    Ok(report["folders"][0]["restored"].as_u64().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_has_ended_only_if_every_shard_says_so() {
        let page = |last| format!("{BACKLOG}{{shard=\"1\"}} 0\n{BACKLOG}{{shard=\"2\"}} {last}\n");
        assert!(is_purged(&page(0)));
        assert!(!is_purged(&page(10)));
        assert!(!is_purged("mailrook_ready 1\n"));
    }
}
