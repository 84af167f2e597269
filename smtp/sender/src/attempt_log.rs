//! Log of delivery attempts: one line for each recipient, to answer "what happened to my mail to …?".
//! The same results go to the trace.

use mailrook_trace::{EventClass, TraceEvent, TraceStep, Tracer};
use mailrook_types::ReversePath;
use tracing::info;

use crate::{
    AttemptResults, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult,
    attempt_evaluation::AttemptEvaluation,
};

/// Maximum number of characters of remote text logged: a few reply lines.
const WORDS_MAX: usize = 500;

/// Logs the results of an attempt. Recipients that were not attempted are left out.
pub(crate) fn log_attempt(
    tracer: &Tracer,
    attempt: &DeliveryAttempt,
    results: &AttemptResults,
    evaluation: &AttemptEvaluation,
) {
    let job = &attempt.job;
    let id = &job.envelope.log_id;
    let mut steps = Vec::new();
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
        let topic = match outcome {
            DeliveryResult::Delivered { .. } => "delivered",
            _ if is_deferred => "deferred",
            DeliveryResult::Refused(_) => "rejected",
            _ => "expired",
        };
        let next_try = is_deferred.then(|| evaluation.report.retry_at.rfc3339());
        info!(id, to, host, status, reply, next_try, "{topic}");
        let text = match next_try {
            Some(at) => format!("{result}; next attempt at {at}"),
            None => result.to_string(),
        };
        steps.push(TraceStep::for_address(topic, &recipient.address, text));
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
        steps.push(TraceStep::new("no bounce", why));
    } else if let Some(dsn) = &evaluation.dsn
        && !evaluation.report.failed.is_empty()
    {
        steps.push(TraceStep::for_address(
            "bounce",
            &dsn.to,
            format!("log ID {id}-r"),
        ));
    }
    if !steps.is_empty() {
        let event = TraceEvent {
            // The form that `mailrook queue` shows.
            queue_id: Some(format!("{}-{:x}", attempt.shard.0, job.id.message.0)),
            sender: Some(match &job.envelope.reverse_path {
                ReversePath::Null => String::new(),
                ReversePath::Address(sender) => sender.to_string(),
            }),
            steps,
            ..TraceEvent::new(id)
        };
        tracer.record(EventClass::Mail, event);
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
