//! Sieve scripts on each way into a mailbox, with the site's rules for forwarding.

use std::{sync::Arc, time::Duration};

use mailrook_sender::ReturnPaths;
use mailrook_sieve_delivery::{SieveDelivery, SieveDependencies};
use mailrook_sieve_store::{ScriptRef, SieveConfig, SieveStore};
use mailrook_smtp_proto::SmtpServiceKind::{self, Lmtp, Mx};
use mailrook_store_api::{AccountDirectory, meta::MetaCommand};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Domain};

use super::{
    outgoing_content::NamingSigner,
    rig::{Client, Rig},
    submission::user,
};
use crate::SieveOutbound;

const USER1: &str = "user1@example.test";
const USER2: &str = "user2@example.test";

fn store(cluster: &MemoryCluster) -> SieveStore {
    let cluster = Arc::new(cluster.clone());
    SieveStore::new(cluster.clone(), cluster, SieveConfig::default())
}

/// Sieve for the test server. Signatures name their domain.
pub(super) fn sieve_delivery(cluster: &MemoryCluster) -> Arc<SieveDelivery> {
    let hostname = Domain::parse("mx.example.test").unwrap();
    let shared = Arc::new(cluster.clone());
    Arc::new(SieveDelivery::new(SieveDependencies {
        store: store(cluster),
        mailstore: shared.clone(),
        directory: shared.clone(),
        outbound: Arc::new(SieveOutbound::new(
            shared.clone(),
            shared,
            Arc::new(NamingSigner(String::new())),
            hostname.clone(),
        )),
        hostname,
        lifetime: Duration::from_secs(86_400),
    }))
}

pub(super) async fn script(rig: &Rig, user: &str, text: &str) {
    let address = Address::parse(user).unwrap();
    let record = rig.twin.account_by_address(&address).await;
    let account = record.unwrap().unwrap().id;
    let require =
        r#"require ["fileinto", "copy", "vacation", "reject", "envelope", "editheader"];"#;
    let (store, text) = (store(&rig.twin), format!("{require}\n{text}"));
    let saved = store.put(account, "rules", text.as_bytes(), None).await;
    let script = Some(ScriptRef::Id(saved.unwrap().id));
    store.activate(account, script, None).await.unwrap();
}

async fn client(rig: &Rig, service: SmtpServiceKind) -> Client {
    let mut client = rig.connect(service);
    client.hello().await;
    client
}

/// Sends a message, and expects these replies after the data.
async fn send(client: &mut Client, from: &str, to: &[&str], header: &str, replies: &[&str]) {
    let mut script = format!("C: MAIL FROM:<{from}>\nS: 250\n");
    for to in to {
        script += &format!("C: RCPT TO:<{to}>\nS: 250\n");
    }
    script += &format!("C: DATA\nS: 354\n{header}\nC:\ntext\nC: .\n");
    for reply in replies {
        script += &format!("S: {reply}\n");
    }
    client.talk(&script).await;
}

