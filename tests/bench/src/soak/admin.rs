//! An administrator's operations. Each succeeds only on evidence that its work was done.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{io, thread};

use mailrook_tests::cluster::{Cluster, Member, View};
use serde_json::Value;

use super::ensure;
use super::run::{POLL_INTERVAL, Run};
use crate::catch_up::{applied_indexes, has_applied};
use crate::overload::health;
use crate::stored_mail::{keep_no_deleted_mail, written_bytes};

/// Retries of a command that a scheduled job can block. Their pauses add up to four minutes.
const RETRIES_MAX: u32 = 7;
/// Time for transient problems to leave `status`.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Problems in `status`, keyed by their text without numbers.
pub(super) type Problems = BTreeMap<String, String>;

/// Runs a command that must succeed.
pub(super) fn ask(run: &Run, member: &Member, arguments: &[&str]) -> io::Result<Value> {
    let (answer, outcome) = execute(run, member, arguments)?;
    outcome.map(|()| answer)
}

/// Runs a command with a timeout, and returns its answer and its exit status.
fn execute(run: &Run, member: &Member, arguments: &[&str]) -> io::Result<(Value, io::Result<()>)> {
    let command = member.command();
    let output = Command::new("timeout")
        .args(["--foreground", "--verbose", "--signal=KILL"])
        .arg(run.options.timeout.as_secs().to_string())
        .arg(command.get_program())
        .args(command.get_args())
        .args(arguments)
        .arg("--json")
        .output()?;
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let error = String::from_utf8_lossy(&output.stderr);
    let error = format!("`{}` on {}: {answer} {error}", arguments.join(" "), member.name());
    Ok((answer, ensure(output.status.success(), error)))
}

pub(super) fn status(run: &Run, cluster: &Cluster, node: usize) -> io::Result<Value> {
    ask(run, cluster.member(node), &["status"])
}

/// Repeats a refused command with backoff, and reports each refusal.
pub(super) fn retry<T>(run: &Run, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let started = Instant::now();
    for retries in 0..RETRIES_MAX {
        match attempt() {
            Err(error) if !run.is_aborted() && started.elapsed() < run.options.timeout => {
                run.recorder.report(format!("retrying after: {error}"));
            }
            outcome => return outcome,
        }
        thread::sleep(POLL_INTERVAL * 2_u32.pow(retries));
    }
    attempt()
}

/// Starts to watch a new cluster, and returns the problems that it has from its setup.
pub(super) fn begin(run: &Run, cluster: &Cluster) -> io::Result<Problems> {
    run.publish_nodes(cluster);
    run.save_logs(cluster);
    let metrics = health::get(cluster.member(0), "/metrics")?;
    let limit = format!("mailrook_memory_limit_bytes {}", run.options.limit_bytes);
    ensure(metrics.contains(&limit), format!("the metrics lack `{limit}`"))?;
    if run.options.keeps_deleted_mail {
        ask(run, cluster.member(0), &["autoexpunge", "set", "--keep-deleted", "14d", "--yes"])?;
    } else {
        // A run is shorter than the time for which mail is kept, so its disks would only grow.
        keep_no_deleted_mail(cluster)?;
    }
    let known = problems(cluster)?;
    for problem in known.values() {
        run.recorder.report(format!("problem of the empty cluster: {problem}"));
    }
    Ok(known)
}

pub(super) fn check_status(run: &Run, cluster: &Cluster, known: &Problems) -> io::Result<String> {
    run.poll(SETTLE_TIMEOUT, || {
        let mut new = problems(cluster)?;
        new.retain(|key, _| !known.contains_key(key));
        ensure(new.is_empty(), format!("{:?}", new.values()))
    })?;
    Ok("no new problem".to_owned())
}

pub(super) fn problems(cluster: &Cluster) -> io::Result<Problems> {
    let mut problems = Problems::new();
    for number in cluster.numbers() {
        health::add_problems(cluster.member(number), &mut problems)?;
    }
    Ok(problems)
}

/// Waits until a node has applied what the first node has now.
pub(super) fn await_catch_up(run: &Run, cluster: &Cluster, node: usize) -> io::Result<()> {
    let wanted = applied_indexes(&status(run, cluster, 0)?["node"]);
    ensure(!wanted.is_empty(), "the status has no groups")?;
    run.poll(run.options.timeout, || {
        let own = status(run, cluster, node)?["node"].take();
        ensure(
            has_applied(&own, &wanted),
            format!("applied {:?} of {wanted:?}", applied_indexes(&own)),
        )
    })
}

/// Waits until every group has a leader and all its voters.
pub(super) fn await_voters(run: &Run, cluster: &Cluster) -> io::Result<()> {
    run.poll(run.options.timeout, || {
        let missing = View::of(&status(run, cluster, 0)?)?.missing(cluster.copies());
        ensure(missing.is_none(), format!("incomplete: {missing:?}"))
    })
}

pub(super) fn scrub(run: &Run, cluster: &Cluster) -> io::Result<String> {
    let state = |node: usize| status(run, cluster, node).map(|mut status| status["scrub"].take());
    let read_bytes = |state: &Value| state["read_bytes"].as_u64().unwrap_or(0);
    let before = cluster.numbers().into_iter().map(state).collect::<io::Result<Vec<_>>>()?;
    ask(run, cluster.member(0), &["cluster", "scrub"])?;
    let mut total = 0;
    for (node, before) in cluster.numbers().into_iter().zip(before) {
        let after = run.poll(run.options.timeout, || {
            let now = state(node)?;
            let is_done = now["pending_replicas"] == 0 && now["last_pass"] != before["last_pass"];
            ensure(is_done, format!("unfinished: {now}")).map(|()| now)
        })?;
        let is_intact = after["repaired_chunks"] == 0 && after["damage"][0].is_null();
        ensure(is_intact, format!("found damage: {after}"))?;
        ensure(read_bytes(&after) > read_bytes(&before), format!("read nothing: {after}"))?;
        total += read_bytes(&after) - read_bytes(&before);
    }
    Ok(format!("checked {} MB", total / 1_000_000))
}

pub(super) fn erase(run: &Run, cluster: &Cluster) -> io::Result<String> {
    let before = written_bytes(cluster)?;
    retry(run, || {
        // Recent deletions and moves make the command fail, although every node has erased the rest.
        let (report, outcome) =
            execute(run, cluster.member(0), &["cluster", "erase-deleted", "--no-wait"])?;
        let nodes = report["erased_on"].as_array().map_or(0, Vec::len);
        ensure(nodes == cluster.numbers().len(), format!("erased on {nodes} nodes: {outcome:?}"))
    })?;
    let written = written_bytes(cluster)?.saturating_sub(before);
    ensure(written > 0, "nothing was rewritten")?;
    Ok(format!("rewrote {} MB", written / 1_000_000))
}

pub(super) fn verify(run: &Run, cluster: &Cluster) -> io::Result<String> {
    ask(run, cluster.member(0), &["cluster", "verify"])?;
    Ok("the replicas match".to_owned())
}
