//! A site with two accounts, and the ledger of what its clients have seen.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Range,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use mailrook_test_wait::wait_until;
use serde_json::{Value, json};

use crate::{
    backup_kills::{Client, PASSWORD, kill_when},
    by_hand::{Machines, Node, TIMEOUT, name},
    cluster::deliver,
    harness::{HeldPorts, Session, failing_dns},
};

pub const USERS: [&str; 2] = ["a@example.test", "b@example.test"];

/// Second password of the first user.
const PHONE_PASSWORD: &str = "password-of-the-phone";

pub struct Site {
    pub machines: Machines,
    /// Index of the node that gets the clients and commands.
    pub at: usize,
    /// Key file of the backup, if there is one.
    key: Option<String>,
    /// Owner and text of each message that must exist.
    mail: BTreeSet<(&'static str, String)>,
    /// Text of each message that a client has seen, by owner, UIDVALIDITY and UID.
    seen: BTreeMap<(&'static str, u64, u64), String>,
    /// Port of the relay host, which refuses all connections.
    _relay: HeldPorts,
}

impl Site {
    /// Configures the machines, and starts none.
    pub fn new(machines: Machines, has_backup: bool) -> Site {
        let relay = HeldPorts::take(1);
        let route = format!("domain = \"*\"\nhost = \"127.0.0.1\"\nport = {}", relay.base);
        let mut settings = format!("{}[[outgoing.route]]\n{route}\n", failing_dns());
        let key = has_backup.then(|| machines.data("backup.key").display().to_string());
        if let Some(key) = &key {
            let made = machines.nodes[0].json(&["backup", "key", key, "--json"]).unwrap();
            let (to, public) = (machines.data("backup"), &made["public_key"]);
            settings += &format!("[backup]\nto = {to:?}\nrecipients = [{public}]\n");
        }
        machines.nodes.iter().for_each(|node| node.configure(&settings));
        Site { machines, at: 0, key, mail: BTreeSet::new(), seen: BTreeMap::new(), _relay: relay }
    }

    /// Starts the first `count` machines, with a backup, accounts, rights and mail.
    pub fn start(machines: Machines, count: usize) -> Site {
        let mut site = Site::new(machines, true);
        site.form(0..count);
        site.populate();
        site.back_up();
        site
    }

    /// Starts a standalone server or a cluster on these machines, and waits for its replicas.
    pub fn form(&mut self, nodes: Range<usize>) {
        self.at = nodes.start;
        let is_cluster = fs::read_to_string(self.node().config()).unwrap().contains("[cluster]");
        if is_cluster && !self.machines.data(&name(self.at)).exists() {
            self.node().done(&["cluster", "init"]);
        }
        self.machines.nodes[self.at].serve();
        nodes.clone().skip(1).for_each(|at| self.machines.join(at, nodes.start));
        self.machines.nodes[nodes.clone()].iter().for_each(Node::until_started);
        if nodes.len() > 1 {
            self.until_replicated();
        }
    }

    /// Waits until each group has three voters and each node a replica. Returns the groups.
    pub fn until_replicated(&self) -> Vec<Value> {
        wait_until(TIMEOUT, "three replicas of each group", || {
            let cluster = self.node().json(&["status", "--json"])?["cluster"].take();
            let list = |name: &str| cluster[name].as_array().cloned().unwrap_or_default();
            let is_whole = |group: &Value| {
                group["voters"].as_array().unwrap().len() == 3 && group["learners"] == json!([])
            };
            let groups = list("groups");
            let is_settled = groups.len() == 3
                && groups.iter().all(is_whole)
                && list("nodes")
                    .iter()
                    .all(|node| node["replicas"] != 0 || node["state"] == "removed");
            is_settled.then_some(groups).ok_or(cluster.to_string())
        })
        .unwrap()
    }

    /// Creates the accounts, the rights that [`Site::change`] revokes, and a message for each.
    pub fn populate(&mut self) {
        let ([a, b], node) = (USERS, self.node());
        node.until_ready();
        node.done(&["domain", "add", "example.test"]);
        for (line, password) in [
            (format!("account add {a} --password-stdin"), PASSWORD),
            (format!("account add {b} --password-stdin"), PASSWORD),
            (format!("account password add {a} phone --password-stdin"), PHONE_PASSWORD),
        ] {
            let outcome = node.run_typing(&words(&line), password);
            assert_eq!(outcome.0, 0, "{outcome:?}");
        }
        self.run("admin token add laptop --role site");
        self.run(&format!("admin set {b} --role help-desk"));
        self.run(&format!("share add {a} {b} read"));
        assert_eq!(self.rights(), ["password", "token", "role", "share"]);
        self.deliver("first");
    }

    /// Delivers and queues mail, revokes all rights, and backs that up.
    pub fn change(&mut self) {
        let [a, b] = USERS;
        self.deliver("second");
        self.submit();
        self.run(&format!("account password remove {a} phone --yes"));
        self.run("admin token remove laptop");
        self.run(&format!("admin remove {b}"));
        self.run(&format!("share remove {a} {b}"));
        self.back_up();
    }

    /// Checks that [`Site::change`] is in effect, that all mail exists once, and that no UID has two
    /// meanings, also after new deliveries. Returns the state of the queued message.
    pub fn check(&mut self) -> Value {
        self.check_mail();
        assert_eq!(self.rights(), [""; 0]);
        let queued = self.queued();
        assert_eq!(queued.len(), 1, "{queued:?}");
        queued[0]["state"].clone()
    }

    /// Does the part of [`Site::check`] that concerns the inboxes.
    pub fn check_mail(&mut self) {
        self.deliver(&format!("after {}", self.seen.len()));
        for user in USERS {
            let mut found = Vec::from_iter(self.read_inbox(user).into_values());
            found.sort();
            assert!(found.windows(2).all(|pair| pair[0] != pair[1]), "{user}: {found:?}");
            let is_quota_warning = |text: &str| text.starts_with("Your mailbox");
            found.retain(|text| !text.starts_with("doomed") && !is_quota_warning(text));
            let own = self.mail.iter().filter(|(owner, _)| *owner == user);
            assert_eq!(found, Vec::from_iter(own.map(|(_, text)| text.clone())), "{user}");
        }
    }

    /// Lists the jobs in the queue.
    pub fn queued(&self) -> Vec<Value> {
        let reply = self.node().json(&["queue", "list", "--json"]).unwrap();
        reply["queued"].as_array().unwrap().clone()
    }

    pub fn node(&self) -> &Node {
        &self.machines.nodes[self.at]
    }

    /// Runs a command that must succeed.
    pub fn run(&self, line: &str) -> String {
        self.node().done(&words(line))
    }

    /// Completes a `recover` command with the key and these options.
    pub fn command(&self, options: &str) -> String {
        let key = self.key.iter().map(|key| format!("--key {key}"));
        format!("recover {} {options}", String::from_iter(key))
    }

    /// Runs a command, and kills it once this path exists in the node's data directory.
    pub fn interrupt(&self, line: &str, path: &str) {
        let path = self.machines.data(&name(self.at)).join(path);
        assert!(!path.exists(), "{path:?}");
        let is_killed = kill_when(self.node().begin(&words(line)), || path.exists());
        assert!(is_killed, "`{line}` ended early: {:?}", self.node().run(&words(line)));
    }

    /// Runs `recover`, kills it once it has stored its plan, and repeats it. Returns the output.
    pub fn recover(&self, options: &str) -> String {
        let line = self.command(&format!("{options} --yes"));
        self.interrupt(&line, "recovery/plan");
        self.run(&line)
    }

    /// Takes a snapshot of the current state. The first request may join one that is running.
    pub fn back_up(&self) {
        if self.key.is_some() {
            self.node().retry(&["backup", "create"]);
            self.node().retry(&["backup", "create"]);
        }
    }

    /// Delivers a message to each user.
    pub fn deliver(&mut self, text: &str) {
        self.node().until_ready();
        USERS.into_iter().for_each(|user| self.deliver_to(user, text));
    }

    /// Delivers a message, and reads it. If its text begins with "doomed", it may get lost.
    pub fn deliver_to(&mut self, user: &'static str, text: &str) {
        deliver(self.node().port("smtp"), user, text);
        assert!(self.read_inbox(user).values().any(|found| found == text), "{user}: {text}");
        if !text.starts_with("doomed") {
            self.mail.insert((user, text.to_owned()));
        }
    }

    /// Delivers a message that no client reads yet.
    pub fn deliver_unseen(&mut self, user: &'static str, text: &str) {
        deliver(self.node().port("smtp"), user, text);
        self.mail.insert((user, text.to_owned()));
    }

    /// Forgets the UIDs that clients have seen. A reverted site without a backup reuses them.
    pub fn forget_uids(&mut self) {
        self.seen.clear();
    }

    /// Deletes a message of each user.
    pub fn delete(&mut self, text: &str) {
        for user in USERS {
            let (uid, _) = self.read_inbox(user).into_iter().find(|(_, of)| of == text).unwrap();
            let mut client = Client::login(self.node().port("imap"), user).unwrap();
            for command in ["SELECT INBOX", &format!("UID STORE {uid} +FLAGS \\Deleted"), "EXPUNGE"]
            {
                client.ok(command).unwrap();
            }
            self.mail.remove(&(user, text.to_owned()));
        }
    }

    /// Waits until SMTP answers this recipient with `code`. It must never be rejected before.
    pub fn until_reply(&self, recipient: &str, code: &str) {
        wait_until(TIMEOUT, code, || {
            let reply = self.reply_to(recipient);
            assert!(reply.starts_with(code) || reply.starts_with('4'), "{reply}");
            reply.starts_with(code).then_some(()).ok_or(reply)
        })
        .unwrap();
    }

    /// Reply of SMTP to a recipient.
    pub fn reply_to(&self, recipient: &str) -> String {
        let (mut smtp, _) = Session::open(self.node().port("smtp"));
        smtp.ask("EHLO client.test");
        smtp.ask("MAIL FROM:<you@example.org>");
        smtp.ask(&format!("RCPT TO:<{recipient}>"))
    }

    /// Shard of an account.
    pub fn shard_of(&self, user: &str) -> Value {
        self.node().json(&["account", "show", user, "--json"]).unwrap()["account"]["shard"].take()
    }

    /// Reads each message's text by UID, and checks that the UID has never named another.
    fn read_inbox(&mut self, user: &'static str) -> BTreeMap<u64, String> {
        let mut client = Client::login(self.node().port("imap"), user).unwrap();
        let validity = number_after(&client.ok("EXAMINE INBOX").unwrap().concat(), "UIDVALIDITY ");
        let lines = client.ok("UID FETCH 1:* (UID BODY.PEEK[TEXT])").unwrap();
        let messages = lines.windows(2).filter(|pair| pair[0].contains("BODY[TEXT]"));
        let inbox = BTreeMap::from_iter(
            messages.map(|pair| (number_after(&pair[0], "UID "), pair[1].trim().to_owned())),
        );
        for (uid, text) in &inbox {
            let first = self.seen.entry((user, validity, *uid)).or_insert_with(|| text.clone());
            assert_eq!(first, text, "UID {uid} of {user} has two meanings");
        }
        inbox
    }

    /// Submits a message that stays in the queue.
    pub fn submit(&self) {
        let (mut smtp, _) = Session::open(self.node().port("submission"));
        let [user, _] = USERS;
        let login = BASE64_STANDARD.encode(format!("\0{user}\0{PASSWORD}"));
        for (command, code) in [
            ("EHLO client.test".to_owned(), "250"),
            (format!("AUTH PLAIN {login}"), "235"),
            (format!("MAIL FROM:<{user}>"), "250"),
            ("RCPT TO:<you@far.test>".to_owned(), "250"),
            ("DATA".to_owned(), "354"),
            (format!("From: {user}\r\nSubject: queued\r\n\r\nqueued\r\n."), "250"),
        ] {
            let reply = smtp.ask(&command);
            assert!(reply.starts_with(code), "{command}: {reply}");
        }
    }

    /// Lists which of the rights from [`Site::populate`] are in effect.
    pub fn rights(&self) -> Vec<&'static str> {
        let [a, b] = USERS;
        let (mut imap, _) = Session::open(self.node().port("imap"));
        let login = imap.tagged("a", &format!("LOGIN {a} {PHONE_PASSWORD}"));
        assert!(login.contains("a OK") || login.contains("AUTHENTICATIONFAILED"), "{login}");
        let rights = [
            ("password", login.contains("a OK")),
            ("token", self.run("admin token list --json").contains("laptop")),
            ("role", self.run("admin list --json").contains(b)),
            ("share", self.run(&format!("share list --account {a} --json")).contains(b)),
        ];
        rights.into_iter().filter_map(|(name, is_held)| is_held.then_some(name)).collect()
    }
}

pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

pub fn number_after(text: &str, label: &str) -> u64 {
    let (_, rest) = text.split_once(label).expect(text);
    rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap()
}
