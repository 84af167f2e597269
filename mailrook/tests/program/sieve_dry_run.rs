//! `mailrook sieve test`, without a server or a configuration.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{mailrook, outcome};

const MESSAGE: &str = "From: Bob <bob@example.net>\nTo: alice@example.org\nSubject: Invoice 17\n\
     Message-ID: <1@example.net>\n\nPlease pay.\n";

const RULES: &str = r#"require ["fileinto", "imap4flags", "editheader", "vacation", "date", "relational"];
if header :contains "subject" "invoice" {
    addheader "X-Kind" "invoice";
    fileinto :flags "\\Flagged" "Bills";
}
if currentdate :value "ge" "date" "2030-01-01" {
    vacation :subject "Away" "Back soon.";
}
"#;

/// Directory with `script.sieve` and `message.eml`.
struct Files(TempDir);

impl Files {
    fn new(script: impl AsRef<[u8]>, message: impl AsRef<[u8]>) -> Files {
        let files = Files(tempfile::tempdir().expect("a temporary directory"));
        files.write("script.sieve", script);
        files.write("message.eml", message);
        files
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, content).expect("a file");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).expect("a file in --out")
    }

    fn run(&self, options: &str) -> (i32, String, String) {
        self.run_from("bob@example.net", options)
    }

    fn run_from(&self, sender: &str, options: &str) -> (i32, String, String) {
        let line = format!(
            "--config missing.toml sieve test script.sieve message.eml --sender {sender} \
             --account alice@example.org {options}"
        );
        let mut command = mailrook(&Vec::from_iter(line.split_whitespace()));
        outcome(&command.current_dir(self.0.path()).output().expect("the program"))
    }

    fn json(&self, options: &str) -> (i32, Value) {
        let (status, text, _) = self.run(&format!("--json {options}"));
        (status, serde_json::from_str(&text).expect("JSON"))
    }
}

