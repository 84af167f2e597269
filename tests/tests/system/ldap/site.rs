//! Nodes with an `[ldap]` section, as their administrator and their users see them.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, quoted};
use mailrook_tests::harness::{Node, NodeOptions, Ports, wait_until};
use mailrook_tests::ldap::Slapd;
use serde_json::Value;

/// Timeout on a busy machine.
pub const LONG: Duration = Duration::from_secs(120);
/// Local account, which lives beside the synced ones.
pub const LOCAL: &str = "user1@example.test";

/// LDIF of people whose address is `UID@example.test`, and whose password is `UID-secret`.
pub fn people(uids: &[&str]) -> String {
    let person = |uid: &&str| Slapd::person(uid, &format!("{uid}@example.test"), "");
    uids.iter().map(person).collect()
}

/// Settings for one slapd over TLS. The timeout is long enough for a busy machine.
pub fn settings(slapd: &Slapd, preset: &str) -> String {
    let ca = Some(&*slapd.tools().ca);
    slapd.settings(preset, &[slapd.ldaps_url()], ca) + "timeout = \"1m\"\n"
}

pub struct Site {
    pub node: Node,
}

impl Site {
    /// Starts nodes that have not synced yet.
    pub fn start(nodes: u16, settings: &str) -> Self {
        Self::start_with_environment(nodes, settings, &[])
    }

    /// Like [`Site::start`], with environment variables by node index, name and value.
    pub fn start_with_environment(
        nodes: u16,
        settings: &str,
        environment: &[(usize, &str, &str)],
    ) -> Self {
        let options = NodeOptions { nodes, accounts: 1, ..NodeOptions::default() };
        let mut node = Node::start_with(options).unwrap();
        node.restart_with_environment(settings, environment).unwrap();
        Self { node }
    }

    pub fn ports(&self, node: usize) -> Ports {
        self.node.info().nodes[node].ports
    }

    /// Runs a command at the first node, which must succeed.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        let output = self.node.command(&line.split(' ').collect::<Vec<_>>());
        let output = output.unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command with `--json`, which may fail.
    #[track_caller]
    pub fn json(&self, node: usize, line: &str) -> Value {
        let arguments: Vec<&str> = line.split(' ').collect();
        self.node.json_at(node, &arguments).unwrap()
    }

    /// Runs a sync, which must complete without problems.
    #[track_caller]
    pub fn sync(&self) -> Value {
        serde_json::from_str(&self.run("account sync --json")).unwrap()
    }

    /// Runs a sync, which must fail; returns its error.
    #[track_caller]
    pub fn failing_sync(&self) -> String {
        let output = self.node.command(&["account", "sync", "--json"]).unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let run: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(run["outcome"], "failed", "{run}");
        run["error"].as_str().unwrap().to_owned()
    }

    /// Accounts by address.
    #[track_caller]
    pub fn accounts(&self) -> BTreeMap<String, Value> {
        let accounts: Vec<Value> = serde_json::from_str(&self.run("account list --json")).unwrap();
        let by_address = |account: Value| (account["user"].as_str().unwrap().to_owned(), account);
        accounts.into_iter().map(by_address).collect()
    }

    /// Local parts of the synced accounts that are enabled, in order.
    #[track_caller]
    pub fn enabled(&self) -> Vec<String> {
        let mut accounts = self.accounts();
        accounts.retain(|_, account| account["enabled"] == true && account["ldap_id"].is_string());
        let local_part = |address: String| address.split('@').next().unwrap().to_owned();
        accounts.into_keys().map(local_part).collect()
    }

    /// Waits until the LDAP problems that `status` lists, as one text, satisfy a condition.
    #[track_caller]
    pub fn await_problems(&self, node: usize, holds: impl Fn(&str) -> bool) {
        wait_until(LONG, "the problems in `status`", || {
            let status = self.json(node, "status");
            let problems = status["problems"].as_array().into_iter().flatten();
            let problems = problems.filter(|problem| problem["subsystem"] == "ldap");
            let text: String = problems.map(Value::to_string).collect();
            holds(&text).then_some(()).ok_or(text)
        })
        .unwrap();
    }

    pub fn deliver(&self, node: usize, to: &str, subject: &str) -> io::Result<()> {
        let from = "far@remote.test";
        let text = format!("From: <{from}>\r\nSubject: {subject}\r\n\r\ntext\r\n");
        let mut smtp = Smtp::connect(self.ports(node).smtp)?;
        smtp.send_stuffed(from, &[to], &dot_stuffed(text.as_bytes()))?;
        smtp.quit()
    }

    pub fn imap(&self, node: usize, user: &str, password: &str) -> io::Result<Imap> {
        Imap::login(self.ports(node).imap, user, password)
    }

    /// Asserts that the reply to LOGIN is NO with this response code.
    #[track_caller]
    pub fn assert_refused(&self, node: usize, user: &str, password: &str, code: &str) {
        let mut imap = Imap::connect(self.ports(node).imap).unwrap();
        let login = format!("LOGIN {} {}", quoted(user), quoted(password));
        let reply = imap.command(&login).unwrap().text();
        assert!(reply.contains(&format!(" NO [{code}]")), "{login}: {reply}");
    }

    /// Subjects in the INBOX of one of the [`people`], who logs in without a domain.
    #[track_caller]
    pub fn inbox(&self, node: usize, uid: &str) -> Vec<String> {
        subjects(self.imap(node, uid, &format!("{uid}-secret")).unwrap())
    }
}

/// Subjects in INBOX, in order.
pub fn subjects(mut imap: Imap) -> Vec<String> {
    imap.ok("EXAMINE INBOX").unwrap();
    let fetched = imap.uid_fetch("1:*", "ENVELOPE").unwrap();
    let envelopes = fetched.iter().map(|fetch| fetch.get("ENVELOPE").unwrap());
    envelopes.map(|envelope| envelope.list()[1].text()).collect()
}
