//! `SieveScript/apply`.

use mailrook_store_api::{meta::MetaCommand, shard::AccountOperation};
use mailrook_types::{FlagUpdate, Flags, MailboxId, SystemFlags, Uid, UidSet};
use serde_json::{Value, json};

use super::rig::Rig;

const REQUIRE: &str = r#"require ["fileinto", "copy", "imap4flags", "mailbox", "special-use",
    "body", "envelope", "subaddress", "reject", "vacation", "include", "date", "variables"];"#;

impl Rig {
    async fn mailbox(&self, name: &str) -> MailboxId {
        self.status(name).await.unwrap().id
    }

    /// Appends a message that was received in 2001.
    async fn append_raw(&self, mailbox: &str, raw: &str) {
        self.append(mailbox, raw, 1_000_000_000, SystemFlags::NONE).await;
    }

    async fn fill_inbox(&self, subjects: &[&str]) {
        for subject in subjects {
            self.append_raw("INBOX", &format!("Subject: {subject}\r\n\r\ntext\r\n")).await;
        }
    }

    /// Subjects of the visible emails in a mailbox, each followed by its keywords.
    async fn contents(&self, mailbox: &str) -> Vec<String> {
        let query = json!({"filter": {"inMailbox": self.mailbox(mailbox).await.to_string()}});
        let ids = self.call("Email/query", query).await["ids"].take();
        let get = json!({"ids": ids, "properties": ["subject", "keywords"]});
        let emails = self.call("Email/get", get).await["list"].take();
        let describe = |email: &Value| {
            let keywords = email["keywords"].as_object().unwrap().keys();
            let subject = email["subject"].as_str().unwrap().to_owned();
            keywords.fold(subject, |text, keyword| format!("{text} {keyword}"))
        };
        let mut all: Vec<String> = emails.as_array().unwrap().iter().map(describe).collect();
        all.sort();
        all
    }

    async fn apply_with(&self, mailbox: &str, script: &str, mut arguments: Value) -> Value {
        arguments["blobId"] = json!(self.upload(&format!("{REQUIRE}\r\n{script}")).await);
        arguments["mailboxId"] = json!(self.mailbox(mailbox).await.to_string());
        self.call("SieveScript/apply", arguments).await
    }

    async fn apply(&self, script: &str) -> Value {
        self.apply_with("INBOX", script, json!({})).await
    }
}

/// Examined, filed, flagged, trashed and failed emails.
fn counts(response: &Value) -> [u64; 5] {
    ["examined", "filed", "flagged", "trashed", "failed"]
        .map(|name| response[name].as_u64().unwrap_or_else(|| panic!("{response}")))
}

#[tokio::test]
async fn files_flags_and_trashes_and_a_second_run_changes_nothing() {
    let rig = Rig::new().await;
    rig.fill_inbox(&["move", "copy", "flag", "discard", "none"]).await;
    let script = r#"
        if header :is "subject" "move" { fileinto :create :flags "\\Seen" "Lists/New"; }
        if header :is "subject" "copy" { fileinto :copy :specialuse "\\Archive" "Old"; }
        if header :is "subject" "flag" { addflag ["work", "\\Deleted"]; }
        if header :is "subject" "discard" { discard; }"#;
    let response = rig.apply(script).await;
    assert_eq!(counts(&response), [5, 2, 2, 1, 0]);
    assert_eq!((&response["cursor"], &response["remaining"]), (&Value::Null, &json!(0)));
    assert_eq!(counts(&rig.apply(script).await), [3, 0, 0, 0, 0]);
    assert_eq!(counts(&rig.apply_with("Trash", script, json!({})).await), [1, 0, 0, 0, 0]);
    assert_eq!(rig.contents("INBOX").await, ["copy", "flag work", "none"]);
    assert_eq!(rig.contents("Lists/New").await, ["move $seen"]);
    assert_eq!(rig.contents("Archive").await, ["copy"]);
    assert_eq!(rig.contents("Trash").await, ["discard"]);
}

