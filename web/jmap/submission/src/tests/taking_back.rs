//! Held messages whose submission, or its cancellation, breaks off and is repeated.

use mailrook_store_api::shard::{DeliveryJobAction, JobClaimRequest};
use mailrook_types::StoreClientId;

use super::*;
use crate::{held::HeldSubmission, held_jobs::HeldJobs};

/// Message for a local and a remote recipient, of which the queue makes two.
struct Letter<'r> {
    rig: &'r Rig,
    create: Value,
    request: u64,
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
        let request = rig.next_request();
        let answer = rig.call_as(request, "EmailSubmission/set", create.clone()).await;
        let id = answer["created"]["s"]["id"].as_str().unwrap().to_owned();
        Letter { rig, create, request, id }
    }

    /// Returns the type of the error; null for none.
    async fn cancel(&self) -> Value {
        let update = json!({"update": {&*self.id: {"undoStatus": "canceled"}}});
        let mut answer = self.rig.call("EmailSubmission/set", update).await;
        let is_updated = answer["updated"].get(&self.id).is_some();
        let error = answer["notUpdated"][&self.id]["type"].take();
        assert_eq!(is_updated, error.is_null(), "{answer}");
        error
    }

    /// A try whose first write gets no answer.
    async fn cancel_and_break_off(&self) {
        self.rig.cluster.set_loses_replies(true);
        assert_eq!(self.cancel().await, "serverUnavailable");
        self.rig.cluster.set_loses_replies(false);
    }

    /// Sends the request of its creation again, and returns the response.
    async fn repeat(&self, rig: &JmapRig) -> Value {
        rig.call_as(self.request, "EmailSubmission/set", self.create.clone()).await
    }

    async fn record(&self) -> (Id, HeldSubmission) {
        let id = Id::parse(&self.id).unwrap();
        let records = self.rig.methods.held_submissions(self.rig.account);
        let held = records.get(&id).await.unwrap().unwrap();
        (id, held)
    }
}

/// Claims the jobs that are due, as a runner does, and returns their number.
async fn claim(rig: &Rig) -> usize {
    let request = JobClaimRequest {
        runner: StoreClientId(1),
        lease_ms: 1_500,
        limit: 10,
        per_destination_max: 10,
    };
    let shard = MailQueue::shards(&rig.cluster).await.unwrap()[0];
    let claimed = rig.cluster.claim_jobs(shard, request).await;
    claimed.unwrap().jobs.len()
}

/// Refuses all mail, as when a limit is used up.
struct UsedUpLimit;

impl Submitter for UsedUpLimit {
    fn submit(&self, _: DirectSubmission) -> BoxFuture<'_, Result<String, SubmissionRefusal>> {
        let refusal = SubmissionRefusal::Deferred("451 4.7.1 too much".to_owned());
        std::future::ready(Err(refusal)).boxed()
    }
}

/// Numbers of all jobs, and of the held ones.
pub(super) async fn queued(rig: &Rig) -> (u64, u64) {
    let queue: &dyn MailQueue = &rig.cluster;
    let summary = queue.summary(queue.shards().await.unwrap()[0]).await.unwrap();
    (summary.jobs, summary.held)
}

#[tokio::test]
async fn a_repeated_submission_is_taken_back_whole() {
    let rig = Rig::new().await;
    let letter = Letter::submit(&rig, "3600").await;
    let again = letter.repeat(&rig).await;
    assert_eq!(again["created"]["s"]["id"], letter.id);
    assert_eq!(queued(&rig).await, (2, 0));
    assert_eq!(letter.cancel().await, Value::Null);
    assert_eq!(queued(&rig).await, (0, 0));
}

#[tokio::test]
async fn a_submission_that_is_repeated_after_it_was_taken_back_does_not_succeed() {
    let rig = Rig::new().await;
    let letter = Letter::submit(&rig, "3600").await;
    assert_eq!(letter.cancel().await, Value::Null);
    let again = letter.repeat(&rig).await;
    assert_eq!(again["notCreated"]["s"]["type"], "forbiddenToSend");
    assert_eq!(queued(&rig).await, (0, 0));
}

