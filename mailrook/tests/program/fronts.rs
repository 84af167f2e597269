//! Nodes without the store role: they hold no mail, and serve all of it.

use std::fs;

use mailrook_test_wait::wait_until;
use rustix::process::Signal;
use serde_json::Value;

use crate::{
    by_hand::{Machines, TIMEOUT},
    cluster::{deliver, leader_of, messages},
    harness::{Dev, Session, http},
};

/// Index of the node without a store, after three with one.
const FRONT: usize = 3;

fn cluster() -> Dev {
    Dev::start(&["--plaintext", "--nodes", "3", "--fronts", "1"], &[])
}

fn user_of(dev: &Dev) -> (&str, &str) {
    let account = &dev.info["accounts"][0];
    let text = |name: &str| account[name].as_str().unwrap();
    (text("user"), text("password"))
}

/// Opens a session in IDLE on INBOX.
fn idle(dev: &Dev, user: &str, password: &str) -> Session {
    let (mut imap, _) = Session::open(dev.port_of(FRONT, "imap"));
    let login = imap.tagged("a", &format!("LOGIN {user} {password}"));
    assert!(login.contains("a OK"), "{login}");
    let selected = imap.tagged("b", "SELECT INBOX");
    assert!(selected.contains("b OK"), "{selected}");
    imap.send("c IDLE");
    assert!(imap.line().starts_with('+'));
    imap
}

/// Reads until the server reports this number of messages.
fn until_exists(imap: &mut Session, count: usize) {
    let expected = format!("* {count} EXISTS");
    loop {
        let line = imap.line();
        assert!(!line.is_empty(), "the session ended before {expected}");
        if line.trim_end() == expected {
            return;
        }
    }
}

#[test]
#[ignore = "needs --system"]
fn front_end_node_keeps_serving_mail_when_a_store_node_dies() {
    let dev = cluster();
    let (user, password) = user_of(&dev);
    deliver(dev.port_of(FRONT, "smtp"), user, "through it");
    deliver(dev.port_of(0, "smtp"), user, "past it");
    let status = messages(dev.port_of(FRONT, "imap"), user, password);
    assert!(status.contains("(MESSAGES 2)"), "{status}");
    let mut imap = idle(&dev, user, password);
    deliver(dev.port_of(1, "smtp"), user, "while it waits");
    until_exists(&mut imap, 3);
    // Kill the leader of the account's shard during the session.
    let leader = leader_of(&dev, user);
    let left = (0..3).find(|node| *node != leader).unwrap();
    dev.kill_node(leader);
    deliver(dev.port_of(left, "smtp"), user, "after the leader");
    until_exists(&mut imap, 4);
    deliver(dev.port_of(FRONT, "smtp"), user, "and through it");
    until_exists(&mut imap, 5);
    // Other shards may still be electing their leaders.
    wait_until(TIMEOUT, "ready", || match http(dev.port_of(FRONT, "http"), "/readyz") {
        (200, _) => Ok(()),
        (status, said) => Err(format!("{status} {said}")),
    })
    .unwrap();
    // Without a majority the node reports that it is not ready.
    dev.kill_node(left);
    wait_until(TIMEOUT, "balancers hear of it", || {
        match http(dev.port_of(FRONT, "http"), "/readyz") {
            (503, said) if said.contains("directory has not responded") => Ok(()),
            (status, said) => Err(format!("{status} {said}")),
        }
    })
    .unwrap();
}

#[test]
fn alias_change_is_visible_on_every_node_when_the_command_returns() {
    let dev = Dev::start(&["--plaintext", "--nodes", "3", "--fronts", "1"], &[]);
    let (user, _) = user_of(&dev);
    let alias = format!("sales@{}", user.split_once('@').unwrap().1);
    let assert_replies = |expected: &str| {
        for node in 0..=FRONT {
            let (mut smtp, _) = Session::open(dev.port_of(node, "smtp"));
            smtp.ask("EHLO client.test");
            smtp.ask("MAIL FROM:<you@example.org>");
            let reply = smtp.ask(&format!("RCPT TO:<{alias}>"));
            assert!(reply.starts_with(expected), "node {node}: {reply}");
        }
    };
    assert_replies("550 ");
    for node in 0..=FRONT {
        for (verb, expected) in [("add", "250 "), ("remove", "550 ")] {
            let (code, _, said) = dev.admin_of(node, &["alias", verb, &alias, user]);
            assert_eq!(code, 0, "{said}");
            assert_replies(expected);
        }
    }
}

/// Entry of a node in `node list` at node `asked`: its roles without a store, and its number of
/// replicas.
fn shown(dev: &Dev, asked: usize, name: &str) -> Result<(Value, u64), String> {
    let (code, listed, said) = dev.admin_of(asked, &["node", "list", "--json"]);
    if code != 0 {
        return Err(said);
    }
    let nodes: Value = serde_json::from_str(&listed).unwrap();
    let mut nodes = nodes.as_array().unwrap().iter();
    let node = nodes.find(|node| node["name"] == name).unwrap();
    Ok((node["front"].clone(), node["replicas"].as_u64().unwrap()))
}

