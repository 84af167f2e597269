//! Grants made at one node apply to sessions that are already open at another.

use base64::{Engine, prelude::BASE64_STANDARD};

use crate::harness::{Dev, Session};

const INBOX: &str = "\"Other Users/info@example.test/INBOX\"";

/// Submits a message from the team's address to the team, and returns the first refusal or the
/// final reply.
fn send_as_team(smtp: &mut Session, envelope_sender: &str) -> String {
    smtp.ask("RSET");
    let reply = smtp.ask(&format!("MAIL FROM:<{envelope_sender}>"));
    if !reply.starts_with("250") {
        return reply;
    }
    assert!(smtp.ask("RCPT TO:<info@example.test>").starts_with("250"));
    assert!(smtp.ask("DATA").starts_with("354"));
    smtp.ask("From: info@example.test\r\nSubject: hello\r\n\r\ntext\r\n.")
}

#[test]
fn team_membership_changes_apply_to_open_sessions_on_other_nodes() {
    let dev = Dev::start(&["--plaintext", "--nodes", "3"], &[]);
    let admin = |line: &str| {
        let (code, said, error) = dev.admin(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "{line}: {error}");
        said
    };
    let user = "user2@example.test";
    let password = dev.info["accounts"][1]["password"].as_str().unwrap();
    let (mut imap, _) = Session::open(dev.port_of(1, "imap"));
    let said = imap.tagged("a", &format!("LOGIN {user} \"{password}\""));
    assert!(said.contains("a OK"), "{said}");
    let (mut smtp, _) = Session::open(dev.port_of(2, "submission"));
    smtp.ask("EHLO client.test");
    let login = BASE64_STANDARD.encode(format!("\0{user}\0{password}"));
    assert!(smtp.ask(&format!("AUTH PLAIN {login}")).starts_with("235"));

    admin("alias add sales@example.test user1@example.test");
    assert_eq!(
        admin("account team add info@example.test sales@example.test"),
        "Created info@example.test. It receives mail, and cannot log in.\n\
         Granted: the group sales@example.test has full access to all mailboxes of info@example.test.\n\
         Granted: the group sales@example.test may send as info@example.test.\n"
    );
    assert!(send_as_team(&mut smtp, "info@example.test").starts_with("553"));
    let said = imap.tagged("b", &format!("SELECT {INBOX}"));
    assert!(said.contains("b NO [NONEXISTENT]"), "{said}");

    admin("alias add sales@example.test user2@example.test");
    let reply = send_as_team(&mut smtp, "info@example.test");
    assert!(reply.starts_with("250"), "{reply}");
    let said = imap.tagged("c", &format!("SELECT {INBOX}"));
    assert!(said.contains("* 1 EXISTS") && said.contains("c OK [READ-WRITE]"), "{said}");
    let listed = admin("account send-as list user2@example.test");
    assert!(listed.contains("sales@example.test  group"), "{listed}");
    assert!(imap.ask("d IDLE").starts_with('+'));

    admin("alias remove sales@example.test user2@example.test");
    assert!(send_as_team(&mut smtp, "info@example.test").starts_with("553"));
    let reply = send_as_team(&mut smtp, user);
    assert!(reply.starts_with("550"), "{reply}");
    let said = imap.line();
    assert!(said.contains("no longer shared with you"), "{said}");

    admin("share add user1@example.test user2@example.test read");
    assert_eq!(
        admin("share remove user1@example.test user2@example.test"),
        "Revoked: user2@example.test may read all mailboxes of user1@example.test.\n"
    );
}
