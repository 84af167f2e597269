//! Rights and settings, in the directory and on the shards, which must be restored like mail.

use chrono::{SecondsFormat, Utc};
use mailrook_test_wait::wait_until;

use super::{Site, USERS};
use crate::{
    backup_kills::Client,
    by_hand::{Machines, Node, TIMEOUT},
};

fn read_settings(node: &Node) -> Result<String, String> {
    let mut all = node.json(&["account", "show", USERS[0], "--json"])?["sieve"].to_string();
    for line in [
        "alias list --json",
        "rule list --json",
        "account send-as list --json",
        "share list --account a@example.test --mailboxes --json",
    ] {
        all += &format!("\n{}", node.json(&Vec::from_iter(line.split(' ')))?);
    }
    Ok(all)
}

pub(super) fn expect_settings(node: &Node, expected: &str) {
    wait_until(TIMEOUT, expected, || {
        let found = read_settings(node)?;
        (found == expected).then_some(()).ok_or(found)
    })
    .unwrap();
}

impl Site {
    /// Appends mail, and changes each kind of right and setting. Returns the new settings.
    pub(super) fn change(&mut self) -> String {
        self.append();
        let ([a, b], number) = (USERS, self.sent.len());
        let mut client = Client::login(self.node().port("imap"), a).unwrap();
        client.ok(&format!("CREATE Shared{number}")).unwrap();
        let lines = format!(
            "alias add team{number}@example.test {a} {b}
             account send-as add {b} team{number}@example.test
             rule add --sender spam{number}@far.test --action reject --domain example.test
             share add {a} {b} read --mailbox Shared{number}
             account forward set {a} to{number}@far.test"
        );
        for line in lines.lines() {
            self.node().done(&Vec::from_iter(line.split_whitespace()));
        }
        read_settings(self.node()).unwrap()
    }

    /// Makes a change that `check_settings` must find, and backs it up.
    pub(super) fn change_and_back_up(&mut self) -> String {
        let settings = self.change();
        self.settings.push((Utc::now(), settings.clone()));
        self.snapshot();
        settings
    }

    /// Restores the site to each recorded moment on a spare machine, and compares the settings.
    pub(super) fn check_settings(&self) {
        let from = self.machines.data("backup").display().to_string();
        for (moment, expected) in &self.settings {
            let at = moment.to_rfc3339_opts(SecondsFormat::Millis, true);
            let mut spare = Machines::new(1);
            let node = &mut spare.nodes[0];
            node.done(&["restore", "cluster", "--from", &from, "--key", &self.key, "--at", &at]);
            node.serve();
            node.until_ready();
            expect_settings(node, expected);
        }
    }
}
