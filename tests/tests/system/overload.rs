//! Heavy loads fail no other user's commands, and end on a small node. The benchmark measures the
//! waits.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use mailrook_tests::harness::{MemoryCgroups, Node, NodeOptions, ResidentMemory, is_long};
use mailrook_tests::overload::{
    Bulk, BulkCommand, Load, Mismatches, Site, Tally, Uploads, Users, quiet_user, watch,
};

/// Timeout of a load on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);
/// Pause between a quiet user's commands.
const PAUSE: Duration = Duration::from_millis(200);

/// Sends one message per SMTP, IMAP and JMAP client at once, and reads all of them back.
fn assert_uploads_arrive(node: &Node, clients: [usize; 3], size_bytes: usize, timeout: Duration) {
    let site = Site::of(node, timeout);
    let mut uploads = Uploads::new(&node.info().accounts, clients, size_bytes);
    let answers = uploads.run(&site).unwrap();
    assert_eq!(answers.ok, clients.iter().sum::<usize>(), "{answers:?}");
    assert_eq!(uploads.verify(&site).unwrap(), Mismatches::default());
    for info in &node.info().nodes {
        assert!(ResidentMemory::of(info.pid).is_some(), "node {} died", info.id);
    }
}

#[test]
fn concurrent_copies_match_their_answers_and_fail_no_quiet_user() {
    // One account more than there are shards.
    let options = NodeOptions { nodes: 3, accounts: 9, ..NodeOptions::default() };
    let cluster = Node::start_with(options).unwrap();
    let site = Site::of(&cluster, TIMEOUT);
    let listed = cluster.json_at(0, &["account", "list"]).unwrap();
    let users = Users::by_shard(&cluster.info().accounts, &listed).unwrap();
    let mut copies = Bulk::new(BulkCommand::Copy, &users.busy[..1], 10, 4_000);
    copies.prepare(&site).unwrap();
    let checks = users.quiet.iter().flat_map(|user| quiet_user(&site, user).unwrap());

    let (answers, quiet) = watch(checks, PAUSE, || copies.run(&site).unwrap());

    assert_eq!(quiet.iter().sum::<Tally>().failed(), 0, "{quiet:#?}");
    assert!(answers.ok > 0 && answers.unanswered == 0, "{answers:?}");
    assert_eq!(copies.verify(&site).unwrap(), Mismatches::default());
}

#[test]
#[ignore = "needs --long"]
fn concurrent_large_messages_of_all_protocols_arrive_on_a_small_node() {
    let mut node = Node::start(2).unwrap();
    // The budget of a machine with 512 MiB. The senders exceed the pool, so some must wait.
    node.restart_with("[memory]\nbudget = \"320MiB\"\n").unwrap();
    assert_uploads_arrive(&node, [8, 2, 2], 10_000_000, TIMEOUT);
}

#[test]
#[ignore = "needs --system"]
fn senders_of_25_mb_kill_no_node_in_a_cgroup_of_512_mib() {
    // An upload takes about twice its size, so even the smaller load exceeds the limit.
    let (nodes, clients) = if is_long() { (3, [40, 4, 4]) } else { (1, [12, 1, 1]) };
    let cgroups = MemoryCgroups::new(nodes.into(), 512 << 20);
    let cgroups = cgroups.unwrap_or_else(|error| panic!("[skip: needs a memory cgroup] {error}"));
    // The usual temporary directory may be in memory, where files count against the limit.
    let folder = tempfile::tempdir_in("/var/tmp").unwrap();
    let data = Some(folder.path().to_owned());
    let options = NodeOptions { nodes, accounts: 8, data, ..NodeOptions::default() };
    let mut cluster = Node::start_with(options).unwrap();
    cluster.restart_in(cgroups).unwrap();
    assert_uploads_arrive(&cluster, clients, 25_000_000, 5 * TIMEOUT);
}
