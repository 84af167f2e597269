//! A slow attempt of a submission, and its retry, which is refused.

use std::sync::Mutex;

use super::*;

/// Answers with a refusal, and keeps the submission so that a test can let it go on later.
struct StalledSubmitter {
    refusal: SubmissionRefusal,
    kept: Mutex<Option<DirectSubmission>>,
}

impl Submitter for StalledSubmitter {
    fn submit(
        &self,
        submission: DirectSubmission,
    ) -> BoxFuture<'_, Result<String, SubmissionRefusal>> {
        *self.kept.lock().unwrap() = Some(submission);
        std::future::ready(Err(self.refusal.clone())).boxed()
    }
}

/// Sends the same request each time. Returns the type of the error, and the submission that was not completed.
async fn attempt(rig: &Rig, set: &Value, refusal: SubmissionRefusal) -> (Value, DirectSubmission) {
    let submitter = Arc::new(StalledSubmitter { refusal, kept: Mutex::default() });
    let node = rig.with_submitter(submitter.clone());
    let mut answer = node.call_as(100, "EmailSubmission/set", set.clone()).await;
    let kept = submitter.kept.lock().unwrap().take().unwrap();
    (answer["notCreated"]["s"]["type"].take(), kept)
}

/// Arguments of a submission to the user, and its first attempt, which has not reached the fence.
async fn stalled_submission(rig: &Rig) -> (Value, DirectSubmission) {
    let identity = rig.get("Identity/get").await[0]["id"].clone();
    let email = rig.draft("u@a.test", "u@a.test").await;
    let set = json!({"create": {"s": {"identityId": identity, "emailId": email}}});
    let timeout = SubmissionRefusal::Unavailable("timeout".to_owned());
    let (error, stalled) = attempt(rig, &set, timeout).await;
    assert_eq!(error, "serverUnavailable");
    (set, stalled)
}

fn deferral() -> SubmissionRefusal {
    SubmissionRefusal::Deferred("451 4.7.1 try again later".to_owned())
}

#[tokio::test]
async fn a_stalled_attempt_sends_nothing_after_its_retry_was_refused() {
    let rig = Rig::new().await;
    let (set, stalled) = stalled_submission(&rig).await;
    let before = rig.messages().await;
    assert_eq!(attempt(&rig, &set, deferral()).await.0, "rateLimit");
    let result = rig.methods.submitter.submit(stalled).await;
    assert!(matches!(result, Err(SubmissionRefusal::Deferred(_))), "{result:?}");
    assert_eq!(rig.messages().await, before);
}

#[tokio::test]
async fn a_retry_is_not_refused_while_another_attempt_may_have_sent_the_message() {
    let rig = Rig::new().await;
    let (set, stalled) = stalled_submission(&rig).await;
    let before = rig.messages().await;
    rig.methods.submitter.submit(stalled).await.unwrap();
    assert_eq!(attempt(&rig, &set, deferral()).await.0, "serverUnavailable");

    let answer = rig.call_as(100, "EmailSubmission/set", set.clone()).await;
    assert!(answer["created"]["s"].is_object(), "{answer}");
    assert_eq!(attempt(&rig, &set, deferral()).await.0, "alreadyExists");
    assert_eq!(rig.messages().await, before + 1);
}
