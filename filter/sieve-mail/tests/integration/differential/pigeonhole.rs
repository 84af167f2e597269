//! Runs a case in `sieve-test`, which needs no server and prints mail instead of sending it.

use std::{
    fs,
    os::unix::{
        fs::{MetadataExt, chown},
        process::CommandExt,
    },
    path::Path,
    process::{Command, Output},
};

use tempfile::TempDir;

use super::{
    COMPILE_ERROR, Observation, RUNTIME_ERROR,
    case::{Case, Mode, OWNER},
    flag_set, header_summary, listed, reply_subject, words,
};

/// User and group `nobody`. Dovecot refuses to open mail as root.
const NOBODY: u32 = 65_534;

pub struct Pigeonhole {
    home: TempDir,
    is_root: bool,
}

impl Pigeonhole {
    pub fn new() -> Pigeonhole {
        let home = tempfile::tempdir().expect("a temporary directory");
        let is_root = home.path().metadata().expect("its metadata").uid() == 0;
        if is_root {
            give_away(home.path());
        }
        Pigeonhole { home, is_root }
    }

    /// Returns `None` if `sieve-test` crashes, as it does on a few scripts.
    pub fn observe(&self, case: &Case) -> Option<Observation> {
        let output = self.run(case);
        output.status.code()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let log = String::from_utf8_lossy(&output.stderr);
        if log.contains("failed to compile sieve script") {
            return Some([COMPILE_ERROR.to_owned()].into());
        }
        assert!(log.contains("final result: "), "sieve-test broke down: {log}\n{case}");
        Some(match case.mode {
            Mode::Syntax => ["accepted".to_owned()].into(),
            _ if !output.status.success() => [RUNTIME_ERROR.to_owned()].into(),
            Mode::Actions => text.split("\n * ").skip(1).filter_map(action).collect(),
            Mode::Messages => {
                let mut seen = sent(&text);
                stored(&self.home.path().join("mail"), "INBOX", &mut seen);
                seen
            }
        })
    }

    fn run(&self, case: &Case) -> Output {
        let home = self.home.path();
        for entry in fs::read_dir(home).expect("the directory").flatten() {
            let _ = fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path()));
        }
        let configuration = fs::read_to_string("tests/integration/differential/dovecot.conf");
        let configuration = configuration.expect("the configuration");
        for (name, content) in [
            ("dovecot.conf", configuration.replace("HOME", &home.to_string_lossy())),
            ("main.sieve", case.script()),
            ("lib.sieve", case.library()),
            ("global/lib.sieve", case.library()),
            ("message.eml", case.message()),
        ] {
            let path = home.join(name);
            let directory = path.parent().expect("a directory");
            fs::create_dir_all(directory).expect("a directory");
            fs::write(&path, content).expect("a file");
            if self.is_root {
                give_away(directory);
                give_away(&path);
            }
        }
        let mut command = Command::new("/usr/bin/sieve-test");
        command.current_dir(home).env_clear().env("HOME", home);
        command.env("USER", "alice").env("TZ", "UTC");
        if self.is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        command.arg("-c").arg(home.join("dovecot.conf"));
        command.args((case.mode == Mode::Messages).then_some("-e"));
        command.args(["-f", &case.from, "-a", &case.to, "-r", OWNER]);
        let output = command.args(["main.sieve", "message.eml"]).output();
        output.expect("sieve-test, from Debian's dovecot-sieve")
    }
}

fn give_away(path: &Path) {
    chown(path, Some(NOBODY), Some(NOBODY)).expect("root may give files away");
}

/// Reads one item of the list of actions.
fn action(item: &str) -> Option<String> {
    let between = |start: &str, end: &str| {
        let rest = item.split_once(start).map_or("", |(_, rest)| rest);
        rest.split_once(end).map_or(rest, |(value, _)| value)
    };
    let value = |label: &str| between(label, "\n");
    let addresses = |label: &str| {
        let lines = item.lines().filter_map(|line| line.trim().strip_prefix(label));
        Vec::from_iter(lines).join(",")
    };
    Some(match item.split([':', '\n']).next()? {
        "store message in folder" => format!(
            "store {:?} flags=({}) create={} use={}",
            listed(value("folder: ")),
            flag_set(value("+ add IMAP flags: ").split_whitespace()),
            item.contains("+ create mailbox"),
            between("special-use flag `", "'"),
        ),
        "redirect message to" => format!("redirect {}", between("<", ">").to_lowercase()),
        "reject message with reason" => format!("reject {}", listed(value("reason: "))),
        "send vacation message" => format!(
            "vacation seconds={} subject={} from={} text={}",
            value("=> seconds : "),
            words(value("=> subject : ")),
            value("=> from    : "),
            words(between("START MESSAGE\n", "END MESSAGE")),
        ),
        "send notification with method 'mailto" => format!(
            "notify importance={} subject={} to={} cc={} body={}",
            value("=> importance   : "),
            words(value("=> subject      : ")),
            addresses("+ To: "),
            addresses("+ Cc: "),
            words(between("\n--\n", "\n--\n")),
        ),
        "send (deprecated) notification with method 'mailto'" => format!(
            "notify importance={} subject= to={} cc= body={}",
            value("=> importance    : "),
            addresses("+ To: "),
            words(value("=> message       : ")),
        ),
        other if other == "discard" || other.starts_with("track ") => return None,
        other => panic!("unknown action {other:?}"),
    })
}

/// Reads the mail that `-e` printed. The envelopes follow the messages, in the same order.
fn sent(text: &str) -> Observation {
    let messages = text.split("X-Sieve: Pigeonhole").skip(1);
    let mut seen = Observation::new();
    for (message, envelope) in messages.zip(text.split("END MESSAGE")) {
        let message = format!("X-Sieve:{message}");
        let recipients = envelope.lines().filter_map(|line| line.strip_prefix("RECIPIENT: "));
        seen.extend(recipients.map(str::to_lowercase).map(|to| {
            match message.contains("X-Sieve-Redirected-From: ") {
                true => format!("redirected {to} {}", header_summary(message.as_bytes())),
                false => format!("sent {to} {}", reply_subject(message.as_bytes())),
            }
        }));
    }
    seen
}

/// Adds the messages of a Maildir and of the directories in it.
fn stored(directory: &Path, mailbox: &str, seen: &mut Observation) {
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    for entry in entries(directory).filter(|entry| entry.path().is_dir()) {
        match &*entry.file_name().to_string_lossy() {
            "cur" | "new" => seen.extend(entries(&entry.path()).map(|file| {
                let message = fs::read(file.path()).expect("a stored message");
                format!("stored {mailbox} {}", header_summary(&message))
            })),
            name => stored(&entry.path(), name, seen),
        }
    }
}
