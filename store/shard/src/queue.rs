//! Commands and queries of the queue of outgoing mail.
//!
//! A message is queued in one shard, with one *job* for each destination. A *runner*, the part of a
//! front end that sends mail, claims jobs under a lease, sends them, and reports the results. The
//! claim ID is a fencing token: a report under an expired claim changes nothing, except that
//! successful deliveries are always recorded.
//!
//! A claim whose lease has expired keeps its jobs for a short delay. Log time may have jumped over
//! the lease while there was no leader, and a runner that is alive renews within the delay.
//!
//! All commands but [`EnqueueCommand`] are idempotent and need no operation ID. If the reply to a
//! claim is lost, nobody renews the claim, and its jobs are released when the lease expires.
//!
//! After a failure to connect, the runner sets a backoff time for the destination, which applies to
//! all of its jobs ([`DeliveryJobReport::destination_backoff_until`]). Claims go round-robin across
//! destinations, so that a destination with many jobs does not delay the others.

use mailrook_types::{
    AccountId, Address, BlobHash, Domain, OperationId, ReversePath, StoreClientId, Timestamp,
};
pub use mailrook_types::{DeliveryJobId, QueuedMessageId};
use serde::{Deserialize, Serialize};

use crate::{
    Custody, DeduplicationKey, JobEdit, JobEditOutcome, JobHold, JobSelection, LocalTarget,
    MessageProvenance, NewMessageBody, UndeliverableCursor, UndeliverablePage,
    transmissions::TRANSMISSIONS_TABLE,
};

/// Returns the table slot that stores the transmissions for a deduplication key. The shard that
/// owns this slot queues the message.
pub fn deduplication_slot(key: &DeduplicationKey) -> u16 {
    crate::slot_of_table_key(TRANSMISSIONS_TABLE, &key.0)
}

/// Command to a shard's queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueCommand {
    /// Queues a message. Answered by [`QueueReply::Enqueued`].
    Enqueue(Box<EnqueueCommand>),
    /// Claims due jobs for a runner. Answered by [`QueueReply::Claimed`].
    Claim(JobClaimRequest),
    /// Extends the leases of claims. Answered by [`QueueReply::Renewed`].
    Renew {
        /// Queue runner that holds the claims.
        runner: StoreClientId,
        /// Claims to renew, at most [`CLAIMS_MAX`](crate::limits::CLAIMS_MAX).
        claims: Vec<JobClaimId>,
        /// Duration of the new lease, from now on.
        lease_ms: u32,
    },
    /// Reports the results of jobs, each independently. Answered by [`QueueReply::Reported`].
    Report(Vec<DeliveryJobReport>),
    /// Releases the claims of a queue runner that is stopping, so that their jobs become due again.
    /// Always succeeds.
    Release(Vec<JobClaimId>),
    /// Records that the senders of messages have seen the acknowledgements, like
    /// [`ShardCommand::Confirm`](crate::ShardCommand::Confirm). Answered by
    /// [`QueueReply::ConfirmationsNotHere`] if some slots are on other shards.
    Confirm(Vec<EnqueueAckConfirmation>),
    /// Applies an administrator's action to jobs. Jobs that do not exist are ignored. Answered by
    /// [`QueueReply::Changed`].
    Change {
        /// Jobs to change, at most [`JOBS_CHANGED_MAX`](crate::limits::JOBS_CHANGED_MAX).
        jobs: Vec<DeliveryJobId>,
        /// Action to apply.
        change: DeliveryJobAction,
    },
    /// Reports the results of several jobs of one message, with a common DSN. The DSN is queued
    /// atomically if at least one report is applied, so that a retry does not queue it again.
    /// Answered by [`QueueReply::Reported`].
    ReportJointly {
        /// Results of the delivery jobs, without DSNs of their own.
        reports: Vec<DeliveryJobReport>,
        /// Status notification to the sender.
        dsn: Box<NewQueuedMessage>,
    },
    /// Queues a message that a client transmits. Unlike with [`QueueCommand::Enqueue`], a duplicate
    /// is detected even if it arrives after the client has retransmitted the message and seen the
    /// acknowledgement.
    EnqueueTransmission {
        /// Enqueue command for the message, which must have a deduplication key.
        enqueue: Box<EnqueueCommand>,
        /// Log time at which the transmission began, as in
        /// [`ShardCommand::DeliverTransmission`](crate::ShardCommand::DeliverTransmission).
        begun: Option<Timestamp>,
    },
    /// Cancels delivery (undo send) by holding and postponing jobs that have never been due.
    /// Changes nothing if any of the jobs no longer exists or has been due. At most
    /// [`JOBS_CHANGED_MAX`](crate::limits::JOBS_CHANGED_MAX) jobs. Answered by
    /// [`QueueReply::Recalled`].
    Recall(Vec<DeliveryJobId>),
    /// Puts jobs on hold, with an owner and a reason. A job that is already held keeps its hold,
    /// unless the new one [replaces](JobHold::replaces) it. Answered by [`QueueReply::Changed`].
    Hold {
        /// Jobs to hold, at most [`JOBS_CHANGED_MAX`](crate::limits::JOBS_CHANGED_MAX).
        jobs: Vec<DeliveryJobId>,
        /// The hold.
        hold: JobHold,
    },
    /// Deletes those of the jobs that are still held as undeliverable. Answered by
    /// [`QueueReply::Expired`].
    Expire {
        /// Jobs to delete, at most [`JOBS_CHANGED_MAX`](crate::limits::JOBS_CHANGED_MAX).
        jobs: Vec<DeliveryJobId>,
        /// Jobs whose hold began at or after this time stay.
        held_before: Timestamp,
    },
    /// Changes chosen recipients of jobs, and no others. Answered by [`QueueReply::Edited`].
    Edit {
        /// Recipients of at most [`JOBS_CHANGED_MAX`](crate::limits::JOBS_CHANGED_MAX) jobs.
        jobs: Vec<JobSelection>,
        /// The change.
        edit: Box<JobEdit>,
    },
}

