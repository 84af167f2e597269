//! The fsync of tables fails for a while on two of three nodes, as with shared storage.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::{fs, time::Duration};

use mailrook_tests::client::Imap;
use mailrook_tests::cluster::{DiskFault, DiskOp, Shim};
use mailrook_tests::harness::{Node, NodeOptions, wait_until};

const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
#[ignore = "needs --system"]
fn mail_flows_during_the_fault_and_replicas_are_reopened_after_it() {
    let options = NodeOptions { nodes: 3, accounts: 1, ..NodeOptions::default() };
    let mut cluster = Node::start_with(options).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let shim = Shim::build(folder.path()).unwrap();
    let disk = shim.control(&folder.path().join("shared")).unwrap();
    let environment = |index| disk.environment().map(|(name, value)| (index, name, value));
    let environment: Vec<_> = (1..3).flat_map(environment).collect();
    for config in &cluster.info().config {
        let text = fs::read_to_string(config).unwrap();
        let text = text.replace("[store]\n", "[store]\nwrite_buffer = \"16MiB\"\n");
        fs::write(config, text).unwrap();
    }
    cluster.restart_with_environment("", &environment).unwrap();
    let account = cluster.account(0);
    let mut imap = Imap::login(cluster.ports().imap, &account.user, &account.password).unwrap();
    let mut append = || {
        let lines = (0..30_000).map(|_| format!("{:032x}\r\n", rand::random::<u128>()));
        let message = format!("Subject: test\r\n\r\n{}", lines.collect::<String>());
        imap.append_many("INBOX", &[("", message.as_bytes())]).unwrap();
    };
    let status = || String::from_utf8(cluster.command(&["status"]).unwrap().stdout).unwrap();

    disk.inject(DiskOp::TableSync, DiskFault::Fail).unwrap();
    while disk.hits(DiskOp::TableSync).unwrap() == 0 {
        append();
    }
    for name in ["node2", "node3"] {
        let problem = format!("on {name} has failed, and it is being reopened");
        wait_until(TIMEOUT, &problem, || status().contains(&problem)).unwrap();
    }
    append();

    disk.calm().unwrap();
    let are_equal = || cluster.command(&["cluster", "verify"]).unwrap().status.success();
    wait_until(TIMEOUT, "the repair", || !status().contains("has failed") && are_equal()).unwrap();
    let status = status();
    assert!(!status.contains("was rebuilt"), "{status}");
}
