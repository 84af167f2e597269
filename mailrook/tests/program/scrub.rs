//! The scrub finds a wrong bit in mail that nobody reads.

use std::{fs, os::unix::fs::FileExt};

use serde_json::Value;

use crate::{
    by_hand::{Machines, Node, until},
    cluster::deliver,
    harness::{files_below, http},
};

const USER: &str = "a@example.test";

/// Starts nodes with one message, and flips a bit of its body on the last node.
fn start_with_damage(count: u16) -> Machines {
    let mut machines = Machines::new(count);
    machines.start(count.into());
    let first = &machines.nodes[0];
    first.done(&["domain", "add", "example.test"]);
    let add = ["account", "add", USER, "--password-stdin"];
    assert_eq!(first.run_typing(&add, "correct horse battery").0, 0);
    let noise: Vec<String> = (0..100)
        .map(|line| blake3::hash(&[line]).to_string())
        .collect();
    deliver(first.port("smtp"), USER, &noise.join("\r\n"));
    if count > 1 {
        until("equal replicas", || {
            first.json(&["cluster", "verify", "--json"]).map(drop)
        });
    }
    let groups = machines.data(&format!("n{count}/store/groups"));
    let last = machines.nodes.last_mut().unwrap();
    // A stop flushes the message into a blob file.
    last.stop();
    let mut blobs = files_below(&groups);
    blobs.retain(|path| path.extension().is_some_and(|end| end == "blob"));
    let blob = fs::File::options()
        .read(true)
        .write(true)
        .open(&blobs[0])
        .unwrap();
    let (mut byte, middle) = ([0], blob.metadata().unwrap().len() / 2);
    blob.read_exact_at(&mut byte, middle).unwrap();
    blob.write_all_at(&[byte[0] ^ 1], middle).unwrap();
    last.serve();
    until("a scrub on all nodes", || {
        last.json(&["cluster", "scrub", "--json"]).map(drop)
    });
    machines
}

/// Waits until `status` on the node has a line with these words, and returns all of it.
fn until_status_says(node: &Node, words: &str) -> String {
    let mut printed = String::new();
    until(words, || {
        printed = node.run(&["status"]).1;
        printed.contains(words).then_some(()).ok_or(printed.clone())
    });
    printed
}

#[test]
fn scrub_repairs_a_wrong_bit_from_the_other_nodes() {
    let machines = start_with_damage(3);
    let (first, damaged) = (&machines.nodes[0], &machines.nodes[2]);
    until_status_says(first, "the scrub repaired damaged mail");
    until_status_says(first, "scrub: last full pass at 2");
    until_status_says(damaged, ", 1 chunk repaired");
    let metrics = http(damaged.port("http"), "/metrics").1;
    assert!(
        metrics.contains("\nmailrook_scrub_repaired_chunks_total 1\n"),
        "{metrics}"
    );
    until("equal replicas", || {
        first.json(&["cluster", "verify", "--json"]).map(drop)
    });
    assert!(!damaged.log().contains("the group stops on this node"));
}

#[test]
fn scrub_of_a_single_node_names_the_damaged_message() {
    let machines = start_with_damage(1);
    let node = &machines.nodes[0];
    let printed = until_status_says(node, "Affected: UID 1 in INBOX of a@example.test.");
    assert!(printed.contains("there is no other replica"), "{printed}");
    let status = node.json(&["status", "--json"]).unwrap();
    let is_of_disk = |problem: &Value| problem["subsystem"] == "disk";
    assert!(
        status["problems"]
            .as_array()
            .unwrap()
            .iter()
            .any(is_of_disk),
        "{status}"
    );
    deliver(node.port("smtp"), USER, "The rest is still served.");
}
