//! Access to the queue of outgoing mail.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use mailrook_shard::{
    BodyChunk, BodySource, ClaimedJobBatch, Custody, DeduplicationKey, DeliveryJobAction,
    DeliveryJobId, DeliveryJobInfo, DeliveryJobReport, EnqueueAckConfirmation, EnqueueResult,
    JobClaimId, JobClaimRequest, JobEdit, JobEditOutcome, JobHold, JobReportOutcome, JobSelection,
    NewDeliveryJob, NewMessageBody, NewQueuedMessage, QueueAnswer, QueueCommand, QueueCommandCall,
    QueueQuery, QueueReply, QueueSummary, QueuedEnvelope, QueuedMessageId, QueuedMessageInfo,
    QueuedMessageOrigin, QueuedRecipient, TransportRequirements, UndeliverableCursor,
    UndeliverablePage, queue_command, queue_query,
};
use mailrook_types::{Address, BlobHash, Domain, ReversePath, ShardId, StoreClientId, Timestamp};

use crate::{PreparedMessage, QueueCalls, StoreError, StoreFuture, TransmissionBegin};

/// Maximum attempts to bounce a job, each of which uploads the body of the DSN.
const BOUNCE_ATTEMPTS_MAX: usize = 3;

/// Message to be queued.
#[derive(Clone, Debug)]
pub struct OutgoingMessage {
    /// Envelope data that is common to all recipients.
    pub envelope: QueuedEnvelope,
    /// Content of the message.
    pub message: Arc<PreparedMessage>,
    /// Recipients, grouped by destination.
    pub jobs: Vec<NewDeliveryJob>,
}

impl OutgoingMessage {
    /// Creates a delivery status notification to the sender of the message whose log ID is `of`.
    /// Its reverse-path is empty, so that its own failure causes no further notification
    /// (RFC 5321 §4.5.5).
    pub fn new_dsn(
        to: Address,
        message: Arc<PreparedMessage>,
        needs: TransportRequirements,
        of: &str,
        now: Timestamp,
        lifetime: Duration,
    ) -> OutgoingMessage {
        OutgoingMessage {
            envelope: QueuedEnvelope {
                reverse_path: ReversePath::Null,
                prefix: Vec::new(),
                envid: None,
                return_full: None,
                requirements: needs,
                account: None,
                origin: QueuedMessageOrigin::Dsn,
                log_id: format!("{of}-r"),
                received: now,
                expires: now.saturating_add(lifetime),
                custody: Custody::default(),
            },
            message,
            jobs: vec![NewDeliveryJob {
                destination: to.domain.clone(),
                recipients: vec![QueuedRecipient {
                    address: to,
                    original_recipient: None,
                    notify: None,
                    last_diagnostic: None,
                    target: None,
                }],
                due: None,
                hold: None,
            }],
        }
    }
}

/// One attempt by a client to transmit a message.
#[derive(Clone, Copy, Debug)]
pub struct Transmission {
    /// Deduplication key that identifies retransmissions of the same message.
    pub key: DeduplicationKey,
    /// Time at which the client started to transmit the message.
    pub begun: TransmissionBegin,
}

/// Result of queueing a message.
#[derive(Clone, Debug)]
pub struct EnqueueReceipt {
    /// Shard that queued the message.
    pub shard: ShardId,
    /// ID of the message. `None` if an earlier transmission with the same key had queued it for all
    /// its recipients.
    pub message: Option<QueuedMessageId>,
    /// Confirmations to [submit](MailQueue::confirm_enqueue_acks) once the sender has received the
    /// acknowledgement of the message.
    pub confirmations: Vec<EnqueueAckConfirmation>,
    /// Delivery jobs that were claimed for the calling queue runner, atomically with the enqueue.
    pub claimed: Option<ClaimedJobBatch>,
}

/// Result of a delivery job, with the status notification for its sender.
#[derive(Clone, Debug)]
pub struct JobReportWithDsn {
    /// Result of the delivery job. Its `dsn` field is `None` here, and is filled in from this
    /// struct's `dsn` when the command is built.
    pub report: DeliveryJobReport,
    /// Delivery status notification (DSN), queued atomically with the report and on the same shard.
    pub dsn: Option<OutgoingMessage>,
    /// Results of the message's other delivery jobs that the same DSN covers. All results are
    /// committed atomically.
    pub other_reports: Vec<DeliveryJobReport>,
}

