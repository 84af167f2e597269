//! Clusters as operators run them: created, joined, inspected, killed, drained.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    time::{Duration, Instant},
};

use mailrook_test_wait::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Dev, Session},
};

pub fn deliver(port: u16, user: &str, text: &str) {
    let (mut smtp, _) = Session::open(port);
    smtp.ask("EHLO client.test");
    for (line, expected) in [
        ("MAIL FROM:<you@example.org>", "250 "),
        (&format!("RCPT TO:<{user}>"), "250 "),
        ("DATA", "354 "),
        (&format!("Subject: hello\r\n\r\n{text}\r\n."), "250 "),
    ] {
        let reply = smtp.ask(line);
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
}

pub fn messages(port: u16, user: &str, password: &str) -> String {
    let (mut imap, _) = Session::open(port);
    let login = imap.tagged("a", &format!("LOGIN {user} {password}"));
    assert!(login.contains("a OK"), "{login}");
    imap.tagged("b", "STATUS INBOX (MESSAGES)")
}

/// Index of the node that leads an account's shard, once leadership has settled. Until then, the
/// controller may transfer it between this call and the caller's next step.
pub fn leader_of(dev: &Dev, user: &str) -> usize {
    let ask = |arguments: &[&str]| -> Value {
        let (code, printed, said) = dev.admin_of(0, arguments);
        assert_eq!(code, 0, "{said}");
        serde_json::from_str(&printed).unwrap()
    };
    let shard = ask(&["mailbox", "where", user, "--json"])["shard"].clone();
    let mut leader = 0;
    wait_until(TIMEOUT, "balanced leaders", || {
        let status = ask(&["status", "--json"]);
        leader = settled_leader(&status["cluster"], &shard).ok_or_else(|| status.to_string())?;
        Ok(())
    })
    .unwrap();
    leader
}

/// Index of a shard's leader, if no transfer is due: every group has a leader and no learner, and
/// no voter leads two groups more than another. An empty `healing` list would not show that,
/// because a transfer is planned only once the leader has led for ten seconds.
fn settled_leader(cluster: &Value, shard: &Value) -> Option<usize> {
    let groups = cluster["groups"].as_array()?;
    let is_whole = |group: &Value| {
        group["leader"].is_string() && group["learners"].as_array().is_some_and(Vec::is_empty)
    };
    let group = groups.iter().find(|group| group["shard"] == *shard)?;
    let led_by = |node: &Value| groups.iter().filter(|led| led["leader"] == *node).count();
    let counts: Vec<usize> = group["voters"].as_array()?.iter().map(led_by).collect();
    let spread = counts.iter().max()? - counts.iter().min()?;
    let name = group["leader"].as_str()?;
    let number: usize = name.strip_prefix("node")?.parse().ok()?;
    (groups.iter().all(is_whole) && spread <= 1).then_some(number - 1)
}

#[test]
fn settled_leader_is_none_while_a_leadership_transfer_is_due() {
    let settled = |leaders: [Option<&str>; 3]| {
        let voters = ["node1", "node2", "node3"];
        let groups = [0, 1, 2_usize].map(|shard| {
            let leader = leaders[shard];
            json!({"shard": shard, "leader": leader, "voters": voters, "learners": []})
        });
        settled_leader(&json!({"groups": groups}), &json!(1))
    };
    let [one, two, three] = ["node1", "node2", "node3"].map(Some);
    assert_eq!(settled([one, three, two]), Some(2));
    assert_eq!(settled([one, one, two]), None);
    assert_eq!(settled([one, two, None]), None);
}

#[test]
fn cluster_keeps_serving_mail_after_the_leader_is_killed() {
    let dev = Dev::start(&["--plaintext", "--nodes", "3"], &[]);
    assert_eq!(dev.info["nodes"].as_array().unwrap().len(), 3);
    let account = &dev.info["accounts"][0];
    let (user, password) =
        (account["user"].as_str().unwrap(), account["password"].as_str().unwrap());
    for node in 0..3 {
        deliver(dev.port_of(node, "smtp"), user, &format!("by {node}"));
    }
    for node in 0..3 {
        let status = messages(dev.port_of(node, "imap"), user, password);
        assert!(status.contains("(MESSAGES 3)"), "at {node}: {status}");
    }
    // Kill the leader of the account's shard, while a session at another node stays open.
    let leader = leader_of(&dev, user);
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let (mut imap, _) = Session::open(dev.port_of(others[0], "imap"));
    imap.tagged("a", &format!("LOGIN {user} {password}"));
    imap.tagged("b", "SELECT INBOX");
    dev.kill_node(leader);
    deliver(dev.port_of(others[1], "smtp"), user, "after it");
    let noop = imap.tagged("c", "NOOP");
    assert!(noop.contains("* 4 EXISTS"), "{noop}");
    let stored = imap.tagged("d", "STORE 4 +FLAGS (\\Seen)");
    assert!(stored.contains("d OK"), "{stored}");
    // The other groups, including the meta group, may still be electing their leaders.
    wait_until(TIMEOUT, "every group lacks a copy", || {
        let (code, printed, said) = dev.admin_of(others[0], &["status", "--json"]);
        assert_eq!(code, 0, "{said}");
        let status: Value = serde_json::from_str(&printed).unwrap();
        let missing = status["cluster"]["under_replicated"].as_array();
        (missing.map(Vec::len) == Some(9)).then_some(()).ok_or(printed)
    })
    .unwrap();
    let dead = format!("node{}", leader + 1);
    let why = "is unreachable, and no other node can take over its replica";
    wait_until(TIMEOUT, "the dead node in the status", || {
        let (_, text, _) = dev.admin_of(others[0], &["status"]);
        let is_shown = text.contains(&dead) && text.contains(", unreachable");
        (is_shown && text.contains(why)).then_some(()).ok_or(text)
    })
    .unwrap();
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[test]
#[ignore = "needs --system"]
fn cluster_verify_finds_replicas_equal_during_delivery() {
    let dev = Dev::start(&["--plaintext", "--nodes", "3"], &[]);
    let users: Vec<_> =
        (0..2).map(|at| dev.info["accounts"][at]["user"].as_str().unwrap()).collect();
    let (done, delivered) = (AtomicBool::new(false), AtomicU32::new(0));
    std::thread::scope(|scope| {
        for (at, user) in users.iter().enumerate() {
            let (port, done, delivered) = (dev.port_of(at, "smtp"), &done, &delivered);
            scope.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    let number = delivered.fetch_add(1, Ordering::Relaxed);
                    deliver(port, user, &format!("{at} {number}"));
                }
            });
        }
        // Every comparison must succeed, but only one that overlaps enough deliveries counts.
        let (mut compared, mut under_load) = (Vec::new(), 0);
        let begun = Instant::now();
        while under_load < 3 && begun.elapsed() < Duration::from_secs(180) {
            let before = delivered.load(Ordering::Relaxed);
            compared.push(dev.admin_of(2, &["cluster", "verify", "--json"]));
            if delivered.load(Ordering::Relaxed) - before > 5 {
                under_load += 1;
            }
        }
        // Before the first assertion, as a failure would wait for the threads for ever.
        done.store(true, Ordering::Relaxed);
        for (code, printed, said) in compared {
            assert_eq!(code, 0, "{printed}{said}");
            let printed: Value = serde_json::from_str(&printed).unwrap();
            for shard in printed["shards"].as_array().unwrap() {
                assert_eq!(shard["verdict"], "equal");
                assert_eq!(shard["replicas"].as_array().unwrap().len(), 3, "{shard}");
            }
        }
        assert_eq!(under_load, 3, "too few comparisons ran under load");
    });
}

