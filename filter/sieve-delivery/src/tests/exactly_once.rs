//! Retries repeat no action and lose none.

use std::time::Duration;

use futures::future::join_all;
use mailrook_store_api::{
    AccountDirectory,
    meta::MetaCommand,
    shard::{CommandRefusal, DeliveryOutcome},
};

use super::rig::{A, B, Mail, Rig, SENDER, address, mail};

const EVERYTHING: &str = r#"
    if duplicate { fileinto :create "Duplicates"; stop; }
    fileinto :create "Filed";
    redirect "forward@remote.test";
    notify "mailto:phone@remote.test";
    vacation "away";
"#;

const SENT_ONCE: [&str; 3] = ["forward@remote.test", "phone@remote.test", SENDER];

/// A front end has one step with an effect: its command. It can fail before that, or miss the reply.
#[tokio::test]
async fn retry_at_another_node_completes_a_failed_attempt_once() {
    for (is_warm, changes_script) in [(false, false), (true, false), (true, true)] {
        let rig = Rig::new().await;
        let first = rig.node();
        for user in [A, B] {
            rig.script(user, EVERYTHING).await;
        }
        let both = |number| Mail { to: vec![A, B], ..mail(number) };
        if is_warm {
            // A rejection of the assumptions would be lost too, so load the scripts first.
            let mut bounce = both(0);
            bounce.provenance.is_junk = true;
            rig.deliver(&first, &bounce).await;
        }
        rig.cluster.set_loses_replies(true);
        let lost = rig.try_deliver(&first, &both(1)).await.unwrap();
        assert!(lost.iter().all(Result::is_err));
        rig.cluster.set_loses_replies(false);
        assert_eq!(rig.queued().await.len(), if is_warm { 6 } else { 0 });
        if changes_script {
            let other = r#"keep; redirect "other@remote.test"; vacation "different";"#;
            rig.script(A, other).await;
            let off = rig.store.activate(rig.id(B).await, None, None);
            off.await.unwrap();
            rig.cluster.advance_log_time(Duration::from_secs(86_400));
        }
        for node in [&rig.node(), &first] {
            let outcomes = rig.try_deliver(node, &both(1)).await.unwrap();
            assert!(outcomes.iter().all(Result::is_ok));
        }
        for user in [A, B] {
            assert_eq!(rig.count(user, "Filed").await, 1 + u64::from(is_warm));
            assert_eq!(rig.count(user, "Duplicates").await, 0);
            assert_eq!(rig.count(user, "INBOX").await, 0);
        }
        assert_eq!(rig.queued().await, SENT_ONCE.map(|to| [to, to]).concat());
    }
}

#[tokio::test]
async fn script_added_between_attempts_does_not_run() {
    let rig = Rig::new().await;
    rig.deliver(&rig.node(), &mail(1)).await;
    rig.script(A, EVERYTHING).await;
    let retry = rig.deliver(&rig.node(), &mail(1)).await;
    assert!(matches!(retry, DeliveryOutcome::Duplicate(_)));
    assert_eq!(rig.queued().await.len(), 0);
}

#[tokio::test]
async fn same_bytes_after_a_confirmation_are_forwarded_again() {
    let rig = Rig::new().await;
    let node = rig.node();
    rig.script(A, r#"redirect "forward@remote.test"; vacation "away";"#).await;
    for _ in 0..2 {
        let outcome = rig.deliver(&node, &mail(1)).await;
        rig.confirm(&mail(1), &outcome).await;
    }
    let forward = "forward@remote.test";
    assert_eq!(rig.queued().await, [forward, forward, SENDER]);
    assert_eq!(rig.count(A, "INBOX").await, 0);
}

#[tokio::test]
async fn retry_is_recognised_after_the_script_created_the_subaddress_mailbox() {
    let rig = Rig::new().await;
    rig.script(A, r#"fileinto :create "Shops";"#).await;
    let to_shops = Mail { mailbox: Some("shops"), ..mail(1) };
    for _ in 0..2 {
        rig.deliver(&rig.node(), &to_shops).await;
    }
    assert_eq!(rig.count(A, "Shops").await, 1);
}

#[tokio::test]
async fn failed_delivery_is_not_seen_and_sends_nothing() {
    let rig = Rig::new().await;
    let node = rig.node();
    rig.script(A, EVERYTHING).await;
    let quota =
        |bytes| MetaCommand::SetQuota { address: address(A), storage_bytes: bytes, messages: None };
    rig.cluster.command(quota(Some(10))).await.unwrap();
    let full = DeliveryOutcome::Refused(CommandRefusal::OverQuota);
    assert_eq!(rig.deliver(&node, &mail(1)).await, full);
    assert_eq!(rig.queued().await.len(), 0);
    rig.cluster.command(quota(None)).await.unwrap();
    rig.deliver(&node, &mail(1)).await;
    assert_eq!(rig.count(A, "Filed").await, 1);
    assert_eq!(rig.queued().await, SENT_ONCE);
}

#[tokio::test]
async fn duplicate_and_vacation_records_are_cluster_wide_and_expire() {
    let rig = Rig::new().await;
    let script = r#"if duplicate :header "subject" { fileinto "Trash"; } vacation "away";"#;
    rig.script(A, script).await;
    let nodes = [rig.node(), rig.node(), rig.node()];
    let mails = [mail(1), mail(2), mail(3)];
    let deliveries = nodes.iter().zip(&mails);
    join_all(deliveries.map(|(node, mail)| rig.deliver(node, mail))).await;
    assert_eq!(rig.count(A, "Trash").await, 2);
    assert_eq!(rig.queued().await, [SENDER]);
    (rig.cluster).advance_log_time(Duration::from_secs(8 * 86_400));
    rig.deliver(&nodes[0], &mail(4)).await;
    assert_eq!(rig.count(A, "INBOX").await, 2);
    assert_eq!(rig.queued().await, [SENDER, SENDER]);
}

#[test]
fn stored_duplicate_ids_keep_their_derivation() {
    let id = crate::evaluation::duplicate_id(&mailrook_sieve::DuplicateId {
        handle: "a".to_owned(),
        id: "<1@remote.test>".to_owned(),
    });
    let stored = "873ae1ba5ea28060119f56fbfae0863afee435581efd1c6d08db3a5694765cf1";
    assert_eq!(blake3::Hash::from(id.0).to_string(), stored);
}
