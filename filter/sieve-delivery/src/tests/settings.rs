//! The vacation and forwarding settings together with the user's script.

use mailrook_store_api::shard::{DeliveryOutcome, Vacation};

use super::rig::{A, Mail, Rig, SENDER, mail};

const TARGET: &str = "x@remote.test";

/// Account `A` with a script, a vacation reply, and forwarding to [`TARGET`].
async fn away(script: &str, keep_copy: bool) -> Rig {
    let rig = Rig::new().await;
    rig.forward(&[TARGET], keep_copy).await;
    let vacation = Vacation { is_enabled: true, ..Vacation::default() };
    let saved = rig.store.set_vacation(rig.id(A).await, vacation, None);
    saved.await.unwrap();
    rig.script(A, script).await;
    rig
}

#[tokio::test]
async fn discarded_or_rejected_mail_is_neither_answered_nor_forwarded() {
    for (script, sent) in [
        ("discard; stop;", &[][..]),
        // The account's own copy is held, because the sender gets no notice.
        (r#"reject "no";"#, &[A]),
        // The script's own actions stand, even where they repeat those of the settings.
        (r#"redirect "x@remote.test"; discard;"#, &[TARGET]),
        (r#"vacation "unread"; discard;"#, &[SENDER]),
    ] {
        for keep_copy in [true, false] {
            let rig = away(script, keep_copy).await;
            rig.deliver(&rig.node(), &mail(1)).await;
            assert_eq!(rig.queued().await, sent, "{script}");
            assert_eq!(rig.count(A, "INBOX").await, 0, "{script}");
        }
    }
}

#[tokio::test]
async fn forwarding_does_not_prevent_a_reject_in_the_session() {
    let rig = away(r#"reject "no";"#, true).await;
    let in_dialogue = Mail { may_reject: true, ..mail(1) };
    let outcome = rig.deliver(&rig.node(), &in_dialogue).await;
    assert!(matches!(outcome, DeliveryOutcome::Refused(_)));
    assert_eq!(rig.queued().await.len(), 0);
}

#[tokio::test]
async fn all_other_mail_is_answered_once_and_forwarded() {
    // The numbers count INBOX with and without a kept copy.
    for (script, counts) in [
        ("stop;", [1, 0]),
        ("keep; discard;", [1, 1]),
        (r#"fileinto "Trash"; discard; stop;"#, [0, 0]),
        (r#"vacation "second";"#, [1, 0]),
        (r#"discard; include "missing";"#, [2, 2]),
    ] {
        for (keep_copy, count) in [true, false].into_iter().zip(counts) {
            let rig = away(script, keep_copy).await;
            rig.deliver(&rig.node(), &mail(1)).await;
            assert_eq!(rig.queued().await, [SENDER, TARGET], "{script}");
            assert_eq!(rig.count(A, "INBOX").await, count, "{script}");
        }
    }
}

#[tokio::test]
async fn mail_filed_into_junk_gets_no_vacation_reply() {
    for (script, replies) in [
        (r#"fileinto "Junk";"#, 0),
        (r#"vacation "away"; fileinto :create "Junk/Tagged";"#, 0),
        (r#"fileinto :specialuse "\\Junk" "Spam";"#, 0),
        (r#"fileinto "Archive";"#, 1),
    ] {
        let rig = away(script, true).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued_for(SENDER).await.len(), replies, "{script}");
    }
}