#[tokio::test]
async fn keep_means_this_mailbox_and_inbox_means_inbox() {
    let rig = Rig::new().await;
    for subject in ["back", "stay"] {
        rig.append_raw("Archive", &format!("Subject: {subject}\r\n\r\n")).await;
    }
    let script = r#"if header :is "subject" "back" { fileinto "INBOX"; } else { keep; }"#;
    rig.apply_with("Archive", script, json!({})).await;
    assert_eq!(rig.contents("INBOX").await, ["back"]);
    assert_eq!(rig.contents("Archive").await, ["stay"]);
}

#[tokio::test]
async fn emails_that_would_be_redirected_or_rejected_stay() {
    let rig = Rig::new().await;
    rig.fill_inbox(&["one"]).await;
    for script in [r#"redirect "other@a.test";"#, r#"reject "no";"#, r#"vacation "away";"#] {
        assert_eq!(counts(&rig.apply(script).await), [1, 0, 0, 0, 0], "{script}");
    }
    assert_eq!(rig.contents("INBOX").await, ["one"]);
    let usage = rig.mailstore().quota(rig.other).await.unwrap().unwrap();
    assert_eq!(usage.messages, 0);
}

#[tokio::test]
async fn cursor_covers_each_email_once_and_none_that_arrives_later() {
    let rig = Rig::new().await;
    rig.fill_inbox(&["1", "2", "3", "4", "5"]).await;
    let script = r#"if not header :is "subject" "2" { fileinto "Archive"; }"#;
    let (mut cursor, mut pages) = (Value::Null, Vec::new());
    for _ in 0..3 {
        let page = json!({"cursor": cursor, "limit": 2});
        let mut response = rig.apply_with("INBOX", script, page).await;
        pages.push(json!([response["examined"], response["filed"], response["remaining"]]));
        cursor = response["cursor"].take();
        rig.fill_inbox(&["late"]).await;
    }
    assert_eq!(json!(pages), json!([[2, 1, 3], [2, 2, 1], [1, 1, 0]]));
    assert_eq!(cursor, Value::Null);
    assert_eq!(rig.contents("INBOX").await, ["2", "late", "late", "late"]);
}

#[tokio::test]
async fn page_is_bounded_by_emails_and_by_new_mailboxes() {
    let rig = Rig::new().await;
    for number in 0..101 {
        rig.fill_inbox(&[&number.to_string()]).await;
    }
    let response = rig.apply_with("INBOX", "keep;", json!({"limit": 1_000})).await;
    assert_eq!((counts(&response)[0], &response["remaining"]), (100, &json!(1)));
    let script = r#"if header :matches "subject" "*" { fileinto :create "${1}"; }"#;
    let response = rig.apply(script).await;
    assert_eq!((counts(&response), &response["remaining"]), ([16, 16, 0, 0, 0], &json!(85)));
}

#[tokio::test]
async fn failure_leaves_its_email_and_does_not_stop_the_others() {
    let rig = Rig::new().await;
    rig.fill_inbox(&["missing", "error", "good"]).await;
    let script = r#"
        fileinto "Archive";
        if header :is "subject" "missing" { fileinto "Nowhere"; }
        if header :is "subject" "error" { include "absent"; }"#;
    let response = rig.apply(script).await;
    assert_eq!(counts(&response), [3, 1, 0, 0, 2]);
    assert_eq!(response["firstFailure"], "the mailbox \"Nowhere\" does not exist");
    let reason = json!({"reason": "mailboxNotFound", "name": "Nowhere"});
    assert_eq!(response["firstFailureReason"], reason);
    assert_eq!(rig.contents("INBOX").await, ["error", "missing"]);
    assert_eq!(rig.contents("Archive").await, ["good"]);
}

#[tokio::test]
async fn fileinto_creates_no_mailbox_in_the_shared_namespace() {
    let rig = Rig::new().await;
    rig.fill_inbox(&["team"]).await;
    let script = r#"fileinto :create "Other Users/bob@example.org/INBOX";"#;
    let response = rig.apply(script).await;
    assert_eq!(counts(&response), [1, 0, 0, 0, 1]);
    assert_eq!(rig.contents("INBOX").await, ["team"]);
}

