//! Selects the recipients to queue, with the envelope sender and header fields for each.
//!
//! Remote recipients that a user addresses directly get the message with the user's sender.
//! Forwarding targets get it with a rewritten sender that routes bounces back (`srs_rewriter`), and
//! with a marker field against loops. Local accounts on an unreachable shard get it later, and so do
//! users at back ends: with the original sender, and in a form that can still be delivered here.

use std::collections::{BTreeMap, HashSet};

use mailrook_store_api::{
    OutgoingMessage, StoreError, Transmission,
    shard::{DeduplicationKey, MessageProvenance, QueuedMessageOrigin, QueuedRecipient},
};
use mailrook_types::{AccountId, Address, ReversePath};

use super::{
    Enqueued, ForwardReversePaths, OutgoingMessageBuilder, OutgoingQueue,
    message_builder::{RecipientGroup, queued_recipient},
};
use crate::{
    policy::{FORWARDED_FIELD, recipient::RemoteDelivery},
    transaction::AcceptedRecipient,
};

/// Recipient for which some or all copies must be delivered by the queue.
pub(crate) struct OutgoingRecipient<'a> {
    pub(crate) rcpt: &'a AcceptedRecipient,
    pub(crate) deferred_copies: Vec<DeferredCopy<'a>>,
}

/// Copy for a local account that gets the message later.
pub(crate) struct DeferredCopy<'a> {
    pub(crate) account: AccountId,
    /// Address of the account. Its subaddress names the mailbox.
    pub(crate) address: Address,
    pub(crate) is_junk: bool,
    /// True if an enforced rule sends it to Junk.
    pub(crate) is_junk_enforced: bool,
    /// Header fields added to this copy.
    pub(crate) fields: &'a [u8],
}

/// Outgoing message that is to be enqueued for its recipients.
pub(crate) struct MessageEnqueuer<'a> {
    pub(crate) outgoing: &'a OutgoingQueue,
    pub(crate) builder: OutgoingMessageBuilder<'a>,
    /// Header fields added to the copies for other servers.
    pub(crate) fields: &'a [u8],
    pub(crate) reverse_paths: &'a ForwardReversePaths,
    /// True if the message is treated as spam for users on external back ends.
    pub(crate) is_junk_for_all: bool,
    /// Spam and authentication results for the Sieve scripts of deferred accounts.
    pub(crate) provenance: MessageProvenance,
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
        let mut held = BTreeMap::<(bool, bool, &[u8]), GroupBuilder>::new();
        let mut external = GroupBuilder::default();
        let mut messages = Vec::new();
        // A target that several addresses resolve to gets one copy.
        let mut known = HashSet::new();
        for OutgoingRecipient { rcpt, deferred_copies } in outgoing_recipients {
            let route = &rcpt.resolved;
            for copy in deferred_copies {
                let group =
                    held.entry((copy.is_junk, copy.is_junk_enforced, copy.fields)).or_default();
                group.add(rcpt, &copy.address, Some(copy.account), &mut known);
            }
            for to in &route.external {
                external.add(rcpt, &to.address, to.account, &mut known);
            }
            match &route.remote {
                RemoteDelivery::NoRemote => {}
                RemoteDelivery::Relayed => sent.add(rcpt, &route.address, None, &mut known),
                RemoteDelivery::Forwarded(to) => {
                    let mut forwarded = GroupBuilder::default();
                    for address in to {
                        forwarded.add(rcpt, address, None, &mut known);
                    }
                    let domain = &route.address.domain;
                    let path = self.reverse_paths.for_domain(domain).clone();
                    let mark = format!("{FORWARDED_FIELD}: {}\r\n", route.address);
                    let fields = [mark.as_bytes(), signatures.arc_fields(domain), &abroad].concat();
                    let group = forwarded.into_group(QueuedMessageOrigin::Forward, path, fields);
                    messages.extend(self.builder.build(group));
                }
            }
        }
        let sent = sent.into_group(QueuedMessageOrigin::Submission, sender.clone(), abroad.clone());
        messages.extend(self.builder.build(sent));
        let external = ((self.is_junk_for_all, false, abroad.as_slice()), external);
        for ((is_junk, is_enforced, fields), held) in held.into_iter().chain([external]) {
            let found = MessageProvenance { is_junk, ..self.provenance };
            let origin = match is_enforced {
                true => QueuedMessageOrigin::EnforcedJunk(key, found),
                false => QueuedMessageOrigin::Deferred(key, found),
            };
            let held = held.into_group(origin, sender.clone(), fields.to_vec());
            messages.extend(self.builder.build(held));
        }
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
    fn add(
        &mut self,
        rcpt: &AcceptedRecipient,
        address: &Address,
        account: Option<AccountId>,
        known: &mut HashSet<Address>,
    ) {
        if known.insert(address.clone()) {
            self.recipients.push(queued_recipient(rcpt, address.clone(), account));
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
