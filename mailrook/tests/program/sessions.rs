//! Sessions of a cluster, as each of its nodes lists them: while a node dies, and when an
//! administrator ends sessions.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_test_wait::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    by_hand::TIMEOUT,
    cluster::leader_of,
    harness::{Dev, Session, http},
};

/// Exit status of a command that did not reach all nodes.
const NOT_REACHED: i32 = 3;

/// Runs an admin command at a node, and returns its output.
fn ask(dev: &Dev, node: usize, arguments: &[&str]) -> Value {
    let arguments = [arguments, &["--json"]].concat();
    let (code, printed, said) = dev.admin_of(node, &arguments);
    assert_eq!(code, 0, "{arguments:?}: {said}");
    serde_json::from_str(&printed).unwrap()
}

/// Waits until `session list` has at least `count` sessions, and returns it. The list leaves out
/// those of a node that responds late.
fn list_sessions(dev: &Dev, node: usize, options: &[&str], count: usize) -> Value {
    let arguments = [&["session", "list"][..], options].concat();
    let mut list = Value::Null;
    wait_until(TIMEOUT, "the sessions", || {
        list = ask(dev, node, &arguments);
        let is_complete = list["sessions"].as_array().unwrap().len() >= count;
        is_complete.then_some(()).ok_or_else(|| list.to_string())
    })
    .unwrap();
    list
}

fn logged_in(dev: &Dev, node: usize, account: &Value) -> Session {
    let (mut imap, _) = Session::open(dev.port_of(node, "imap"));
    let text = |field: &str| account[field].as_str().unwrap().to_owned();
    let login = format!("LOGIN {} {}", text("user"), text("password"));
    assert!(imap.tagged("l", &login).contains("l OK"));
    imap
}

