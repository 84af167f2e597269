//! Rare operations: lost nodes are replaced, certificates rotated, versions raised, lost shards
//! recovered.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::TcpStream,
    ops::Range,
    path::Path,
    process::Command,
};

use mailrook_test_wait::wait_until;
use mailrook_types::feature::{LEVEL_FLOOR, LEVEL_HIGHEST};
use serde_json::Value;

use crate::by_hand::{Machines, Node, TIMEOUT, name};

fn state_of(asked: &Node, name: &str) -> Result<String, String> {
    let nodes = asked.json(&["node", "list", "--json"])?;
    let nodes = nodes.as_array().ok_or("no list")?;
    let node = nodes.iter().find(|node| node["name"] == name);
    Ok(node.ok_or("no such node")?["state"].as_str().unwrap_or("").to_owned())
}

fn until_unreachable(asked: &Node, name: &str) {
    wait_until(TIMEOUT, "it is noticed that the node is gone", || {
        let nodes = asked.json(&["node", "list", "--json"])?;
        let nodes = nodes.as_array().ok_or("no list")?;
        let gone = |node: &&Value| node["name"] == name && node["reachable"] == false;
        nodes.iter().find(gone).map(drop).ok_or(format!("{nodes:?}"))
    })
    .unwrap();
}

#[test]
#[ignore = "needs --system"]
fn lost_node_is_replaced_and_cannot_rejoin() {
    let mut machines = Machines::new(4);
    machines.start(3);
    machines.join(3, 0);
    let nodes = &mut machines.nodes;
    nodes[0].done(&["domain", "add", "example.test"]);
    let said = nodes[0].refused(&["node", "replace", "n3"]);
    assert!(said.contains("mailrook node drain n3"), "{said}");
    nodes[2].kill();
    until_unreachable(&nodes[0], "n3");
    nodes[0].done(&["node", "replace", "n3"]);
    // Long before `heal_after`.
    nodes[0].until_copies(&["n1", "n2", "n4"]);
    assert_eq!(state_of(&nodes[1], "n3").unwrap(), "removed");
    let said = nodes[0].refused(&["node", "replace", "n3"]);
    assert!(said.contains("there is no node"), "{said}");

    // The removed node returns: the others refuse it with a reason, and its data stays.
    let groups = machines.data("n3").join("store/groups");
    let before = fs::read_dir(&groups).unwrap().count();
    let nodes = &mut machines.nodes;
    nodes[2].serve();
    wait_until(TIMEOUT, "the reason", || {
        let log = nodes[2].log();
        match log.contains("was removed from the cluster and cannot rejoin") {
            true => Ok(()),
            false => Err(log),
        }
    })
    .unwrap();
    assert_eq!(fs::read_dir(&groups).unwrap().count(), before);
    nodes[0].until_copies(&["n1", "n2", "n4"]);
}

#[test]
fn cluster_ca_is_rotated_while_a_node_is_down() {
    let mut machines = Machines::new(4);
    machines.start(3);
    let nodes = &mut machines.nodes;
    let ca = |node: &Node| {
        let status = node.json(&["status", "--json"])?;
        // `None` while the directory is unreachable.
        let ca = status["cluster"]["ca"].as_object();
        ca.cloned().map(Value::Object).ok_or(status.to_string())
    };
    let old = ca(&nodes[0]).unwrap();
    assert_eq!(old["rotation"], Value::Null, "{old}");
    let old_token = nodes[0].token();
    nodes[2].stop();
    nodes[0].done(&["cluster", "rotate-ca"]);
    let said = nodes[0].refused(&["cluster", "rotate-ca"]);
    assert!(said.contains("already"), "{said}");
    wait_until(TIMEOUT, "only the stopped node is waited for", || {
        let text = nodes[0].done(&["status"]);
        match text.contains("step 1 of 2") && text.contains("waiting for n3\n") {
            true => Ok(()),
            false => Err(text),
        }
    })
    .unwrap();
    // The leader may change meanwhile.
    nodes[0].kill();
    nodes[0].serve();
    nodes[2].serve();
    wait_until(TIMEOUT, "all have followed", || {
        let now = ca(&nodes[1])?;
        match now["rotation"] == Value::Null && now["fingerprint"] != old["fingerprint"] {
            true => Ok(()),
            false => Err(now.to_string()),
        }
    })
    .unwrap();
    // Without the old certificate, all nodes connect again, and another one can join.
    for node in &mut *nodes {
        node.kill();
    }
    for node in &mut nodes[..3] {
        node.serve();
    }
    nodes[..3].iter().for_each(Node::until_started);
    nodes[1].until_copies(&["n1", "n2", "n3"]);
    let said = nodes[3].refused(&["node", "join", &old_token]);
    assert!(said.contains("token"), "{said}");
    machines.join(3, 1);
    wait_until(TIMEOUT, "the new node takes part", || {
        match state_of(&machines.nodes[0], "n4")?.as_str() {
            "active" => Ok(()),
            other => Err(other.to_owned()),
        }
    })
    .unwrap();
}