#[test]
#[ignore = "needs --system"]
fn node_gains_and_drops_the_store_role_without_losing_mail() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let start = |nodes: &str, fronts: &str| {
        let of = ["--nodes", nodes, "--fronts", fronts];
        Dev::start(&[&["--plaintext", "--data", data], &of[..]].concat(), &[])
    };
    let without = serde_json::json!(["front", "proxy"]);
    let dev = start("3", "1");
    let (user, password) = user_of(&dev);
    let (user, password) = (user.to_owned(), password.to_owned());
    deliver(dev.port_of(FRONT, "smtp"), &user, "hello");
    assert_eq!(shown(&dev, 0, "node4"), Ok((without.clone(), 0)));
    assert_eq!(dev.end(Signal::TERM), Some(0));

    let dev = start("4", "0");
    wait_until(TIMEOUT, "copies", || match shown(&dev, 0, "node4")? {
        (Value::Null, 1..) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
    let (code, _, said) = dev.admin_of(0, &["node", "drain", "node4"]);
    assert_eq!(code, 0, "{said}");
    // Another node also lists no replicas if this one's report is late.
    wait_until(TIMEOUT, "no copies", || match shown(&dev, FRONT, "node4")? {
        (Value::Null, 0) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
    assert_eq!(dev.end(Signal::TERM), Some(0));

    let dev = start("3", "1");
    wait_until(TIMEOUT, "no store", || match shown(&dev, 0, "node4")? {
        (roles, 0) if roles == without => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
    let status = messages(dev.port_of(FRONT, "imap"), &user, &password);
    assert!(status.contains("(MESSAGES 1)"), "{status}");
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[test]
#[ignore = "needs --long"]
fn front_end_node_holds_no_replicas_and_is_removed_immediately() {
    let dev = cluster();
    let (user, password) = user_of(&dev);
    let (code, listed, said) = dev.admin_of(FRONT, &["node", "list", "--json"]);
    assert_eq!(code, 0, "{said}");
    let nodes: Value = serde_json::from_str(&listed).unwrap();
    let of = |name: &str| {
        let mut nodes = nodes.as_array().unwrap().iter();
        nodes.find(|node| node["name"] == name).unwrap().clone()
    };
    assert_eq!(of("node4")["front"], serde_json::json!(["front", "proxy"]));
    assert_eq!(of("node4")["replicas"], 0);
    assert_eq!(of("node1")["front"], Value::Null);
    assert_eq!(of("node1")["replicas"], 9);
    let (_, text, _) = dev.admin_of(0, &["status"]);
    assert!(text.contains("front, proxy"), "{text}");
    let data = dev.config_of(FRONT).parent().unwrap().join("store");
    let groups = fs::read_dir(data.join("groups")).map_or(0, Iterator::count);
    assert_eq!(groups, 0, "no tables");

    // Its clients can leave, though it has nothing to hand over.
    let readiness = |service: &str| http(dev.port_of(FRONT, "http"), &format!("/readyz{service}"));
    for (command, expected) in [("drain", (503, 404)), ("undrain", (200, 200))] {
        let (code, _, said) = dev.admin_of(0, &["node", command, "node4"]);
        assert_eq!(code, 0, "{said}");
        wait_until(TIMEOUT, command, || {
            let answers = [readiness(""), readiness("/imap")];
            match (answers[0].0, answers[1].0) == expected {
                true => Ok(()),
                false => Err(format!("{answers:?}")),
            }
        })
        .unwrap();
    }
    let (code, _, said) = dev.admin_of(0, &["node", "remove", "node4"]);
    assert_eq!(code, 0, "{said}");
    wait_until(TIMEOUT, "balancers hear of it", || {
        match http(dev.port_of(FRONT, "http"), "/readyz") {
            (503, _) => Ok(()),
            (status, said) => Err(format!("{status} {said}")),
        }
    })
    .unwrap();
    let status = messages(dev.port_of(0, "imap"), user, password);
    assert!(status.contains("(MESSAGES 0)"), "{status}");
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[test]
fn front_end_role_is_refused_for_first_node_or_node_with_replicas() {
    const WITHOUT: &str = "roles = [\"front\", \"proxy\"]\n";
    let mut machines = Machines::new(2);
    let nodes = &mut machines.nodes;
    nodes[1].configure_first(WITHOUT);
    let said = nodes[1].refused(&["cluster", "init"]);
    assert!(said.contains("the first node of a cluster must hold replicas"), "{said}");
    nodes[0].done(&["cluster", "init"]);
    nodes[0].serve();
    nodes[0].until_ready();
    // No replica is left behind.
    nodes[0].until_copies(&["n1"]);
    nodes[0].stop();
    nodes[0].configure_first(WITHOUT);
    let (code, _, said) = nodes[0].run_with(&["serve", "--keep-root"], &[]);
    assert_eq!(code, 1, "{said}");
    assert!(said.contains("this node has replicas of 3 Raft groups"), "{said}");
    assert!(said.contains("`mailrook node drain n1`"), "{said}");
}