/// Replicated queue of outgoing mail. Each shard has a part of it; a message stays in the shard
/// that queued it.
pub trait MailQueue: Send + Sync + 'static {
    /// Queues a message, which is committed when this returns. Until the acknowledgement is
    /// confirmed, a retransmission with the same key counts as a duplicate and is not queued. With
    /// `claim`, the message's jobs are claimed for a queue runner atomically.
    fn enqueue(
        &self,
        mail: OutgoingMessage,
        key: Option<DeduplicationKey>,
        claim: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt>;

    /// Queues a message that a client transmits. A duplicate is detected even if it arrives after
    /// the client has retransmitted the message and seen the acknowledgement.
    fn enqueue_transmission(
        &self,
        mail: OutgoingMessage,
        transmission: Transmission,
        claim: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt>;

    /// Records that the senders of these queued messages have received the acknowledgements.
    fn confirm_enqueue_acks(&self, confirmed: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()>;

    /// Lists the shards of the cluster.
    fn shards(&self) -> StoreFuture<'_, Vec<ShardId>>;

    /// Reports the results of jobs. They are committed when this returns.
    fn report_jobs(
        &self,
        shard: ShardId,
        reports: Vec<JobReportWithDsn>,
    ) -> StoreFuture<'_, Vec<JobReportOutcome>>;

    /// Reads `count` body chunks of a queued message, starting with chunk `first`, or fewer at the
    /// end of the body. Returns `None` if the message is no longer queued.
    fn read_body_chunks(
        &self,
        shard: ShardId,
        hash: BlobHash,
        first: u32,
        count: u32,
    ) -> StoreFuture<'_, Option<Vec<BodyChunk>>>;

    /// Sends a command to a shard's queue. The command must be idempotent. The methods below are
    /// wrappers around it.
    fn queue_command(&self, shard: ShardId, command: QueueCommand) -> StoreFuture<'_, QueueReply>;

    /// Sends a query to a shard's queue.
    fn queue_query(&self, shard: ShardId, query: QueueQuery) -> StoreFuture<'_, QueueAnswer>;

    /// True if this process has a replica of the shard, so that [`MailQueue::next_claim_time`] is a
    /// local read.
    fn has_replica(&self, _shard: ShardId) -> bool {
        false
    }

    /// Earliest time at which a shard has jobs to claim; in the past if some are already due. The
    /// result may be slightly stale: only the claim itself is authoritative.
    fn next_claim_time(&self, shard: ShardId) -> StoreFuture<'_, Option<Timestamp>> {
        Box::pin(self.read_queue(shard, queue_query::next_claim_time()))
    }

    /// Returns the counters of a shard's queue.
    fn summary(&self, shard: ShardId) -> StoreFuture<'_, QueueSummary> {
        Box::pin(self.read_queue(shard, queue_query::summary()))
    }

    /// Claims due jobs of a shard.
    fn claim_jobs(
        &self,
        shard: ShardId,
        claim: JobClaimRequest,
    ) -> StoreFuture<'_, ClaimedJobBatch> {
        Box::pin(self.write_queue(shard, queue_command::claim(claim)))
    }

    /// Extends the leases of claims. Returns the claims that were lost.
    fn renew_claims(
        &self,
        shard: ShardId,
        runner: StoreClientId,
        claims: Vec<JobClaimId>,
        lease_ms: u32,
    ) -> StoreFuture<'_, Vec<JobClaimId>> {
        Box::pin(self.write_queue(shard, queue_command::renew(runner, claims, lease_ms)))
    }

    /// Releases claims on delivery jobs, which become due again.
    fn release_claims(&self, shard: ShardId, claims: Vec<JobClaimId>) -> StoreFuture<'_, ()> {
        Box::pin(self.write_queue(shard, queue_command::release(claims)))
    }

    /// Lists jobs by ascending ID, and returns where the next page starts.
    fn list_jobs(
        &self,
        shard: ShardId,
        after: Option<DeliveryJobId>,
        destination: Option<Domain>,
        limit: u32,
    ) -> StoreFuture<'_, (Vec<DeliveryJobInfo>, Option<DeliveryJobId>)> {
        Box::pin(self.read_queue(shard, queue_query::list(after, destination, limit)))
    }

    /// Returns a queued message with its jobs.
    fn queued_message(
        &self,
        shard: ShardId,
        message: QueuedMessageId,
    ) -> StoreFuture<'_, Option<Box<QueuedMessageInfo>>> {
        Box::pin(self.read_queue(shard, queue_query::message(message)))
    }

    /// Returns the log IDs of queued messages.
    fn log_ids(
        &self,
        shard: ShardId,
        messages: Vec<QueuedMessageId>,
    ) -> StoreFuture<'_, Vec<Option<String>>> {
        Box::pin(self.read_queue(shard, queue_query::log_ids(messages)))
    }

    /// Finds messages by log ID, and returns where the next page starts.
    fn messages_by_log_id(
        &self,
        shard: ShardId,
        log_id: String,
        after: Option<QueuedMessageId>,
    ) -> StoreFuture<'_, (Vec<QueuedMessageId>, Option<QueuedMessageId>)> {
        Box::pin(self.read_queue(shard, queue_query::messages_by_log_id(log_id, after)))
    }

    /// Finds all messages with a log ID, in all shards.
    fn find_by_log_id<'a>(
        &'a self,
        log_id: &'a str,
    ) -> StoreFuture<'a, Vec<(ShardId, QueuedMessageId)>> {
        let in_shard = move |shard| async move {
            let (mut found, mut after) = (Vec::new(), None);
            loop {
                let (page, next) = self.messages_by_log_id(shard, log_id.to_owned(), after).await?;
                found.extend(page.into_iter().map(|message| (shard, message)));
                after = next;
                if after.is_none() {
                    return Ok::<_, StoreError>(found);
                }
            }
        };
        async move {
            let searches = self.shards().await?.into_iter().map(in_shard);
            Ok(futures::future::try_join_all(searches).await?.concat())
        }
        .boxed()
    }

    /// Applies an administrator's action to jobs. Returns the number of jobs that changed.
    fn change_jobs(
        &self,
        shard: ShardId,
        jobs: Vec<DeliveryJobId>,
        change: DeliveryJobAction,
    ) -> StoreFuture<'_, u32> {
        Box::pin(self.write_queue(shard, queue_command::change(jobs, change)))
    }

    /// Puts jobs on hold, and returns the number of jobs that changed.
    fn hold_jobs(
        &self,
        shard: ShardId,
        jobs: Vec<DeliveryJobId>,
        hold: JobHold,
    ) -> StoreFuture<'_, u32> {
        Box::pin(self.write_queue(shard, queue_command::hold(jobs, hold)))
    }

    /// Changes chosen recipients of jobs atomically.
    fn edit_jobs(
        &self,
        shard: ShardId,
        jobs: Vec<JobSelection>,
        edit: JobEdit,
    ) -> StoreFuture<'_, Vec<JobEditOutcome>> {
        Box::pin(self.write_queue(shard, queue_command::edit_jobs(jobs, Box::new(edit))))
    }

    /// Deletes those of the jobs that have been held as undeliverable since before `held_before`,
    /// and returns them.
    fn expire_jobs(
        &self,
        shard: ShardId,
        jobs: Vec<DeliveryJobId>,
        held_before: Timestamp,
    ) -> StoreFuture<'_, Vec<DeliveryJobId>> {
        Box::pin(self.write_queue(shard, queue_command::expire(jobs, held_before)))
    }

    /// Lists the jobs that are held as undeliverable, oldest hold first.
    fn undeliverable_jobs(
        &self,
        shard: ShardId,
        after: Option<UndeliverableCursor>,
        limit: u32,
    ) -> StoreFuture<'_, UndeliverablePage> {
        Box::pin(self.read_queue(shard, queue_query::undeliverable(after, limit)))
    }

    /// Atomically replaces a held job with its bounce, which keeps the original. Returns
    /// [`JobReportOutcome::ClaimLost`], and changes nothing, if the job is not held or is being
    /// attempted.
    fn bounce_held_job(
        &self,
        shard: ShardId,
        job: DeliveryJobId,
        dsn: OutgoingMessage,
    ) -> StoreFuture<'_, JobReportOutcome> {
        let report = JobReportWithDsn {
            report: DeliveryJobReport {
                job,
                claim: JobClaimId::ADMINISTRATOR,
                delivered: Vec::new(),
                failed: Vec::new(),
                deferred: Vec::new(),
                retry_at: dsn.envelope.received,
                delay_dsn_sent: false,
                dsn: None,
                destination_backoff_until: None,
                undeliverable: Vec::new(),
                returned: Vec::new(),
            },
            dsn: Some(dsn),
            other_reports: Vec::new(),
        };
        async move {
            for _ in 0..BOUNCE_ATTEMPTS_MAX {
                let outcomes = self.report_jobs(shard, vec![report.clone()]).await?;
                match JobReportWithDsn::combined_outcome(&outcomes) {
                    JobReportOutcome::BodyMissing => {}
                    outcome => return Ok(outcome),
                }
            }
            Err(StoreError::Unavailable(
                "the shard repeatedly reported the body of a bounce as missing".to_owned(),
            ))
        }
        .boxed()
    }

    /// Cancels jobs that have never been due, all or none. Returns false if none were cancelled.
    /// See [`QueueCommand::Recall`].
    fn recall_jobs(&self, shard: ShardId, jobs: Vec<DeliveryJobId>) -> StoreFuture<'_, bool> {
        Box::pin(self.write_queue(shard, queue_command::recall(jobs)))
    }
}

