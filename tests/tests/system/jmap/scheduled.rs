//! Scheduled mail across IMAP changes, an account move and a restore.

use std::time::Duration;

use mailrook_tests::client::{Imap, Jmap};
use mailrook_tests::harness::{Account, wait_until};
use serde_json::{Value, json};

use super::nodes::Nodes;

/// Time for all changes on a busy machine.
const HOLD_SECONDS: u64 = 45;

fn create(jmap: &mut Jmap, method: &str, arguments: Value) -> String {
    let answer = jmap.call(&[(method, arguments)]).unwrap().remove(0);
    let id = answer["created"]["k"]["id"].as_str();
    id.unwrap_or_else(|| panic!("{answer}")).to_owned()
}

fn count(imap: &mut Imap, mailbox: &str, search: &str) -> usize {
    imap.ok(&format!("EXAMINE {mailbox}")).unwrap();
    imap.ok(&format!("SEARCH {search}")).unwrap().search().len()
}

#[test]
#[ignore = "needs --long"]
fn scheduled_mail_is_sent_or_reported_after_imap_changes_a_move_and_a_restore() {
    let nodes = Nodes::start();
    let login = |account| {
        let Account { user, password } = nodes.account(account);
        Imap::login(nodes.ports(1).imap, user, password).unwrap()
    };
    let [user, to, hidden] = [0, 1, 2].map(|account| nodes.account(account).user.as_str());
    let text = |subject: &str| {
        format!("From: {user}\r\nTo: {to}\r\nBcc: {hidden}\r\nSubject: {subject}\r\n\r\ntext\r\n")
    };
    let mut jmap = nodes.jmap(0, 0);
    let later = json!({"create": {"k": {"name": "Later", "role": "scheduled"}}});
    let later = create(&mut jmap, "Mailbox/set", later);
    let identities = jmap.call(&[("Identity/get", json!({"ids": null}))]);
    let identity = identities.unwrap()[0]["list"][0]["id"].clone();
    let envelope = json!({
        "mailFrom": {"email": user, "parameters": {"HOLDFOR": HOLD_SECONDS}},
        "rcptTo": [{"email": to}, {"email": hidden}],
    });
    for subject in ["trashed", "replaced", "restored", "kept"] {
        let blob = jmap.upload("message/rfc822", text(subject).as_bytes());
        let import = json!({"blobId": blob.unwrap(), "mailboxIds": {&*later: true}});
        let email = create(&mut jmap, "Email/import", json!({"emails": {"k": import}}));
        let submit = json!({
            "create": {"k": {"emailId": email, "identityId": identity, "envelope": envelope}},
            "onSuccessUpdateEmail": {"#k": {"mailboxIds": {&*later: true}}},
        });
        create(&mut jmap, "EmailSubmission/set", submit);
    }
    let mut imap = login(0);
    imap.ok("RENAME Later Waiting").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (key, backup) = (path("backup.key"), path("backup"));
    nodes.run(&["backup", "key", &key]);
    nodes.run(&["backup", "create", "--to", &backup, "--recipient", &key]);

    imap.ok("SELECT Waiting").unwrap();
    imap.ok("UID STORE 3 +FLAGS (\\Deleted)").unwrap();
    imap.ok("UID EXPUNGE 3").unwrap();
    nodes.run(&["restore", "account", user, "--from", &backup, "--key", &key]);
    imap.ok("UID COPY 1 Trash").unwrap();
    imap.ok("UID STORE 1:2 +FLAGS (\\Deleted)").unwrap();
    // mbsync uploads a changed file as a new message.
    let uploaded = format!("X-TUID: 0123456789ab\r\n{}", text("replaced"));
    imap.append("Waiting", "", uploaded.as_bytes()).unwrap();
    imap.ok("UID EXPUNGE 2").unwrap();
    let from = nodes.ask(0, &["mailbox", "where", user])["shard"].as_u64();
    let shard = format!("shard:{}", from.unwrap() % 2 + 1);
    nodes.run(&["cluster", "move", user, "--to", &shard]);

    let [mut sender, mut recipient] = [0, 1].map(login);
    assert_eq!(count(&mut recipient, "INBOX", "ALL"), 0, "sent too early");
    let limit = Duration::from_secs(HOLD_SECONDS + 60);
    let settled = wait_until(limit, "one delivery and three notices", || {
        count(&mut recipient, "INBOX", "SUBJECT kept") == 1
            && count(&mut sender, "Sent", "SUBJECT kept") == 1
            && count(&mut sender, "INBOX", "SUBJECT cancelled") == 3
    });
    settled.unwrap();
    assert_eq!(count(&mut recipient, "INBOX", "ALL"), 1);
    assert_eq!(count(&mut sender, "Trash", "DRAFT UNDELETED"), 1);
    assert_eq!(count(&mut sender, "Waiting", "UNDELETED SUBJECT trashed"), 0);
    let with_bcc = format!("DRAFT BCC {hidden} NOT BCC {to}");
    assert_eq!(count(&mut sender, "Drafts", &with_bcc), 2);
}
