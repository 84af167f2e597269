//! `X-Original-To`, `Delivered-To` and `X-Spam-Flag` on each way into a mailbox.

use std::collections::HashSet;

use mailrook_rules::Action;
use mailrook_smtp_proto::SmtpServiceKind::Mx;
use mailrook_store_api::{
    AccountDirectory, MailQueue, meta::MetaCommand, shard::DeliveryJobAction,
};
use mailrook_types::{Address, ShardId};

use super::{
    rig::Rig,
    rules::{add, subject},
    sieve::script,
};

const USER1: &str = "user1@example.test";
const USER2: &str = "user2@example.test";
const SMALL: &str = "small@example.test";
const SALES: &str = "sales@example.test";
const BOTH: &str = "both@example.test";
const CAUGHT: &str = "any@other.test";

/// Sends an offer with this many lines, and leaves as if the reply were lost.
async fn receive(rig: &Rig, to: &[&str], parameters: &str, lines: usize) {
    let mut talk = "C: MAIL FROM:<a@client.test>\nS: 250\n".to_owned();
    for to in to {
        talk += &format!("C: RCPT TO:<{to}>{parameters}\nS: 250\n");
    }
    talk += "C: DATA\nS: 354\nMessage-ID: <1@client.test>\nSubject: An offer\nC:\n";
    talk += &format!("{}\n", "x".repeat(98)).repeat(lines);
    let mut client = rig.connect(Mx);
    client.hello().await;
    client.talk(&format!("{talk}C: .\nS: 250")).await;
    client.vanish().await;
}

async fn release(rig: &Rig) {
    let shard = ShardId(1);
    let (jobs, _) = rig.twin.list_jobs(shard, None, None, 9).await.unwrap();
    let ids = jobs.iter().map(|job| job.id).collect();
    let released = rig.twin.change_jobs(shard, ids, DeliveryJobAction::Unhold);
    assert_ne!(released.await.unwrap(), 0);
    rig.run_queue().await;
}

/// Returns the prefix and body of a mailbox's only message, after checking its delivery fields.
async fn only_copy(rig: &Rig, user: &str, mailbox: &str, original_to: &str) -> (String, String) {
    let mut mail = rig.mail(user, mailbox).await;
    assert_eq!(mail.len(), 1, "{user}");
    let (prefix, body) = mail.remove(0);
    let fields = format!(
        "Return-Path: <a@client.test>\r\nX-Original-To: {original_to}\r\nDelivered-To: {user}\r\n"
    );
    assert!(prefix.starts_with(&fields), "{prefix}");
    (prefix, body)
}

