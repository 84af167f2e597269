//! Puts outbound mail into the replicated queue.
//!
//! At RCPT, `policy::relay` decides who may send to remote recipients. After the end of data,
//! `message_builder` builds the queued messages and [`OutgoingQueue`] enqueues them; only then does
//! the client get `250`. Like mailboxes, the queue deduplicates a transmission by its key, per
//! recipient, so a retry adds only what is missing.

mod confirmer;
mod dkim_signing;
mod encode;
mod encoded_words;
mod header_fixes;
mod message_builder;
mod message_enqueuer;
mod reverse_path;
mod sending_counters;
mod sieve_outbound;
mod sign;
mod signatures;
mod withheld_signatures;

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_sender::{
    BackendTransport, FailingTargets, QueueRunnerHandle, SendingHolds, SrsRewriter,
};
use mailrook_store_api::{
    AccountDirectory, MailQueue, OutgoingMessage, SharedTables, StoreError, Transmission,
    shard::{DeliveryJobId, EnqueueAckConfirmation, JobHold, NewDeliveryJob, QueuedMessageOrigin},
};
use mailrook_types::AccountId;
use tokio::time::{Instant, timeout};

use self::sending_counters::{AccountLimits, POLICY_TIMEOUT};
pub(crate) use self::{
    confirmer::QueueConfirmer,
    encode::encode_body_parts,
    encoded_words::encode_header_text,
    header_fixes::{
        MissingFields, has_private_fields, header, header_fields, without_private_fields,
    },
    message_builder::{OutgoingMessageBuilder, transport_requirements},
    message_enqueuer::{DeferredCopy, MessageEnqueuer, OutgoingRecipient},
    reverse_path::{ForwardReversePaths, ReversePathSelector},
    sending_counters::SendingCounters,
    signatures::{MessageSigners, SignatureFields, SigningBasis},
};
pub use self::{
    dkim_signing::DomainSigners,
    header_fixes::separate_body,
    sending_counters::SendingLimits,
    sieve_outbound::SieveOutbound,
    sign::{DomainSigner, SignerLookup},
    withheld_signatures::withheld_signatures,
};

/// Maximum number of concurrent enqueue operations. A message to many forwarding addresses is
/// queued once per address, because the sender and fields differ.
const CONCURRENT_ENQUEUES_MAX: usize = 8;

/// Node services that outbound mail depends on.
#[derive(Clone)]
pub struct OutgoingMailDependencies {
    /// Replicated queue of outgoing mail.
    pub queue: Arc<dyn MailQueue>,
    /// Local runner, which sends queued messages immediately. Without one, another front end claims
    /// them.
    pub runner: Option<QueueRunnerHandle>,
    /// Tables that the front ends share.
    pub tables: Arc<dyn SharedTables>,
    /// Queue lifetime of a message.
    pub lifetime: Duration,
    /// Signs messages of users, and seals forwarded ones.
    pub signers: Option<Arc<dyn SignerLookup>>,
    /// Verifies recipients at back ends. If `None`, all of them are accepted.
    pub backends: Option<BackendTransport>,
}

/// Outbound queue, with this process's local state for it.
pub(crate) struct OutgoingQueue {
    pub(crate) dependencies: OutgoingMailDependencies,
    pub(crate) confirmer: Arc<QueueConfirmer>,
    pub(crate) srs_rewriter: SrsRewriter,
    pub(crate) sending_counters: Arc<SendingCounters>,
    pub(crate) account_limits: AccountLimits,
    pub(crate) failing_targets: FailingTargets,
    holds: SendingHolds,
}

/// Result of enqueueing the messages of a transmission.
#[derive(Default)]
pub(crate) struct Enqueued {
    pub(crate) confirmations: Vec<EnqueueAckConfirmation>,
    /// False if an earlier transmission had already queued everything.
    pub(crate) has_new_message: bool,
}

impl Enqueued {
    pub(crate) fn merge(mut self, other: Enqueued) -> Enqueued {
        self.confirmations.extend(other.confirmations);
        self.has_new_message |= other.has_new_message;
        self
    }
}

