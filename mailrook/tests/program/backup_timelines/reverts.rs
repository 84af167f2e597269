//! The sections of the guide to VM snapshots. A copy of a data directory stands for a snapshot.

use std::{fs, process::Command};

use chrono::Utc;
use mailrook_test_wait::wait_until;
use serde_json::json;

use super::{Site, name, settings::expect_settings};
use crate::by_hand::TIMEOUT;

const GUIDE: &str = include_str!("../../../../docs/guides/operations/vm-snapshots.md");

/// Returns a command, after checking that the guide has it.
fn documented(command: &str) -> &str {
    assert!(GUIDE.contains(&format!("`mailrook {command}`")), "{command}");
    command
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

impl Site {
    fn copy(&self, from: &str, to: &str) {
        let paths = [from, to].map(|folder| self.machines.data(folder));
        if paths[1].exists() {
            fs::remove_dir_all(&paths[1]).unwrap();
        }
        let copied = Command::new("cp").arg("-a").args(paths).status();
        assert!(copied.unwrap().success());
    }

    fn kill(&mut self, nodes: &[usize]) {
        for at in nodes {
            self.machines.nodes[*at].kill();
        }
    }

    /// Waits until all members are ready, hold all groups, and have seen each other's latest start.
    fn until_connected(&self) {
        for at in &self.members {
            let node = &self.machines.nodes[*at];
            node.until_ready();
            wait_until(TIMEOUT, "all nodes", || {
                let list = node.json(&["node", "list", "--json"])?;
                let all = list.as_array().ok_or("no list")?.iter();
                let count =
                    all.filter(|peer| peer["reachable"] == true && peer["copies"] == 3).count();
                (count == self.members.len()).then_some(()).ok_or(list.to_string())
            })
            .unwrap();
        }
    }

    /// Saves these nodes at one moment, and lets them continue.
    fn save(&mut self, nodes: &[usize]) {
        // Comparing the replicas waits for them to catch up.
        self.retry(&["cluster", "verify"]);
        match nodes {
            [at] => self.machines.nodes[*at].stop(),
            _ => self.kill(nodes),
        }
        for at in nodes {
            self.copy(&name(*at), &format!("saved-{at}"));
            self.machines.nodes[*at].serve();
        }
        self.until_connected();
    }

    fn revert(&mut self, nodes: &[usize]) {
        self.kill(nodes);
        for at in nodes {
            self.copy(&format!("saved-{at}"), &name(*at));
            self.machines.nodes[*at].serve();
        }
    }

    /// Waits until a node's status contains `text`, and returns the status.
    fn until_status(&self, at: usize, text: &str) -> String {
        let mut status = String::new();
        wait_until(TIMEOUT, text, || {
            status = self.machines.nodes[at].run(&[documented("status")]).1;
            status.contains(text).then_some(()).ok_or(status.clone())
        })
        .unwrap();
        status
    }

    /// Replaces stopped nodes, and joins their machines again.
    fn rejoin(&mut self, nodes: &[usize]) {
        self.members.retain(|at| !nodes.contains(at));
        for at in nodes {
            let replace = documented("node replace NAME").replace("NAME", &name(*at));
            self.retry(&words(&format!("{replace} --yes")));
        }
        for at in nodes {
            fs::remove_dir_all(self.machines.data(&name(*at))).unwrap();
            self.machines.join(*at, self.members[0]);
        }
        self.members.extend_from_slice(nodes);
        self.members.sort_unstable();
        self.until_connected();
        self.until_replicated();
    }

    pub(super) fn revert_one_node(&mut self) {
        let at = self.members[1];
        self.save(&[at]);
        let latest = self.change_and_back_up();
        self.revert(&[at]);
        let status = self.until_status(at, &format!("`mailrook node replace {}`", name(at)));
        assert!(!status.contains("cluster recover"), "{status}");
        self.kill(&[at]);
        self.rejoin(&[at]);
        expect_settings(&self.machines.nodes[at], &latest);
    }

    pub(super) fn revert_to_one_moment(&mut self) {
        let (all, saved) = (self.members.clone(), self.change());
        self.save(&all);
        let kept = self.sent.len();
        self.change_and_back_up();
        let reverted = Utc::now();
        self.revert(&all);
        self.until_connected();
        // This mail arrives before the new timeline begins.
        self.append();
        expect_settings(self.node(), &saved);

        let mut time = String::new();
        wait_until(TIMEOUT, "backups on a new timeline", || {
            let backup = self.node().json(&["status", "--json"])?["backup"].take();
            let abandoned = backup["abandoned"][0].as_str();
            time = abandoned.ok_or(backup.to_string())?.to_owned();
            let has_resumed = backup["diverged"] == false
                && backup["troubles"] == json!([])
                && backup["run"].is_null();
            has_resumed.then_some(()).ok_or(backup.to_string())
        })
        .unwrap();
        self.snapshot();
        self.unrestorable.push(reverted..Utc::now());
        let restore = documented("restore domain DOMAIN --key backup.key --at TIME");
        let restore = restore.replace("TIME", &time);
        self.until_status(all[0], &restore);
        self.restore_lost(&restore, kept, reverted);
        self.retry(&words(documented("backup dismiss-rollback")));
        wait_until(TIMEOUT, "the end of the warning", || {
            let backup = self.node().json(&["status", "--json"])?["backup"].take();
            backup["abandoned"][0].is_null().then_some(()).ok_or(backup.to_string())
        })
        .unwrap();
    }

    pub(super) fn revert_to_different_moments(&mut self) {
        let (all, saved) = (self.members.clone(), self.change());
        let (older, newest) = ([all[2], all[0]], all[1]);
        for at in older {
            self.save(&[at]);
        }
        // Only the newest snapshot has this mail.
        self.append();
        self.save(&[newest]);
        let kept = self.sent.len();
        self.change_and_back_up();
        let reverted = Utc::now();
        self.revert(&all);

        let recover = documented("cluster recover --all");
        for at in &all {
            self.until_status(*at, &format!("`mailrook {recover}` on {}", name(newest)));
        }
        self.kill(&all);
        self.members = vec![newest];
        let printed = self.node().done(&words(&format!("{recover} --yes-lose-mail")));
        self.machines.nodes[newest].serve();
        self.append();
        expect_settings(self.node(), &saved);
        self.snapshot();
        self.restore_lost(printed.rsplit_once("mailrook ").unwrap().1, kept, reverted);
        self.rejoin(&older);
    }

    /// Runs a clone of the only node beside it, on the last machine.
    fn run_clone(&mut self) {
        let clone = self.machines.nodes.len() - 1;
        self.save(&[0]);
        self.change_and_back_up();
        self.copy("saved-0", &name(clone));
        let path = self.machines.nodes[clone].config();
        let [from, to] = [clone, 0].map(|at| format!("name = \"{}\"", name(at)));
        fs::write(path, fs::read_to_string(path).unwrap().replace(&from, &to)).unwrap();
        self.machines.nodes[clone].serve();
        self.until_status(clone, "another copy of this server");
        self.kill(&[clone]);
        self.retry(&words(documented("backup verify")));
    }
}

#[test]
#[ignore = "needs --long"]
fn vm_snapshot_guide_brings_back_all_mail() {
    let mut site = Site::start();
    site.run_clone();
    site.revert_to_one_moment();
    site.grow();
    site.until_replicated();
    site.revert_one_node();
    site.revert_to_one_moment();
    site.revert_to_different_moments();
    site.check_backup();
}
