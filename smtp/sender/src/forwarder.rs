//! Forwards queued mail addressed to local addresses: DSNs for the senders of forwarded mail, and
//! mail from local users to an account that has since become a forward. Each is queued as a new
//! message, exactly once regardless of retries. The same applies to copies for group members on
//! external back ends.

use std::sync::Arc;

use mailrook_store_api::{
    MailQueue, OutgoingMessage, PreparedMessage, StoreError, batch_jobs,
    shard::{
        DeduplicationKey, QueuedDsnNotify, QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient,
    },
};
use mailrook_types::{Address, Timestamp};

use crate::{DeliveryAttempt, SrsRewriter};

/// Queues messages for the addresses that a local address forwards to.
#[derive(Clone)]
pub(crate) struct Forwarder {
    pub(crate) queue: Arc<dyn MailQueue>,
    pub(crate) srs: Arc<SrsRewriter>,
}

impl Forwarder {
    /// Queues a message for the addresses that a recipient forwards to. `key` is the deduplication
    /// key.
    pub(crate) async fn forward(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        to: &[Address],
        key: DeduplicationKey,
    ) -> Result<(), StoreError> {
        let envelope = &attempt.job.envelope;
        let domain = &recipient.address.domain;
        let srs = &self.srs;
        let path = srs.reverse_path(&envelope.reverse_path, domain, Timestamp::now());
        let mark = format!("Delivered-To: {}\r\n", recipient.address);
        let envelope = QueuedEnvelope {
            reverse_path: path.await?,
            prefix: [mark.as_bytes(), &envelope.prefix].concat(),
            origin: QueuedMessageOrigin::Forward,
            ..envelope.clone()
        };
        self.enqueue(&envelope, message, recipient, to, key).await
    }

    /// Queues a message with this envelope for addresses that a recipient expands to.
    pub(crate) async fn enqueue(
        &self,
        envelope: &QueuedEnvelope,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        to: &[Address],
        key: DeduplicationKey,
    ) -> Result<(), StoreError> {
        // RFC 3461 §5.2.7: DSNs name the address that the sender used.
        let known = || {
            let known = recipient.address.to_string();
            let kind = if known.is_ascii() { "rfc822" } else { "utf-8" };
            (kind.to_owned(), known)
        };
        // An invalid ORCPT could not stand in for the forwarding target in a DSN.
        let original = recipient.original_recipient.clone();
        let original = original.filter(|(_, named)| Address::parse_lenient(named).is_ok());
        let original = original.unwrap_or_else(known);
        let next = |address: &Address| QueuedRecipient {
            address: address.clone(),
            original_recipient: Some(original.clone()),
            // RFC 3461 §5.2.7.3: if the address expands to several targets, none of them requests a
            // success DSN.
            notify: recipient.notify.map(|notify| QueuedDsnNotify {
                success: notify.success && to.len() == 1,
                ..notify
            }),
            last_diagnostic: None,
        };
        for jobs in batch_jobs(to.iter().map(next).collect()) {
            let mail = OutgoingMessage {
                envelope: envelope.clone(),
                message: Arc::clone(message),
                jobs,
            };
            self.queue.enqueue(mail, Some(key), None).await?;
        }
        Ok(())
    }
}