#[test]
#[ignore = "needs --system"]
fn session_survives_failover_and_is_listed_and_killed_from_any_node() {
    let dev = Dev::start(&["--plaintext", "--nodes", "3", "--fronts", "1"], &[]);
    let (first, second) = (&dev.info["accounts"][0], &dev.info["accounts"][1]);
    let (owner, other) = (first["user"].as_str().unwrap(), second["user"].as_str().unwrap());
    // The session is at the front end, which never becomes the leader that is killed.
    let (home, asked) = (3, 1);
    let name = |node: usize| format!("node{}", node + 1);
    let mut imap = logged_in(&dev, home, first);
    assert!(imap.tagged("a", "SELECT INBOX").contains("a OK"));
    let _bystander = logged_in(&dev, 0, second);

    // Any node lists the sessions of all.
    let list = list_sessions(&dev, asked, &[], 2);
    let sessions = list["sessions"].as_array().unwrap();
    let mut listed: Vec<_> = (sessions.iter())
        .map(|session| (session["user"].as_str(), session["node"].as_str().unwrap()))
        .collect();
    listed.sort_unstable();
    let mut expected = [(Some(owner), name(home)), (Some(other), name(0))];
    expected.sort_unstable();
    let expected: Vec<_> = (expected.iter()).map(|(user, node)| (*user, node.as_str())).collect();
    assert_eq!(listed, expected, "{list}");
    let (_, table, _) = dev.admin_of(asked, &["session", "list", "--protocol", "pop3"]);
    assert_eq!(table.trim(), "No matching clients are connected.");

    // Kill the shard's leader: the session continues, and its delay is recorded.
    let leader = leader_of(&dev, owner);
    let asked = (leader + 1) % 3;
    assert!(imap.tagged("n", "SELECT INBOX").contains("n OK"));
    dev.kill_node(leader);
    let status = imap.tagged("b", "STATUS INBOX (MESSAGES)");
    assert!(status.contains("b OK"), "{status}");
    let list = list_sessions(&dev, asked, &["--account", owner], 1);
    let session = &list["sessions"][0];
    assert_eq!(session["mailbox"], "INBOX", "{list}");
    let id = session["id"].as_str().unwrap();
    let shown = ask(&dev, asked, &["session", "show", id]);
    // An election before the kill may have stalled a SELECT too.
    let stalls = shown["stalls"].as_array().unwrap();
    let stall = stalls.iter().find(|stall| stall["command"] == "STATUS");
    let stall = stall.unwrap_or_else(|| panic!("{shown}"));
    assert_eq!(stall["leader_before"], name(leader), "{shown}");
    assert_ne!(stall["leader_after"], name(leader), "{shown}");
    assert_eq!(stall["outcome"], "done", "{shown}");
    assert!(stall["replays"].as_u64() > Some(0), "{shown}");
    let log = dev.log();
    let story = |line: &&str| line.contains("session resumed") && line.contains(id);
    let line = log.lines().find(story).unwrap_or_else(|| panic!("{log}"));
    assert!(line.contains(owner) && line.contains("done"), "{line}");
    let (_, figures) = http(dev.port_of(home, "http"), "/metrics");
    for figure in [
        "mailrook_sessions{protocol=\"imap\"} 1",
        &format!("mailrook_sessions_resumed_total{{protocol=\"imap\"}} {}", stalls.len()),
        &format!("mailrook_session_stall_seconds_count {}", stalls.len()),
        "mailrook_moves_in_flight 0",
    ] {
        assert!(figures.lines().any(|line| line == figure), "{figures}");
    }

    // Any node can end the session; the exit status shows that one node was unreachable.
    let kill = ["session", "kill", "--account", owner];
    let kill = [&kill[..], &["--reason", "go away", "--json"]].concat();
    let (code, printed, said) = dev.admin_of(asked, &kill);
    assert_eq!(code, NOT_REACHED, "{said}");
    assert!(said.contains("unreachable nodes"), "{said}");
    let ended: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!((&ended["ended"], &ended["ids"][0]), (&1.into(), &id.into()));
    assert_eq!(imap.line().trim_end(), "* BYE go away");
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[test]
#[ignore = "needs --system"]
fn revoking_access_closes_sessions_on_other_nodes() {
    let dev = Dev::start(&["--plaintext", "--nodes", "3"], &[]);
    let (first, second) = (&dev.info["accounts"][0], &dev.info["accounts"][1]);
    let text = |account: &Value, field: &str| account[field].as_str().unwrap().to_owned();
    let (user, password) = (text(first, "user"), text(first, "password"));
    let (mut imap, mut bystander) = (logged_in(&dev, 1, first), logged_in(&dev, 1, second));
    let (mut smtp, _) = Session::open(dev.port_of(2, "submission"));
    smtp.ask("EHLO client.test");
    let plain = STANDARD.encode(format!("\0{user}\0{password}"));
    assert!(smtp.ask(&format!("AUTH PLAIN {plain}")).starts_with("235"));

    let (mut sieve, mut line) = Session::open(dev.port_of(1, "managesieve"));
    while !line.starts_with("OK") {
        line = sieve.line();
    }
    sieve.send(&format!("AUTHENTICATE \"PLAIN\" \"{plain}\""));
    assert!(sieve.line().starts_with("OK"));
    let listed = list_sessions(&dev, 0, &["--protocol", "managesieve"], 1);
    assert_eq!(listed["sessions"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["sessions"][0]["user"], user.as_str());
    let probe = dev.port_of(1, "http");
    assert_eq!(http(probe, "/readyz/managesieve").0, 200);
    let (_, metrics) = http(probe, "/metrics");
    assert!(metrics.contains("mailrook_sessions{protocol=\"managesieve\"} 1"));

    ask(&dev, 0, &["account", "disable", &user]);
    assert_eq!(sieve.line().trim_end(), "BYE \"your account was disabled\"");
    assert_eq!(imap.line().trim_end(), "* BYE your account was disabled");
    assert!(smtp.line().starts_with("421"));
    assert!(bystander.tagged("b", "NOOP").contains("b OK"));

    ask(&dev, 0, &["account", "enable", &user]);
    let (mut pop3, _) = Session::open(dev.port_of(2, "pop3"));
    for command in [format!("USER {user}"), format!("PASS {password}")] {
        pop3.send(&command);
        assert!(pop3.line().starts_with("+OK"));
    }
    ask(&dev, 0, &["account", "password", "add", &user, "Backdoor", "--app"]);
    let (code, _, warned) = dev.admin(&["account", "password", "set", &user, "--generate"]);
    assert!(code == 0 && warned.contains("\"Backdoor\""), "{warned}");
    assert!(pop3.line().starts_with("-ERR"));

    let (code, _, refused) = dev.admin(&["account", "lockout", &user]);
    assert!(code == 2 && refused.contains("--yes"), "{refused}");
    let done = ask(&dev, 0, &["account", "lockout", &user, "--yes"]);
    assert_eq!(done["lockout"]["removed_passwords"][0], "Backdoor");
    logged_in(&dev, 2, &json!({"user": user, "password": done["password"]}));
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[test]
fn admin_commands_reject_or_warn_of_mistaken_input() {
    let mut machines = crate::by_hand::Machines::new(1);
    machines.start(1);
    let (node, user) = (&machines.nodes[0], "a@example.test");
    node.done(&["domain", "add", "example.test"]);
    node.done(&["account", "add", user, "--generate", "--quota", "1MiB"]);
    let says = |arguments: &[&str], expected: i32, words: &str| {
        let (code, printed, said) = node.run(arguments);
        let output = printed + said.as_str();
        assert!(code == expected && output.contains(words), "{arguments:?}: {code} {output}");
    };
    says(&["session", "kill", "--account", user], 0, "no such session");
    says(&["session", "kill", "--account", "typo@example.test"], 1, "typo@example.test");

    let quota =
        node.json(&["quota", "set", "--account", user, "--messages", "7", "--json"]).unwrap();
    assert_eq!(quota["account"]["quota_bytes"], 1 << 20);
    says(&["quota", "set", "--account", user, "0"], 2, "\"none\"");
    says(&["quota", "set", "--account", user, "none"], 0, "size unlimited, messages 7");
    says(&["account", "password", "remove", user, "main"], 0, "the last password");

    let file = machines.data("empty");
    std::fs::write(&file, "").unwrap();
    says(&["bayes", "train", "--spam", file.to_str().unwrap()], 0, "no messages were found");
    let config = std::fs::read_to_string(node.config()).unwrap();
    let data_dir = format!("{:?}", machines.data("n1"));
    std::fs::write(node.config(), config.replace(&data_dir, &format!("{file:?}"))).unwrap();
    says(&["config", "check"], 1, "is not a directory");
}