#[test]
fn feature_level_rises_once_all_nodes_support_it_and_blocks_downgrade() {
    const OLDER: (&str, &str) = ("MAILROOK_FEATURE_LEVEL_MAX", "16");
    const NEWER: (&str, &str) = ("MAILROOK_FEATURE_LEVEL_MAX", "17");
    let mut machines = Machines::new(3);
    machines.nodes[0].environment.push(OLDER);
    machines.nodes[0].done(&["cluster", "init"]);
    machines.nodes[0].serve();
    for at in 1..3 {
        machines.nodes[at].environment.push(NEWER);
        machines.join(at, 0);
    }
    let member_list = machines.data("n1").join("cluster/nodes");
    let nodes = &mut machines.nodes;
    nodes[1].until_copies(&["n1", "n2", "n3"]);
    nodes[1].done(&["domain", "add", "example.test"]);
    let level = |node: &Node| -> Result<u64, String> {
        let status = node.json(&["status", "--json"])?;
        Ok(status["cluster"]["feature_level"].as_u64().unwrap_or(0))
    };
    assert_eq!(level(&nodes[1]).unwrap(), 16);
    let said = nodes[1].refused(&["cluster", "upgrade"]);
    assert!(said.contains("the version on n1 supports no feature level above 16"), "{said}");

    // Upgrade the last node.
    nodes[0].stop();
    nodes[0].environment = vec![NEWER];
    nodes[0].serve();
    wait_until(TIMEOUT, "the level is raised", || {
        let (code, printed, said) = nodes[1].run(&["cluster", "upgrade"]);
        if code == 0 { Ok(()) } else { Err(printed + &said) }
    })
    .unwrap();
    assert_eq!(level(&nodes[1]).unwrap(), 17);
    wait_until(TIMEOUT, "everybody knows", || match level(&nodes[0])? {
        17 => Ok(()),
        other => Err(other.to_string()),
    })
    .unwrap();

    // Downgrade one: it reports the reason itself if it can, and so do the others.
    wait_until(TIMEOUT, "the level is saved", || {
        let saved = fs::read(&member_list).map_err(|error| error.to_string())?;
        // The level is the record's last field.
        match saved.last() {
            Some(17) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .unwrap();
    nodes[0].stop();
    let (code, _, said) = nodes[0].run_with(&["serve", "--keep-root"], &[OLDER]);
    assert_eq!(code, 1, "{said}");
    assert!(said.contains("the cluster is at feature level 17"), "{said}");
    nodes[1].done(&["domain", "add", "example.org"]);
}

/// Starts three nodes that pretend to be of the release before the previous one.
fn start_outdated_cluster() -> Machines {
    let mut machines = Machines::new(3);
    for node in &mut machines.nodes {
        node.environment = up_to(LEVEL_FLOOR - 1);
    }
    machines.start(3);
    machines
}

fn up_to(level: u32) -> Vec<(&'static str, &'static str)> {
    vec![("MAILROOK_FEATURE_LEVEL_MAX", &*level.to_string().leak())]
}

/// Stops an outdated cluster, and starts its first `survivors` nodes with this release.
fn upgrade_stopped_cluster(survivors: usize) -> Machines {
    let mut machines = start_outdated_cluster();
    machines.nodes[0].done(&["domain", "add", "example.test"]);
    machines.kill(&[2, 1, 0]);
    for at in 0..survivors {
        // A server that pretends keeps root, but `recover` does not.
        let data = machines.data(&name(at));
        let changed =
            Command::new("chown").args(["-R", "--reference"]).args([&data, &data]).status();
        assert!(changed.unwrap().success());
        machines.nodes[at].environment.clear();
        machines.nodes[at].serve();
    }
    machines
}

fn assert_serves_at_the_floor(node: &Node) {
    node.until_ready();
    assert_eq!(node.json(&["status", "--json"]).unwrap()["cluster"]["feature_level"], LEVEL_FLOOR);
    assert!(node.done(&["domain", "list"]).contains("example.test"));
}

#[test]
fn cluster_below_the_floor_defers_mail_until_its_lost_member_is_replaced() {
    let machines = upgrade_stopped_cluster(2);
    let node = &machines.nodes[0];
    node.until_status("if lost for good, run `mailrook node replace n3`");
    let mut greeting = String::new();
    let smtp = TcpStream::connect(("127.0.0.1", node.port("smtp"))).unwrap();
    BufReader::new(smtp).read_line(&mut greeting).unwrap();
    assert!(greeting.starts_with("421 "), "{greeting}");
    let (code, _, said) = node.run(&["domain", "add", "example.org"]);
    assert!(code != 0 && said.contains("until the feature level rises"), "{said}");
    assert!(node.done(&["node", "list"]).contains("n3"));

    node.retry(&["node", "replace", "n3"]);
    machines.nodes[..2].iter().for_each(assert_serves_at_the_floor);
}

#[test]
#[ignore = "needs --system"]
fn cluster_below_the_floor_is_recovered_without_a_quorum() {
    let machines = upgrade_stopped_cluster(1);
    let node = &machines.nodes[0];
    node.until_status("mailrook recover --lost n2,n3");
    node.done(&["recover", "--yes", "--lost", "n2,n3"]);
    assert_serves_at_the_floor(node);
}

#[test]
fn node_does_not_run_beside_a_release_before_the_previous_one() {
    let mut machines = start_outdated_cluster();
    let nodes = &mut machines.nodes;
    let upgrade = |node: &mut Node| {
        node.stop();
        node.environment = up_to(LEVEL_HIGHEST);
        node.serve();
    };

    // A rolling upgrade ends at its first node, and the others go on.
    upgrade(&mut nodes[0]);
    assert_eq!(nodes[0].end(), Some(1));
    let log = nodes[0].log();
    assert!(log.contains("cannot run beside a release older than"), "{log}");
    assert!(log.contains("or stop all nodes and upgrade them together"), "{log}");
    nodes[1].until_ready();
    nodes[1].done(&["domain", "add", "example.test"]);

    // One old node does not make the upgraded ones exit: they wait for it.
    nodes[1].stop();
    nodes[0].serve();
    until_logged(&nodes[0], "n3 runs a release older than");
    upgrade(&mut nodes[1]);
    nodes[0].until_not_ready("start n3 with Mailrook");
    nodes[0].until_status("The node n3 is refused: its release is too old");
    until_logged(&nodes[2], "n3 runs a release older than");

    upgrade(&mut nodes[2]);
    nodes.iter().for_each(assert_serves_at_the_floor);
}

#[test]
#[ignore = "needs --system"]
fn slots_move_to_added_shards_despite_a_crash() {
    const MOVED: &str = "moved slots of the cluster-wide tables";
    let mut machines = Machines::new(1);
    let node = &mut machines.nodes[0];
    node.done(&["cluster", "init"]);
    node.serve();
    let led = |node: &Node, shards: usize| {
        wait_until(TIMEOUT, "the shards are led", || {
            let status = node.json(&["status", "--json"])?;
            let groups = status["cluster"]["groups"].as_array().ok_or("no groups")?;
            // The groups include the meta group.
            match groups.len() > shards && groups.iter().all(|group| group["leader"].is_string()) {
                true => Ok(()),
                false => Err(status["cluster"].to_string()),
            }
        })
        .unwrap();
    };
    led(node, 2);
    node.done(&["cluster", "set", "--shards", "4"]);
    led(node, 4);
    let to_move = |node: &Node| -> Result<Vec<String>, String> {
        let status = node.json(&["status", "--json"])?;
        let lines = status["cluster"]["healing"].as_array().ok_or("no list")?;
        let lines = lines.iter().filter_map(|line| line.as_str());
        let slots = lines.filter(|line| line.contains("slots of the cluster-wide tables"));
        Ok(slots.map(str::to_owned).collect())
    };
    wait_until(TIMEOUT, "2,048 slots to move, which takes a while", || {
        match to_move(node)?.len() {
            1 => Ok(()),
            lines => Err(format!("{lines} lines")),
        }
    })
    .unwrap();
    // Kill it in between, as a power failure would.
    node.kill();
    node.serve();
    wait_until(TIMEOUT, "all have their share", || {
        let left = to_move(node)?;
        match left.is_empty() && node.log().contains(MOVED) {
            true => Ok(()),
            false => Err(left.join("; ")),
        }
    })
    .unwrap();
    node.done(&["cluster", "verify"]);
}

/// Appends an entry of 2 kB to the log for each number. Domains would cost an RSA key each.
fn add_aliases(node: &Node, numbers: Range<usize>) {
    let targets: Vec<String> = (0..32).map(|n| format!("{n:t>56}@far.test")).collect();
    for number in numbers {
        let alias = format!("list{number}@example.test");
        let mut arguments = vec!["alias", "add", alias.as_str()];
        arguments.extend(targets.iter().map(String::as_str));
        node.done(&arguments);
    }
}

/// Changes a byte early in a node's log, where a torn write cannot be the cause.
fn damage_log(data: &Path) {
    let log = data.join("store/log");
    let files = fs::read_dir(&log).unwrap().map(|entry| entry.unwrap());
    let mut files: Vec<_> = files.map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|end| end == "raftlog"));
    files.sort();
    let mut bytes = fs::read(&files[0]).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    // Among the latest entries, which no snapshot has replaced yet
    bytes[end / 3 * 2] ^= 0x55;
    fs::write(&files[0], bytes).unwrap();
}

/// Files in a node's quarantine.
fn quarantine(data: &Path) -> Vec<String> {
    let entries = fs::read_dir(data.join("store/quarantine")).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name());
    names.map(|name| name.into_string().unwrap()).collect()
}