/// Copies a directory's files into another one, as a restored backup.
fn copy(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(status.unwrap().success());
}

/// Waits until a node is in contact with all others. From then on, it refuses a copy of their data
/// from before their last start.
fn until_all_reached(asked: &Node) {
    wait_until(TIMEOUT, "all are reached", || {
        let listed = asked.json(&["node", "list", "--json"])?;
        let all = listed.as_array().ok_or("no list")?;
        match all.iter().all(|node| node["reachable"] == true) {
            true => Ok(()),
            false => Err(listed.to_string()),
        }
    })
    .unwrap();
}

#[test]
#[ignore = "needs --system"]
fn node_with_rolled_back_data_directory_is_refused() {
    let mut machines = Machines::new(3);
    machines.start(3);
    let data = machines.data("n3");
    let (backup, newer) = (machines.data("backup"), machines.data("newer"));
    let nodes = &mut machines.nodes;
    nodes[2].stop();
    copy(&data, &backup);
    nodes[2].serve();
    // Let the node make promises after the copy.
    for round in 0..3 {
        let domain = format!("d{round}.test");
        wait_until(TIMEOUT, "a domain", || {
            let (code, _, said) = nodes[2].run(&["domain", "add", &domain]);
            if code == 0 { Ok(()) } else { Err(said) }
        })
        .unwrap();
        std::thread::sleep(Duration::from_millis(1100));
    }
    nodes[..2].iter().for_each(until_all_reached);
    nodes[2].stop();
    fs::rename(&data, &newer).unwrap();
    copy(&backup, &data);
    nodes[2].serve();
    wait_until(TIMEOUT, "the others refuse it", || {
        let log = nodes[2].log();
        if log.contains("old copy") && log.contains("must not serve its data") {
            Ok(())
        } else {
            Err(log)
        }
    })
    .unwrap();
    let listed = nodes[0].json(&["node", "list", "--json"]).unwrap();
    let refused = listed.as_array().unwrap().iter().find(|node| node["name"] == "n3");
    assert_eq!(refused.unwrap()["reachable"], false);
    // The other nodes continue, and its data is left as it is.
    assert_eq!(nodes[1].run(&["domain", "add", "after.test"]).0, 0);
    assert!(data.join("store/FORMAT").is_file());
    // With its latest data the node is accepted.
    nodes[2].kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&newer, &data).unwrap();
    nodes[2].serve();
    wait_until(TIMEOUT, "it takes part again", || {
        let listed = nodes[2].json(&["node", "list", "--json"])?;
        match listed.as_array().unwrap().iter().all(|node| node["reachable"] == true) {
            true => Ok(()),
            false => Err(listed.to_string()),
        }
    })
    .unwrap();
}

