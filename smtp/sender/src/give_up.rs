//! Lets an administrator remove jobs from the queue and bounce them.
//!
//! Each step is idempotent. First the job is put on hold, so that no runner claims it. Then its
//! recipients fail by the [rule of custody](crate::failure_rule), except that the administrator's
//! command deletes what the rule would hold. Finally the job is removed. If the process dies in
//! between, the job stays on hold and the command can be rerun.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_store_api::{
    MailQueue, StoreError,
    shard::{
        ClaimedDeliveryJob, DeliveryJobAction, DeliveryJobId, DeliveryJobInfo, DeliveryJobState,
        HoldReason, JobReportOutcome, QueuedMessageId, QueuedMessageInfo, QueuedRecipient,
    },
};
use mailrook_types::{ShardId, Timestamp};

use crate::{
    DeliveryDiagnostic, DsnGenerator, QueuedBodyReader,
    attempt_evaluation::{DsnAction, DsnRecipient, PendingDsn},
    failure_rule::{FailureAction, LastResort, dsn_address, failure_action},
    last_resort::FailedJob,
};

/// Maximum number of messages processed concurrently.
const CONCURRENT_MESSAGES_MAX: usize = 16;

/// Result of removing and bouncing jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GiveUpResult {
    /// Jobs removed from the queue.
    pub removed: u32,
    /// Number of removed jobs that were bounced, or returned to the account that forwarded them.
    /// The rest have a null or unauthenticated sender, or did not request failure DSNs.
    pub reported: u32,
    /// Number of jobs in flight, whose result is unknown. They are now on hold and are not retried
    /// automatically.
    pub under_way: u32,
}

/// Result of bouncing the jobs of one message.
#[derive(Default)]
struct MessageResult {
    /// Jobs that can be removed.
    ready: Vec<DeliveryJobId>,
    /// Number of jobs that their bounces have replaced.
    replaced: u32,
    under_way: u32,
    reported: u32,
}

/// Removes jobs from a shard, at most as many as fit in one change, and bounces them (RFC 3464). A
/// bounce covers the undelivered recipients for which failure DSNs are requested.
///
/// # Errors
/// Fails if part of the cluster was unreachable. Retry with the same jobs.
pub async fn give_up_jobs(
    queue: &Arc<dyn MailQueue>,
    reporter: &DsnGenerator,
    shard: ShardId,
    jobs: &[DeliveryJobId],
) -> Result<GiveUpResult, StoreError> {
    queue.change_jobs(shard, jobs.to_vec(), DeliveryJobAction::Hold).await?;
    let mut messages: BTreeMap<QueuedMessageId, Vec<DeliveryJobId>> = BTreeMap::new();
    for job in jobs {
        messages.entry(job.message).or_default().push(*job);
    }
    let dependencies = messages.into_iter().map(|(message, jobs)| async move {
        match queue.queued_message(shard, message).await? {
            Some(shown) => report(queue, reporter, shard, &shown, &jobs).await,
            // Another process removed the message first.
            None => Ok(MessageResult::default()),
        }
    });
    let dependencies: Vec<MessageResult> =
        stream::iter(dependencies).buffer_unordered(CONCURRENT_MESSAGES_MAX).try_collect().await?;
    let ready: Vec<DeliveryJobId> =
        dependencies.iter().flat_map(|part| part.ready.clone()).collect();
    let removed = match ready.is_empty() {
        true => 0,
        false => queue.change_jobs(shard, ready, DeliveryJobAction::Delete).await?,
    };
    Ok(GiveUpResult {
        removed: removed + dependencies.iter().map(|part| part.replaced).sum::<u32>(),
        reported: dependencies.iter().map(|part| part.reported).sum(),
        under_way: dependencies.iter().map(|part| part.under_way).sum(),
    })
}

