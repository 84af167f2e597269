//! Messages of users who are logged in elsewhere.

use std::time::Duration;

use bytes::Bytes;
use mailrook_store_api::{AccountDirectory, shard::DeduplicationKey};
use mailrook_types::{Address, ReversePath, Timestamp};

use super::{
    outgoing::{OTHER, USER},
    rig::Rig,
};
use crate::{DirectSubmission, SubmissionRefusal};

pub(super) async fn submission(rig: &Rig, to: &[&str]) -> DirectSubmission {
    let address = |text: &str| Address::parse(text).unwrap();
    let account = rig.twin.login_account(USER).await.unwrap().unwrap();
    DirectSubmission {
        user: account,
        sender: (ReversePath::Address(address(USER)), Vec::new()),
        recipients: to.iter().map(|to| (address(to), Vec::new())).collect(),
        message: Bytes::from(format!(
            "From: {USER}\r\nBcc: secret@one.test\r\nSubject: x\r\n\r\n.text\r\n"
        )),
        key: DeduplicationKey([1; 32]),
        release_at: None,
        fence: None,
    }
}

#[tokio::test]
async fn a_submission_is_sent_once() {
    let rig = Rig::open().await;
    let mut submission = submission(&rig, &[OTHER, "a@one.test"]).await;
    for _ in 0..2 {
        let id = rig.front.submit(submission.clone()).await.unwrap();
        assert_eq!(id, DirectSubmission::log_id(&submission.key));
    }
    let mail = rig.mail(OTHER, "INBOX").await;
    assert_eq!((mail.len(), rig.queued().await.len()), (1, 1));
    let text = &mail[0].1;
    assert!(text.ends_with("\r\n\r\n.text\r\n") && !text.contains("secret"), "{text}");
    // The same message under another key is another submission.
    submission.key = DeduplicationKey([2; 32]);
    rig.front.submit(submission).await.unwrap();
    assert_eq!(rig.mail(OTHER, "INBOX").await.len(), 2);
}

#[tokio::test]
async fn refusals_say_what_is_wrong() {
    let rig = Rig::open().await;
    let good = submission(&rig, &[OTHER]).await;
    let mut forged = good.clone();
    forged.sender.0 = ReversePath::Address(Address::parse(OTHER).unwrap());
    let answer = rig.front.submit(forged).await;
    assert!(matches!(answer, Err(SubmissionRefusal::Sender(_))), "{answer:?}");

    let unknown = submission(&rig, &[OTHER, "nobody@example.test"]).await;
    let answer = rig.front.submit(unknown).await;
    assert!(matches!(answer, Err(SubmissionRefusal::Recipients(to, _)) if to.len() == 1));

    let mut author = good;
    author.message = Bytes::from(format!("From: {OTHER}\r\n\r\ntext\r\n"));
    let answer = rig.front.submit(author).await;
    assert!(matches!(answer, Err(SubmissionRefusal::Message(_))), "{answer:?}");
    assert!(rig.mail(OTHER, "INBOX").await.is_empty());
}

#[tokio::test]
async fn a_held_message_waits_in_the_queue() {
    let rig = Rig::open().await;
    let mut held = submission(&rig, &[OTHER, "a@one.test"]).await;
    held.release_at = Some(Timestamp::now().saturating_add(Duration::from_secs(600)));
    rig.front.submit(held.clone()).await.unwrap();
    rig.front.submit(held).await.unwrap();
    assert!(rig.mail(OTHER, "INBOX").await.is_empty());
    assert_eq!(rig.queued().await.len(), 2);
}

#[tokio::test]
async fn no_colleague_gets_a_submission_that_the_queue_refuses() {
    let rig = Rig::open().await;
    let submission = submission(&rig, &[OTHER, "a@one.test"]).await;
    rig.abroad.set_loses_replies(true);
    rig.front.submit(submission.clone()).await.unwrap_err();
    rig.abroad.set_loses_replies(false);
    assert_eq!(rig.count(OTHER).await, 0);
    rig.front.submit(submission).await.unwrap();
    assert_eq!((rig.count(OTHER).await, rig.jobs().await), (1, 1));
}

#[tokio::test]
async fn binary_part_of_a_submission_keeps_its_bytes() {
    let rig = Rig::open().await;
    let mut submission = submission(&rig, &[OTHER]).await;
    submission.message = Bytes::from(format!(
        "From: {USER}\r\nContent-Type: image/png\r\nContent-Transfer-Encoding: binary\r\n\r\n\
         PNG\r\n\x1a\n"
    ));
    rig.front.submit(submission).await.unwrap();
    let mail = rig.mail(OTHER, "INBOX").await;
    assert!(mail[0].1.ends_with("\r\n\r\nUE5HDQoaCg==\r\n"));
}
