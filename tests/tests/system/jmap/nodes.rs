//! Three nodes that a test can lose one after the other.

use std::{path::Path, time::Duration};

use mailrook_tests::client::Jmap;
use mailrook_tests::harness::{Account, Node, NodeOptions, Ports, wait_until};
use serde_json::Value;

pub const COUNT: usize = 3;
/// Time for a node to start, or for an election, on a busy machine.
const LONG: Duration = Duration::from_secs(60);

pub struct Nodes(Node);

impl Nodes {
    pub fn start() -> Self {
        let node =
            Node::start_with(NodeOptions { nodes: 3, accounts: 4, ..NodeOptions::default() });
        Self(node.unwrap())
    }

    pub fn account(&self, index: usize) -> &Account {
        self.0.account(index)
    }

    pub fn ports(&self, node: usize) -> Ports {
        self.0.info().nodes[node].ports
    }

    /// File of the CA that issued the nodes' certificates.
    pub fn ca(&self) -> &Path {
        &self.0.info().ca
    }

    /// Connects a user to a node.
    pub fn jmap(&self, node: usize, account: usize) -> Jmap {
        let Account { user, password } = self.account(account);
        let trusted = &self.0.info().ca;
        Jmap::login(self.ports(node).https, trusted, user, password).unwrap()
    }

    /// Waits until all nodes serve; returns the one that leads an account's shard.
    pub fn leader(&self, account: usize) -> usize {
        let mut leader = None;
        let served = wait_until(LONG, "all nodes to serve", || {
            if !(0..COUNT).all(|node| self.0.is_ready(node)) {
                return false;
            }
            let all: Vec<Value> = (0..COUNT).map(|node| self.ask(node, &["status"])).collect();
            let user = &self.account(account).user;
            let shard = &self.ask(0, &["mailbox", "where", user])["shard"];
            let groups = all[0]["cluster"]["groups"].as_array();
            let group = groups.and_then(|all| all.iter().find(|group| group["shard"] == *shard));
            let name = group.and_then(|group| group["leader"].as_str());
            leader = (0..COUNT).find(|node| name == Some(&format!("node{}", node + 1)));
            leader.is_some() && all.iter().all(|status| status["ready"] == true)
        });
        served.unwrap();
        leader.unwrap()
    }

    /// Answer of an admin command; null if there is none.
    pub fn ask(&self, node: usize, command: &[&str]) -> Value {
        let command = [command, &["--json"]].concat();
        let output = self.0.command_at(node, &command).unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Runs an admin command that must succeed.
    pub fn run(&self, command: &[&str]) {
        let output = self.0.command_at(0, command).unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
    }

    /// Kills a node as a power failure would, and starts it again.
    pub fn lose(&mut self, node: usize) {
        self.0.lose_node(node).unwrap();
    }
}
