//! Two sites and a witness, forecasts by zone, and automatic rebalancing.

use std::fs;

use mailrook_test_wait::wait_until;
use serde_json::Value;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    cluster::{deliver, messages},
};

const PASSWORD: &str = "correct-horse-battery";

/// Makes a machine in each zone; the one in zone `far` is a witness.
fn machines_in(zones: &[&str]) -> Machines {
    let machines = Machines::new(u16::try_from(zones.len()).unwrap());
    for (node, zone) in machines.nodes.iter().zip(zones) {
        node.configure(&format!("zone = \"{zone}\"\n"));
        if *zone == "far" {
            let text = fs::read_to_string(node.config()).unwrap();
            let mail_ports = ["smtp", "submission", "imap", "pop3", "managesieve"];
            let is_kept = |line: &&str| !mail_ports.iter().any(|port| line.starts_with(port));
            let lines: Vec<&str> = text.lines().filter(is_kept).collect();
            fs::write(node.config(), lines.join("\n") + "\nwitness = true\n").unwrap();
        }
    }
    machines
}

fn add_account(node: &Node, user: &str) {
    let (code, _, said) = node.run_typing(&["account", "add", user, "--password-stdin"], PASSWORD);
    assert_eq!(code, 0, "{said}");
}

fn until_all_led_by(node: &Node, leader: &str) {
    wait_until(TIMEOUT, leader, || {
        let status = node.json(&["status", "--json"])?;
        let groups = status["cluster"]["groups"].as_array().ok_or("no groups")?;
        let is_so = groups.iter().all(|group| group["leader"] == leader);
        is_so.then_some(()).ok_or(status["cluster"].to_string())
    })
    .unwrap();
}

fn until_status_says(node: &Node, words: &str) {
    wait_until(TIMEOUT, words, || {
        let (_, printed, _) = node.run(&["status"]);
        printed.contains(words).then_some(()).ok_or(printed)
    })
    .unwrap();
}

#[test]
#[ignore = "needs --system"]
fn two_sites_with_a_witness_fail_over_and_back() {
    let mut machines = machines_in(&["west", "east", "far"]);
    machines.start(3);
    let [west, east, witness] = &mut machines.nodes[..] else {
        unreachable!("three machines");
    };
    witness.until_not_ready("a witness serves no clients");
    until_status_says(west, " witness ");
    let refusal = west.refused(&["cluster", "set", "--preferred-zone", "far"]);
    assert!(refusal.contains("east, west"), "{refusal}");
    // The fail-back delay is no longer than heal_after.
    west.done(&[
        "cluster",
        "set",
        "--preferred-zone",
        "east",
        "--heal-after",
        "1s",
        "--auto-rebalance",
        "off",
    ]);
    west.done(&["domain", "add", "example.test"]);
    let user = "alice@example.test";
    add_account(west, user);
    until_all_led_by(west, "n2");
    until_status_says(west, "ready, all is well.");
    deliver(east.port("smtp"), user, "before");

    east.kill();
    until_all_led_by(west, "n1");
    deliver(west.port("smtp"), user, "without east");
    until_status_says(west, "Losing n1 or n3 stops all mail.");

    east.serve();
    until_all_led_by(west, "n2");
    east.until_ready();
    let inbox = messages(east.port("imap"), user, PASSWORD);
    assert!(inbox.contains("(MESSAGES 2)"), "{inbox}");
}

#[test]
fn status_and_doctor_warn_when_one_zone_holds_the_quorum() {
    let mut machines = machines_in(&["east", "east", "west"]);
    machines.start(3);
    let node = &machines.nodes[2];
    let warning = "Losing zone east stops all mail.";
    until_status_says(node, warning);
    until_status_says(node, "zone west: no data loss");
    assert_eq!(node.run(&["status", "--check"]).0, 1);
    let (_, printed, said) = node.run(&["doctor"]);
    assert!(printed.contains(warning), "{printed}{said}");
}

#[test]
#[ignore = "needs --system"]
fn auto_rebalance_moves_accounts_unless_pinned() {
    let mut machines = machines_in(&[""]);
    machines.start(1);
    let node = &machines.nodes[0];
    node.done(&["domain", "add", "example.test"]);
    let users: Vec<String> = (0..4).map(|number| format!("user{number}@example.test")).collect();
    let shard_of = |user: &str| -> Value {
        node.json(&["mailbox", "where", user, "--json"]).unwrap()["shard"].clone()
    };
    users.iter().for_each(|user| add_account(node, user));
    let crowded = shard_of(&users[0]);
    let neighbours: Vec<&String> = users.iter().filter(|user| shard_of(user) == crowded).collect();
    // Unpinned, the smaller account would move.
    let [small, large] = neighbours[..] else {
        panic!("{neighbours:?}");
    };
    let line = "x".repeat(998) + "\r\n";
    deliver(node.port("smtp"), small, &line.repeat(600));
    deliver(node.port("smtp"), large, &line.repeat(800));
    node.done(&["cluster", "move", small, "--to", &format!("shard:{crowded}")]);

    node.done(&["cluster", "set", "--replicas", "1", "--heal-after", "1s"]);
    wait_until(TIMEOUT, "the move", || {
        let has_moved = shard_of(large) != crowded;
        has_moved.then_some(()).ok_or_else(|| node.run(&["status"]).1)
    })
    .unwrap();
    assert_eq!(shard_of(small), crowded);
    let inbox = messages(node.port("imap"), large, PASSWORD);
    assert!(inbox.contains("(MESSAGES 1)"), "{inbox}");
    until_status_says(node, "nothing more to move");
    node.done(&["cluster", "set", "--auto-rebalance", "off"]);
    assert!(!node.done(&["status"]).contains("Automatic rebalancing"));
}