/// Bounces a message's held jobs, or returns them to the account that forwarded them.
async fn report(
    queue: &Arc<dyn MailQueue>,
    reporter: &DsnGenerator,
    shard: ShardId,
    shown: &QueuedMessageInfo,
    jobs: &[DeliveryJobId],
) -> Result<MessageResult, StoreError> {
    let mut part = MessageResult::default();
    for listed in shown.jobs.iter().filter(|job| jobs.contains(&job.id)) {
        if listed.state != DeliveryJobState::Held {
            part.under_way += 1;
            continue;
        }
        let mut job = as_claimed(shown, listed);
        if listed.hold.as_ref().map(|hold| hold.reason) == Some(HoldReason::Rule) {
            // Quarantined content must not leave in a bounce, whatever RET asks (RFC 3461 §4.3).
            job.envelope.return_full = Some(false);
        }
        let body = QueuedBodyReader::new(Arc::clone(queue), shard, &job);
        let failed =
            FailedJob { queue: &**queue, generator: reporter, shard, job: &job, body: &body };
        let mut lines = failure_lines(reporter, listed);
        let last_resort = failed.last_resort().await?;
        let last_resort = failed.hand_over(last_resort, &lines).await?;
        if matches!(last_resort, LastResort::Owner(_)) {
            part.reported += 1;
            part.ready.push(job.id);
            continue;
        }
        lines.retain(|line| {
            failure_action(&job.envelope, &line.recipient, &last_resort) == FailureAction::Bounce
        });
        match dsn_address(&job.envelope) {
            Ok(to) if !lines.is_empty() => {
                let dsn = PendingDsn { to: to.clone(), recipients: lines };
                bounce(&failed, &dsn, &mut part).await?;
            }
            _ => part.ready.push(job.id),
        }
    }
    Ok(part)
}

/// Queues the bounce for a held job, and records the result in `part`.
async fn bounce(
    failed: &FailedJob<'_>,
    dsn: &PendingDsn,
    part: &mut MessageResult,
) -> Result<(), StoreError> {
    let (queue, shard, job) = (failed.queue, failed.shard, failed.job);
    let id = &job.envelope.log_id;
    let generated = failed.generator.generate(dsn, job, failed.body, Timestamp::now());
    let mail = generated.await.mail;
    let mail =
        mail.ok_or_else(|| StoreError::Internal(format!("cannot generate a bounce for {id}")))?;
    match queue.bounce_held_job(shard, job.id, mail).await? {
        JobReportOutcome::Applied => part.replaced += 1,
        // Another process removed the job first.
        JobReportOutcome::JobNotFound => return Ok(()),
        JobReportOutcome::ClaimLost | JobReportOutcome::BodyMissing => {
            part.under_way += 1;
            return Ok(());
        }
    }
    part.reported += 1;
    tracing::info!(id, to = %dsn.to, "removed from the queue by an administrator, bounce sent");
    Ok(())
}

/// Describes the failure of each of a job's recipients.
fn failure_lines(reporter: &DsnGenerator, job: &DeliveryJobInfo) -> Vec<DsnRecipient> {
    let line = |recipient: &QueuedRecipient| {
        let hostname = &reporter.hostname;
        let mut reason = format!("removed from the queue by an administrator of {hostname}");
        let last = recipient.last_diagnostic.as_ref();
        if let Some(last) = last.filter(|last| !last.is_empty()) {
            reason += &format!("; last error: {last}");
        }
        DsnRecipient {
            recipient: recipient.clone(),
            action: DsnAction::Failed,
            // RFC 3463 §3.1: no code more specific than X.0.0 applies.
            status: DeliveryDiagnostic::local("5.0.0", reason),
            tried_for: None,
        }
    };
    job.recipients.iter().map(line).collect()
}

