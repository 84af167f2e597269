//! The scrub repairs a wrong bit in stored mail, whether it finds the bit itself or a reader does.

use std::{fs, os::unix::fs::FileExt};

use mailrook_test_wait::wait_until;
use serde_json::Value;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    cluster::deliver,
    harness::{Session, files_below, http},
};

const USER: &str = "a@example.test";
const PASSWORD: &str = "correct horse battery";

/// Starts nodes with one message.
fn start_with_message(count: u16) -> Machines {
    let mut machines = Machines::new(count);
    machines.start(count.into());
    let first = &machines.nodes[0];
    first.done(&["domain", "add", "example.test"]);
    let add = ["account", "add", USER, "--password-stdin"];
    assert_eq!(first.run_typing(&add, PASSWORD).0, 0);
    let noise: Vec<String> = (0..100).map(|line| blake3::hash(&[line]).to_string()).collect();
    deliver(first.port("smtp"), USER, &noise.join("\r\n"));
    if count > 1 {
        wait_until(TIMEOUT, "equal replicas", || {
            first.json(&["cluster", "verify", "--json"]).map(drop)
        })
        .unwrap();
    }
    machines
}

/// Flips a bit of the message's body on a node, which restarts.
fn damage_message(machines: &mut Machines, number: u16) {
    let groups = machines.data(&format!("n{number}/store/groups"));
    let node = &mut machines.nodes[usize::from(number) - 1];
    // A stop flushes the message into a blob file.
    node.stop();
    let mut blobs = files_below(&groups);
    blobs.retain(|path| path.extension().is_some_and(|end| end == "blob"));
    let blob = fs::File::options().read(true).write(true).open(&blobs[0]).unwrap();
    let (mut byte, middle) = ([0], blob.metadata().unwrap().len() / 2);
    blob.read_exact_at(&mut byte, middle).unwrap();
    blob.write_all_at(&[byte[0] ^ 1], middle).unwrap();
    node.serve();
}

/// Starts nodes with one message that is damaged on the last node, and has them scrubbed.
fn start_with_damage(count: u16) -> Machines {
    let mut machines = start_with_message(count);
    damage_message(&mut machines, count);
    let last = machines.nodes.last().unwrap();
    wait_until(TIMEOUT, "a scrub on all nodes", || {
        last.json(&["cluster", "scrub", "--json"]).map(drop)
    })
    .unwrap();
    machines
}

/// Waits until `status` on the node has a line with these words, and returns all of it.
fn until_status_says(node: &Node, words: &str) -> String {
    let mut printed = String::new();
    wait_until(TIMEOUT, words, || {
        printed = node.run(&["status"]).1;
        printed.contains(words).then_some(()).ok_or(printed.clone())
    })
    .unwrap();
    printed
}

#[test]
#[ignore = "needs --system"]
fn scrub_repairs_a_flipped_bit_from_other_replicas() {
    let machines = start_with_damage(3);
    let (first, damaged) = (&machines.nodes[0], &machines.nodes[2]);
    until_status_says(first, "the scrub repaired damaged mail");
    until_status_says(first, "scrub: last full pass at 2");
    until_status_says(damaged, ", 1 chunk repaired");
    let metrics = http(damaged.port("http"), "/metrics").1;
    assert!(metrics.contains("\nmailrook_scrub_repaired_chunks_total 1\n"), "{metrics}");
    wait_until(TIMEOUT, "equal replicas", || {
        first.json(&["cluster", "verify", "--json"]).map(drop)
    })
    .unwrap();
    assert!(!damaged.log().contains("replica was stopped"));
}

#[test]
#[ignore = "needs --system"]
fn message_that_is_damaged_on_a_majority_is_read_and_repaired() {
    let mut machines = start_with_message(3);
    for number in [2, 3] {
        damage_message(&mut machines, number);
        machines.nodes[usize::from(number) - 1].until_ready();
    }
    for node in &machines.nodes[1..] {
        let (mut imap, _) = Session::open(node.port("imap"));
        let reply = imap.tagged("a", &format!("LOGIN {USER} \"{PASSWORD}\""));
        assert!(reply.contains("a OK"), "{reply}");
        imap.tagged("b", "EXAMINE INBOX");
        let reply = imap.tagged("c", "FETCH 1 BODY.PEEK[]");
        let last_line = blake3::hash(&[99]).to_string();
        assert!(reply.contains(&last_line) && reply.contains("c OK"), "{reply}");
    }
    for node in &machines.nodes[1..] {
        until_status_says(node, ", 1 chunk repaired");
        assert!(!node.log().contains("replica was stopped"));
    }
}