/// ID of a claim in its shard, and fencing token of its jobs. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JobClaimId(pub u64);

impl JobClaimId {
    /// Claim under which an administrator bounces a job that is held and not being attempted. The
    /// report returns all remaining recipients, whatever it lists.
    pub const ADMINISTRATOR: JobClaimId = JobClaimId(u64::MAX);
}

/// Queues a message exactly once: a retry of the command returns the first reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnqueueCommand {
    /// ID of the operation, from an operation sequence of the cluster-wide tables.
    pub op: OperationId,
    /// The message.
    pub message: NewQueuedMessage,
    /// Key by which a repeated transmission is recognised; `None` for locally generated mail. It is
    /// stored for each recipient in the table slot of the key, and moves with the slot. If the slot
    /// is on another shard, the command is refused
    /// ([`CommandRefusal::SlotNotHere`](crate::CommandRefusal::SlotNotHere)).
    pub key: Option<DeduplicationKey>,
    /// Random ID that distinguishes transmissions with the same deduplication key.
    pub transmission_id: u128,
    /// Claims the due jobs of the message in the same step, except those of destinations that are
    /// in backoff or have too many claimed jobs. A retry of the command does not return the claimed
    /// jobs again.
    pub claim: Option<JobClaimRequest>,
}

/// Message to be queued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewQueuedMessage {
    /// Envelope data that is common to all recipients.
    pub envelope: QueuedEnvelope,
    /// Body of the message. Envelope, structure and signature are empty, as queued mail is neither
    /// read nor searched.
    pub body: NewMessageBody,
    /// Recipients by destination: at most
    /// [`JOBS_PER_MESSAGE_MAX`](crate::limits::JOBS_PER_MESSAGE_MAX) jobs with
    /// [`RECIPIENTS_PER_JOB_MAX`](crate::limits::RECIPIENTS_PER_JOB_MAX) recipients each.
    pub jobs: Vec<NewDeliveryJob>,
}

/// Data of a queued message apart from its body and recipients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedEnvelope {
    /// Envelope sender, to which bounces are sent.
    pub reverse_path: ReversePath,
    /// Header fields that precede the body, such as Received.
    pub prefix: Vec<u8>,
    /// Decoded ENVID (RFC 3461 §4.4).
    pub envid: Option<String>,
    /// True if a DSN returns the whole message (RET, RFC 3461 §4.3); `None` if the sender gave no
    /// RET parameter.
    pub return_full: Option<bool>,
    /// SMTP extensions that every hop must support.
    pub requirements: TransportRequirements,
    /// Local account that submitted the message.
    pub account: Option<AccountId>,
    /// Origin of the message.
    pub origin: QueuedMessageOrigin,
    /// ID of the message in the mail log.
    pub log_id: String,
    /// Time of receipt.
    pub received: Timestamp,
    /// Time at which the message expires and delivery attempts stop.
    pub expires: Timestamp,
    /// Facts that decide what happens if the message cannot be delivered.
    pub custody: Custody,
}