fn until_logged(node: &Node, words: &str) {
    wait_until(TIMEOUT, words, || match node.log() {
        log if log.contains(words) => Ok(()),
        log => Err(log),
    })
    .unwrap();
}

fn until_copies_are_equal(asked: &Node) {
    wait_until(TIMEOUT, "equal copies", || {
        let (code, printed, said) = asked.run(&["cluster", "verify"]);
        (code == 0).then_some(()).ok_or(format!("{printed}{said}"))
    })
    .unwrap();
}

#[test]
#[ignore = "needs --long"]
fn damaged_node_data_is_quarantined_and_rebuilt_from_other_replicas() {
    let mut machines = Machines::new(3);
    machines.start(3);
    machines.nodes[0].done(&["domain", "add", "example.test"]);
    add_aliases(&machines.nodes[0], 0..20);
    let data = machines.data("n3");
    let all = ["n1", "n2", "n3"];
    let nodes = &mut machines.nodes;

    nodes[2].kill();
    damage_log(&data);
    nodes[2].serve();
    nodes[2].until_started();
    nodes[0].until_copies(&all);
    until_copies_are_equal(&nodes[2]);
    assert!(quarantine(&data).contains(&"log-1".to_owned()));

    nodes[2].kill();
    fs::remove_file(data.join("store/groups/1/current")).unwrap();
    nodes[2].serve();
    until_logged(&nodes[2], "a damaged replica was rebuilt");
    nodes[0].until_copies(&all);
    until_copies_are_equal(&nodes[2]);

    // A node that cannot ask the others changes nothing.
    add_aliases(&nodes[0], 20..40);
    until_copies_are_equal(&nodes[2]);
    for node in &mut *nodes {
        node.kill();
    }
    let before = quarantine(&data).len();
    damage_log(&data);
    nodes[2].serve();
    until_logged(&nodes[2], "groups still depend on this node's replicas");
    nodes[2].until_not_ready("the Raft log is damaged: ");
    let status = nodes[2].done(&["status"]);
    assert!(status.contains("the Raft log is damaged: "), "{status}");
    assert_eq!(quarantine(&data).len(), before);
    nodes[0].serve();
    nodes[1].serve();
    nodes[0].until_copies(&all);
    until_copies_are_equal(&nodes[2]);
    assert!(quarantine(&data).contains(&"log-2".to_owned()));
}
