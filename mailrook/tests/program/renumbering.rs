//! Nodes that change their addresses at the same time.

use std::fs;

use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    cluster::{deliver, messages},
    harness::HeldPorts,
};

const USER: &str = "ann@example.test";
const PASSWORD: &str = "correct-horse-battery";

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Sets the node's port for other nodes, and its seeds.
fn renumber(node: &Node, port: u16, seeds: &[u16]) {
    let text = fs::read_to_string(node.config()).unwrap();
    let (before, _) = text.split_once("\nlisten = ").unwrap();
    let listen = [address(port)];
    let seeds: Vec<String> = seeds.iter().copied().map(address).collect();
    let text = format!("{before}\nlisten = {listen:?}\nseeds = {seeds:?}\n");
    fs::write(node.config(), text).unwrap();
}

fn add_user(node: &Node) {
    node.until_ready();
    node.done(&["domain", "add", "example.test"]);
    let (code, _, said) = node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
    assert_eq!(code, 0, "{said}");
    deliver(node.port("smtp"), USER, "before");
}

/// Waits until the directory has these ports for the first nodes, and all of them are reached.
fn until_registered(asked: &Node, ports: &[u16]) {
    wait_until(TIMEOUT, "the new addresses", || {
        let listed = asked.json(&["node", "list", "--json"])?;
        let nodes = listed.as_array().ok_or("no list")?;
        let is_registered = |(number, port): (usize, &u16)| {
            nodes.iter().any(|node| {
                node["name"] == format!("n{number}")
                    && node["address"] == address(*port)
                    && node["reachable"] == true
            })
        };
        let is_done = (1..).zip(ports).all(is_registered);
        is_done.then_some(()).ok_or_else(|| listed.to_string())
    })
    .unwrap();
}

/// Delivers at one node, and counts the messages at another one.
fn assert_mail_flows(from: &Node, to: &Node, count: usize) {
    from.until_ready();
    to.until_ready();
    deliver(from.port("smtp"), USER, &format!("message {count}"));
    let status = messages(to.port("imap"), USER, PASSWORD);
    assert!(status.contains(&format!("(MESSAGES {count})")), "{status}");
}

#[test]
fn two_of_three_nodes_change_and_swap_addresses_without_seeds() {
    let mut machines = Machines::new(3);
    machines.start(3);
    let nodes = &mut machines.nodes;
    add_user(&nodes[0]);
    nodes.iter().for_each(Node::until_ready);
    let held = HeldPorts::take(2);
    let (a, b) = (held.base, held.base + 1);
    let move_two = |nodes: &mut [Node], ports: [u16; 2]| {
        nodes[..2].iter_mut().for_each(Node::kill);
        for (node, port) in nodes.iter_mut().zip(ports) {
            renumber(node, port, &[]);
            node.serve();
        }
    };
    move_two(nodes, [a, b]);
    until_registered(&nodes[2], &[a, b, nodes[2].port("cluster")]);
    assert_mail_flows(&nodes[0], &nodes[1], 2);
    for (node, other) in [("n1", b), ("n2", a)] {
        until_saved(&machines, node, other);
    }
    // Each now dials itself, and no third node can tell it better.
    let nodes = &mut machines.nodes;
    nodes[2].kill();
    move_two(nodes, [b, a]);
    until_registered(&nodes[0], &[b, a]);
    assert_mail_flows(&nodes[1], &nodes[0], 3);
}

/// Waits until a node has another node's port on its disk.
fn until_saved(machines: &Machines, name: &str, port: u16) {
    let path = machines.data(name).join("cluster/addresses");
    wait_until(TIMEOUT, "the address is saved", || {
        let saved = fs::read(&path).map_err(|error| error.to_string())?;
        let saved = String::from_utf8_lossy(&saved).into_owned();
        saved.contains(&address(port)).then_some(()).ok_or(saved)
    })
    .unwrap();
}

#[test]
#[ignore = "needs --system"]
fn cluster_reforms_from_one_seed_per_node_after_all_addresses_change() {
    let mut machines = Machines::new(5);
    machines.start(3);
    machines.nodes[3].configure_first("roles = [\"front\", \"proxy\"]\n");
    machines.join(3, 0);
    machines.nodes[..4].iter().for_each(Node::until_ready);
    add_user(&machines.nodes[0]);
    let old_token = machines.nodes[0].token();
    let held = HeldPorts::take(4);
    let ports = [0, 1, 2, 3].map(|at| held.base + at);
    let nodes = &mut machines.nodes;
    nodes.iter_mut().for_each(Node::kill);

    renumber(&nodes[0], ports[0], &[ports[1]]);
    nodes[0].serve();
    wait_until(TIMEOUT, "the advice", || {
        let (_, printed, said) = nodes[0].run(&["status"]);
        let is_advised = printed.contains("`seeds` under [cluster]");
        let names_seed = printed.contains(&format!("cluster.seeds: {} (", address(ports[1])));
        (is_advised && names_seed).then_some(()).ok_or(printed + &said)
    })
    .unwrap();

    // Two nodes meet that are no quorum, and still know of each other after a restart without seeds.
    renumber(&nodes[3], ports[3], &[ports[0]]);
    nodes[3].serve();
    until_saved(&machines, "n1", ports[3]);
    until_saved(&machines, "n4", ports[0]);
    let nodes = &mut machines.nodes;
    nodes.iter_mut().for_each(Node::kill);
    renumber(&nodes[0], ports[0], &[]);
    renumber(&nodes[3], ports[3], &[]);
    renumber(&nodes[1], ports[1], &[ports[0]]);
    renumber(&nodes[2], ports[2], &[ports[1]]);
    nodes[..4].iter_mut().for_each(Node::serve);
    until_registered(&nodes[2], &ports);
    assert_mail_flows(&nodes[3], &nodes[2], 2);

    let (code, _, said) = nodes[4].run(&["node", "join", &old_token]);
    assert!(code == 3 && said.contains("create a new token"), "{said}");
    renumber(&nodes[4], nodes[4].port("cluster"), &[ports[2]]);
    nodes[4].done(&["node", "join", &old_token]);
}
