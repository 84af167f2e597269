//! Scheduled backups of a server that grows into a cluster, and then goes through account moves, a
//! node removal, a quorum recovery and a revert of data directories in a seeded order.

mod reverts;
mod settings;

use std::{collections::BTreeSet, env, fs, ops::Range};

use chrono::{DateTime, SecondsFormat, Utc};

use crate::{
    backup_kills::{Client, PASSWORD},
    by_hand::{Machines, Node, name},
};

const USERS: [&str; 2] = ["a@example.test", "b@example.test"];

struct Site {
    machines: Machines,
    /// Indexes of the running nodes, in ascending order.
    members: Vec<usize>,
    /// Number of machines that have joined so far.
    used: usize,
    key: String,
    /// Subject of each message, with the times before and after its APPEND.
    sent: Vec<(String, DateTime<Utc>, DateTime<Utc>)>,
    /// Subjects that a recovery lost, and the period until they were restored.
    lost: Vec<(String, DateTime<Utc>, DateTime<Utc>)>,
    /// Periods from a revert to the next snapshot, which have no recovery points.
    unrestorable: Vec<Range<DateTime<Utc>>>,
    /// Rights and settings at some moments.
    settings: Vec<(DateTime<Utc>, String)>,
}

impl Site {
    fn start() -> Site {
        let mut machines = Machines::new(6);
        let key = machines.data("backup.key").display().to_string();
        let made = machines.nodes[0].json(&["backup", "key", &key, "--json"]);
        let (to, public) = (machines.data("backup"), made.unwrap()["public_key"].clone());
        for node in &machines.nodes {
            node.configure(&format!("[backup]\nto = {to:?}\nrecipients = [{public}]\n"));
        }
        machines.start(1);
        machines.nodes[0].done(&["domain", "add", "example.test"]);
        for user in USERS {
            let add = ["account", "add", user, "--password-stdin"];
            assert_eq!(machines.nodes[0].run_typing(&add, PASSWORD).0, 0);
        }
        let site = Site {
            machines,
            members: vec![0],
            used: 1,
            key,
            sent: Vec::new(),
            lost: Vec::new(),
            unrestorable: Vec::new(),
            settings: Vec::new(),
        };
        site.snapshot();
        site
    }

    fn node(&self) -> &Node {
        &self.machines.nodes[self.members[0]]
    }

    /// Takes a snapshot of the current state. The first request may join one that is running.
    fn snapshot(&self) {
        self.node().retry(&["backup", "create"]);
        self.node().retry(&["backup", "create"]);
    }

    fn append(&mut self) {
        self.node().until_ready();
        for user in USERS {
            let mut client = Client::login(self.node().port("imap"), user).unwrap();
            let (subject, begun) = (format!("{user} {}", self.sent.len()), Utc::now());
            client.append(&subject).unwrap();
            self.sent.push((subject, begun, Utc::now()));
        }
    }

    /// Joins nodes until there are three.
    fn grow(&mut self) {
        while self.members.len() < 3 {
            self.machines.join(self.used, self.members[0]);
            self.members.push(self.used);
            self.used += 1;
        }
    }

    fn until_replicated(&self) {
        let names: Vec<String> = self.members.iter().copied().map(name).collect();
        self.node().until_copies(&Vec::from_iter(names.iter().map(String::as_str)));
    }

    fn move_accounts(&mut self) {
        for to in ["shard:1", "shard:2"] {
            let mut moving =
                self.node().begin(&["cluster", "move", USERS[0], USERS[1], "--to", to]);
            self.snapshot();
            assert!(moving.wait().unwrap().success());
            self.append();
        }
    }

    fn remove_node(&mut self) {
        let removed = self.members.remove(1);
        self.grow();
        self.node().retry(&["node", "drain", &name(removed)]);
        self.until_replicated();
        self.node().retry(&["node", "remove", &name(removed), "--yes"]);
        self.machines.nodes[removed].kill();
    }

