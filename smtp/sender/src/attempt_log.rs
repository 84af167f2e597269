//! Log of delivery attempts: one line for each recipient, to answer "what happened to my mail to …?".

use mailrook_store_api::shard::ClaimedDeliveryJob;
use mailrook_types::ReversePath;
use tracing::info;

use crate::{
    AttemptResults, DeliveryDiagnostic, DeliveryResult, attempt_evaluation::AttemptEvaluation,
};

/// Maximum number of characters of remote text logged: a few reply lines.
const WORDS_MAX: usize = 500;

/// Logs the results of an attempt. Recipients that were not attempted are left out.
pub(crate) fn log_attempt(
    job: &ClaimedDeliveryJob,
    results: &AttemptResults,
    evaluation: &AttemptEvaluation,
) {
    let id = &job.envelope.log_id;
    for ((place, recipient), outcome) in job.recipients.iter().zip(&results.results) {
        let (result, is_deferred) = match outcome {
            DeliveryResult::NotAttempted => continue,
            DeliveryResult::Delivered { status, .. } | DeliveryResult::Refused(status) => {
                (status, false)
            }
            DeliveryResult::Deferred(status) => (status, !evaluation.report.failed.contains(place)),
        };
        let DeliveryDiagnostic { status, remote, .. } = result;
        let to = escape_for_log(&recipient.address.to_string());
        let host = remote.as_deref().map(escape_for_log);
        let reply = result.reply.as_ref().or(result.reason.as_ref());
        let reply = reply.map(|reply| escape_for_log(reply)).unwrap_or_default();
        match outcome {
            DeliveryResult::Delivered { .. } => info!(id, to, host, status, reply, "delivered"),
            _ if is_deferred => {
                let next_try = evaluation.report.retry_at.rfc3339();
                info!(id, to, host, status, reply, next_try, "deferred");
            }
            DeliveryResult::Refused(_) => info!(id, to, host, status, reply, "rejected"),
            _ => info!(id, to, host, status, reply, "expired"),
        }
    }
    if !evaluation.report.failed.is_empty() && evaluation.dsn.is_none() {
        let why = match job.envelope.reverse_path {
            ReversePath::Null => "the envelope sender is null",
            // The queue keeps only the resulting NOTIFY, not its cause.
            ReversePath::Address(_) => {
                "the sender failed SPF or did not request failure DSNs, or the message is spam"
            }
        };
        info!(id, "no bounce sent: {why}");
    }
}

/// Escapes control characters and truncates the text, so that it fits on one log line with the
/// other fields.
fn escape_for_log(text: &str) -> String {
    let mut out = String::new();
    for (n, c) in text.chars().enumerate() {
        if n == WORDS_MAX {
            out.push('…');
            break;
        }
        match c.is_control() {
            true => out.extend(c.escape_default()),
            false => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_write_no_lines_of_their_own() {
        assert_eq!(
            escape_for_log("550 no\r\n\u{1b}[2Jüser"),
            "550 no\\r\\n\\u{1b}[2Jüser"
        );
        assert_eq!(
            escape_for_log(&"x".repeat(10_000)).chars().count(),
            WORDS_MAX + 1
        );
    }
}