/// `end` stops all nodes soon after one was copied. The old copy is restored and started with the
/// node that was behind: the two are a majority, but neither has the last acknowledged changes.
fn an_old_copy_finds_no_majority(end: fn(&mut Node)) {
    let mut machines = Machines::new(3);
    machines.start(3);
    let data = machines.data("n2");
    let (backup, newer) = (machines.data("backup"), machines.data("newer"));
    let nodes = &mut machines.nodes;
    let meet = |nodes: &[Node]| {
        wait_until(TIMEOUT, "all are there", || {
            let listed = nodes[2].json(&["node", "list", "--json"])?;
            let all = listed.as_array().ok_or("no list")?;
            match all.iter().all(|node| node["reachable"] == true) {
                true => Ok(()),
                false => Err(listed.to_string()),
            }
        })
        .unwrap();
        // Others reach a node while it starts, and one that is stopped then reports a failure.
        for node in nodes {
            node.until_ready();
        }
    };
    nodes[1].stop();
    copy(&data, &backup);
    nodes[1].serve();
    meet(nodes);
    end(&mut nodes[2]);
    wait_until(TIMEOUT, "a domain", || {
        let (code, _, said) = nodes[0].run(&["domain", "add", "since.test"]);
        if code == 0 { Ok(()) } else { Err(said) }
    })
    .unwrap();
    end(&mut nodes[0]);
    end(&mut nodes[1]);
    fs::rename(&data, &newer).unwrap();
    copy(&backup, &data);
    nodes[1].serve();
    nodes[2].serve();
    wait_until(TIMEOUT, "it stops serving", || {
        let log = nodes[1].log();
        match log.contains("must not serve its data") {
            true => Ok(()),
            false => Err(log),
        }
    })
    .unwrap();
    assert_ne!(nodes[2].run(&["domain", "add", "late.test"]).0, 0);
    // With the latest data, both nodes have everything.
    nodes[1].kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&newer, &data).unwrap();
    nodes[1].serve();
    let has_domain = |node: &Node| {
        wait_until(TIMEOUT, "the domain", || {
            let (_, printed, said) = node.run(&["domain", "list"]);
            match printed.contains("since.test") {
                true => Ok(()),
                false => Err(printed + &said),
            }
        })
        .unwrap();
    };
    has_domain(&nodes[2]);
    // A node with its own data is accepted, even after all were down.
    nodes[0].serve();
    meet(nodes);
    for node in nodes.iter_mut() {
        end(node);
    }
    for node in nodes.iter_mut() {
        node.serve();
    }
    meet(nodes);
    has_domain(&nodes[0]);
}

#[test]
#[ignore = "needs --long"]
fn rolled_back_node_gets_no_quorum_after_all_nodes_were_stopped() {
    an_old_copy_finds_no_majority(Node::stop);
}

#[test]
#[ignore = "needs --system"]
fn rolled_back_node_gets_no_quorum_after_all_nodes_were_killed() {
    an_old_copy_finds_no_majority(Node::kill);
}