    /// Recovers all shards from a node that missed some mail, and follows the command's advice.
    fn recover(&mut self) {
        // Comparing the replicas waits for the survivor to catch up.
        self.node().retry(&["cluster", "verify"]);
        let survivor = self.members.pop().unwrap();
        self.machines.nodes[survivor].stop();
        let kept = self.sent.len();
        self.append();
        self.snapshot();
        let dead = std::mem::replace(&mut self.members, vec![survivor]);
        for at in &dead {
            self.machines.nodes[*at].kill();
        }
        let failed = Utc::now();
        self.machines.nodes[survivor].serve();
        // The survivor may have stopped before it heard of a removal.
        let lost = Vec::from_iter((0..self.used).filter(|at| *at != survivor).map(name)).join(",");
        self.node().retry(&["recover", "--lost", &lost, "--yes"]);
        self.node().until_status("mailrook recover --key backup.key");
        self.append();
        self.snapshot();

        self.grow();
        self.until_replicated();
        self.restore_lost(kept, failed);
    }

    fn run_recover(&self) {
        self.node().done(&["recover", "--key", &self.key, "--yes"]);
    }

    /// Brings back the append that followed `kept` messages.
    fn restore_lost(&mut self, kept: usize, failed: DateTime<Utc>) {
        self.run_recover();
        let lost = self.sent[kept..][..USERS.len()].iter();
        self.lost.extend(lost.map(|(subject, ..)| (subject.clone(), failed, Utc::now())));
    }

    /// Compares the backup with the mail, rights and settings of the site's whole history.
    fn check_backup(&mut self) {
        self.change_and_back_up();
        self.node().done(&["backup", "verify"]);
        for moment in self.moments() {
            if !self.unrestorable.iter().any(|gap| gap.contains(&moment)) {
                self.check_restore(moment);
            }
        }
        self.check_settings();
    }

    /// Times that `backup list` offers, and the time after each message.
    fn moments(&self) -> BTreeSet<DateTime<Utc>> {
        let list = self.node().done(&["backup", "list"]);
        assert!(list.contains("Timelines abandoned"), "{list}");
        let listed = list.split_whitespace().filter_map(|word| word.parse().ok());
        // An export without mail fails.
        let listed = listed.filter(|time| *time >= self.sent[0].2);
        listed.chain(self.sent.iter().map(|sent| sent.2)).collect()
    }

    fn check_restore(&self, moment: DateTime<Utc>) {
        let at = moment.to_rfc3339_opts(SecondsFormat::Millis, true);
        let folder = tempfile::tempdir().unwrap();
        let to = folder.path().join("mbox").display().to_string();
        let export = ["restore", "mbox", "--to", &to, "--key", &self.key, "--at", &at, "--json"];
        let reply = self.node().json(&export).unwrap();
        let files = reply["files"].as_array().unwrap().iter();
        let read = files.map(|file| fs::read_to_string(file["path"].as_str().unwrap()).unwrap());
        let mail: String = read.collect();
        for (subject, begun, acknowledged) in &self.sent {
            let mut lost = self.lost.iter();
            let may_be_lost =
                lost.any(|(of, from, to)| of == subject && (*from..*to).contains(&moment));
            let min = usize::from(*acknowledged <= moment && !may_be_lost);
            let max = usize::from(begun.timestamp_millis() <= moment.timestamp_millis());
            let header = format!("Subject: {subject}");
            let count = mail.lines().filter(|line| *line == header).count();
            assert!((min..=max).contains(&count), "{count} of {subject} at {at}");
        }
    }
}

#[test]
#[ignore = "needs --long"]
fn accounts_restore_to_every_listed_moment_after_cluster_changes() {
    let seeds: Vec<usize> = match (env::var("MAILROOK_BACKUP_SEED"), env::var_os("MAILROOK_LONG")) {
        (Ok(seed), _) => vec![seed.parse().unwrap()],
        (_, Some(_)) => (0..8).collect(),
        (_, None) => vec![0],
    };
    for mut seed in seeds {
        println!("MAILROOK_BACKUP_SEED={seed}");
        let mut site = Site::start();
        site.append();
        site.grow();
        site.until_replicated();
        let reverts: [fn(&mut Site); 2] =
            [Site::revert_to_different_moments, Site::revert_to_one_moment];
        let (revert, position) = (reverts[seed / 4 % 2], seed % 4);
        let mut others: Vec<fn(&mut Site)> =
            vec![Site::move_accounts, Site::remove_node, Site::recover];
        for step in 0..4 {
            if step == position {
                revert(&mut site);
                continue;
            }
            site.append();
            let count = others.len();
            others.remove(seed % count)(&mut site);
            seed /= count;
        }
        site.check_backup();
    }
}