#[tokio::test]
async fn redirect_is_rewritten_and_reply_is_signed() {
    let rig = Rig::open().await;
    script(&rig, USER1, r#"redirect "x@far.test"; vacation "away";"#).await;
    let mut mx = client(&rig, Mx).await;
    // Two addresses of one account are one delivery.
    let (to, header) = (["sales@example.test", USER1], "To: sales@example.test");
    send(&mut mx, "a@client.test", &to, header, &["250"]).await;
    send(&mut mx, "", &to, header, &["250"]).await;
    let queued = rig.queued().await;
    let [reply, redirect, bounce] = &queued[..] else {
        panic!("{} jobs", queued.len());
    };
    assert_eq!((reply.from(), reply.to()), ("<>".into(), vec!["a@client.test".into()]));
    assert_eq!(reply.prefix(), "DKIM-Signature: d=example.test\r\n");
    assert!(reply.body.contains("sales@example.test"), "{}", reply.body);
    assert!(redirect.from().starts_with("<SRS0="), "{}", redirect.from());
    let mark = format!("Delivered-To: {USER1}\r\nReceived: ");
    assert!(redirect.prefix().starts_with(&mark), "{}", redirect.prefix());
    assert_eq!(bounce.from(), "<>");
    assert_eq!(rig.count(USER1).await, 1, "only the bounce is kept");
}

#[tokio::test]
async fn remote_redirect_that_could_not_bounce_keeps_a_copy() {
    let rig = Rig::open().await;
    let mut mx = client(&rig, Mx).await;
    for (target, notify, kept) in
        [("x@far.test", "FAILURE", 0), ("x@far.test", "NEVER", 1), (USER2, "NEVER", 2)]
    {
        script(&rig, USER1, &format!("redirect \"{target}\";")).await;
        let talk = format!(
            "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{USER1}> NOTIFY={notify}\nS: 250\n\
             C: DATA\nS: 354\nSubject: {target} {notify}\nC: .\nS: 250"
        );
        mx.talk(&talk).await;
        assert_eq!(rig.count(USER1).await, kept, "{target} {notify}");
    }
    assert_eq!(rig.jobs().await, 3);
}

#[tokio::test]
async fn redirect_vouches_only_for_the_real_author() {
    let rig = Rig::open().await;
    script(&rig, USER2, r#"redirect "x@far.test";"#).await;
    let from = format!("From: {USER1}");
    send(&mut client(&rig, Mx).await, USER1, &[USER2], &from, &["250"]).await;
    assert_eq!((rig.count(USER2).await, rig.jobs().await), (2, 0), "kept, with a notice");
    let mut author = user(&rig).await;
    send(&mut author, USER1, &[USER2], &from, &["250"]).await;
    let signed = rig.queued().await.remove(0);
    assert!(signed.prefix().contains("DKIM-Signature: d=example.test"));
    let forgery = r#"deleteheader "From"; addheader "From" "boss@example.test";
        redirect "x@far.test";"#;
    script(&rig, USER2, forgery).await;
    send(&mut author, USER1, &[USER2], &from, &["250"]).await;
    assert_eq!((rig.count(USER2).await, rig.jobs().await), (3, 1));
}

#[tokio::test]
async fn reject_is_a_reply_where_it_concerns_one_account() {
    let rig = Rig::open().await;
    script(&rig, USER1, r#"reject "go away";"#).await;
    let (from, header, no) = ("a@client.test", "Subject: x", "550 5.7.1 go away");
    let (mut mx, mut lmtp) = (client(&rig, Mx).await, client(&rig, Lmtp).await);
    send(&mut mx, from, &[USER1], header, &[no]).await;
    send(&mut lmtp, from, &[USER1, USER2], header, &[no, "250"]).await;
    send(&mut lmtp, from, &["both@example.test"], header, &["250"]).await;
    send(&mut mx, from, &[USER1, USER2], header, &["250"]).await;
    assert_eq!((rig.count(USER1).await, rig.count(USER2).await), (0, 3));
    assert_eq!(rig.jobs().await, 2);
    for job in rig.queued().await {
        assert_eq!(job.to(), [USER1], "no backscatter");
        assert!(job.hold.is_some());
    }
}

#[tokio::test]
async fn rejected_forward_returns_to_its_owner() {
    let rig = Rig::open().await;
    script(&rig, USER1, r#"redirect "user2@example.test";"#).await;
    script(&rig, USER2, r#"reject "go away";"#).await;
    client(&rig, Lmtp).await.message(USER1, "Subject: x", "250").await;
    let store = Arc::new(rig.twin.clone());
    let _runner = rig.start_queue_with(Some(ReturnPaths::new(store.clone(), store)));
    rig.wait_until_held(0).await;
    let inbox = rig.mail(USER1, "INBOX").await;
    assert_eq!((inbox.len(), rig.count(USER2).await), (2, 0));
    assert!(inbox.iter().any(|(_, text)| text.contains("go away")));
}

#[tokio::test]
async fn deferred_copy_runs_the_script_with_its_envelope() {
    let rig = Rig::open().await;
    let small = "small@example.test";
    let rules = r#"if envelope "to" "staff@example.test" { fileinto "Archive";
        redirect "user2@example.test"; }"#;
    script(&rig, small, rules).await;
    let header = format!("Subject: {}", "x".repeat(900));
    let mut mx = client(&rig, Mx).await;
    send(&mut mx, "a@client.test", &["staff@example.test"], &header, &["250"]).await;
    assert_eq!(rig.queued().await[0].to(), [small]);
    let unlimited = MetaCommand::SetQuota {
        address: Address::parse(small).unwrap(),
        storage_bytes: None,
        messages: None,
    };
    rig.twin.command(unlimited).await.unwrap();
    rig.run_queue().await;
    assert_eq!(rig.mail(small, "Archive").await.len(), 1);
    let redirected = rig.mail(USER2, "INBOX").await;
    assert!(redirected[0].0.starts_with("Return-Path: <a@client.test>"));
}

#[tokio::test]
async fn envelope_test_matches_every_recipient_of_the_account() {
    let rig = Rig::open().await;
    let rules = r#"if envelope "to" "sales@example.test" { fileinto "Archive"; }"#;
    script(&rig, USER1, rules).await;
    script(&rig, USER2, rules).await;
    let (mut mx, to) = (client(&rig, Mx).await, ["both@example.test", "sales@example.test"]);
    send(&mut mx, "a@client.test", &to, "Subject: x", &["250"]).await;
    assert_eq!(rig.mail(USER1, "Archive").await.len(), 1);
    assert_eq!((rig.count(USER1).await, rig.count(USER2).await), (0, 1));
}

#[tokio::test]
async fn success_dsn_runs_the_senders_script() {
    let rig = Rig::open().await;
    script(&rig, USER1, r#"fileinto "Archive";"#).await;
    let talk = format!(
        "C: MAIL FROM:<{USER1}>\nS: 250\nC: RCPT TO:<{USER2}> NOTIFY=SUCCESS\nS: 250\n\
         C: DATA\nS: 354\nSubject: x\nC: .\nS: 250"
    );
    user(&rig).await.talk(&talk).await;
    assert_eq!(rig.mail(USER1, "Archive").await.len(), 1);
}

#[tokio::test]
async fn accounts_that_all_forward_to_each_other_get_few_copies() {
    let rig = Rig::open().await;
    let third = "small@example.test";
    let unlimited = MetaCommand::SetQuota {
        address: Address::parse(third).unwrap(),
        storage_bytes: None,
        messages: None,
    };
    rig.twin.command(unlimited).await.unwrap();
    let users = [USER1, USER2, third];
    for user in users {
        let others = users.iter().filter(|other| **other != user);
        let rules: String = others.map(|to| format!("redirect \"{to}\";")).collect();
        script(&rig, user, &rules).await;
    }
    let mut mx = client(&rig, Mx).await;
    send(&mut mx, "a@client.test", &[USER1], "Subject: x", &["250"]).await;
    rig.run_queue().await;
    let mut counts = Vec::new();
    for user in users {
        counts.push(rig.count(user).await);
    }
    assert_eq!(counts, [0, 2, 2]);
}

#[tokio::test]
async fn script_sees_the_header_of_the_stored_copy() {
    let rig = Rig::open().await;
    let rules = r#"if allof (exists ["Return-Path", "Received", "Delivered-To"],
        envelope "to" "sales@example.test") { fileinto "Archive"; }"#;
    script(&rig, USER1, rules).await;
    let (mut mx, to) = (client(&rig, Mx).await, ["sales@example.test"]);
    send(&mut mx, "a@client.test", &to, "Subject: x", &["250"]).await;
    let prefix = &rig.mail(USER1, "Archive").await[0].0;
    assert!(prefix.starts_with("Return-Path: ") && prefix.contains("\nReceived: "));
    assert!(prefix.contains("Delivered-To"), "{prefix}");
}

#[tokio::test]
async fn disabled_member_forwards_no_second_copy_of_mail_for_the_alias() {
    const BOTH: &str = "both@example.test";
    for (disabled, to, target, queued) in [
        (&[USER1][..], &[BOTH][..], USER2, 0),
        (&[USER1], &[USER2, BOTH], USER2, 0),
        (&[USER1], &[BOTH, USER1], USER2, 1),
        (&[USER1], &[BOTH], "user2+old@example.test", 1),
        (&[USER1], &[BOTH], "small@example.test", 1),
        (&[USER1, USER2], &[BOTH], USER2, 1),
        (&[], &[BOTH], USER2, 1),
    ] {
        let rig = Rig::open().await;
        script(&rig, USER1, &format!("redirect \"{target}\";")).await;
        for user in disabled {
            let address = Address::parse(user).unwrap();
            rig.twin.command(MetaCommand::SetEnabled { address, enabled: false }).await.unwrap();
        }
        let mut mx = client(&rig, Mx).await;
        send(&mut mx, "a@client.test", to, "Subject: x", &["250"]).await;
        let found = (rig.count(USER1).await, rig.count(USER2).await, rig.jobs().await);
        assert_eq!(found, (0, 1, queued), "{disabled:?} {to:?} {target}");
    }
}