#[test]
fn scrub_of_a_single_node_names_the_damaged_message() {
    let machines = start_with_damage(1);
    let node = &machines.nodes[0];
    let printed = until_status_says(node, "Affected: UID 1 in INBOX of a@example.test.");
    assert!(printed.contains("there is no other replica"), "{printed}");
    let status = node.json(&["status", "--json"]).unwrap();
    let is_of_disk = |problem: &Value| problem["subsystem"] == "disk";
    assert!(status["problems"].as_array().unwrap().iter().any(is_of_disk), "{status}");
    deliver(node.port("smtp"), USER, "The rest is still served.");
}

#[test]
fn missing_blob_file_is_reported_after_the_start() {
    let mut machines = start_with_message(1);
    machines.nodes[0].stop();
    let mut blobs = files_below(&machines.data("n1/store/groups"));
    blobs.retain(|path| path.extension().is_some_and(|end| end == "blob"));
    fs::remove_file(&blobs[0]).unwrap();
    machines.nodes[0].serve();
    until_status_says(&machines.nodes[0], "Affected: UID 1 in INBOX");
}

#[test]
fn backup_omits_a_damaged_message_and_a_restore_repairs_it() {
    let mut machines = start_with_message(1);
    let [key, intact, later] =
        ["backup.key", "intact", "later"].map(|name| machines.data(name).display().to_string());
    let back_up =
        |node: &Node, to: &str| node.run(&["backup", "create", "--to", to, "--recipient", &key]);
    machines.nodes[0].done(&["backup", "key", &key]);
    assert_eq!(back_up(&machines.nodes[0], &intact).0, 0);
    damage_message(&mut machines, 1);
    let node = &machines.nodes[0];
    node.until_ready();

    let (code, _, said) = back_up(node, &later);
    assert!(code == 1 && said.contains("UID 1 in INBOX of a@example.test"), "{said}");
    let (code, printed, _) = node.run(&["backup", "verify", "--from", &later, "--key", &key]);
    assert!(code == 1 && printed.contains("INBOX, UID 1"), "{printed}");

    until_status_says(node, "Affected: UID 1");
    let restore =
        |from: &str| node.run(&["restore", "account", USER, "--from", from, "--key", &key]);
    let (code, printed, said) = restore(&later);
    assert!(code == 1 && printed.contains("stays damaged"), "{printed}{said}");
    let (code, printed, said) = restore(&intact);
    assert!(code == 0 && printed.contains("Repaired 1 damaged"), "{printed}{said}");

    let (mut imap, _) = Session::open(node.port("imap"));
    imap.tagged("a", &format!("LOGIN {USER} \"{PASSWORD}\""));
    assert!(imap.tagged("b", "EXAMINE INBOX").contains("* 1 EXISTS"));
    let reply = imap.tagged("c", "UID FETCH 1 BODY.PEEK[]");
    assert!(reply.contains(&blake3::hash(&[99]).to_string()), "{reply}");
    assert_eq!(back_up(node, &later).0, 0);
    node.done(&["backup", "verify", "--from", &later]);
}

#[test]
fn copy_of_a_damaged_message_stops_nothing() {
    let mut machines = start_with_message(1);
    damage_message(&mut machines, 1);
    let (node, guest) = (&machines.nodes[0], "b@example.test");
    node.until_ready();
    let add = ["account", "add", guest, "--password-stdin"];
    assert_eq!(node.run_typing(&add, PASSWORD).0, 0);
    let converse = |user: &str, steps: &[(&str, &str)]| {
        let (mut imap, _) = Session::open(node.port("imap"));
        imap.tagged("a", &format!("LOGIN {user} \"{PASSWORD}\""));
        for &(command, expected) in steps {
            let reply = imap.tagged("b", command);
            assert!(reply.contains(expected), "{command}: {reply}");
        }
    };
    converse(guest, &[("SETACL INBOX a@example.test lri", "b OK")]);
    converse(
        USER,
        &[
            ("SELECT INBOX", "b OK"),
            ("COPY 1 INBOX", "b OK"),
            ("MOVE 1 \"Other Users/b@example.test/INBOX\"", "b NO [CORRUPTION]"),
            ("COPY 1 \"Other Users/b@example.test/INBOX\"", "b NO [CORRUPTION]"),
            ("SELECT INBOX", "* 2 EXISTS"),
        ],
    );
    for user in [USER, guest] {
        deliver(node.port("smtp"), user, "Mail still arrives.");
    }
    converse(guest, &[("SELECT INBOX", "* 1 EXISTS")]);
}
