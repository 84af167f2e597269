//! A disk that hangs is reported even if no mail arrives.

use std::{io, time::Duration};

use mailrook_tests::{
    cluster::{DiskFault, DiskOp, Shim},
    harness::{Node, NodeOptions, http_get, wait_until},
};

const TIMEOUT: Duration = Duration::from_secs(90);
const NAMES: [&str; 3] = ["node1", "node2", "node3"];

/// Runs a command until it exits with `code` and prints all the `texts`.
fn wait_for_output(
    cluster: &Node,
    at: usize,
    command: &str,
    code: i32,
    texts: &[&str],
) -> io::Result<()> {
    let arguments: Vec<&str> = command.split(' ').collect();
    let mut printed = String::new();
    let waited = wait_until(TIMEOUT, &format!("{command} to print {texts:?}"), || {
        cluster.command_at(at, &arguments).is_ok_and(|output| {
            printed = String::from_utf8_lossy(&output.stdout).into_owned();
            output.status.code() == Some(code) && texts.iter().all(|text| printed.contains(text))
        })
    });
    waited.map_err(|error| io::Error::other(format!("{error}:\n{printed}")))
}

#[test]
#[ignore = "needs --long"]
fn hung_writes_on_the_meta_leader_reach_status_readiness_and_drain() -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    let shim = Shim::build(dir.path())?;
    let disks = NAMES.iter().map(|name| shim.control(&dir.path().join(name)));
    let disks = disks.collect::<io::Result<Vec<_>>>()?;
    let environment: Vec<_> = (disks.iter().enumerate())
        .flat_map(|(at, disk)| disk.environment().map(|(name, value)| (at, name, value)))
        .collect();
    let mut cluster =
        Node::start_with(NodeOptions { nodes: 3, accounts: 1, ..NodeOptions::default() })?;
    cluster.restart_with_environment("", &environment)?;
    wait_for_output(&cluster, 0, "status --check", 0, &["FSYNC"])?;

    let status = cluster.json_at(0, &["status"])?;
    let leader = &status["cluster"]["groups"][0]["leader"];
    let hung = NAMES.iter().position(|name| leader == name).unwrap_or(0);
    let healthy: Vec<usize> = (0..NAMES.len()).filter(|at| *at != hung).collect();
    for operation in [DiskOp::LogWrite, DiskOp::LogSync, DiskOp::TableWrite] {
        disks[hung].inject(operation, DiskFault::Hang)?;
    }
    let verdict = format!("{} is degraded", NAMES[hung]);
    let forecast = format!("Losing {} or {} stops all mail", NAMES[healthy[0]], NAMES[healthy[1]]);
    for at in [healthy[0], hung] {
        wait_for_output(
            &cluster,
            at,
            "status --check",
            1,
            &[&verdict, "fsync latency", &forecast],
        )?;
    }
    let wait_for_page = |at: usize, path: &str, text: &str| {
        let port = cluster.info().nodes[at].ports.http;
        wait_until(TIMEOUT, &format!("{text} at {path} of {}", NAMES[at]), || {
            http_get(port, path).is_ok_and(|page| page.contains(text))
        })
    };
    wait_for_page(hung, "/readyz", "not ready: degraded")?;
    wait_for_page(hung, "/metrics", "\nmailrook_degraded 1")?;

    for at in healthy {
        wait_for_page(at, "/readyz", "HTTP/1.1 200")?;
        let drain = format!("node drain {} --keep-replicas", NAMES[at]);
        let warning = format!("Stopping {} now would stop all mail", NAMES[at]);
        wait_for_output(&cluster, at, &drain, 0, &[&warning])?;
    }
    // No other node takes clients now.
    wait_for_page(hung, "/readyz", "HTTP/1.1 200")
}
