//! Held messages whose submission, or its cancellation, breaks off and is repeated.

use mailrook_store_api::shard::DeliveryJobAction;

use super::*;
use crate::{held::HeldSubmissions, held_jobs::HeldJobs};

/// Message for a local and a remote recipient, of which the queue makes two.
struct Letter<'r> {
    rig: &'r Rig,
    create: Value,
    id: String,
}

impl Letter<'_> {
    async fn submit<'r>(rig: &'r Rig, hold_seconds: &str) -> Letter<'r> {
        let identity = rig.get("Identity/get").await[0]["id"].clone();
        let email = rig.draft("u@a.test", "u@a.test").await;
        let envelope = json!({
            "mailFrom": {"email": "u@a.test", "parameters": {"HOLDFOR": hold_seconds}},
            "rcptTo": [{"email": "u@a.test"}, {"email": "far@b.test"}],
        });
        let submission = json!({"identityId": identity, "emailId": email, "envelope": envelope});
        let create = json!({"create": {"s": submission}});
        let answer = rig.call("EmailSubmission/set", create.clone()).await;
        let id = answer[0][1]["created"]["s"]["id"]
            .as_str()
            .unwrap()
            .to_owned();
        Letter { rig, create, id }
    }

    /// Returns the type of the error; null for none.
    async fn cancel(&self) -> Value {
        let update = json!({"update": {&*self.id: {"undoStatus": "canceled"}}});
        let mut answer = self.rig.call("EmailSubmission/set", update).await;
        let is_updated = answer[0][1]["updated"].get(&self.id).is_some();
        let error = answer[0][1]["notUpdated"][&self.id]["type"].take();
        assert_eq!(is_updated, error.is_null(), "{answer}");
        error
    }

    /// A try whose first write gets no answer.
    async fn cancel_and_break_off(&self) {
        self.rig.cluster.set_loses_replies(true);
        assert_eq!(self.cancel().await, "serverUnavailable");
        self.rig.cluster.set_loses_replies(false);
    }

    async fn jobs(&self) -> HeldJobs<'_> {
        let Rig {
            cluster, account, ..
        } = self.rig;
        let records = HeldSubmissions {
            tables: cluster,
            queue: cluster,
            account: *account,
        };
        let held = records.get(&Id::parse(&self.id).unwrap()).await.unwrap();
        HeldJobs::find(cluster, *account, &held.unwrap().log_id)
            .await
            .unwrap()
    }
}

/// Numbers of all jobs, and of the held ones.
async fn queued(rig: &Rig) -> (u64, u64) {
    let queue: &dyn MailQueue = &rig.cluster;
    let summary = queue
        .summary(queue.shards().await.unwrap()[0])
        .await
        .unwrap();
    (summary.jobs, summary.held)
}

#[tokio::test]
async fn a_repeated_submission_is_taken_back_whole() {
    let rig = Rig::new().await;
    let letter = Letter::submit(&rig, "3600").await;
    rig.requests.set(rig.requests.get() - 1);
    let again = rig.call("EmailSubmission/set", letter.create.clone()).await;
    assert_eq!(again[0][1]["created"]["s"]["id"], letter.id);
    assert_eq!(queued(&rig).await, (2, 0));
    assert_eq!(letter.cancel().await, Value::Null);
    assert_eq!(queued(&rig).await, (0, 0));
}

#[tokio::test]
async fn a_try_that_broke_off_goes_on_even_after_the_time_of_release() {
    let rig = Rig::new().await;
    let broken = Letter::submit(&rig, "3").await;
    broken.cancel_and_break_off().await;
    let late = Letter::submit(&rig, "1").await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    for _ in 0..2 {
        assert_eq!(broken.cancel().await, Value::Null);
        assert_eq!(late.cancel().await, "cannotUnsend");
    }
    assert_eq!(queued(&rig).await, (2, 0));
}

#[tokio::test]
async fn if_one_recipient_has_got_the_message_meanwhile_all_get_it() {
    let rig = Rig::new().await;
    let letter = Letter::submit(&rig, "3600").await;
    letter.cancel_and_break_off().await;
    let jobs = letter.jobs().await;
    jobs.change(DeliveryJobAction::Hold).await.unwrap();
    // A job that is delivered is gone from the queue.
    let (shard, _, first) = &jobs.messages[0];
    let queue: &dyn MailQueue = &rig.cluster;
    let delivered = queue.change_jobs(*shard, first.clone(), DeliveryJobAction::Delete);
    assert_eq!(delivered.await.unwrap(), 1);
    for _ in 0..2 {
        assert_eq!(letter.cancel().await, "cannotUnsend");
        assert_eq!(queued(&rig).await, (1, 0));
    }
}
