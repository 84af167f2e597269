//! A cluster's health during a load, as its monitoring sees it.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use mailrook_tests::client::{Conn, wire_error};
use mailrook_tests::cluster::{Cluster, Member, PORTS, Space};
use mailrook_tests::overload::{Check, Tally, watch};
use serde_json::Value;

use super::PAUSE;

/// Pause between two runs of `mailrook status`, each of which starts a process.
const STATUS_PAUSE: Duration = Duration::from_secs(2);

pub(super) struct Health {
    /// Increase of all groups' Raft terms, so leadership transfers count too.
    pub elections: io::Result<u64>,
    pub readyz: Tally,
    pub livez: Tally,
    pub status: Tally,
    /// Problems in `status`. Of those that differ only in numbers, the last is kept.
    pub problems: Vec<String>,
}

/// Runs `work`, and watches all nodes meanwhile.
pub(super) fn during<T>(cluster: &Cluster, work: impl FnOnce() -> T) -> (T, Health) {
    let members: Vec<_> = cluster.numbers().into_iter().map(|n| cluster.member(n)).collect();
    let terms_before = sum_of_terms(&members);
    let mut checks: Vec<Check> = Vec::new();
    for &member in &members {
        checks.push(Box::new(move || match member.check_readiness()? {
            None => Ok(()),
            Some(reason) => Err(wire_error(format!("{}: {}", member.name(), reason.trim()))),
        }));
    }
    for &member in &members {
        checks.push(Box::new(move || get(member, "/livez").map(drop)));
    }
    let mut problems = BTreeMap::new();
    let poll: Check = Box::new(|| add_problems(members[0], &mut problems));
    let ((result, probes), mut status) = watch([poll], STATUS_PAUSE, || watch(checks, PAUSE, work));
    // A short load can end between two polls.
    status.push(Tally::of(|| add_problems(members[0], &mut problems)));
    let (readyz, livez) = probes.split_at(members.len());
    let health = Health {
        elections: terms_before
            .and_then(|before| Ok(sum_of_terms(&members)?.saturating_sub(before))),
        readyz: readyz.iter().sum(),
        livez: livez.iter().sum(),
        status: status.iter().sum(),
        problems: problems.into_values().collect(),
    };
    (result, health)
}

/// Adds the problems in a node's `status`, keyed by their text without numbers.
pub(crate) fn add_problems(
    member: &Member,
    problems: &mut BTreeMap<String, String>,
) -> io::Result<()> {
    let output = member.output(&["status", "--json"], "")?;
    let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let listed = status["problems"].as_array();
    for problem in listed.ok_or_else(|| wire_error(format!("{output:?}")))? {
        let text = problem["found"].as_str().unwrap_or_default();
        problems.insert(text.replace(char::is_numeric, ""), text.to_owned());
    }
    Ok(())
}

/// Sum of each group's highest term on any node.
fn sum_of_terms(members: &[&Member]) -> io::Result<u64> {
    let mut terms: BTreeMap<String, u64> = BTreeMap::new();
    for member in members {
        for line in get(member, "/metrics")?.lines() {
            let sample = line.strip_prefix("mailrook_shard_term{");
            if let Some((labels, term)) = sample.and_then(|sample| sample.split_once("} ")) {
                let highest = terms.entry(labels.to_owned()).or_default();
                *highest = term.parse::<u64>().map_err(io::Error::other)?.max(*highest);
            }
        }
    }
    if terms.is_empty() {
        return Err(wire_error("the metrics lack mailrook_shard_term"));
    }
    Ok(terms.values().sum())
}

/// Fetches a page. Unlike `http_get`, this waits long enough to measure a stall.
pub(crate) fn get(member: &Member, path: &str) -> io::Result<String> {
    get_within(member.space(), path)
}

/// Like [`get`], for the node in these namespaces.
pub(crate) fn get_within(space: &Space, path: &str) -> io::Result<String> {
    let mut conn = space.within(|| Conn::connect(PORTS.http))??;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    conn.send(request.as_bytes())?;
    let response = String::from_utf8_lossy(&conn.read_to_end()?).into_owned();
    if !response.starts_with("HTTP/1.1 200") {
        return Err(wire_error(format!("{path}: {response:?}")));
    }
    Ok(response)
}
