//! Builder for queued messages: envelope, added header fields, and recipients by destination.

use std::{sync::Arc, time::Duration};

use mailrook_smtp_proto::{MailCommand, OriginalRecipient, RetParameter};
use mailrook_store_api::{
    OutgoingMessage, batch_jobs,
    shard::{
        Custody, JobHold, LocalTarget, NewDeliveryJob, QueuedDsnNotify, QueuedEnvelope,
        QueuedMessageOrigin, QueuedRecipient, TransportRequirements,
    },
};
use mailrook_types::{AccountId, Address, ReversePath, Timestamp};

use crate::{
    message_preparation::DeliverableMessage, trace::TraceInfo, transaction::AcceptedRecipient,
};

/// Outgoing message, without its recipients.
pub(crate) struct OutgoingMessageBuilder<'a> {
    pub(crate) mail: &'a MailCommand,
    pub(crate) message: &'a DeliverableMessage,
    pub(crate) trace: &'a TraceInfo<'a>,
    /// Account of the user who submitted the message, if any.
    pub(crate) account: Option<AccountId>,
    pub(crate) lifetime: Duration,
    /// Time of the first attempt; `None` to send immediately.
    pub(crate) release_at: Option<Timestamp>,
    pub(crate) custody: Custody,
    /// Hold under which the jobs start.
    pub(crate) hold: Option<&'a JobHold>,
}

/// Recipients for whom the message has the same sender and added fields.
pub(crate) struct RecipientGroup {
    pub(crate) origin: QueuedMessageOrigin,
    pub(crate) reverse_path: ReversePath,
    /// Added fields, which follow `Received`.
    pub(crate) fields: Vec<u8>,
    /// Recipient for the `for` clause of `Received`. `None` if there are several, so that they are
    /// not disclosed to each other.
    pub(crate) received_for: Option<Address>,
    pub(crate) recipients: Vec<QueuedRecipient>,
}

impl OutgoingMessageBuilder<'_> {
    /// Builds the queued messages for a recipient group: several if the recipients do not fit in one store
    /// command, and none if the group is empty.
    pub(crate) fn build(&self, group: RecipientGroup) -> Vec<OutgoingMessage> {
        let RecipientGroup { origin, reverse_path, fields, received_for, recipients } = group;
        if recipients.is_empty() {
            return Vec::new();
        }
        let (mail, trace) = (self.mail, self.trace);
        let first_attempt = self.release_at.unwrap_or(trace.at);
        let envelope = QueuedEnvelope {
            reverse_path,
            prefix: [trace.received_field(received_for.as_ref()).into_bytes(), fields].concat(),
            envid: mail.envid.clone(),
            return_full: mail.ret.map(|ret| ret == RetParameter::Full),
            requirements: transport_requirements(mail, self.message),
            account: self.account,
            origin,
            log_id: trace.id.to_owned(),
            received: trace.at,
            expires: first_attempt.saturating_add(self.lifetime),
            custody: self.custody.clone(),
        };
        let mail = |mut jobs: Vec<NewDeliveryJob>| {
            for job in &mut jobs {
                job.hold = self.hold.cloned();
                job.due = self.release_at;
            }
            OutgoingMessage {
                envelope: envelope.clone(),
                message: Arc::clone(&self.message.prepared),
                jobs,
            }
        };
        batch_jobs(recipients).into_iter().map(mail).collect()
    }
}

/// SMTP extensions that the next hops need for a message.
pub(crate) fn transport_requirements(
    mail: &MailCommand,
    message: &DeliverableMessage,
) -> TransportRequirements {
    TransportRequirements {
        eight_bit: message.eight_bit,
        // The SMTP client checks the addresses for non-ASCII characters itself.
        smtputf8: mail.smtputf8 && message.has_utf8_header,
        require_tls: mail.require_tls,
    }
}

/// Recipient in the form that the queue stores. The copy is for `account`, if there is one,
/// whatever becomes of `address`.
pub(crate) fn queued_recipient(
    rcpt: &AcceptedRecipient,
    address: Address,
    account: Option<AccountId>,
) -> QueuedRecipient {
    let notify = rcpt.notify.map(|notify| QueuedDsnNotify {
        // RFC 3461 §5.2.7.3: if one address expands to several recipients, none of them requests a
        // success DSN.
        success: notify.success && rcpt.resolved.delivery_count() == 1,
        failure: notify.failure,
        delay: notify.delay,
    });
    let is_behind = rcpt.resolved.address != address;
    // DSNs show the ORCPT instead of the forwarding target. With an invalid ORCPT, they would
    // disclose the target.
    let is_told = |original: &&OriginalRecipient| {
        !is_behind || Address::parse_lenient(&original.address).is_ok()
    };
    let original = match rcpt.original.as_ref().filter(is_told) {
        Some(OriginalRecipient { address_type, address }) => {
            Some((address_type.clone(), address.clone()))
        }
        // RFC 3461 §5.2.7: DSNs name the address that the sender used.
        None if is_behind => {
            let named = rcpt.resolved.address.to_string();
            let kind = if named.is_ascii() { "rfc822" } else { "utf-8" };
            Some((kind.to_owned(), named))
        }
        None => None,
    };
    QueuedRecipient {
        address,
        original_recipient: original,
        notify,
        last_diagnostic: None,
        target: account.map(|account| LocalTarget { account, filing: None }),
    }
}
