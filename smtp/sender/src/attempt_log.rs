//! Log of delivery attempts: one line for each recipient, to answer "what happened to my mail to …?".
//! The same results go to the trace.

use mailrook_store_api::shard::{HoldReason, JobHold, QueuedRecipient};
use mailrook_trace::{EventClass, TraceEvent, TraceStep, Tracer};
use mailrook_types::ReversePath;
use tracing::info;

use crate::{
    AttemptResults, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult,
    attempt_evaluation::AttemptEvaluation, failure_rule::FailureAction,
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
            DeliveryResult::Delivered { status, .. } => (status, false),
            DeliveryResult::Refused(status) | DeliveryResult::Deferred(status) => {
                (status, !evaluation.report.failed.contains(place))
            }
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
    log_failures(id, evaluation, &mut steps);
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

/// Logs that recipients of the message with this log ID are held because of its sender.
pub(crate) fn log_sending_hold<'a>(
    tracer: &Tracer,
    id: &str,
    recipients: impl Iterator<Item = &'a QueuedRecipient>,
    hold: &JobHold,
) {
    let reason = match hold.reason {
        HoldReason::SendingLimit => "sending limit",
        _ => "administrator",
    };
    let detail = &hold.detail;
    info!(id, reason, detail, "held: the account's outbound mail is on hold");
    let mut text = format!("{reason}: the account's outbound mail is on hold");
    // Domain roles read the trace, and a manual hold's detail may name an administrator of the site.
    if hold.reason == HoldReason::SendingLimit {
        text += &format!(": {detail}");
    }
    let step = |to: &QueuedRecipient| TraceStep::for_address("held", &to.address, &text);
    let event = TraceEvent { steps: recipients.map(step).collect(), ..TraceEvent::new(id) };
    tracer.record(EventClass::Mail, event);
}

/// Logs where the copies of failed recipients go, and adds the trace steps.
fn log_failures(id: &str, evaluation: &AttemptEvaluation, steps: &mut Vec<TraceStep>) {
    let is_bounced = !evaluation.report.returned.is_empty();
    if let Some(dsn) = evaluation.dsn.as_ref().filter(|_| is_bounced) {
        let text = format!("log ID {id}-r");
        steps.push(TraceStep::for_address("bounce", &dsn.to, text));
    }
    for (line, action) in &evaluation.failures {
        let (topic, text) = match action {
            FailureAction::Retry | FailureAction::Bounce => continue,
            FailureAction::Return(owner) => ("returned", format!("to {owner}, who forwarded it")),
            FailureAction::Hold(why) => ("held", format!("undeliverable, and not bounced: {why}")),
            FailureAction::HoldOriginal => {
                let text = "undeliverable: the bounce failed, so the original message is held";
                ("held", text.to_owned())
            }
            FailureAction::Drop(why) => ("no bounce", why.to_string()),
        };
        let address = &line.recipient.address;
        let to = escape_for_log(&address.to_string());
        info!(id, to, "{topic}: {text}");
        steps.push(TraceStep::for_address(topic, address, text));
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
        assert_eq!(escape_for_log("550 no\r\n\u{1b}[2Jüser"), "550 no\\r\\n\\u{1b}[2Jüser");
        assert_eq!(escape_for_log(&"x".repeat(10_000)).chars().count(), WORDS_MAX + 1);
    }
}
