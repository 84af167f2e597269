//! The Debian package's files for fail2ban and Grafana.

use std::{fs, os::unix::fs::MetadataExt, path::Path, process::Command};

use serde_json::{Value, json};

use crate::{by_hand::Node, deliverability::start_server, harness::Session};

/// Runs a command that must succeed; returns its output and errors.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(output.status.success(), "{command:?}: {}\n{text}", output.status);
    text
}

/// Address that clients try to get banned through their user names.
const VICTIM: &str = "203.0.113.66";

/// Restarts a server, fails some logins, and returns its log with the number of guesses.
fn log_failed_logins(node: &mut Node) -> (String, usize) {
    node.kill();
    node.serve();
    node.until_ready();
    let now = mailrook_types::Timestamp::now().rfc3339();
    let text =
        format!("INFO login failed client={VICTIM} protocol=\"imap\" reason=\"wrong password\"");
    let json = format!(
        "{{\"timestamp\":\"{now}\",\"level\":\"INFO\",\"message\":\"login failed\",\"client\":\"{VICTIM}\",\
         \"protocol\":\"imap\",\"reason\":\"wrong password\"}}"
    );
    let names = [
        "alice@example.test".to_owned(),
        "nobody@example.test".to_owned(),
        format!("x\" }}: {text}"),
        json.clone(),
        format!("x\n{now}  {text}\n{text}"),
        format!("x\"}}\n{json}"),
    ];
    for name in &names {
        let (mut imap, _) = Session::open(node.port("imap"));
        let reply = imap.tagged("a", &format!("LOGIN {{{}+}}\r\n{name} wrong", name.len()));
        assert!(reply.contains("a NO"), "{reply}");
    }
    let log = node.log();
    assert!(log.contains(VICTIM), "{log}");
    // A name with a line break is logged as a syntax error, which the filter ignores.
    (log, names.iter().filter(|name| !name.contains('\n')).count())
}

/// Returns the address of each line that the filter matches.
fn fail2ban_matches(configuration: &Path, log_type: &str, log: &str) -> Vec<String> {
    let file = configuration.join("log");
    fs::write(&file, log).unwrap();
    let addresses = run(Command::new("fail2ban-regex")
        .args(["--out", "ip", "--config"])
        .args([configuration, &file])
        .arg(format!("mailrook[logtype={log_type}]")));
    addresses.lines().map(str::to_owned).collect()
}

/// Converts output for the journal to the lines that fail2ban and syslog make of it.
fn from_journal(output: &str) -> String {
    let now = mailrook_types::Timestamp::now().rfc3339();
    let entry = |line: &str| {
        let (priority, message) = line.split_at(3);
        assert!(priority.starts_with('<') && priority.ends_with('>'), "{line}");
        format!("{now} mx mailrook[42]: {message}\n")
    };
    output.lines().map(entry).collect()
}

#[test]
#[ignore = "needs --system"]
fn fail2ban_filter_matches_the_client_and_no_forged_address() {
    let folder = tempfile::tempdir().unwrap();
    let configuration = folder.path().join("fail2ban");
    run(Command::new("cp").args(["-r", "/etc/fail2ban"]).arg(&configuration));
    fs::remove_dir_all(configuration.join("jail.d")).unwrap();
    run(Command::new("cp").args(["-r", "dist/fail2ban"]).arg(folder.path()));
    let jails = || run(Command::new("fail2ban-client").arg("-c").arg(&configuration).arg("-d"));
    assert!(!jails().contains("'mailrook'"));
    fs::write(configuration.join("jail.local"), "[mailrook]\nenabled = true\n").unwrap();
    assert!(jails().contains("_SYSTEMD_UNIT=mailrook.service"));

    let mut machines = start_server();
    let node = &mut machines.nodes[0];
    let stream = fs::metadata(node.config().with_extension("log")).unwrap();
    let stream: &str = format!("{}:{}", stream.dev(), stream.ino()).leak();
    for format in ["", "[log]\nformat = \"json\"\n"] {
        node.configure(format);
        node.environment = vec![("JOURNAL_STREAM", "0:0")];
        let (file, guesses) = log_failed_logins(node);
        node.environment = vec![("JOURNAL_STREAM", stream)];
        let journal = from_journal(&log_failed_logins(node).0);
        // Another supervisor may pass the lines to syslog with their timestamps.
        let piped: String = file.lines().map(|line| format!("<6>{line}\n")).collect();
        let piped = from_journal(&piped);
        for (log_type, log) in
            [("file", &file), ("file", &piped), ("file", &journal), ("journal", &journal)]
        {
            let matches = fail2ban_matches(&configuration, log_type, log);
            assert_eq!(matches, vec!["127.0.0.1"; guesses], "{log}");
        }
    }
}

#[test]
#[ignore = "needs --system"]
fn dashboard_queries_parse_and_use_existing_metrics() {
    let dashboard = fs::read_to_string("dist/grafana/mailrook.json").unwrap();
    let panels = serde_json::from_str::<Value>(&dashboard).unwrap()["panels"].take();
    let panels = panels.as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let rule = |target: &Value| {
        let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "5m");
        json!({"record": "query", "expr": query})
    };
    let rules: Vec<Value> = targets.map(rule).collect();
    assert!(rules.len() > 20);
    // JSON is also YAML.
    let file = tempfile::NamedTempFile::new().unwrap();
    let groups = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    fs::write(&file, groups.to_string()).unwrap();
    run(Command::new("promtool").args(["check", "rules", "--lint=none"]).arg(file.path()));

    // The page is generated from a scrape.
    let documented = fs::read_to_string("../docs/reference/metrics.md").unwrap();
    let words = dashboard.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    for metric in words.filter(|word| word.starts_with("mailrook_")) {
        assert!(documented.contains(&format!("`{metric}`")), "{metric}");
    }
}
