//! Backups of a server that is rolled back, cloned, or recovered twice.

use std::fs;

use mailrook_test_wait::wait_until;

use super::{Site, USERS, copy};
use crate::{
    backup_kills::Client,
    by_hand::{Machines, Node, TIMEOUT},
};

/// Waits until `status --check` fails with this text, and returns its output.
fn until_reported(node: &Node, text: &str) -> String {
    let mut output = String::new();
    wait_until(TIMEOUT, text, || {
        let (code, printed, _) = node.run(&["status", "--check"]);
        output = Vec::from_iter(printed.split_whitespace()).join(" ");
        (code == 1 && output.contains(text)).then_some(()).ok_or(printed)
    })
    .unwrap();
    output
}

impl Site {
    fn serve(&mut self) {
        self.machines.nodes[0].serve();
        self.node().until_ready();
    }

    /// Gives another node the first one's `[backup]` table.
    fn share_repository(&self, node: &Node) {
        let config = fs::read_to_string(self.node().config()).unwrap();
        node.configure(&config[config.find("[backup]").unwrap()..]);
    }

    /// Value of a STATUS item for each user's INBOX.
    fn inboxes(&self, item: &str) -> [u64; 4] {
        USERS.map(|user| {
            let mut client = Client::login(self.node().port("imap"), user).unwrap();
            let reply = client.ok(&format!("STATUS INBOX ({item})")).unwrap().concat();
            let value = reply.split_once(item).unwrap().1.split_once(')').unwrap().0;
            value.trim().parse().unwrap()
        })
    }

    /// Waits for the new timeline, checks its backup, and follows the advice of `status`.
    fn restore_abandoned_mail(&self) {
        until_reported(self.node(), "New mail is not backed up");
        let last = self.status()["last"].clone();
        for command in ["verify", "create", "prune"] {
            let said = self.node().refused(&["backup", command]);
            assert!(said.contains("rolled back"), "{said}");
        }
        self.wait_for_snapshot_after(&last);
        self.expect_complete(&self.key);
        let advice = until_reported(self.node(), "Mail that it lost is still in the backup");
        assert!(advice.contains("`mailrook recover --key backup.key`"), "{advice}");
        self.node().done(&["recover", "--key", &self.key, "--yes"]);
    }
}

#[test]
fn rollback_starts_a_timeline_and_keeps_both_histories() {
    let mut machines = Machines::new(1);
    let node = &mut machines.nodes[0];
    node.make_standalone();
    node.serve();
    node.until_ready();
    check_rollback(Site::fill(machines));
}

#[test]
#[ignore = "needs --long"]
fn rollback_of_a_cluster_keeps_both_histories() {
    check_rollback(Site::start());
}

fn check_rollback(mut site: Site) {
    let [data, old, away] = ["n1", "old-copy", "away"].map(|name| site.machines.data(name));
    site.machines.nodes[0].stop();
    copy(&data, &old);
    let kept = site.mail.len();
    site.serve();
    site.add_mail();
    let [validity, next] = ["UIDVALIDITY", "UIDNEXT"].map(|item| site.inboxes(item));
    site.machines.nodes[0].stop();

    copy(&old, &data);
    site.mail.truncate(kept);
    // Leaves only the logs to compare, as in a repository of an earlier release.
    fs::remove_file(site.backup().join("removed/generation")).unwrap();
    // The server starts without its repository, and reuses one UID.
    fs::rename(site.backup(), &away).unwrap();
    site.serve();
    let mut session = Client::login(site.node().port("imap"), USERS[0]).unwrap();
    session.append("unnoticed").unwrap();
    session.ok("SELECT INBOX").unwrap();
    site.mail.push((USERS[0], "unnoticed".to_owned()));
    fs::rename(&away, site.backup()).unwrap();

    until_reported(site.node(), "backups resume within a minute");
    assert!(session.ok("NOOP").is_err());
    let renewed = site.inboxes("UIDVALIDITY");
    assert!(renewed[0] > validity[0]);
    assert_eq!(renewed[1..], validity[1..]);
    assert!(site.inboxes("UIDNEXT")[1] > next[1]);
    // The log grows past the archive.
    site.add_mail();
    site.restore_abandoned_mail();
    assert_eq!(site.inboxes("MESSAGES"), [7, 6, 6, 6]);
    assert_eq!(site.inboxes("UIDVALIDITY"), renewed);
    wait_until(TIMEOUT, "the end of the warning", || {
        let status = site.status();
        let has_ended = status["abandoned"].as_array().is_some_and(Vec::is_empty);
        has_ended.then_some(()).ok_or(status.to_string())
    })
    .unwrap();
}

#[test]
#[ignore = "needs --long"]
fn clone_is_reported_and_never_supersedes_the_original() {
    let mut site = Site::start();
    let folder = site.machines.data("clone");
    fs::create_dir(&folder).unwrap();
    site.machines.nodes[0].stop();
    copy(&site.machines.data("n1"), &folder.join("n1"));
    site.serve();
    site.add_archived_mail();

    let mut clone = Node::new(&folder, "n1", site.machines.nodes[1].port("cluster"));
    site.share_repository(&clone);
    clone.serve();
    until_reported(&clone, "This server is a clone");
    assert_eq!(site.status()["diverged"], false);
    site.add_mail();
    site.machines.nodes[0].stop();
    clone.stop();
    clone.serve();
    until_reported(&clone, "This server is a clone");
    clone.refused(&["backup", "create"]);
    site.expect_complete(&site.key);

    // The refused copy may be the one that the administrator keeps.
    clone.done(&["recover", "--start-afresh", "--yes"]);
    wait_until(TIMEOUT, "backups in the new repository", || {
        let status = clone.json(&["status", "--json"])?["backup"].take();
        let has_moved = status["to"].as_str().is_some_and(|to| to.ends_with("sites/0002"));
        let has_resumed = has_moved && status["diverged"] == false && status["run"].is_null();
        (has_resumed && clone.run(&["backup", "verify"]).0 == 0)
            .then_some(())
            .ok_or(status.to_string())
    })
    .unwrap();
}

#[test]
#[ignore = "needs --long"]
fn second_recovery_from_another_replica_gets_its_own_timeline() {
    let mut site = Site::start_on(Machines::new(3));
    for at in [1, 2] {
        site.share_repository(&site.machines.nodes[at]);
        site.machines.join(at, 0);
    }
    site.node().until_copies(&["n1", "n2", "n3"]);
    let (kept, last) = (site.mail.len(), site.status()["last"].clone());
    for node in &mut site.machines.nodes {
        node.kill();
    }
    site.machines.nodes[0].serve();
    site.node().retry(&["recover", "--lost", "n2,n3", "--yes"]);
    site.wait_for_snapshot_after(&last);
    site.add_mail();
    let next = site.inboxes("UIDNEXT");
    site.machines.nodes[0].stop();

    site.machines.nodes.swap(0, 1);
    site.mail.truncate(kept);
    site.machines.nodes[0].serve();
    site.node().retry(&["recover", "--lost", "n1,n3", "--yes"]);
    site.node().until_status("`mailrook recover --key backup.key`");
    site.node().done(&["recover", "--key", &site.key, "--yes"]);
    assert_eq!(site.inboxes("MESSAGES"), [4; 4]);
    assert!(site.inboxes("UIDNEXT")[0] > next[0]);
}