/// SMTP extensions that a message requires of every hop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransportRequirements {
    /// 8-bit text (8BITMIME, RFC 6152).
    pub eight_bit: bool,
    /// Internationalized addresses or header fields (SMTPUTF8, RFC 6531).
    pub smtputf8: bool,
    /// TLS with a verified server on every hop (REQUIRETLS, RFC 8689).
    pub require_tls: bool,
}

/// Origin of a queued message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueuedMessageOrigin {
    /// Submitted by a user.
    Submission,
    /// Received for a local account whose shard could not be reached. The account may already have
    /// the message, under this deduplication key.
    Inbound(DeduplicationKey),
    /// Forwarded by a local address.
    Forward,
    /// Delivery status notification about another message (RFC 3464).
    Dsn,
    /// Report to another domain (DMARC, TLSRPT).
    Report,
    /// Like `Inbound`, with the results of the inbound checks that the account's Sieve scripts
    /// need.
    Deferred(DeduplicationKey, MessageProvenance),
    /// Redirected to local accounts by a Sieve script.
    LocalRedirect(MessageProvenance),
    /// Vacation reply, notification or rejection notice of a Sieve script.
    Automatic,
    /// Journal report, which stays queued until it is delivered. Since feature level 13.
    Journal,
    /// Like `Deferred`, for copies that an enforced rule sends to Junk.
    EnforcedJunk(DeduplicationKey, MessageProvenance),
}

impl QueuedMessageOrigin {
    /// Returns the deduplication key under which a local account may already have received the
    /// message.
    pub fn transmission_key(self) -> Option<DeduplicationKey> {
        match self {
            QueuedMessageOrigin::Inbound(key)
            | QueuedMessageOrigin::Deferred(key, _)
            | QueuedMessageOrigin::EnforcedJunk(key, _) => Some(key),
            _ => None,
        }
    }
}

/// Recipients of a message at one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewDeliveryJob {
    /// Domain that determines where to send the message.
    pub destination: Domain,
    /// The recipients.
    pub recipients: Vec<QueuedRecipient>,
    /// Time of the first attempt; `None` for immediately.
    pub due: Option<Timestamp>,
    /// Hold with which the job starts.
    pub hold: Option<JobHold>,
}

impl NewDeliveryJob {
    /// Value of `due` for a job that starts on hold, and becomes due when it is released. Needs
    /// feature level 13.
    pub const ON_HOLD: Timestamp = Timestamp(i64::MAX);
}

/// Recipient of a queued message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedRecipient {
    /// Address of the recipient.
    pub address: Address,
    /// ORCPT (RFC 3461 §4.2): type and address.
    pub original_recipient: Option<(String, String)>,
    /// NOTIFY parameter (RFC 3461 §4.1); `None` if the sender gave none.
    pub notify: Option<QueuedDsnNotify>,
    /// Result of the last attempt, as reported to the sender. At most
    /// [`LAST_TEXT_MAX`](crate::limits::LAST_TEXT_MAX) bytes.
    pub last_diagnostic: Option<String>,
    /// Local account that gets this copy. Without one, the address decides.
    pub target: Option<LocalTarget>,
}

/// Events that the sender wants to be notified of (RFC 3461 §4.1). If no event is set, the value is
/// `NEVER`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedDsnNotify {
    /// Successful delivery.
    pub success: bool,
    /// Failed delivery.
    pub failure: bool,
    /// Delayed delivery.
    pub delay: bool,
}

/// Confirmation that the sender of a queued message has seen the acknowledgement: from then on, the
/// same bytes count as a new message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnqueueAckConfirmation {
    /// Deduplication key of the transmission.
    pub key: DeduplicationKey,
    /// [`EnqueueCommand::transmission_id`]. Later transmissions with the same key are not affected.
    pub transmission_id: u128,
}

/// Request of a runner for jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobClaimRequest {
    /// Runner that claims the jobs.
    pub runner: StoreClientId,
    /// Duration of the lease in log time, at most
    /// [`CLAIM_LEASE_MAX`](crate::limits::CLAIM_LEASE_MAX).
    pub lease_ms: u32,
    /// Maximum number of jobs, up to [`JOBS_CLAIMED_MAX`](crate::limits::JOBS_CLAIMED_MAX).
    pub limit: u32,
    /// Maximum number of jobs of one destination that all runners together may have claimed on this
    /// shard.
    pub per_destination_max: u32,
}

