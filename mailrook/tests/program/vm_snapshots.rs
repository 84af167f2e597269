//! Snapshots of a cluster's machines. A copy of a data directory stands for a snapshot.

use std::{fs, path::Path, process::Command};

use mailrook_test_wait::wait_until;

use crate::by_hand::{Machines, TIMEOUT, name};

/// Replaces a folder by a copy of another, with the owners and times of its files.
pub fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

impl Machines {
    /// Saves some of the `members` at one moment, and lets them continue.
    pub fn save(&mut self, nodes: &[usize], members: &[usize]) {
        // Comparing the replicas waits for them to catch up.
        self.nodes[members[0]].retry(&["cluster", "verify"]);
        match nodes {
            [at] => self.nodes[*at].stop(),
            _ => self.kill(nodes),
        }
        for at in nodes {
            copy(&self.data(&name(*at)), &self.data(&format!("saved-{at}")));
            self.nodes[*at].serve();
        }
        self.until_connected(members);
    }

    /// Starts these nodes from their last snapshots.
    pub fn revert(&mut self, nodes: &[usize]) {
        self.kill(nodes);
        for at in nodes {
            copy(&self.data(&format!("saved-{at}")), &self.data(&name(*at)));
            self.nodes[*at].serve();
        }
    }

    /// Waits until all members are ready, and have seen each other's latest start. Fewer than five hold all groups.
    pub fn until_connected(&self, members: &[usize]) {
        for at in members {
            let node = &self.nodes[*at];
            node.until_ready();
            wait_until(TIMEOUT, "all nodes", || {
                let list = node.json(&["node", "list", "--json"])?;
                let all = list.as_array().ok_or("no list")?.iter();
                let is_filled =
                    |peer: &serde_json::Value| members.len() == 5 || peer["replicas"] == 3;
                let count = all.filter(|peer| peer["reachable"] == true && is_filled(peer)).count();
                (count == members.len()).then_some(()).ok_or(list.to_string())
            })
            .unwrap();
        }
    }
}
