//! Success DSNs that a sender requested (RFC 3461 §4.1, NOTIFY=SUCCESS; format of RFC 3464).
//!
//! The DSN is delivered directly to a local sender's mailbox, or queued for any other sender, and
//! is committed before the message is acknowledged. Failures are reported in the session's replies;
//! the queue runner sends the DSNs for queued recipients.

use mailrook_sender::{DsnMessage, DsnStatus, ReturnedContent};
use mailrook_smtp_proto::{MailCommand, SmtpReply};
use mailrook_store_api::shard::TransportRequirements;
use mailrook_types::Address;

use crate::{delivery::DeliveryContext, transaction::AcceptedRecipient};

/// Reported action for a recipient (RFC 3464 §2.3.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SuccessAction {
    /// Delivered to the mailbox, or to all addresses that the recipient expands to.
    Delivered,
    /// Accepted and forwarded to several addresses, for which no further DSNs are sent.
    Expanded,
}

/// Recipients for which a success DSN is due now. `is_done` returns whether delivery to the
/// recipient at an index is complete.
pub(crate) fn reportable_recipients<'a>(
    rcpts: &'a [AcceptedRecipient],
    replies: &[SmtpReply],
    is_done: impl Fn(usize) -> bool,
) -> Vec<(&'a AcceptedRecipient, SuccessAction)> {
    let report = |(at, (rcpt, reply)): (usize, (&'a AcceptedRecipient, &SmtpReply))| {
        let is_asked = rcpt.notify.is_some_and(|notify| notify.success);
        let action = match is_done(at) {
            true => SuccessAction::Delivered,
            false if rcpt.resolved.delivery_count() > 1 => SuccessAction::Expanded,
            // The queue runner reports the result.
            false => return None,
        };
        (is_asked && !reply.code.is_failure()).then_some((rcpt, action))
    };
    rcpts.iter().zip(replies).enumerate().filter_map(report).collect()
}

/// Generates the DSN for a message with this header. A success DSN never returns the body
/// (RFC 3461 §4.3).
pub(crate) fn write_report(
    context: &DeliveryContext<'_>,
    mail: &MailCommand,
    to: &Address,
    reported: &[(&AcceptedRecipient, SuccessAction)],
    header: &[u8],
) -> (Vec<u8>, TransportRequirements) {
    let mut text = "Your message was delivered to:\r\n\r\n".to_owned();
    let mut is_global = !to.to_string().is_ascii();
    let mut recipients = Vec::new();
    for (rcpt, action) in reported {
        let (address, original) = (&rcpt.resolved.address, rcpt.original.as_ref());
        let (action, remark) = match action {
            SuccessAction::Delivered => ("delivered", ""),
            SuccessAction::Expanded => ("expanded", " (and forwarded)"),
        };
        text += &format!("  {address}{remark}\r\n");
        is_global |= !address.to_string().is_ascii()
            || original.is_some_and(|original| !original.address.is_ascii());
        recipients.push(DsnStatus {
            original_recipient: original.map(|to| (to.address_type.clone(), to.address.clone())),
            final_recipient: address.clone(),
            action,
            status: "2.1.5".to_owned(),
            remote: None,
            diagnostic: None,
            retry_until: None,
        });
    }
    let message = DsnMessage {
        hostname: context.trace.hostname,
        to: Some(to.clone()),
        subject_prefix: "Delivered",
        id: context.trace.id.to_owned(),
        now: context.trace.at,
        envid: mail.envid.as_deref(),
        arrival: context.trace.at,
        is_global,
        text,
        recipients,
        returned: Some(ReturnedContent::Header(header)),
    };
    message.write(mail.require_tls)
}
