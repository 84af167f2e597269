//! Errors of submissions in the words of JMAP.

use mailrook_jmap::{SetError, SetErrorType};
use mailrook_smtp_server::SubmissionRefusal;
use serde_json::json;

/// Error of a message that was not taken. The enhanced status code (RFC 3463) tells which rule it broke.
pub(crate) fn refusal_error(refusal: SubmissionRefusal, message_bytes_max: u64) -> SetError {
    match refusal {
        SubmissionRefusal::Sender(reply) => SetError::new(SetErrorType::ForbiddenMailFrom, reply),
        SubmissionRefusal::Recipients(addresses, reply) => {
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            SetError::new(SetErrorType::InvalidRecipients, reply)
                .with("invalidRecipients", json!(addresses))
        }
        SubmissionRefusal::Message(reply) if reply.contains(" 5.7.1 ") => {
            SetError::new(SetErrorType::ForbiddenFrom, reply)
        }
        SubmissionRefusal::Message(reply) if reply.contains(" 5.3.4 ") => {
            SetError::new(SetErrorType::TooLarge, reply).with("maxSize", json!(message_bytes_max))
        }
        SubmissionRefusal::Message(reply) => SetError::new(SetErrorType::InvalidEmail, reply),
        SubmissionRefusal::Unavailable(reply) if is_surely_unsent(&reply) => {
            SetError::new(SetErrorType::RateLimit, reply)
        }
        SubmissionRefusal::Unavailable(reply) => {
            SetError::new(SetErrorType::ServerUnavailable, reply)
        }
    }
}

/// True if a temporary refusal names a full mailbox or disk, a limit, or a rule. All others leave open whether the store
/// has the message.
fn is_surely_unsent(reply: &str) -> bool {
    let status = reply.split(' ').nth(1).unwrap_or_default();
    let classes = ["4.1.", "4.2.", "4.3.1", "4.5.", "4.7."];
    classes.iter().any(|class| status.starts_with(class))
}