impl OutgoingQueue {
    pub(crate) fn new(
        outgoing: OutgoingMailDependencies,
        directory: Arc<dyn AccountDirectory>,
    ) -> OutgoingQueue {
        OutgoingQueue {
            confirmer: QueueConfirmer::new(Arc::clone(&outgoing.queue)),
            account_limits: AccountLimits::new(Arc::clone(&directory)),
            failing_targets: FailingTargets::new(Arc::clone(&directory)),
            holds: SendingHolds::new(Arc::clone(&directory)),
            srs_rewriter: SrsRewriter::new(directory, Arc::clone(&outgoing.tables)),
            sending_counters: SendingCounters::new(Arc::clone(&outgoing.tables)),
            dependencies: outgoing,
        }
    }

    /// Enqueues messages, deduplicating each by its transmission and its recipients.
    pub(crate) async fn enqueue(
        &self,
        messages: Vec<OutgoingMessage>,
        transmission: Transmission,
    ) -> Result<Enqueued, StoreError> {
        if messages.is_empty() {
            return Ok(Enqueued::default());
        }
        // Otherwise identical bytes that are deliberately resent would be treated as a retry.
        self.confirmer.wait_until_stored(&transmission.key).await?;
        let queued = stream::iter(messages).map(|mail| self.enqueue_one(mail, transmission));
        let queued: Vec<_> = queued.buffer_unordered(CONCURRENT_ENQUEUES_MAX).try_collect().await?;
        Ok(queued.into_iter().fold(Enqueued::default(), Enqueued::merge))
    }

    /// Returns the account whose hold applies to a message for remote recipients, and that hold. If
    /// it cannot be read, the decision is left to the queue runner, which checks every job before
    /// sending. The same goes for a job that is scheduled, or that a rule holds.
    async fn sending_hold(&self, mail: &OutgoingMessage) -> Option<(AccountId, JobHold)> {
        let is_outbound = mail.envelope.origin == QueuedMessageOrigin::Submission;
        let is_due = mail.jobs.iter().all(|job| job.due.is_none() && job.hold.is_none());
        let account = mail.envelope.account.filter(|_| is_outbound && is_due)?;
        let hold = timeout(POLICY_TIMEOUT, self.holds.job_hold(account)).await;
        Some((account, hold.ok()?.ok()??))
    }

    async fn enqueue_one(
        &self,
        mut mail: OutgoingMessage,
        transmission: Transmission,
    ) -> Result<Enqueued, StoreError> {
        let sending_hold = self.sending_hold(&mail).await;
        let mut held = Vec::new();
        if let Some((_, hold)) = &sending_hold {
            for job in &mut mail.jobs {
                (job.due, job.hold) = (Some(NewDeliveryJob::ON_HOLD), Some(hold.clone()));
                held.extend(job.recipients.iter().map(|to| to.address.clone()));
            }
        }
        let job_count = mail.jobs.len() as u32;
        let OutgoingMailDependencies { queue, runner, .. } = &self.dependencies;
        let wish = runner.as_ref().and_then(|runner| runner.claim_request_for(&mail));
        let (asked, message) = (Instant::now(), Arc::clone(&mail.message));
        let queued = queue.enqueue_transmission(mail, transmission, wish).await?;
        if let (Some(runner), Some(claimed)) = (runner, queued.claimed)
            && !runner.accept_jobs(queued.shard, claimed, asked, Some(message))
        {
            tracing::debug!(shard = %queued.shard, "the queue runner did not accept the job: delivery waits until its lease expires");
        }
        if let (Some((account, _)), Some(message)) = (sending_hold, queued.message) {
            // Without the hold's detail, which may name an administrator of the site.
            for address in &held {
                mailrook_trace::note_for("held", address, "the account's outbound mail is on hold");
            }
            let jobs = (0..job_count).map(|number| DeliveryJobId { message, number });
            let jobs = jobs.collect();
            let undone = (self.holds).undo_if_released(&**queue, account, queued.shard, jobs);
            if let Err(error) = undone.await {
                tracing::debug!(%error, "cannot check whether a hold has ended: the mail stays held");
            }
        }
        Ok(Enqueued {
            confirmations: queued.confirmations,
            has_new_message: queued.message.is_some(),
        })
    }
}