#[tokio::test]
async fn each_copy_names_only_its_own_recipient() {
    for is_held in [false, true] {
        let rig = Rig::open().await;
        let copies = [(USER1, SALES), (USER2, CAUGHT)];
        for (user, to) in copies {
            let test = format!(r#"header "Delivered-To" "{user}", header "X-Original-To" "{to}""#);
            let rules = format!(r#"if allof ({test}) {{ fileinto "Archive"; }}"#);
            script(&rig, user, &rules).await;
        }
        if is_held {
            add(&rig, None, Action::Hold, subject()).await;
        }
        receive(&rig, &[SALES, CAUGHT], "", 1).await;
        if is_held {
            release(&rig).await;
        }
        for (at, (user, to)) in copies.into_iter().enumerate() {
            let (prefix, body) = only_copy(&rig, user, "Archive", to).await;
            let (text, other) = (prefix + &body, copies[1 - at]);
            assert!(!text.contains(other.0) && !text.contains(other.1), "{text}");
        }
    }
}

#[tokio::test]
async fn released_copy_names_the_rcpt_address_despite_a_foreign_orcpt() {
    let rig = Rig::open().await;
    add(&rig, None, Action::Hold, subject()).await;
    receive(&rig, &[SALES], " ORCPT=rfc822;old@far.test", 1).await;
    release(&rig).await;
    only_copy(&rig, USER1, "INBOX", SALES).await;
}

#[tokio::test]
async fn spam_flag_follows_each_accounts_verdict() {
    let rig = Rig::open().await;
    for user in [USER1, SMALL] {
        add(&rig, Some(user), Action::Junk, subject()).await;
        let rules = r#"if header "X-Spam-Flag" "YES" { fileinto "Archive"; }"#;
        script(&rig, user, rules).await;
    }
    // The copy for the small account is queued.
    let staff = "staff@example.test";
    receive(&rig, &[staff, USER2], "", 10).await;
    assert_eq!(rig.jobs().await, 1);
    let unlimited = MetaCommand::SetQuota {
        address: Address::parse(SMALL).unwrap(),
        storage_bytes: None,
        messages: None,
    };
    rig.twin.command(unlimited).await.unwrap();
    rig.run_queue().await;
    for (user, mailbox, to, flags) in
        [(USER1, "Archive", staff, 1), (SMALL, "Archive", staff, 1), (USER2, "INBOX", USER2, 0)]
    {
        let (prefix, _) = only_copy(&rig, user, mailbox, to).await;
        assert_eq!(prefix.matches("X-Spam-Flag").count(), flags, "{prefix}");
    }
}

#[tokio::test]
async fn redirect_ignores_and_omits_the_fields_of_its_own_delivery() {
    for edit in ["", r#"addheader "X-Tag" "yes";"#, r#"deleteheader "Delivered-To";"#] {
        let rig = Rig::open().await;
        script(&rig, USER1, &format!("{edit} redirect \"{USER2}\";")).await;
        script(&rig, USER2, &format!("redirect \"{USER1}\";")).await;
        receive(&rig, &[SALES], "", 1).await;
        rig.run_queue().await;
        let (prefix, body) = only_copy(&rig, USER2, "INBOX", USER2).await;
        let text = prefix + &body;
        let names = ["Return-Path", "X-Original-To", "Delivered-To"];
        let counts = names.map(|name| text.matches(name).count());
        assert_eq!(counts, [1, 1, 2], "{text}");
    }
}

#[tokio::test]
async fn large_mail_is_stored_once_for_all_recipients_and_retries() {
    const LINES: usize = 3000;
    let tag = r#"deleteheader "Subject"; addheader "Subject" "Tagged";"#;
    for (rules, to, is_held) in [
        ("keep;", [SALES, CAUGHT], false),
        ("keep;", [SALES, CAUGHT], true),
        (tag, [BOTH, BOTH], false),
        (tag, [SALES, CAUGHT], false),
        (tag, [SALES, CAUGHT], true),
    ] {
        let rig = Rig::open().await;
        for user in [USER1, USER2] {
            script(&rig, user, rules).await;
        }
        if is_held {
            add(&rig, None, Action::Hold, subject()).await;
        }
        receive(&rig, &to, "", LINES).await;
        match is_held {
            true => release(&rig).await,
            false => receive(&rig, &to, "", LINES).await,
        }
        // A shard stores each distinct body once, under its digest.
        let (mut bodies, mut bytes) = (HashSet::new(), 0);
        for (user, to) in [USER1, USER2].into_iter().zip(to) {
            let (prefix, body) = only_copy(&rig, user, "INBOX", to).await;
            assert_eq!(body.contains("Subject: Tagged"), rules == tag);
            bytes += prefix.len();
            bodies.insert(body);
        }
        bytes += bodies.iter().map(String::len).sum::<usize>();
        assert!(bytes < LINES * 100 + 1000, "{bytes} bytes: {rules} {to:?}");
    }
}

#[tokio::test]
async fn edit_of_large_mail_reaches_only_its_own_account() {
    let rig = Rig::open().await;
    script(&rig, USER1, r#"addheader "X-Tag" "yes";"#).await;
    receive(&rig, &[BOTH], "", 3000).await;
    for user in [USER1, USER2] {
        let (_, body) = only_copy(&rig, user, "INBOX", BOTH).await;
        assert_eq!(body.contains("X-Tag"), user == USER1);
    }
}
