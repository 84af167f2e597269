//! Replies for the results of a delivery.

use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{
    StoreError,
    shard::{CommandRefusal, SieveDeliveryRefusal},
};
use mailrook_types::Address;

use crate::policy;

/// Picks the failure to report for all recipients. A temporary one takes precedence, because a
/// retry may then deliver the rest.
pub(super) fn worst_reply(replies: &[SmtpReply]) -> Option<SmtpReply> {
    let failures = || replies.iter().filter(|reply| reply.code.is_failure());
    failures().find(|reply| reply.code.is_temporary()).or_else(|| failures().next()).cloned()
}

/// Reply for a message that is stored under this id.
pub(super) fn stored_reply(id: &str) -> SmtpReply {
    SmtpReply::new(ReplyCode::Ok250, EnhancedCode::OTHER, format!("stored as {id}"))
}

/// Reply for a mailbox that rejected its copy.
pub(super) fn reply_to_refusal(refusal: &CommandRefusal, address: &Address) -> SmtpReply {
    match refusal {
        CommandRefusal::OverQuota => policy::quota::mailbox_full_reply(address),
        CommandRefusal::Limit(what) => {
            tracing::warn!(what, "cannot deliver: the mailbox has reached a store limit");
            policy::quota::mailbox_full_reply(address)
        }
        // RFC 5429 §2.1.1.
        CommandRefusal::SieveDelivery(SieveDeliveryRefusal::Rejected(text)) => SmtpReply::new(
            ReplyCode::MailboxUnavailable550,
            EnhancedCode::NOT_AUTHORISED,
            text.clone(),
        ),
        // The account is being moved, created or removed; the next attempt sees the outcome.
        other => policy::store_unreachable(&StoreError::Internal(other.to_string())),
    }
}

/// Reply for an error of the store.
pub(crate) fn reply_to_error(error: &StoreError) -> SmtpReply {
    match error {
        StoreError::Full(_) => {
            tracing::warn!(%error, "cannot accept mail: the store is full");
            let text = "the mail store is full, try again later";
            SmtpReply::new(ReplyCode::InsufficientStorage452, EnhancedCode::SYSTEM_FULL, text)
        }
        StoreError::Unacceptable(_) => {
            let text = "the mail store rejected this message";
            SmtpReply::new(ReplyCode::TransactionFailed554, EnhancedCode::SYSTEM, text)
        }
        StoreError::Unavailable(_) | StoreError::Internal(_) | StoreError::Damaged(_) => {
            policy::store_unreachable(error)
        }
    }
}
