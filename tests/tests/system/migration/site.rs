//! Mailrook in front of an old server, set up as docs/guides/migration/migrate.md says.

use std::fs;
use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use mailrook_tests::harness::{Account, Node, NodeOptions, mailrook_bin, wait_until};
use mailrook_tests::old_server::{
    MASTER_PASSWORD, MASTER_USER, OldServer, OldServerOptions, Software,
};
use serde_json::Value;
use tempfile::TempDir;

pub const TIMEOUT: Duration = Duration::from_secs(300);

/// Server to kill with SIGKILL, and to start again.
#[derive(Clone, Copy, Debug)]
pub enum Victim {
    /// The node that runs the migrations.
    Node,
    OldServer,
}

pub struct Site {
    pub node: Node,
    pub old: OldServer,
    pub software: Software,
    pub folder: TempDir,
    /// List of all accounts. For a server without a master user, it has their passwords.
    list: String,
}

impl Site {
    /// Starts both servers. Mailrook does not know the old one yet.
    pub fn start(software: Software, accounts: usize, nodes: u16) -> Site {
        let account = |n| Account {
            user: format!("old{n}@example.test"),
            password: format!("old-secret-{n}"),
        };
        let old = OldServer::start(OldServerOptions {
            accounts: (1..=accounts).map(account).collect(),
            ..OldServerOptions::new(software, 0)
        });
        let node = Node::start_with(NodeOptions { nodes, accounts: 1, ..NodeOptions::default() });
        let (old, folder) = (old.unwrap(), tempfile::tempdir().unwrap());
        let line = |account: &Account| match software {
            Software::Courier => format!("{};{}\r\n", account.user, account.password),
            _ => format!("{};\r\n", account.user),
        };
        let lines: String = old.accounts().iter().map(line).collect();
        let list = folder.path().join("users.csv");
        fs::write(&list, format!("\u{feff}E-Mail;Password\r\n{lines}")).unwrap();
        Site { node: node.unwrap(), list: list.display().to_string(), old, software, folder }
    }

    /// Adds the old server as a back end, and imports its accounts from a passwd-file with hashes.
    pub fn put_in_front(&self) {
        let ports = self.old.ports();
        let mut line = format!(
            "backend add old --imap tls://127.0.0.1:{} --pop3 tls://127.0.0.1:{} --ca-file {}",
            ports.imaps,
            ports.pop3s,
            self.old.ca_file().display()
        );
        if self.software != Software::Courier {
            line += &format!(
                " --managesieve starttls://127.0.0.1:{} --lmtp plaintext://127.0.0.1:{} \
                 --master-user {MASTER_USER} --password-stdin",
                ports.managesieve, ports.lmtp
            );
        }
        expect_success(&self.run_with_input(&line, MASTER_PASSWORD));
        let entry = |account: &Account| {
            let mut openssl = Command::new("openssl");
            let hash = openssl.args(["passwd", "-6", &account.password]).output();
            let hash = expect_success(&hash.unwrap());
            format!("{}:{{SHA512-CRYPT}}{}::::::\n", account.user, hash.trim())
        };
        let passwd: String = self.old.accounts().iter().map(entry).collect();
        expect_success(&self.run_with_input("account import - --backend old", &passwd));
    }

    pub fn run_with_input(&self, line: &str, input: &str) -> Output {
        let mut command = Command::new(mailrook_bin().unwrap());
        command.arg("--config").arg(&self.node.info().config[0]);
        command.args(line.split(' ')).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // A command that reads no input may have closed it.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        child.wait_with_output().unwrap()
    }

    pub fn run(&self, line: &str) -> Output {
        self.run_with_input(line, "")
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn ok(&self, line: &str) -> String {
        expect_success(&self.run(line))
    }

    /// Output of a command with `--json`, whatever its exit status.
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.run(&format!("{line} --json")).stdout).unwrap_or_default()
    }

    /// Runs `mailrook migrate …` for all accounts.
    pub fn migrate(&self, line: &str) -> Output {
        self.run(&format!("migrate {line} --file {}", self.list))
    }

    /// Repeats `mailrook migrate …` until it succeeds, as an administrator would after a crash.
    pub fn migrate_until_done(&self, line: &str) {
        let mut last = String::new();
        let is_done = || {
            let output = self.migrate(line);
            let text = text_of(&output);
            if text != last {
                println!("migrate {line}:\n{text}");
            }
            last = text;
            output.status.success()
        };
        if let Err(error) = wait_until(TIMEOUT, line, is_done) {
            let log = self.old.log();
            let tail = Vec::from_iter(log.lines().rev().take(10));
            panic!("{error}; the old server's log, newest first: {tail:#?}");
        }
    }

    pub fn kill(&mut self, victim: Victim) {
        println!("killing {victim:?}");
        match victim {
            Victim::OldServer => self.old.restart().unwrap(),
            Victim::Node if self.node.info().nodes.len() == 1 => {
                self.node.kill9().unwrap();
                self.node.restart().unwrap();
            }
            Victim::Node => {
                // The nodes' names end with their numbers.
                let status = self.json("status");
                let name = status["migrations"]["node"].as_str().unwrap_or("1");
                let number: usize = name[name.len() - 1..].parse().unwrap();
                self.node.lose_node(number - 1).unwrap();
                let is_ready = || {
                    let status = self.node.command_at(number - 1, &["status", "--ready"]);
                    status.unwrap().status.success()
                };
                wait_until(TIMEOUT, "the killed node to be ready", is_ready).unwrap();
            }
        }
    }
}

pub fn text_of(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[track_caller]
pub fn expect_success(output: &Output) -> String {
    assert!(output.status.success(), "{}", text_of(output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