/// Converts a job to the form that DSN generation expects.
fn as_claimed(shown: &QueuedMessageInfo, job: &DeliveryJobInfo) -> ClaimedDeliveryJob {
    ClaimedDeliveryJob {
        id: job.id,
        destination: job.destination.clone(),
        envelope: shown.envelope.clone(),
        hash: shown.hash,
        size: shown.size,
        recipients: Vec::new(),
        attempts: job.attempts,
        delay_dsn_sent: false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mailrook_store_api::{
        OutgoingMessage, PreparedMessage,
        shard::{
            HoldOwner, JobClaimRequest, JobHold, NewDeliveryJob, QueuedDsnNotify, QueuedEnvelope,
        },
    };
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::{ReversePath, StoreClientId};

    use super::*;
    use crate::testing::{domain, envelope, recipient};

    const SHARD: ShardId = ShardId(1);

    fn reporter() -> DsnGenerator {
        DsnGenerator {
            hostname: domain("mx.example.test"),
            lifetime: Duration::from_secs(3_600),
            signer: None,
            return_paths: None,
        }
    }

    async fn queue(
        twin: &MemoryCluster,
        envelope: QueuedEnvelope,
        to: Vec<QueuedRecipient>,
    ) -> DeliveryJobId {
        let job = NewDeliveryJob {
            destination: domain("remote.test"),
            recipients: to,
            due: None,
            hold: None,
        };
        let mail = OutgoingMessage {
            envelope,
            message: Arc::new(PreparedMessage::new(b"Subject: x\r\n\r\ntext\r\n").unwrap()),
            jobs: vec![job],
        };
        let queued = twin.enqueue(mail, None, None).await.unwrap();
        DeliveryJobId { message: queued.message.unwrap(), number: 0 }
    }

    async fn ask(twin: &MemoryCluster, jobs: &[DeliveryJobId]) -> Result<GiveUpResult, StoreError> {
        let queue: Arc<dyn MailQueue> = Arc::new(twin.clone());
        give_up_jobs(&queue, &reporter(), SHARD, jobs).await
    }

    /// Sender and text of the queued reports.
    async fn queued(twin: &MemoryCluster) -> Vec<(String, String)> {
        let store: &dyn MailQueue = twin;
        let mut all = Vec::new();
        for job in store.list_jobs(SHARD, None, None, 100).await.unwrap().0 {
            let shown = store.queued_message(SHARD, job.id.message).await.unwrap().unwrap();
            let reader =
                QueuedBodyReader::new(Arc::new(twin.clone()), SHARD, &as_claimed(&shown, &job));
            let text = String::from_utf8(reader.read_message(1 << 20).await.unwrap()).unwrap();
            all.push((job.recipients[0].address.to_string(), text));
        }
        all
    }

    #[tokio::test]
    async fn the_sender_hears_once_who_has_not_got_it_and_why() {
        let twin = MemoryCluster::new();
        let mut refused = recipient("late@remote.test");
        refused.last_diagnostic = Some("mx.remote.test said: 451 later".to_owned());
        let mut silent = recipient("silent@remote.test");
        silent.notify = Some(QueuedDsnNotify::default());
        let job = queue(&twin, envelope(), vec![refused, silent]).await;
        let given_up = GiveUpResult { removed: 1, reported: 1, under_way: 0 };
        assert_eq!(ask(&twin, &[job]).await.unwrap(), given_up);
        assert_eq!(ask(&twin, &[job]).await.unwrap(), GiveUpResult::default());
        let queued = queued(&twin).await;
        let [(to, text)] = queued.as_slice() else {
            panic!("{queued:?}");
        };
        assert_eq!(to, "sender@example.test");
        for part in [
            "Action: failed\r\nStatus: 5.0.0\r\n",
            "removed from the queue by an administrator of mx.example.test; last error: mx.remote.test said: 451 later",
            "Subject: x\r\n\r\ntext\r\n",
        ] {
            assert!(text.contains(part), "{part:?} is not in {text}");
        }
        assert!(!text.contains("silent@"));
    }

    #[tokio::test]
    async fn bounce_of_quarantined_mail_returns_only_the_header() {
        let twin = MemoryCluster::new();
        let job = queue(&twin, envelope(), vec![recipient("r@remote.test")]).await;
        let hold = JobHold {
            reason: HoldReason::Rule,
            owner: HoldOwner::Site,
            detail: String::new(),
            since: Timestamp::now(),
        };
        twin.hold_jobs(SHARD, vec![job], hold).await.unwrap();
        assert_eq!(ask(&twin, &[job]).await.unwrap().reported, 1);
        let (_, text) = &queued(&twin).await[0];
        assert!(text.contains("Subject: x\r\n"), "{text}");
        assert!(!text.contains("\r\ntext\r\n"), "{text}");
    }

    #[tokio::test]
    async fn nobody_is_told_of_a_report_and_what_is_under_way_stays() {
        let twin = MemoryCluster::new();
        let mut bounce = envelope();
        bounce.reverse_path = ReversePath::Null;
        let bounce = queue(&twin, bounce, vec![recipient("r@remote.test")]).await;
        let given_up = ask(&twin, &[bounce]).await.unwrap();
        assert_eq!((given_up.removed, given_up.reported), (1, 0));
        assert!(queued(&twin).await.is_empty());

        let sent = queue(&twin, envelope(), vec![recipient("r@remote.test")]).await;
        let claim = JobClaimRequest {
            runner: StoreClientId(7),
            lease_ms: 60_000,
            limit: 1,
            per_destination_max: 1,
        };
        let claimed = MailQueue::claim_jobs(&twin, SHARD, claim).await.unwrap();
        let given_up = ask(&twin, &[sent]).await.unwrap();
        assert_eq!((given_up.removed, given_up.under_way), (0, 1));
        // It was not sent after all, and is not tried again.
        let claim = claimed.claim.unwrap();
        MailQueue::release_claims(&twin, SHARD, vec![claim]).await.unwrap();
        assert_eq!(ask(&twin, &[sent]).await.unwrap().removed, 1);
    }
}
