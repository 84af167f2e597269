//! Returns a forward that has failed for good to the account that forwarded it.
//!
//! The message and a notice are queued before the failure is reported, under deduplication keys. A
//! crash in between therefore repeats the attempt, and neither loses nor duplicates the message.

use std::sync::Arc;

use mailrook_store_api::{
    MailQueue, OutgoingMessage, PreparedMessage, StoreError, batch_jobs,
    shard::{
        ClaimedDeliveryJob, Custody, DeduplicationKey, DirectFiling, ForwardOwner, LocalTarget,
        QueuedDsnNotify, QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient,
        TransportRequirements,
    },
};
use mailrook_types::{AccountId, Address, ReversePath, ShardId, Timestamp};

use crate::{
    BodyReadError, DsnGenerator, QueuedBodyReader, attempt_evaluation::DsnRecipient,
    dsn_message::HEADER_LEN_MAX, failure_rule::LastResort, forward_notice::ForwardNotice,
    queued_provenance::provenance,
};

/// Job with recipients that have failed for good.
pub(crate) struct FailedJob<'a> {
    pub(crate) queue: &'a dyn MailQueue,
    pub(crate) generator: &'a DsnGenerator,
    pub(crate) shard: ShardId,
    pub(crate) job: &'a ClaimedDeliveryJob,
    pub(crate) body: &'a QueuedBodyReader,
}