#[tokio::test]
async fn script_sees_envelope_size_date_body_mailboxes_and_included_scripts() {
    let rig = Rig::new().await;
    let raw = format!(
        "Return-Path: <s@b.test>\r\nReceived: by mx.a.test\r\n\tfor <u+shop@a.test>; date\r\n\
         Subject: one\r\n\r\n{}needle\r\n",
        "hay\r\n".repeat(1_000)
    );
    rig.append_raw("INBOX", &raw).await;
    let included = br#"require "imap4flags"; addflag "included";"#;
    rig.store.put(rig.account, "mine", included, None).await.unwrap();
    for (number, test) in [
        r#"envelope :is "from" "s@b.test""#,
        r#"envelope :detail "to" "shop""#,
        "size :over 5000",
        r#"currentdate :is "year" "2001""#,
        r#"body :contains "needle""#,
        r#"allof (mailboxexists "Trash", not mailboxexists "Nowhere")"#,
        r#"allof (specialuse_exists "\\Junk", not specialuse_exists "Trash" "\\Junk")"#,
    ]
    .iter()
    .enumerate()
    {
        let response = rig.apply(&format!("if {test} {{ addflag \"k{number}\"; }}")).await;
        assert_eq!(counts(&response), [1, 0, 1, 0, 0], "{test}");
    }
    assert_eq!(counts(&rig.apply(r#"include "mine";"#).await), [1, 0, 1, 0, 0]);
}

#[tokio::test]
async fn deleted_copy_is_skipped_as_a_source_and_undeleted_as_a_target() {
    let rig = Rig::new().await;
    rig.fill_inbox(&["one"]).await;
    rig.apply(r#"fileinto :copy "Archive";"#).await;
    let delete = AccountOperation::StoreFlags {
        mailbox: rig.mailbox("Archive").await,
        uids: UidSet::from_range(Uid::MIN..=Uid::MIN),
        update: FlagUpdate::Add,
        flags: Flags::system(SystemFlags::DELETED),
        unchanged_since: None,
    };
    rig.operate(delete).await;
    assert_eq!(counts(&rig.apply_with("Archive", "discard;", json!({})).await), [1, 0, 0, 0, 0]);

    assert_eq!(counts(&rig.apply(r#"fileinto "Archive";"#).await), [1, 1, 0, 0, 0]);
    assert_eq!(rig.contents("Archive").await, ["one"]);
    assert!(rig.contents("INBOX").await.is_empty());
}

#[tokio::test]
async fn bad_arguments_are_refused() {
    let rig = Rig::new().await;
    rig.fill_inbox(&["one"]).await;
    let (inbox, trash) = (rig.mailbox("INBOX").await, rig.mailbox("Trash").await);
    let good = json!({"blobId": rig.upload("discard;").await, "mailboxId": inbox.to_string()});
    for (name, value) in [
        ("blobId", json!("U99")),
        ("blobId", json!(rig.upload("frobnicate;").await)),
        ("mailboxId", json!("m999")),
        ("cursor", json!("start")),
        ("cursor", json!(format!("{trash}-1-9"))),
        ("cursor", json!(format!("{inbox}-9-1"))),
        ("limit", json!(0)),
    ] {
        let mut arguments = good.clone();
        arguments[name] = value;
        let response = rig.call("SieveScript/apply", arguments).await;
        assert_eq!(response["type"], "invalidArguments", "{name}: {response}");
    }
    assert_eq!(rig.contents("INBOX").await, ["one"]);
}

#[tokio::test]
async fn detail_follows_the_sites_delimiter() {
    let rig = Rig::new().await;
    let (name, value) = ("recipient-delimiters".to_owned(), Some(b"-".to_vec()));
    rig.command(MetaCommand::PutSetting { name, value }).await;
    let raw = "Received: by mx.a.test\r\n\tfor <u-shop@a.test>; date\r\nSubject: one\r\n\r\n";
    rig.append_raw("INBOX", raw).await;
    let script = r#"if envelope :detail "to" "shop" { addflag "shop"; }"#;
    assert_eq!(counts(&rig.apply(script).await), [1, 0, 1, 0, 0]);
}