#[test]
fn dry_run_prints_actions_with_line_numbers_and_writes_the_messages() {
    let files = Files::new(RULES, MESSAGE);
    let (status, text, errors) = files.run("--now 2030-01-01 --out out");
    assert_eq!((status, errors.as_str()), (0, ""));
    for expected in [
        "Invoice 17",
        "fileinto \"Bills\" with flags \\Flagged (line 4)",
        "vacation to bob@example.net (line 7)",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    let stored = files.read("out/01-fileinto.eml");
    assert_eq!(stored.replace("\r\n", "\n"), format!("X-Kind: invoice\n{MESSAGE}"));
    assert!(files.read("out/02-vacation.eml").contains("\r\nSubject: Away\r\n"));

    files.write("out/mine.eml", "kept");
    let (_, report) = files.json("--now 2029-12-31 --out out");
    assert_eq!(report["actions"].as_array().map(Vec::len), Some(1));
    assert_eq!(report["trace"][0]["matched"], true);
    assert!(!files.0.path().join("out/02-vacation.eml").exists());
    assert_eq!(files.read("out/mine.eml"), "kept");

    // It is already 2030 in Tokyo.
    let (_, report) = files.json("--now 2029-12-31T20:00:00Z --time-zone Asia/Tokyo");
    assert_eq!(report["actions"].as_array().map(Vec::len), Some(2));
}

#[test]
fn dry_run_explains_a_suppressed_vacation_reply() {
    let files = Files::new(RULES, format!("List-Id: <news.example.net>\n{MESSAGE}"));
    let vacation = &files.json("--now 2030-01-01").1["actions"][1];
    assert_eq!(vacation["sent"], false);
    assert_eq!(vacation["suppressed"], "mailing_list");
    assert!(files.run("--now 2030-01-01").1.contains("List-Id"));
}

#[test]
fn dry_run_picks_the_same_mailbox_as_delivery() {
    for (command, options, mailbox) in [
        ("fileinto \"A\"", "", "A"),
        ("fileinto \"A\"", "--mailbox A/B", "A"),
        ("fileinto \"A\"", "--mailbox B", "INBOX"),
        ("fileinto :create \"A\"", "--mailbox B", "A"),
        ("fileinto :create \"A/..\"", "", "INBOX"),
        ("fileinto :create \"A/..\"", "--mailbox A/..", "A/.."),
        ("fileinto \"A//B\"", "", "INBOX"),
        ("fileinto :specialuse \"\\\\Junk\" \"Spam\"", "", "Junk"),
        ("keep", "--mailbox A --recipient alice+a@example.org", "A"),
        ("if mailboxexists \"A\" { fileinto \"A\"; } stop", "", "INBOX"),
        ("if mailboxexists \"A\" { fileinto \"A\"; } stop", "--mailbox A", "A"),
    ] {
        let script = format!("require [\"fileinto\", \"mailbox\", \"special-use\"]; {command};");
        let (_, report) = Files::new(script, MESSAGE).json(options);
        assert_eq!(report["actions"][0]["mailbox"], mailbox, "{command} {options}");
    }
}

#[test]
fn includes_come_from_the_scripts_directory() {
    let script = "require \"include\"; include \"a\"; include :global \"a\";";
    let files = Files::new(script, MESSAGE);
    files.write("all/a.sieve", "require \"fileinto\"; fileinto \"Mine\";");
    files.write("all/global/a.sieve", "require \"fileinto\"; fileinto \"Site\";");
    let (status, report) = files.json("--scripts all");
    let mailboxes = [0, 1].map(|index| report["actions"][index]["mailbox"].clone());
    assert_eq!((status, mailboxes), (0, [json!("Mine"), json!("Site")]));

    let (status, report) = files.json("");
    assert_eq!((status, &report["phase"]), (1, &json!("run")));
    assert_eq!(report["actions"][0]["mailbox"], "INBOX");
}

#[test]
fn compile_error_reports_its_phase_and_line() {
    let files = Files::new("keep;\nfileinto \"A\";\n", MESSAGE);
    let (status, report) = files.json("");
    assert_eq!((status, &report["phase"]), (1, &json!("compile")));
    assert_eq!(report["errors"][0]["line"], 2);
    let (status, text, errors) = files.run("");
    assert_eq!((status, text.as_str()), (1, ""));
    assert!(errors.contains("script.sieve, line 2"), "{errors}");
}

#[test]
fn dry_run_accepts_bom_crlf_and_mbox_input_and_rejects_utf16() {
    let expected = Files::new(RULES, MESSAGE).json("");
    let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let mbox = format!("From bob@example.net Thu Dec 24 10:00:00 2026\n{MESSAGE}");
    assert_eq!(Files::new(windows(RULES), windows(MESSAGE)).json(""), expected);
    assert_eq!(Files::new(RULES, mbox).json(""), expected);

    let utf16 = |text| Vec::from_iter(windows(text).encode_utf16().flat_map(u16::to_le_bytes));
    for files in [Files::new(utf16(RULES), MESSAGE), Files::new(RULES, utf16(MESSAGE))] {
        let (status, _, errors) = files.run("");
        assert!(status == 1 && errors.contains("UTF-16"), "{errors}");
    }
}

#[test]
fn loops_and_spam_are_kept_instead_of_redirected() {
    let spam = "X-Spam-Status: Yes, score=6.3 required=5.0\n";
    for (target, field, suppressed, kept) in [
        ("c@example.net", "", None, None),
        (
            "c@example.net",
            "Return-Path: <>\nX-Original-To: a@example.org\nDelivered-To: alice@example.org\n",
            None,
            None,
        ),
        ("Alice+x@example.org", "", Some("loop"), Some("INBOX")),
        ("c@example.net", "Delivered-To: c@example.net\n", Some("loop"), Some("INBOX")),
        ("c@example.net", spam, Some("spam"), Some("Junk")),
    ] {
        let files = Files::new(format!("redirect \"{target}\";"), format!("{field}{MESSAGE}"));
        let actions = &files.json("").1["actions"];
        assert_eq!(actions[0]["suppressed"].as_str(), suppressed, "{actions}");
        assert_eq!(actions[1]["mailbox"].as_str(), kept, "{actions}");
    }
}

#[test]
fn spamtest_reads_the_x_spam_status_header() {
    let script = r#"require "spamtestplus"; if spamtest :percent "50" { discard; }"#;
    let message = format!("X-Spam-Status: No, score=2.5 required=5.0\n{MESSAGE}");
    let (_, report) = Files::new(script, message).json("");
    assert_eq!(report["actions"][0]["action"], "discard");
}

#[test]
fn redirected_bounce_is_also_kept() {
    let files = Files::new(r#"redirect "c@example.net";"#, MESSAGE);
    let (_, text, _) = files.run_from("<>", "");
    assert!(text.contains("keep \"INBOX\""), "{text}");
}

#[test]
fn sieve_notify_is_suppressed_for_spam() {
    let script = r#"require "enotify"; notify "mailto:c@example.net";"#;
    let (_, report) = Files::new(script, format!("X-Spam-Status: Yes\n{MESSAGE}")).json("");
    assert_eq!(report["actions"][0]["suppressed"], "spam");
}

#[test]
fn dry_run_forwards_nothing_from_a_blocked_sender() {
    let script = r#"# Mailrook webmail rules
# rule: {"id":"blocked-senders","isEnabled":true,"conditions":[{"field":"from","operator":"is","value":"bob@example.net"}]}
redirect "carol@example.com";
"#;
    let (_, report) = Files::new(script, MESSAGE).json("");
    assert_eq!(report["actions"][0]["suppressed"], "blocked_sender", "{report}");
}
