//! `\Recent` after a restore (RFC 3501 §2.3.2).

use super::{USER, append, login, start_with_user};
use crate::by_hand::{Machines, Node};

/// Runs commands in a new session, and logs out, which waits until its marks are stored.
fn session(node: &Node, commands: &[&str]) -> String {
    let (mut imap, mut all) = (login(node), String::new());
    for command in commands.iter().chain(&["LOGOUT"]) {
        let said = imap.tagged("e", command);
        assert!(said.contains("e OK"), "{said}");
        all += &said;
    }
    all
}

/// Selects INBOX, and checks which sequence numbers are recent.
#[track_caller]
fn assert_recent(node: &Node, numbers: &str) {
    let said = session(node, &["SELECT INBOX", "SEARCH RECENT"]);
    let found = said.lines().find_map(|line| line.strip_prefix("* SEARCH"));
    assert_eq!(found.map(str::trim), Some(numbers), "{said}");
}

#[test]
fn only_unreported_mail_is_recent_after_a_restore() {
    let mut machines = Machines::new(2);
    let [backup, key] = ["backup", "key"].map(|name| machines.data(name).display().to_string());
    let from = ["--from", &backup, "--key", &key];
    let restore = |node: &Node, what: &[&str]| node.done(&[&["restore"], what, &from].concat());
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    // All mail is read, so none would be recent without a mark.
    append(&mut login(node), "INBOX", "reported");
    assert_recent(node, "1");
    append(&mut login(node), "INBOX", "unreported");
    node.done(&["backup", "key", &key]);
    node.done(&["backup", "create", "--to", &backup, "--recipient", &key]);

    // A message that returns to a live mailbox is new there.
    session(node, &["SELECT INBOX", r"STORE 1 +FLAGS (\Deleted)", "CLOSE"]);
    restore(node, &["account", USER]);
    assert_recent(node, "2");

    // The removed account's mark neither revives read mail nor hides new mail.
    node.done(&["account", "remove", USER, "--yes"]);
    restore(node, &["account", USER]);
    assert_recent(node, "");
    append(&mut login(node), "INBOX", "new");
    assert_recent(node, "3");

    // A restored cluster has the marks of its backup.
    machines.nodes[0].kill();
    restore(&machines.nodes[1], &["cluster"]);
    machines.nodes[1].serve();
    machines.nodes[1].until_ready();
    assert_recent(&machines.nodes[1], "2");
    assert_recent(&machines.nodes[1], "");
}