impl FailedJob<'_> {
    /// Queues the message for the account that forwarded it, if `last_resort` names one. Returns
    /// the place that keeps the copies of the `failed` recipients.
    pub(crate) async fn hand_over(
        &self,
        last_resort: LastResort,
        failed: &[DsnRecipient],
    ) -> Result<LastResort, StoreError> {
        let LastResort::Owner(owner) = &last_resort else {
            return Ok(last_resort);
        };
        match self.return_to_owner(owner, failed).await {
            Ok(()) => Ok(last_resort),
            // A retry would be refused as well.
            Err(StoreError::Unacceptable(_)) => Ok(LastResort::Queue),
            Err(error) => Err(error),
        }
    }

    /// Finds the place that can keep the message.
    pub(crate) async fn last_resort(&self) -> Result<LastResort, StoreError> {
        let owner = match &self.generator.return_paths {
            Some(paths) => paths.forward_owner(&self.job.envelope).await?,
            None => None,
        };
        Ok(owner.map_or(LastResort::Queue, LastResort::Owner))
    }

    /// Queues the message for its owner at `address`, unless the owner has a copy, and a notice
    /// about the `failed` recipients. The deduplication keys are never confirmed, so that the
    /// message's other jobs find them.
    async fn return_to_owner(
        &self,
        address: &Address,
        failed: &[DsnRecipient],
    ) -> Result<(), StoreError> {
        let (Some(owner), Some(first)) = (&self.job.envelope.custody.forwarded_by, failed.first())
        else {
            return Ok(());
        };
        let to = QueuedRecipient {
            address: address.clone(),
            original_recipient: None,
            notify: None,
            last_diagnostic: None,
            target: Some(LocalTarget {
                account: owner.account,
                filing: Some(DirectFiling::default()),
            }),
        };
        if !owner.has_copy {
            self.queue_copy(owner, to.clone(), &first.recipient).await?;
        }
        self.queue_notice(owner, to, failed).await
    }

    /// Queues the message as it arrived. If that fails too, the sender gets the bounce.
    async fn queue_copy(
        &self,
        owner: &ForwardOwner,
        to: QueuedRecipient,
        failed: &QueuedRecipient,
    ) -> Result<(), StoreError> {
        let _permit = match &self.generator.return_paths {
            Some(paths) => paths.reserve_copy().await,
            None => None,
        };
        let whole = self.body.read_message(usize::MAX).await;
        let whole = whole.map_err(read_error)?;
        let message = tokio::task::spawn_blocking(move || PreparedMessage::new(&whole)).await;
        let message = message.map_err(|panic| StoreError::Internal(panic.to_string()))??;
        let forward = &self.job.envelope;
        let envelope = QueuedEnvelope {
            reverse_path: owner.sender.clone(),
            prefix: without_delivered_to(&forward.prefix).to_vec(),
            account: None,
            origin: QueuedMessageOrigin::LocalRedirect(provenance(forward)),
            expires: Timestamp::now().saturating_add(self.generator.lifetime),
            custody: Custody {
                forwarded_by: None,
                is_journal_due: true,
                ..forward.custody.clone()
            },
            ..forward.clone()
        };
        let to = QueuedRecipient {
            original_recipient: failed.original_recipient.clone(),
            notify: failed.notify.map(|notify| QueuedDsnNotify { success: false, ..notify }),
            ..to
        };
        self.enqueue(envelope, message, to, returned_copy_key(self.job, owner.account)).await
    }

    async fn queue_notice(
        &self,
        owner: &ForwardOwner,
        to: QueuedRecipient,
        failed: &[DsnRecipient],
    ) -> Result<(), StoreError> {
        let header = self.body.read_head(HEADER_LEN_MAX).await;
        let (forward, now) = (&self.job.envelope, Timestamp::now());
        let key = self.notice_key(failed);
        let text = ForwardNotice {
            hostname: &self.generator.hostname,
            to: &to.address,
            owner,
            header: &header.map_err(read_error)?,
            received: forward.received,
            failed,
            id: blake3::Hash::from_bytes(key.0).to_hex().as_str(),
            now,
        }
        .write();
        let envelope = QueuedEnvelope {
            reverse_path: ReversePath::Null,
            prefix: Vec::new(),
            envid: None,
            return_full: None,
            // Only the owner's address can be non-ASCII.
            requirements: TransportRequirements {
                eight_bit: !text.is_ascii(),
                smtputf8: !text.is_ascii(),
                require_tls: false,
            },
            account: None,
            origin: QueuedMessageOrigin::Automatic,
            log_id: format!("{}-f", forward.log_id),
            received: now,
            expires: now.saturating_add(self.generator.lifetime),
            custody: Custody { is_journal_due: true, ..Custody::default() },
        };
        self.enqueue(envelope, PreparedMessage::new(&text)?, to, key).await
    }

    async fn enqueue(
        &self,
        envelope: QueuedEnvelope,
        message: PreparedMessage,
        to: QueuedRecipient,
        key: DeduplicationKey,
    ) -> Result<(), StoreError> {
        let mail = OutgoingMessage {
            envelope,
            message: Arc::new(message),
            jobs: batch_jobs(vec![to]).concat(),
        };
        self.queue.enqueue(mail, Some(key), None).await.map(drop)
    }

    /// Key of a notice. It covers the message, because a recovered shard may reuse a job number.
    fn notice_key(&self, failed: &[DsnRecipient]) -> DeduplicationKey {
        let job = self.job;
        let mut hasher = blake3::Hasher::new_derive_key("mailrook forward notice 1");
        hasher.update(&self.shard.0.to_le_bytes());
        hasher.update(&job.id.message.0.to_le_bytes());
        hasher.update(&job.id.number.to_le_bytes());
        hasher.update(&job.envelope.received.0.to_le_bytes());
        hasher.update(&job.hash.0);
        for line in failed {
            hasher.update(line.recipient.address.to_string().as_bytes());
            // The members of a group share its address.
            let account = line.recipient.target.as_ref().map_or(0, |to| to.account.0);
            hasher.update(&account.to_le_bytes());
        }
        DeduplicationKey(*hasher.finalize().as_bytes())
    }
}

/// Key of the owner's copy. It is the same for all forwards of one accepted message, which may be
/// several queued messages.
pub(crate) fn returned_copy_key(job: &ClaimedDeliveryJob, owner: AccountId) -> DeduplicationKey {
    let mut hasher = blake3::Hasher::new_derive_key("mailrook returned forward 1");
    hasher.update(&owner.0.to_le_bytes());
    hasher.update(&job.hash.0);
    hasher.update(job.envelope.log_id.as_bytes());
    DeduplicationKey(*hasher.finalize().as_bytes())
}

/// Removes the field that the forward added, which an external back end would take for a mail loop.
fn without_delivered_to(prefix: &[u8]) -> &[u8] {
    let first = mailrook_mime::parse_header_fields(prefix).next();
    let mark = first.filter(|field| field.has_name("Delivered-To"));
    &prefix[mark.map_or(0, |field| field.raw.len())..]
}

fn read_error(error: BodyReadError) -> StoreError {
    match error {
        BodyReadError::Store(error) => error,
        BodyReadError::Gone => StoreError::Unavailable(error.to_string()),
    }
}