#[test]
#[ignore = "needs --long"]
fn sole_voter_with_rolled_back_data_directory_refuses_to_serve() {
    let mut machines = Machines::new(2);
    machines.start(1);
    machines.join(1, 0);
    wait_until(TIMEOUT, "the other one follows", || {
        let status = machines.nodes[0].json(&["status", "--json"])?;
        let groups = status["cluster"]["groups"].as_array();
        let groups = groups.ok_or("no groups")?;
        let follows = |group: &Value| group["learners"][0] == "n2" && group["voters"][0] == "n1";
        match groups.iter().all(follows) {
            true => Ok(()),
            false => Err(status.to_string()),
        }
    })
    .unwrap();
    let data = machines.data("n1");
    let (backup, newer) = (machines.data("backup"), machines.data("newer"));
    let nodes = &mut machines.nodes;
    nodes[0].stop();
    copy(&data, &backup);
    nodes[0].serve();
    // Let the node make promises after the copy, which needs no other node.
    for round in 0..3 {
        let domain = format!("d{round}.test");
        wait_until(TIMEOUT, "a domain", || {
            let (code, _, said) = nodes[0].run(&["domain", "add", &domain]);
            if code == 0 { Ok(()) } else { Err(said) }
        })
        .unwrap();
        std::thread::sleep(Duration::from_millis(1100));
    }
    until_all_reached(&nodes[1]);
    nodes[0].stop();
    fs::rename(&data, &newer).unwrap();
    copy(&backup, &data);
    nodes[0].serve();
    wait_until(TIMEOUT, "it stops serving", || {
        let log = nodes[0].log();
        match log.contains("must not serve its data") {
            true => Ok(()),
            false => Err(log),
        }
    })
    .unwrap();
    assert_ne!(nodes[0].run(&["domain", "add", "late.test"]).0, 0);
    nodes[0].kill();
    // With its latest data it continues.
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&newer, &data).unwrap();
    nodes[0].serve();
    wait_until(TIMEOUT, "a domain", || {
        let (code, _, said) = nodes[0].run(&["domain", "add", "after.test"]);
        if code == 0 { Ok(()) } else { Err(said) }
    })
    .unwrap();
}

#[test]
fn nodes_join_are_drained_and_removed() {
    let mut machines = Machines::new(5);
    let nodes = &mut machines.nodes;
    // An empty disk never becomes a new cluster by itself.
    let (code, _, said) = nodes[0].run(&["serve"]);
    assert_eq!(code, 1);
    assert!(said.contains("mailrook cluster init"), "{said}");
    assert_eq!(nodes[0].run(&["cluster", "init"]).0, 0);
    let (code, _, said) = nodes[0].run(&["cluster", "init"]);
    assert_eq!(code, 1);
    assert!(said.contains("belongs to node"), "{said}");
    nodes[0].serve();
    for at in 1..3 {
        let token = nodes[0].token();
        let (code, _, said) = nodes[at].run(&["node", "join", &token]);
        assert_eq!(code, 0, "{said}");
        nodes[at].serve();
        // Each token is for one node.
        let (code, _, said) = nodes[3].run(&["node", "join", &token]);
        assert_eq!(code, 1, "{said}");
        assert!(said.contains("token"), "{said}");
    }
    let (code, _, said) = nodes[3].run(&["node", "join", "mrj1.AAAA"]);
    assert_eq!(code, 2, "{said}");
    nodes[0].until_copies(&["n1", "n2", "n3"]);
    wait_until(TIMEOUT, "equal copies", || {
        nodes[1].json(&["cluster", "verify", "--json"]).map(drop)
    })
    .unwrap();
    // With three nodes, none can be drained: the error says so, and a fourth node permits it.
    let why = "no other node can take over its replica: add a node";
    let said = nodes[1].done(&["node", "drain", "n1"]);
    assert!(said.contains(why), "{said}");
    let shown = nodes[1].done(&["status"]);
    assert!(shown.contains("Replicas that cannot be moved:") && shown.contains(why), "{shown}");
    let said = nodes[1].refused(&["cluster", "set", "--shards", "1"]);
    assert!(said.contains("added but not removed"), "{said}");
    let (token, unused) = (nodes[1].token(), nodes[1].token());
    let typed = nodes[3].run_typing(&["node", "join", "-"], &format!("{token}\n"));
    assert_eq!(typed.0, 0, "{}", typed.2);
    // The first node keeps its replicas until the fourth runs.
    let (code, _, said) = nodes[1].run(&["node", "remove", "n1"]);
    assert_eq!(code, 1, "{said}");
    nodes[3].serve();
    nodes[1].until_copies(&["n2", "n3", "n4"]);
    wait_until(TIMEOUT, "nothing is left", || {
        let (code, _, said) = nodes[1].run(&["node", "remove", "n1"]);
        if code == 0 { Ok(()) } else { Err(said) }
    })
    .unwrap();
    let listed = nodes[2].json(&["node", "list", "--json"]).unwrap();
    let removed = listed.as_array().unwrap().iter().find(|node| node["name"] == "n1");
    assert_eq!(removed.unwrap()["state"], "removed");
    for node in &mut *nodes {
        node.kill();
    }
    let (code, _, said) = nodes[4].run(&["node", "join", &unused]);
    assert_eq!(code, 3, "nobody is there: {said}");
}