#[tokio::test]
async fn a_refused_repetition_says_that_the_message_is_queued() {
    let rig = Rig::new().await;
    let letter = Letter::submit(&rig, "3600").await;
    let limited = rig.with_submitter(Arc::new(UsedUpLimit));
    let again = letter.repeat(&limited).await;
    let error = &again["notCreated"]["s"];
    assert_eq!(error["type"], "alreadyExists");
    assert_eq!(error["existingId"], letter.id);
    assert_eq!(queued(&rig).await, (2, 0));

    let other = limited.call("EmailSubmission/set", letter.create.clone()).await;
    assert_eq!(other["notCreated"]["s"]["type"], "rateLimit");
    assert_eq!(rig.get("EmailSubmission/get").await.len(), 1);
    assert_eq!(letter.cancel().await, Value::Null);
    assert_eq!(queued(&rig).await, (0, 0));
}

#[tokio::test]
async fn a_try_that_broke_off_goes_on_even_after_the_time_of_release() {
    let rig = Rig::new().await;
    let broken = Letter::submit(&rig, "60").await;
    broken.cancel_and_break_off().await;
    let late = Letter::submit(&rig, "60").await;
    rig.cluster.advance_log_time(Duration::from_secs(120));
    for _ in 0..2 {
        assert_eq!(broken.cancel().await, Value::Null);
        assert_eq!(late.cancel().await, "cannotUnsend");
    }
    assert_eq!(queued(&rig).await, (2, 0));
}

#[tokio::test]
async fn a_try_that_is_too_late_and_breaks_off_leaves_nothing_held() {
    let rig = Rig::new().await;
    let letter = Letter::submit(&rig, "60").await;
    rig.cluster.advance_log_time(Duration::from_secs(120));
    letter.cancel_and_break_off().await;
    assert_eq!(claim(&rig).await, 2);
}

#[tokio::test]
async fn if_one_recipient_has_got_the_message_all_get_it() {
    let rig = Rig::new().await;
    let letter = Letter::submit(&rig, "60").await;
    let (_, held) = letter.record().await;
    let jobs = HeldJobs::find(&rig.cluster, rig.account, &held.log_id).await;
    let (shard, jobs) = jobs.unwrap().by_shard.pop_first().unwrap();
    rig.cluster.advance_log_time(Duration::from_secs(120));
    // A job that is delivered is gone from the queue.
    let delivered = rig.cluster.change_jobs(shard, vec![jobs[0]], DeliveryJobAction::Delete);
    assert_eq!(delivered.await.unwrap(), 1);
    for _ in 0..2 {
        assert_eq!(letter.cancel().await, "cannotUnsend");
        assert_eq!(queued(&rig).await, (1, 0));
    }
}

#[tokio::test]
async fn of_two_tries_at_once_the_slower_has_the_same_result() {
    let rig = Rig::new().await;
    let letter = Letter::submit(&rig, "3600").await;
    let (id, before) = letter.record().await;
    assert_eq!(letter.cancel().await, Value::Null);
    let records = rig.methods.held_submissions(rig.account);
    assert!(records.take_back(&id, before).await.unwrap());
}

#[tokio::test]
async fn an_interrupted_undo_is_completed_without_its_client() {
    let rig = Rig::new().await;
    let interrupted = Letter::submit(&rig, "60").await;
    let other = Letter::submit(&rig, "60").await;
    interrupted.cancel_and_break_off().await;
    rig.cluster.advance_log_time(Duration::from_secs(120));
    assert_eq!(queued(&rig).await, (4, 2));
    let completed = complete_interrupted_undos(&rig.cluster, &rig.cluster);
    completed.await.unwrap();
    assert_eq!(interrupted.record().await.1.undo_status(), "canceled");
    assert!(!other.record().await.1.is_canceled);
    assert_eq!(queued(&rig).await, (2, 0));
    let table = mailrook_shared_state::table_ids::HELD_SUBMISSIONS;
    let notes = rig.cluster.scan(table, b"undoing/".to_vec(), 10).await;
    assert!(notes.unwrap().is_empty());
}
