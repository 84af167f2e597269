//! Forwards queued mail addressed to local addresses: DSNs for the senders of forwarded mail, and
//! mail from local users to an account that has since become a forward. Each is queued as a new
//! message, exactly once regardless of retries. The same applies to copies for group members on
//! external back ends.

use std::sync::Arc;

use mailrook_sieve_delivery::without_spam_status;
use mailrook_store_api::{
    MailQueue, OutgoingMessage, PreparedMessage, StoreError, batch_jobs,
    meta::{ExternalRecipient, LocalRecipient, with_subaddress},
    shard::{
        Custody, DeduplicationKey, LocalTarget, QueuedDsnNotify, QueuedEnvelope,
        QueuedMessageOrigin, QueuedRecipient,
    },
};
use mailrook_types::{AccountId, Address, RecipientDelimiters, Timestamp};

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
            prefix: [mark.into_bytes(), without_spam_status(&envelope.prefix)].concat(),
            origin: match envelope.origin {
                QueuedMessageOrigin::Journal => QueuedMessageOrigin::Journal,
                _ => QueuedMessageOrigin::Forward,
            },
            ..inherit(envelope)
        };
        let to: Vec<_> = to.iter().map(|address| (address, None)).collect();
        self.enqueue(&envelope, message, recipient, &to, key).await
    }

    /// Queues a message, with the same envelope sender, for a group's members at back ends.
    pub(crate) async fn requeue(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        to: &[ExternalRecipient],
        key: DeduplicationKey,
    ) -> Result<(), StoreError> {
        let to: Vec<_> = to.iter().map(|to| (&to.address, to.account)).collect();
        let envelope = inherit(&attempt.job.envelope);
        self.enqueue(&envelope, message, recipient, &to, key).await
    }

    /// Queues a message, with the same envelope sender, for one account of a group.
    pub(crate) async fn requeue_member(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        member: &LocalRecipient,
        key: DeduplicationKey,
    ) -> Result<(), StoreError> {
        let delimiter = RecipientDelimiters::default().preferred();
        let address = with_subaddress(member.address.clone(), member.mailbox.clone(), delimiter);
        let envelope = inherit(&attempt.job.envelope);
        self.enqueue(&envelope, message, recipient, &[(&address, Some(member.account))], key).await
    }

    /// Queues a message for the addresses that a recipient expands to, each with its local account.
    async fn enqueue(
        &self,
        envelope: &QueuedEnvelope,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        to: &[(&Address, Option<AccountId>)],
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
        let next = |&(address, account): &(&Address, Option<AccountId>)| QueuedRecipient {
            address: address.clone(),
            original_recipient: Some(original.clone()),
            // RFC 3461 §5.2.7.3: if the address expands to several targets, none of them requests a
            // success DSN.
            notify: recipient.notify.map(|notify| QueuedDsnNotify {
                success: notify.success && to.len() == 1,
                ..notify
            }),
            last_diagnostic: None,
            target: account.map(|account| LocalTarget { account, filing: None }),
        };
        for jobs in batch_jobs(to.iter().map(next).collect()) {
            let mail =
                OutgoingMessage { envelope: envelope.clone(), message: Arc::clone(message), jobs };
            self.queue.enqueue(mail, Some(key), None).await?;
        }
        Ok(())
    }
}

/// Envelope for a new queued message that takes the place of this one, which is journaled already.
fn inherit(envelope: &QueuedEnvelope) -> QueuedEnvelope {
    QueuedEnvelope {
        // The original of a bounce is released at this point, normally because a member with a
        // mailbox here has the bounce. As a forward, the bounce is held if it fails.
        origin: match envelope.custody.keeps_original {
            true => QueuedMessageOrigin::Forward,
            false => envelope.origin,
        },
        custody: Custody {
            is_journal_due: false,
            keeps_original: false,
            ..envelope.custody.clone()
        },
        ..envelope.clone()
    }
}
