//! Founding and joining: what is refused, what waits, and what can be repeated.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
};

use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::Session,
};

fn addresses(nodes: &[Node]) -> Vec<String> {
    let ports = nodes.iter().map(|node| node.port("cluster"));
    ports.map(|port| format!("127.0.0.1:{port}")).collect()
}

/// Machines that share a secret, of which the first `founders` found the cluster.
fn configured(count: u16, founders: usize) -> Machines {
    let machines = Machines::new(count);
    let (founders, secret) = (addresses(&machines.nodes[..founders]), machines.data("secret"));
    for node in &machines.nodes {
        node.configure(&format!("founders = {founders:?}\nsecret_file = {secret:?}\n"));
    }
    assert!(changes(&machines.nodes[0], &["cluster", "secret"]));
    machines
}

fn changes(node: &Node, command: &[&str]) -> bool {
    let reply = node.json(&[command, &["--json"][..]].concat()).unwrap();
    reply["changed"].as_bool().unwrap()
}

fn edit(node: &Node, from: &str, to: &str) {
    let text = fs::read_to_string(node.config()).unwrap();
    fs::write(node.config(), text.replace(from, to)).unwrap();
}

fn until_status_says(node: &Node, words: &str) {
    wait_until(TIMEOUT, words, || {
        let (_, printed, _) = node.run(&["status", "--json"]);
        printed.contains(words).then_some(()).ok_or(printed)
    })
    .unwrap();
}

#[test]
fn founders_wait_for_each_other_and_an_empty_node_for_its_namesake() {
    let mut machines = configured(3, 3);
    let (data, unmounted) = (machines.data("n3"), machines.data("unmounted"));
    let nodes = &mut machines.nodes;
    nodes[..2].iter_mut().for_each(Node::serve);
    let reason = format!("founder {}", addresses(nodes)[2]);
    nodes[0].until_not_ready(&reason);
    until_status_says(&nodes[0], &reason);
    let (_, greeting) = Session::open(nodes[0].port("smtp"));
    assert!(greeting.starts_with("421"), "{greeting}");
    assert!(nodes[0].log().contains(&reason));

    nodes[2].serve();
    nodes[0].until_started();
    let status = nodes[0].json(&["status", "--json"]).unwrap();
    let groups = status["cluster"]["groups"].as_array().unwrap();
    let voters = groups.iter().map(|group| group["voters"].as_array().unwrap().len());
    assert_eq!(Vec::from_iter(voters), [3, 3, 3], "{status}");

    nodes.iter().for_each(Node::until_ready);
    nodes[2].stop();
    fs::rename(&data, &unmounted).unwrap();
    edit(&nodes[2], "[store]\n", "[store]\ncreate = false\n");
    assert!(nodes[2].refused(&["serve"]).contains("is its disk mounted?"));
    edit(&nodes[2], "create = false\n", "");
    let remedy = "mailrook node replace n3 --keep-secret";
    let start_empty = |node: &mut Node| {
        node.serve();
        until_status_says(node, remedy);
        assert!(node.log().contains(remedy));
    };
    start_empty(&mut nodes[2]);
    until_status_says(&nodes[0], remedy);
    nodes[2].kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&unmounted, &data).unwrap();
    nodes[2].serve();
    nodes[2].until_ready();

    // Either ends the wait, and leaves an audit entry.
    let replace = ["node", "replace", "n3", "--keep-secret"];
    let expire = ["cluster", "set", "--heal-after", "1s"];
    for (command, entry) in
        [(replace, "n3, keep-secret"), (expire, "by an empty node of that name")]
    {
        nodes[0].until_copies(&["n1", "n2", "n3"]);
        nodes[2].stop();
        fs::remove_dir_all(&data).unwrap();
        start_empty(&mut nodes[2]);
        nodes[0].done(&command);
        nodes[2].until_started();
        wait_until(TIMEOUT, entry, || {
            let log = nodes[0].done(&["audit", "--json"]);
            log.contains(entry).then_some(()).ok_or(log)
        })
        .unwrap();
    }
    // The short `--heal-after` also ends the wait of automatic rebalancing.
    wait_until(TIMEOUT, "two shards per node", || {
        let status = nodes[0].json(&["status", "--json"]).unwrap_or_default();
        let groups = status["cluster"]["groups"].as_array().map(Vec::len);
        (groups == Some(7)).then_some(()).ok_or(status.to_string())
    })
    .unwrap();
}

#[test]
fn running_node_is_not_replaced_and_rotation_needs_a_new_secret() {
    let mut machines = configured(2, 1);
    let nodes = &mut machines.nodes;
    assert!(!changes(&nodes[0], &["cluster", "secret"]));
    edit(&nodes[1], "name = \"n2\"", "name = \"n1\"");
    nodes.iter_mut().for_each(Node::serve);
    nodes[1].until_not_ready("cannot replace the former node n1: it is still running");
    nodes[1].kill();
    edit(&nodes[1], "name = \"n1\"", "name = \"n2\"");

    nodes[0].until_ready();
    nodes[0].done(&["cluster", "rotate-ca"]);
    nodes[1].serve();
    nodes[1].until_not_ready("secret was revoked");
    until_status_says(&nodes[0], "secret was revoked");
    assert!(changes(&nodes[0], &["cluster", "secret", "--renew"]));
    nodes[1].until_started();
}

#[test]
fn repeated_start_script_founds_no_second_cluster() {
    let mut machines = Machines::new(2);
    let data = machines.data("n2");
    let nodes = &mut machines.nodes;
    let init = ["cluster", "init", "--if-missing"];
    assert!(changes(&nodes[0], &init));
    nodes[0].serve();
    let token = nodes[0].token();
    assert!(!changes(&nodes[0], &init));
    let join = ["node", "join", token.as_str(), "--if-missing"];
    assert!(changes(&nodes[1], &join));
    assert!(!changes(&nodes[1], &join));
    nodes[1].refused(&join[..3]);

    fs::remove_dir_all(data).unwrap();
    let seeds = format!("seeds = {:?}\n", addresses(nodes));
    nodes[1].configure(&seeds);
    let said = nodes[1].refused(&init);
    assert!(said.contains("already belongs to cluster"), "{said}");

    edit(&nodes[1], &seeds, "");
    let foreign = nodes[1].json(&["cluster", "init", "--json"]).unwrap();
    let said = nodes[1].refused(&join);
    assert!(said.contains("the token is for cluster"), "{said}");
    nodes[1].serve();
    until_status_says(&nodes[0], foreign["cluster"].as_str().unwrap());
}

#[test]
fn init_respects_a_commitment_and_a_waiting_server_notices_its_store() {
    let mut machines = configured(2, 2);
    let folder = machines.data("n1").join("cluster");
    let node = &mut machines.nodes[0];
    node.serve();
    node.until_not_ready("waiting to form or join");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("founding"), "7\n").unwrap();
    let owner = fs::metadata(folder.join("..")).unwrap().uid();
    for path in [folder.clone(), folder.join("founding")] {
        chown(path, Some(owner), None).unwrap();
    }
    let said = node.refused(&["cluster", "init"]);
    assert!(said.contains("committed to a founding"), "{said}");
    fs::remove_dir_all(folder).unwrap();
    node.done(&["cluster", "init"]);
    node.until_started();
}