impl OutgoingMessage {
    /// Converts the message to its representation in a queue command, with its body at `source`.
    pub fn to_new_queued_message(&self, source: BodySource) -> NewQueuedMessage {
        NewQueuedMessage {
            envelope: self.envelope.clone(),
            // Queued mail is neither read nor searched.
            body: NewMessageBody {
                detail: Vec::new(),
                signature: Vec::new(),
                ..self.message.to_new_body(source)
            },
            jobs: self.jobs.clone(),
        }
    }
}

impl JobReportWithDsn {
    /// Creates the command that reports all delivery jobs together with their shared DSN, whose
    /// body is at `source`. Returns `None` if there is only one job or no DSN.
    pub fn to_joint_report(
        &self,
        source: &BodySource,
    ) -> Option<QueueCommandCall<Vec<JobReportOutcome>>> {
        let dsn = self.dsn.as_ref().filter(|_| !self.other_reports.is_empty())?;
        let own = std::iter::once(&self.report);
        Some(queue_command::report_jointly(
            own.chain(&self.other_reports).cloned().collect(),
            Box::new(dsn.to_new_queued_message(source.clone())),
        ))
    }

    /// Combines the outcomes of delivery jobs that were reported individually. The combined report
    /// is accepted if any individual report was.
    pub fn combined_outcome(outcomes: &[JobReportOutcome]) -> JobReportOutcome {
        let decisive = [JobReportOutcome::BodyMissing, JobReportOutcome::Applied];
        let found = decisive.into_iter().find(|one| outcomes.contains(one));
        found.or(outcomes.first().copied()).unwrap_or(JobReportOutcome::JobNotFound)
    }

    /// Converts the report to its representation in a queue command, with the body of its DSN at
    /// `source`.
    pub fn to_job_report(&self, source: Option<BodySource>) -> DeliveryJobReport {
        let dsn = self.dsn.as_ref().zip(source);
        DeliveryJobReport {
            dsn: dsn.map(|(dsn, source)| Box::new(dsn.to_new_queued_message(source))),
            ..self.report.clone()
        }
    }
}

impl EnqueueReceipt {
    /// Creates the enqueue receipt from the shard's reply.
    pub fn new(
        shard: ShardId,
        key: Option<DeduplicationKey>,
        enqueued: EnqueueResult,
    ) -> EnqueueReceipt {
        let ids = enqueued.transmission_ids.into_iter();
        let confirmation =
            |transmission_id| key.map(|key| EnqueueAckConfirmation { key, transmission_id });
        EnqueueReceipt {
            shard,
            message: enqueued.message,
            confirmations: ids.filter_map(confirmation).collect(),
            claimed: enqueued.claimed,
        }
    }
}
