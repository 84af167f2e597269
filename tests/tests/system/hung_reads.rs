//! Table reads hang on a shard's leader, while its Raft log still works.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed};
use mailrook_tests::cluster::{DiskFault, DiskOp, Shim, View};
use mailrook_tests::harness::{Node, NodeOptions, http_get, wait_until};

/// More than the node has threads for disk reads.
const MESSAGES: usize = 100;
/// More than the node has workers on a small machine.
const SESSIONS: usize = 9;
const TIMEOUT: Duration = Duration::from_secs(60);

/// A message that is too large to be stored in a cached block.
fn message() -> String {
    let lines = (0..60).map(|_| format!("{:032x}\r\n", rand::random::<u128>()));
    format!("Subject: test\r\n\r\n{}", lines.collect::<String>())
}

fn inbox(cluster: &Node, index: usize) -> Imap {
    let (port, account) = (cluster.info().nodes[index].ports.imap, cluster.account(0));
    let mut imap = Imap::login(port, &account.user, &account.password).unwrap();
    imap.ok("SELECT INBOX").unwrap();
    imap
}

/// Index and name of the node that leads the account's shard.
fn leader(cluster: &Node) -> Option<(usize, String)> {
    let place = cluster.json_at(0, &["mailbox", "where", &cluster.account(0).user]);
    let shard = u32::try_from(place.ok()?["shard"].as_u64()?).ok()?;
    let view = View::of(&cluster.json_at(0, &["status"]).ok()?).ok()?;
    let name = view.leader_of(shard)?;
    let number: usize = name.strip_prefix("node")?.parse().ok()?;
    Some((number - 1, name.to_owned()))
}

#[test]
#[ignore = "needs --system"]
fn other_nodes_take_over_from_a_leader_whose_reads_hang() {
    let options = NodeOptions { nodes: 3, accounts: 1, ..NodeOptions::default() };
    let mut cluster = Node::start_with(options).unwrap();
    let messages: Vec<_> = (0..MESSAGES).map(|_| message()).collect();
    let batch: Vec<_> = messages.iter().map(|text| ("", text.as_bytes())).collect();
    inbox(&cluster, 0).append_many("INBOX", &batch).unwrap();
    for index in [1, 2] {
        let all = inbox(&cluster, index).ok("SEARCH ALL").unwrap();
        assert_eq!(all.search().len(), MESSAGES);
    }

    // The restart also flushes the tables, and empties the caches.
    let folder = tempfile::tempdir().unwrap();
    let shim = Shim::build(folder.path()).unwrap();
    let disks = ["a", "b", "c"].map(|name| shim.control(&folder.path().join(name)).unwrap());
    let environment =
        |index: usize| disks[index].environment().map(|(name, value)| (index, name, value));
    let environment: Vec<_> = (0..3).flat_map(environment).collect();
    cluster.restart_with_environment("", &environment).unwrap();
    let mut found = None;
    wait_until(TIMEOUT, "a leader", || {
        found = leader(&cluster);
        found.is_some()
    })
    .unwrap();
    let (sick, name) = found.unwrap();
    let others = [(sick + 1) % 3, (sick + 2) % 3];

    let nodes = [sick; SESSIONS].into_iter().chain(others);
    let mut sessions: Vec<_> = nodes.map(|index| inbox(&cluster, index)).collect();
    disks[sick].inject(DiskOp::TableRead, DiskFault::Hang).unwrap();
    let fetch = |imap: &mut Imap| imap.begin(&format!("FETCH 1:{MESSAGES} BODY.PEEK[]")).unwrap();
    let tags: Vec<_> = sessions.iter_mut().map(fetch).collect();

    // No client has to retry, not even on the sick node.
    for index in others {
        let mut smtp = Smtp::connect(cluster.info().nodes[index].ports.smtp).unwrap();
        let (to, text) = (&cluster.account(0).user, dot_stuffed(message().as_bytes()));
        smtp.send_stuffed("sender@example.org", &[to], &text).unwrap();
    }
    for (imap, tag) in sessions.iter_mut().zip(tags) {
        let reply = imap.finish(&tag).unwrap();
        assert!(reply.is_ok(), "{}", reply.text());
        let text = String::from_utf8(reply.untagged.concat()).unwrap();
        assert!(messages.iter().all(|message| text.contains(message)));
    }
    for index in others {
        let mut imap = inbox(&cluster, index);
        imap.ok("STORE 1:* +FLAGS (\\Flagged)").unwrap();
        assert_eq!(imap.ok("SEARCH FLAGGED").unwrap().search().len(), MESSAGES + 2);
    }

    let port = cluster.info().nodes[sick].ports.http;
    let is_unready =
        || http_get(port, "/readyz").is_ok_and(|text| text.starts_with("HTTP/1.1 503"));
    wait_until(TIMEOUT, "503 from /readyz", is_unready).unwrap();
    for index in [others[0], sick] {
        let is_named = || {
            let status = cluster.command_at(index, &["status"]).unwrap().stdout;
            let status = String::from_utf8_lossy(&status);
            status.lines().any(|line| line.contains(&name) && line.contains("degraded"))
        };
        wait_until(TIMEOUT, "status to name the node", is_named).unwrap();
    }
}
