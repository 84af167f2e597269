//! Outgoing mail on its way into the replicated queue.
//!
//! At RCPT, `policy::relay` decides who may send to other systems. After the text,
//! `message_builder` writes the queued messages, and [`OutgoingQueue`] enqueues them. Then the client
//! gets `250`. Like mailboxes, the queue recognises a transmission by its key, for each recipient: a repetition adds
//! only what is missing.

mod confirmer;
mod encode;
mod encoded_words;
mod header_fixes;
mod message_builder;
mod message_enqueuer;
mod reverse_path;
mod sending_counters;
mod sign;
mod signatures;

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_sender::{QueueRunnerHandle, SrsRewriter};
use mailrook_store_api::{
    AccountDirectory, MailQueue, OutgoingMessage, SharedTables, StoreError, Transmission,
    shard::EnqueueAckConfirmation,
};
use tokio::time::Instant;

pub(crate) use self::{
    confirmer::QueueConfirmer,
    encode::encode_body_parts,
    encoded_words::encode_header_text,
    header_fixes::{MissingFields, has_private_fields, header, without_private_fields},
    message_builder::OutgoingMessageBuilder,
    message_enqueuer::{MessageEnqueuer, OutgoingRecipient},
    reverse_path::{ForwardReversePaths, ReversePathSelector, forwarding_domains},
    sending_counters::SendingCounters,
    signatures::{MessageSigners, SignatureFields},
};
pub use self::{
    header_fixes::separate_body,
    sending_counters::SendingLimits,
    sign::{DomainSigner, SignerLookup},
};

/// Messages that are enqueued at the same time. One to many forwarding addresses is queued once for each, as its sender
/// and fields differ.
const CONCURRENT_ENQUEUES_MAX: usize = 8;

/// Parts of the node that outgoing mail needs.
#[derive(Clone)]
pub struct OutgoingMailDependencies {
    /// Replicated queue of outgoing mail.
    pub queue: Arc<dyn MailQueue>,
    /// Runner that sends queued messages at once. Without one, another front end finds them.
    pub runner: Option<QueueRunnerHandle>,
    /// Tables that the front ends share.
    pub tables: Arc<dyn SharedTables>,
    /// Time for which delivery of a message is tried.
    pub lifetime: Duration,
    /// Signs messages of users, and seals forwarded ones.
    pub signers: Option<Arc<dyn SignerLookup>>,
}

/// Queue for outgoing mail, with what this process knows about it.
pub(crate) struct OutgoingQueue {
    pub(crate) dependencies: OutgoingMailDependencies,
    pub(crate) confirmer: Arc<QueueConfirmer>,
    pub(crate) srs_rewriter: SrsRewriter,
    pub(crate) sending_counters: Arc<SendingCounters>,
}

/// Result of enqueueing the messages of a transmission.
#[derive(Default)]
pub(crate) struct Enqueued {
    pub(crate) confirmations: Vec<EnqueueAckConfirmation>,
    /// False if the queue had all of it from an earlier transmission.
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
            srs_rewriter: SrsRewriter::new(directory, Arc::clone(&outgoing.tables)),
            sending_counters: SendingCounters::new(Arc::clone(&outgoing.tables)),
            dependencies: outgoing,
        }
    }

    /// Enqueues messages, each once for its transmission and recipients.
    pub(crate) async fn enqueue(
        &self,
        messages: Vec<OutgoingMessage>,
        transmission: Transmission,
    ) -> Result<Enqueued, StoreError> {
        if messages.is_empty() {
            return Ok(Enqueued::default());
        }
        // Otherwise the same bytes, sent again on purpose, would count as a repetition.
        self.confirmer.wait_until_stored(&transmission.key).await?;
        let queued = stream::iter(messages).map(|mail| self.enqueue_one(mail, transmission));
        let queued: Vec<_> = queued
            .buffer_unordered(CONCURRENT_ENQUEUES_MAX)
            .try_collect()
            .await?;
        Ok(queued
            .into_iter()
            .fold(Enqueued::default(), Enqueued::merge))
    }

    async fn enqueue_one(
        &self,
        mail: OutgoingMessage,
        transmission: Transmission,
    ) -> Result<Enqueued, StoreError> {
        let OutgoingMailDependencies { queue, runner, .. } = &self.dependencies;
        let wish = runner.as_ref().and_then(QueueRunnerHandle::claim_request);
        let (asked, message) = (Instant::now(), Arc::clone(&mail.message));
        let queued = queue.enqueue_transmission(mail, transmission, wish).await?;
        if let (Some(runner), Some(claimed)) = (runner, queued.claimed)
            && !runner.accept_jobs_with_message(queued.shard, claimed, asked, message)
        {
            tracing::debug!(shard = %queued.shard, "the runner did not accept the queued job, which waits until its lease expires");
        }
        Ok(Enqueued {
            confirmations: queued.confirmations,
            has_new_message: queued.message.is_some(),
        })
    }
}
