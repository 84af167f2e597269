//! Translation of vacation and forwarding into Sieve. The scripts require neither `variables` nor
//! `encoded-character`, so `${…}` in a user's text stays literal.

use mailrook_sieve_mail::vacation_mime_reason;
use mailrook_types::Timestamp;

use crate::{AccountSieve, Forwarding, Vacation};

/// Body of a reply for which the user gave no text (RFC 8621 §8).
const DEFAULT_TEXT: &str = "I am away and will read your message when I return.";

/// Returns the script for an account's vacation reply, or `None` if it is off. The script checks
/// the dates itself. Its handle changes with the setting, so senders get a new reply after an
/// edit.
pub fn vacation_script(sieve: &AccountSieve) -> Option<String> {
    let vacation = &sieve.vacation;
    if !vacation.is_enabled {
        return None;
    }
    let mut tests = vec!["true".to_owned()];
    tests.extend(vacation.from.map(|from| date_test("ge", from)));
    tests.extend(vacation.until.map(|until| date_test("lt", until)));
    let subject = vacation.subject.as_deref().filter(|text| !text.is_empty());
    let subject = subject.map(|text| format!(" :subject {}", quoted(text)));
    Some(format!(
        "require [\"vacation\", \"date\", \"relational\"];\r\n\
         if allof({}) {{\r\n  vacation :handle \"mailrook-vacation-{}\"{} {};\r\n}}\r\n",
        tests.join(", "),
        sieve.vacation_state,
        subject.unwrap_or_default(),
        reason(vacation),
    ))
}

/// Returns the script for the forwarding settings, or `None` if forwarding is off. Without
/// `keep_copy`, the script cancels the implicit keep.
pub fn forwarding_script(forwarding: &Forwarding) -> Option<String> {
    if forwarding.targets.is_empty() {
        return None;
    }
    let copy = if forwarding.keep_copy { " :copy" } else { "" };
    let mut script = "require \"copy\";\r\n".to_owned();
    for target in &forwarding.targets {
        script += &format!("redirect{copy} {};\r\n", quoted(&target.to_string()));
    }
    Some(script)
}

/// Compares the current time as text. The key has no zone suffix, so it sorts before every
/// spelling of the same second.
fn date_test(relation: &str, time: Timestamp) -> String {
    let time = time.rfc3339();
    let time = time.trim_end_matches('Z');
    format!("currentdate :zone \"+0000\" :value \"{relation}\" \"iso8601\" \"{time}\"")
}

/// Last arguments of `vacation`: plain text, or a MIME entity if there is HTML (RFC 5230 §4.4).
fn reason(vacation: &Vacation) -> String {
    let [text, html] = [&vacation.text_body, &vacation.html_body]
        .map(|body| body.as_deref().filter(|body| !body.trim().is_empty()));
    match html {
        None => quoted(text.unwrap_or(DEFAULT_TEXT)),
        Some(html) => format!(":mime {}", quoted(&vacation_mime_reason(text, html))),
    }
}

/// Quotes a string (RFC 5228 §2.4.2).
fn quoted(text: &str) -> String {
    let escaped = with_crlf(text).replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{escaped}\"")
}

fn with_crlf(text: &str) -> String {
    let text = text.replace("\r\n", "\n");
    text.replace(['\r', '\n'], "\r\n")
}
