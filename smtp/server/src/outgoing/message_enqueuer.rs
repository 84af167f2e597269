//! Selection of the recipients that the queue serves, with the sender and header fields for each.
//!
//! Recipients that a user addresses on other systems get the message from that user. Those behind a local address get
//! it through that address: with a sender that leads reports back (`srs_rewriter`), and marked, so that it does not
//! loop forever. Local accounts whose shard cannot be reached get it later.

use std::collections::HashSet;

use mailrook_store_api::{
    OutgoingMessage, StoreError, Transmission,
    shard::{DeduplicationKey, QueuedMessageOrigin, QueuedRecipient},
};
use mailrook_types::{Address, ReversePath};

use super::{
    Enqueued, ForwardReversePaths, OutgoingMessageBuilder, OutgoingQueue,
    message_builder::{RecipientGroup, queued_recipient},
};
use crate::{
    policy::{FORWARDED_FIELD, recipient::RemoteDelivery},
    transaction::AcceptedRecipient,
};

/// Recipient that the queue serves, at least in part.
pub(crate) struct OutgoingRecipient<'a> {
    pub(crate) rcpt: &'a AcceptedRecipient,
    /// Local accounts that get the message later.
    pub(crate) deferred_accounts: Vec<Address>,
}

/// Outgoing message that is to be enqueued for its recipients.
pub(crate) struct MessageEnqueuer<'a> {
    pub(crate) outgoing: &'a OutgoingQueue,
    pub(crate) builder: OutgoingMessageBuilder<'a>,
    /// Header fields that we add to all copies.
    pub(crate) fields: &'a [u8],
    pub(crate) reverse_paths: &'a ForwardReversePaths,
}

impl MessageEnqueuer<'_> {
    /// Enqueues the message for these recipients.
    pub(crate) async fn enqueue(
        &self,
        outgoing_recipients: &[OutgoingRecipient<'_>],
        transmission: Transmission,
    ) -> Result<Enqueued, StoreError> {
        let mails = self.queued_mails(outgoing_recipients, transmission.key);
        self.outgoing.enqueue(mails, transmission).await
    }

    fn queued_mails(
        &self,
        outgoing_recipients: &[OutgoingRecipient<'_>],
        key: DeduplicationKey,
    ) -> Vec<OutgoingMessage> {
        let sender = &self.builder.mail.reverse_path;
        let signatures = &self.builder.message.signatures;
        let abroad = [signatures.dkim.as_slice(), self.fields].concat();
        let mut sent = GroupBuilder::default();
        let mut held = GroupBuilder::default();
        let mut messages = Vec::new();
        // A recipient behind several addresses gets one copy.
        let mut known = HashSet::new();
        for OutgoingRecipient {
            rcpt,
            deferred_accounts: later,
        } in outgoing_recipients
        {
            let route = &rcpt.resolved;
            held.add(rcpt, later, &mut known);
            match &route.remote {
                RemoteDelivery::NoRemote => {}
                RemoteDelivery::Relayed => {
                    sent.add(rcpt, std::slice::from_ref(&route.address), &mut known)
                }
                RemoteDelivery::Forwarded(to) => {
                    let mut forwarded = GroupBuilder::default();
                    forwarded.add(rcpt, to, &mut known);
                    let domain = &route.address.domain;
                    let path = self.reverse_paths.for_domain(domain).clone();
                    let mark = format!("{FORWARDED_FIELD}: {}\r\n", route.address);
                    let fields = [mark.as_bytes(), signatures.arc_fields(domain), &abroad].concat();
                    let group = forwarded.into_group(QueuedMessageOrigin::Forward, path, fields);
                    messages.extend(self.builder.build(group));
                }
            }
        }
        let sent = sent.into_group(QueuedMessageOrigin::Submission, sender.clone(), abroad);
        let held = held.into_group(
            QueuedMessageOrigin::Inbound(key),
            sender.clone(),
            self.fields.to_vec(),
        );
        messages.extend(self.builder.build(sent));
        messages.extend(self.builder.build(held));
        messages
    }
}

/// Collects recipients with the same sender and fields.
#[derive(Default)]
struct GroupBuilder {
    recipients: Vec<QueuedRecipient>,
    /// Addresses as given by RCPT.
    named: HashSet<Address>,
}

impl GroupBuilder {
    fn add(&mut self, rcpt: &AcceptedRecipient, to: &[Address], known: &mut HashSet<Address>) {
        for address in to
            .iter()
            .filter(|address| known.insert(Address::clone(address)))
        {
            self.recipients
                .push(queued_recipient(rcpt, address.clone()));
            self.named.insert(rcpt.resolved.address.clone());
        }
    }

    fn into_group(
        self,
        origin: QueuedMessageOrigin,
        reverse_path: ReversePath,
        fields: Vec<u8>,
    ) -> RecipientGroup {
        let mut named = self.named.into_iter();
        RecipientGroup {
            origin,
            reverse_path,
            fields,
            received_for: named.next().filter(|_| named.next().is_none()),
            recipients: self.recipients,
        }
    }
}