/// Result of a claimed job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryJobReport {
    /// The job.
    pub job: DeliveryJobId,
    /// Claim under which the job ran. If the claim has expired, only
    /// [`DeliveryJobReport::delivered`] is recorded, and no DSN is sent.
    pub claim: JobClaimId,
    /// Indexes of the recipients to which the message was delivered.
    pub delivered: Vec<u32>,
    /// Indexes of the recipients that failed permanently.
    pub failed: Vec<u32>,
    /// Indexes of the deferred recipients, each with its diagnostic.
    pub deferred: Vec<(u32, String)>,
    /// Time of the next attempt.
    pub retry_at: Timestamp,
    /// True if the sender has been notified of the delay, by this report or an earlier one.
    pub delay_dsn_sent: bool,
    /// Status notification to the sender, queued in the same step.
    pub dsn: Option<Box<NewQueuedMessage>>,
    /// End of the destination's backoff, if it was unreachable.
    pub destination_backoff_until: Option<Timestamp>,
    /// Those of the failed recipients that are held as undeliverable, each with its diagnostic. If
    /// other recipients of the job are deferred, these move to a new message in the queue.
    pub undeliverable: Vec<(u32, String)>,
    /// Those of the failed recipients that the DSN bounces, each with its diagnostic. They are held
    /// as undeliverable if the DSN fails, or if the report has none.
    pub returned: Vec<(u32, String)>,
}

/// Action of an administrator on jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryJobAction {
    /// Puts the job on hold: it is not attempted and does not expire. A running attempt is not
    /// stopped.
    Hold,
    /// Resumes a held job.
    Unhold,
    /// Makes the job due immediately and ends its destination's backoff. Has no effect on a job
    /// that its sender scheduled for later.
    Retry,
    /// Deletes the job without notifying anybody.
    Delete,
}

/// Reply to a [`QueueCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueReply {
    /// The command was executed.
    Done,
    /// The message is queued.
    Enqueued(EnqueueResult),
    /// Confirmations whose slots are on other shards.
    ConfirmationsNotHere(Vec<EnqueueAckConfirmation>),
    /// The jobs that the runner has claimed.
    Claimed(ClaimedJobBatch),
    /// The leases were extended, except those of lost claims.
    Renewed {
        /// Claims that have expired or belong to another runner.
        lost: Vec<JobClaimId>,
    },
    /// Outcome of each report, in order.
    Reported(Vec<JobReportOutcome>),
    /// Number of jobs that changed.
    Changed(u32),
    /// True if the jobs are now held and no runner had claimed any of them.
    Recalled(bool),
    /// Jobs that were deleted.
    Expired(Vec<DeliveryJobId>),
    /// Outcome for each selection, in order.
    Edited(Vec<JobEditOutcome>),
}

/// Result of queueing a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnqueueResult {
    /// ID of the message; `None` if nothing was queued because earlier transmissions had reached
    /// all recipients.
    pub message: Option<QueuedMessageId>,
    /// Transmission IDs to confirm: this transmission's, and those of earlier attempts of the same
    /// message.
    pub transmission_ids: Vec<u128>,
    /// Jobs claimed in the same step.
    pub claimed: Option<ClaimedJobBatch>,
}

/// Jobs that a runner has claimed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedJobBatch {
    /// ID of the claim; `None` if there are no jobs.
    pub claim: Option<JobClaimId>,
    /// The jobs, grouped by destination.
    pub jobs: Vec<ClaimedDeliveryJob>,
    /// Earliest time at which more jobs may be claimable, because a job becomes due, a backoff
    /// ends, or a claim expires. `None` if there are no waiting jobs.
    pub next: Option<Timestamp>,
}

/// Job with everything that a runner needs to execute it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedDeliveryJob {
    /// ID of the job.
    pub id: DeliveryJobId,
    /// Destination of the job.
    pub destination: Domain,
    /// Envelope of the message.
    pub envelope: QueuedEnvelope,
    /// Hash of the message body.
    pub hash: BlobHash,
    /// Size of the body, without the prefix.
    pub size: u32,
    /// Recipients that are still undelivered, each with its index in the job. Reports refer to
    /// recipients by this index, which never changes.
    pub recipients: Vec<(u32, QueuedRecipient)>,
    /// Number of attempts so far.
    pub attempts: u32,
    /// True if the sender has been notified of the delay.
    pub delay_dsn_sent: bool,
}

/// Effect of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobReportOutcome {
    /// The report was applied.
    Applied,
    /// The claim has expired. Only successful deliveries were recorded.
    ClaimLost,
    /// The job does not exist any more.
    JobNotFound,
    /// The body of the DSN is missing. Upload it, then retry the report.
    BodyMissing,
}

