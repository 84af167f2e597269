//! Mapping of submission errors to JMAP errors.

use mailrook_jmap::{Id, RefusalReason, SetError, SetErrorType};
use mailrook_smtp_server::SubmissionRefusal;
use mailrook_types::Address;
use serde_json::json;

/// Error for a rejected message. The enhanced status code (RFC 3463) determines the error type.
///
/// A full mailbox fails the message only if it is the sole recipient; otherwise its copy is queued.
pub(crate) fn refusal_error(
    refusal: SubmissionRefusal,
    sole_recipient: Option<&Address>,
    message_bytes_max: u64,
) -> SetError {
    let is_mailbox_full = match &refusal {
        SubmissionRefusal::Message(reply) | SubmissionRefusal::Deferred(reply) => {
            matches!(enhanced_code(reply), Some("4.2.2" | "5.2.2"))
        }
        _ => false,
    };
    let error = match refusal {
        SubmissionRefusal::Sender(reply) => SetError::new(SetErrorType::ForbiddenMailFrom, reply),
        SubmissionRefusal::Recipients(addresses, reply) => {
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            SetError::new(SetErrorType::InvalidRecipients, reply)
                .with("invalidRecipients", json!(addresses))
        }
        SubmissionRefusal::Message(reply) if enhanced_code(&reply) == Some("5.7.1") => {
            SetError::new(SetErrorType::ForbiddenFrom, reply)
        }
        SubmissionRefusal::Message(reply) if enhanced_code(&reply) == Some("5.3.4") => {
            SetError::new(SetErrorType::TooLarge, reply).with("maxSize", json!(message_bytes_max))
        }
        SubmissionRefusal::Message(reply) => SetError::new(SetErrorType::InvalidEmail, reply),
        SubmissionRefusal::Deferred(reply) => SetError::new(SetErrorType::RateLimit, reply),
        SubmissionRefusal::Unavailable(reply) => {
            SetError::new(SetErrorType::ServerUnavailable, reply)
        }
    };
    match sole_recipient {
        Some(recipient) if is_mailbox_full => {
            error.with_reason(RefusalReason::RecipientFull { address: recipient.to_string() })
        }
        _ => error,
    }
}

/// Enhanced status code of an SMTP reply, which follows the reply code (RFC 2034 §4).
fn enhanced_code(reply: &str) -> Option<&str> {
    reply.get(4..)?.split(' ').next()
}

/// Error for a rejected submission that was already queued for some or all recipients
/// (RFC 8620 §5.4).
pub(crate) fn queued_error(id: &Id, refusal: &SetError) -> SetError {
    let reason = refusal.description.as_deref().unwrap_or("no reason given");
    let text =
        format!("the message was queued for some or all recipients, and then rejected: {reason}");
    SetError::new(SetErrorType::AlreadyExists, text).with("existingId", json!(id))
}
