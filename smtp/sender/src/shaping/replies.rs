//! Recognises the replies with which providers throttle a client. No standard code means that, so
//! the rules follow the wording of large providers and common MTAs; the tests have samples.

use crate::{AttemptResults, DeliveryDiagnostic, DeliveryResult};

/// Phrases about one session, which a new connection cures.
const SESSION_LIMITS: &[&str] = &[
    "per connection",
    "per session",
    "this connection",
    "this session",
    "one connection",
    "one session",
    "single connection",
    "single session",
];

/// Phrases about one mailbox, message or domain.
const NARROW_CAUSES: &[&str] = &[
    "greylist",
    "graylist",
    "grey list",
    "gray list",
    "postgrey",
    "mailbox",
    "over quota",
    "user you are trying",
    "is receiving mail",
    "this recipient",
    "this user",
    "per recipient",
    "recipient thread",
    "this message is",
    "rcpt domain",
    "too many errors",
    "tls",
];

const THROTTLING: &[&str] = &[
    "rate limit",
    "ratelimit",
    "rate exceeded",
    "sending rate",
    "message rate",
    "unusual rate",
    "throttl",
    "slow down",
    "too fast",
    "too quickly",
    "too much mail",
    "too many messages",
    "too many mails",
    "too many emails",
    "too many connections",
    "too many concurrent",
    "too many sessions",
    "concurrent connections",
    "number of connections",
    "connection limit",
    "sending limit",
    "sending quota",
    "hourly limit",
    "daily limit",
    "this hour",
    "unexpected volume",
    "excessive volume",
    "user complaints",
    "server busy",
    "trop de connexions",
    "[ts0",
    "[tss0",
    "[ipts0",
    "[hcm",
    "rp 00",
    "rl0000",
];

/// Returns the first reply of an attempt that means throttling.
pub(crate) fn find_throttling(results: &AttemptResults) -> Option<&DeliveryDiagnostic> {
    results.results.iter().find_map(|result| match result {
        DeliveryResult::Deferred(status) | DeliveryResult::Refused(status) => {
            is_throttling(status).then_some(status)
        }
        DeliveryResult::Delivered { .. } | DeliveryResult::NotAttempted => None,
    })
}

/// True if the reply asks this client to send less, whatever the recipient.
pub(crate) fn is_throttling(status: &DeliveryDiagnostic) -> bool {
    let Some(text) = status.reply.as_deref().map(words) else {
        return false;
    };
    let code = status.status.as_str();
    // Gmail and QQ also reject for good. A pause keeps the remaining mail from bouncing.
    if matches!(code, "4.7.28" | "5.7.28") || text.contains("frequency limited") {
        return true;
    }
    if !text.starts_with('4') || has_any(&text, SESSION_LIMITS) || has_any(&text, NARROW_CAUSES) {
        return false;
    }
    match code.strip_prefix("4.7.").and_then(|detail| detail.parse::<u16>().ok()) {
        // A login, or the authentication of one message (RFC 4954 §6, RFC 7372 §3, and Gmail).
        Some(8 | 20..=40) => false,
        // Microsoft's limits by IP address.
        Some(500..=899) => true,
        Some(_) if text.starts_with("421") => true,
        // RFC 3463 §3.3: mailbox status; §3.5: congestion.
        _ => !code.starts_with("4.2.") && (code == "4.4.5" || has_any(&text, THROTTLING)),
    }
}

/// True if the reply says that the session has carried too many messages.
pub(crate) fn is_session_limit(reply: &str) -> bool {
    has_any(&words(reply), SESSION_LIMITS)
}

/// Normalises a reply, and drops the addresses in it, which a sender can choose.
fn words(reply: &str) -> String {
    let words: Vec<&str> = reply.split_whitespace().filter(|word| !word.contains('@')).collect();
    words.join(" ").to_lowercase().replace('-', " ")
}

fn has_any(text: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| text.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn throttles(reply: &str) -> bool {
        is_throttling(&DeliveryDiagnostic::parse(&format!("mx.test said: {reply}")))
    }

    #[test]
    fn limits_on_the_client_are_throttling() {
        for reply in [
            "421 4.7.28 Our system has detected an unusual rate of unsolicited mail",
            "421 4.7.0 Try again later, closing connection.",
            "421 4.4.5 Server busy, try again later.",
            "451 4.7.650 The mail server [192.0.2.1] has been temporarily rate limited",
            "451 4.7.500 Server busy. Please try again later",
            "421 [IPTS04] Messages from 192.0.2.1 temporarily deferred",
            "421 [HCM1] Your mail from 192.0.2.1 was deferred.",
            "450 4.7.1 Error: too much mail from 192.0.2.1",
            "452 Too many recipients received this hour",
            "454 Throttling failure: Maximum sending rate exceeded",
            "550 Ip frequency limited",
        ] {
            assert!(throttles(reply), "{reply}");
        }
    }

    #[test]
    fn limits_on_a_mailbox_message_or_session_are_not_throttling() {
        for reply in [
            "452 4.2.2 The email account that you tried to reach is over quota.",
            "450 4.2.1 The user you are trying to contact is receiving mail too quickly.",
            "452 Too many messages in mailbox",
            "421 4.7.1 Greylisted, you retried too fast",
            "451 4.7.1 Try again later",
            "450 4.1.1 <throttle@remote.test>: unverified address",
            "452 4.5.3 Too many recipients",
            "421 4.7.26 This mail has been rate limited because it is unauthenticated",
            "421 4.7.0 Our system has detected that this message is suspicious",
            "421 Max message per connection reached, closing transmission channel",
            "451 Too many messages for this session",
            "421 4.3.2 Shutting down",
        ] {
            assert!(!throttles(reply), "{reply}");
        }
    }
}