/// Query about a shard's queue. Answered by the variant of [`QueueAnswer`] with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueQuery {
    /// Time at which jobs can be claimed.
    NextClaimTime,
    /// Counters of the queue.
    Summary,
    /// Jobs, ascending by ID.
    List {
        /// Last job of the previous page.
        after: Option<DeliveryJobId>,
        /// Restricts the list to this destination.
        destination: Option<Domain>,
        /// Maximum number of jobs, up to [`JOBS_LISTED_MAX`](crate::limits::JOBS_LISTED_MAX).
        limit: u32,
    },
    /// Message with its jobs.
    Message(QueuedMessageId),
    /// Log IDs of these messages, at most [`JOBS_LISTED_MAX`](crate::limits::JOBS_LISTED_MAX).
    LogIds(Vec<QueuedMessageId>),
    /// Messages with this log ID, ascending by ID. A received message may be queued several times.
    MessagesByLogId {
        /// Log ID, see [`QueuedEnvelope::log_id`].
        log_id: String,
        /// Last message of the previous page.
        after: Option<QueuedMessageId>,
    },
    /// Jobs that are held as undeliverable, oldest hold first.
    Undeliverable {
        /// Last job of the previous page.
        after: Option<UndeliverableCursor>,
        /// Maximum number of jobs, up to [`JOBS_LISTED_MAX`](crate::limits::JOBS_LISTED_MAX). Zero
        /// reads only the totals.
        limit: u32,
    },
}

/// Answer to a [`QueueQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueAnswer {
    /// Time at which jobs can be claimed, see [`ClaimedJobBatch::next`]. In the past if jobs can be
    /// claimed now.
    NextClaimTime(Option<Timestamp>),
    /// Counters of the queue.
    Summary(QueueSummary),
    /// Jobs, and where the next page starts, if there may be one.
    List(Vec<DeliveryJobInfo>, Option<DeliveryJobId>),
    /// The message; `None` if it does not exist.
    Message(Option<Box<QueuedMessageInfo>>),
    /// Log ID of each message, in order; `None` if it does not exist.
    LogIds(Vec<Option<String>>),
    /// Messages, and where the next page starts, if there may be one.
    MessagesByLogId(Vec<QueuedMessageId>, Option<QueuedMessageId>),
    /// Page of undeliverable mail.
    Undeliverable(UndeliverablePage),
}

/// Counters of a shard's queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSummary {
    /// Number of queued messages.
    pub messages: u64,
    /// Number of delivery jobs.
    pub jobs: u64,
    /// Number of delivery jobs on hold.
    pub held: u64,
    /// Total size of the messages, without their prefixes.
    pub bytes: u64,
    /// Time of receipt of the oldest message.
    pub oldest: Option<Timestamp>,
    /// Destinations with the most jobs, at most
    /// [`SUMMARY_DESTINATIONS_MAX`](crate::limits::SUMMARY_DESTINATIONS_MAX).
    pub destinations: Vec<DestinationSummary>,
}

/// Counters of one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationSummary {
    /// The destination.
    pub destination: Domain,
    /// All jobs, including claimed and held ones.
    pub jobs: u64,
    /// Claimed jobs.
    pub claimed: u64,
    /// Time until which the destination is not tried.
    pub backoff_until: Option<Timestamp>,
}

/// Delivery job as shown to an administrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryJobInfo {
    /// ID of the job.
    pub id: DeliveryJobId,
    /// Destination of the job.
    pub destination: Domain,
    /// Sender of the message.
    pub reverse_path: ReversePath,
    /// Local account that submitted the message.
    pub account: Option<AccountId>,
    /// Recipients of the job.
    pub recipients: Vec<QueuedRecipient>,
    /// Size of the message, without the prefix.
    pub size: u32,
    /// Time of receipt.
    pub received: Timestamp,
    /// Time at which the message expires and delivery attempts stop.
    pub expires: Timestamp,
    /// Time of the next attempt.
    pub due: Timestamp,
    /// Number of attempts so far.
    pub attempts: u32,
    /// State of the job.
    pub state: DeliveryJobState,
    /// Owner and reason of the hold. `None` if the job is not held, or if it was held by undo send
    /// or below [`Feature::Custody`](mailrook_types::Feature::Custody).
    pub hold: Option<JobHold>,
}

/// State of a delivery job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryJobState {
    /// Waiting to become due, or to be claimed by a runner.
    Waiting,
    /// Claimed by this runner.
    Claimed(StoreClientId),
    /// On hold.
    Held,
}

/// Queued message as shown to an administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedMessageInfo {
    /// Envelope of the message.
    pub envelope: QueuedEnvelope,
    /// Hash of the message body, which can be read like the body of a mailbox message.
    pub hash: BlobHash,
    /// Size of the body, without the prefix.
    pub size: u32,
    /// Jobs that are not finished.
    pub jobs: Vec<DeliveryJobInfo>,
}
