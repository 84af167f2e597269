//! Disks that fill up: replicas move to nodes with room, or the status warns in time.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use mailrook_tests::client::Smtp;
use mailrook_tests::cluster::{Cluster, ClusterOptions, PORTS};
use mailrook_tests::harness::wait_until;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Its last fifth takes a flush of the write buffer and a round of messages.
const SMALL_MEBIBYTES: u64 = 192;

fn start(nodes: usize, last_disk_mebibytes: Option<u64>) -> Cluster {
    Cluster::start(ClusterOptions {
        nodes,
        accounts: 4,
        disk_mebibytes: Some(4 * SMALL_MEBIBYTES),
        last_disk_mebibytes,
        store_settings: "log_max = \"64MiB\"\nwrite_buffer = \"16MiB\"".to_owned(),
        ..ClusterOptions::default()
    })
    .unwrap()
}

fn status(cluster: &Cluster, node: usize) -> Value {
    cluster.member(node).ask(&["status"], "").unwrap()
}

fn warns(status: &Value, text: &str) -> bool {
    status["problems"].to_string().contains(text)
}

fn shard_bytes(status: &Value) -> u64 {
    let groups = status["cluster"]["groups"].as_array().into_iter().flatten();
    groups.filter_map(|group| group["bytes"].as_u64()).sum()
}

#[test]
#[ignore = "needs --system"]
fn small_disk_gives_replicas_away_and_no_mail_is_deferred() {
    let cluster = start(4, Some(SMALL_MEBIBYTES));
    let connect = || Smtp::connect_lmtp(PORTS.lmtp);
    let mut lmtp = cluster.member(0).space().within(connect).unwrap().unwrap();
    let mut noise: Vec<u8> = (0..1 << 20).map(|_| rand::random_range(b'0'..=u8::MAX)).collect();
    let usage = || status(&cluster, 3)["node"]["disk_usage"].clone();
    wait_until(TIMEOUT, "a measurement", || !usage().is_null()).unwrap();
    let fifth = usage()["total_bytes"].as_u64().unwrap() / 5;
    let (small, reserve) = (cluster.member(3).disk.as_ref().unwrap(), (SMALL_MEBIBYTES / 16) << 20);
    // The node's own figure is up to half a second old.
    let is_relieved = || small.free_bytes().unwrap() + (1 << 20) > fifth + reserve;
    while shard_bytes(&status(&cluster, 0)) < (2 * SMALL_MEBIBYTES) << 20 {
        for account in cluster.accounts() {
            // Identical bodies would be stored once.
            noise.rotate_left(1);
            let mut message =
                b"Subject: noise\r\nContent-Type: application/x-noise\r\n\r\n".to_vec();
            for line in noise.chunks(990) {
                message.extend_from_slice(line);
                message.extend_from_slice(b"\r\n");
            }
            message.extend_from_slice(b".\r\n");
            let replies = lmtp.lmtp_stuffed("a@example.net", &[&account.user], &message).unwrap();
            assert_eq!(replies[0].code, 250, "{replies:?}");
        }
        // A real disk takes far longer to fill its last fifth than a replica takes to move.
        wait_until(TIMEOUT, "relief", is_relieved)
            .unwrap_or_else(|error| panic!("{error}: {}{}", cluster.disks(), cluster.state()));
        let view = cluster.view().unwrap();
        assert!(view.nodes.iter().all(|node| !node.disk_full), "{}", cluster.disks());
    }
    assert!(usage()["replica_bytes"].as_object().unwrap().len() <= 2, "{}", cluster.disks());
    cluster.wait_until_whole().unwrap();
    cluster.verify().unwrap();
}

#[test]
#[ignore = "needs --system"]
fn equal_disks_warn_before_85_percent_and_stop_no_maintenance() {
    let cluster = start(3, None);
    assert!(!warns(&status(&cluster, 0), "% full"));
    let total = status(&cluster, 0)["node"]["disk_usage"]["total_bytes"].as_u64().unwrap();
    for node in cluster.numbers() {
        cluster.member(node).disk.as_ref().unwrap().fill_to(total / 5).unwrap();
    }
    wait_until(TIMEOUT, "the warnings", || {
        let status = status(&cluster, 0);
        let texts = ["On node2: The disk is 8", "1 GB to node1", "1 GB to node2", "1 GB to node3"];
        texts.iter().all(|text| warns(&status, text))
    })
    .unwrap();
    let probe = cluster.member(0).output(&["status", "--safe-to-stop", "--wait", "1m"], "");
    assert!(probe.unwrap().status.success());
}
