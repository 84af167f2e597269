//! Parses replies of rspamd (<https://rspamd.com/doc/architecture/protocol.html>) as its own milter proxy does.
//!
//! Only the action is required. Everything else comes from Lua tables, whose empty form is `[]`,
//! and from a site's custom rules, so invalid parts are ignored without affecting the verdict.

use std::{collections::BTreeMap, fmt::Write};

use bytes::Bytes;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_types::{Address, ReversePath};
use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    message::{FieldPosition, MessageEdit, NewField},
    milter::HookChanges,
    reply,
    verdict::RecipientChange,
};

/// Maximum changes per message. Rspamd's default rules make about a dozen.
const EDITS_MAX: usize = 1_000;

/// Maximum number of symbols in an explanation; the highest-scoring are kept.
const EXPLAINED_SYMBOLS_MAX: usize = 12;

/// Header field that marks spam, as in rspamd's proxy.
const SPAM_FIELD: &str = "X-Spam";

/// Verdict of one hook on a message.
#[derive(Debug, PartialEq, Eq)]
pub enum HookVerdict {
    /// Accept.
    Pass {
        /// Changes to the message.
        changed: HookChanges,
        /// The message is spam.
        junk: bool,
        /// Score with its reasons.
        explanation: Option<String>,
    },
    /// Reject.
    Refuse(SmtpReply),
    /// Accept and drop.
    Discard,
}

#[derive(Deserialize)]
struct RspamdReply {
    action: String,
    #[serde(default, deserialize_with = "lenient")]
    score: f64,
    /// Score threshold; `null` if the site has none.
    #[serde(default, deserialize_with = "lenient")]
    required_score: f64,
    #[serde(default, deserialize_with = "lenient")]
    symbols: BTreeMap<String, Symbol>,
    #[serde(default, deserialize_with = "lenient")]
    messages: BTreeMap<String, Value>,
    #[serde(default, deserialize_with = "lenient")]
    subject: Option<String>,
    #[serde(default, deserialize_with = "lenient")]
    milter: MilterChanges,
    #[serde(default, rename = "dkim-signature")]
    dkim_signature: Value,
}

#[derive(Default, Deserialize)]
struct Symbol {
    #[serde(default, deserialize_with = "lenient")]
    score: f64,
}

/// Message changes requested by rspamd's rules, in terms of the milter protocol.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MilterChanges {
    /// Header fields to add, by name. Each value is a string, `{"value": …, "order": …}`, or a list
    /// of either.
    #[serde(deserialize_with = "lenient")]
    add_headers: BTreeMap<String, Value>,
    /// Header fields to remove, by name. Each value gives positions among the fields with that
    /// name: 0 means all, -1 the last.
    #[serde(deserialize_with = "lenient")]
    remove_headers: BTreeMap<String, Value>,
    #[serde(deserialize_with = "lenient")]
    change_from: Option<String>,
    add_rcpt: Value,
    del_rcpt: Value,
    /// Action to take instead of rejecting: `discard` or `quarantine`.
    #[serde(deserialize_with = "lenient")]
    reject: Option<String>,
    #[serde(deserialize_with = "lenient")]
    no_action: bool,
    /// Header that marks spam: a string, or an object of field names and values.
    spam_header: Value,
}

/// Treats an invalid value as missing.
fn lenient<'de, D: Deserializer<'de>, T: Default + DeserializeOwned>(
    deserializer: D,
) -> Result<T, D::Error> {
    let value = Value::deserialize(deserializer)?;
    Ok(serde_json::from_value(value).unwrap_or_default())
}

/// Converts a value to a list. Rspamd writes a one-element list as the bare value.
fn value_list(value: Value) -> Vec<Value> {
    match value {
        Value::Array(all) => all,
        Value::Null => Vec::new(),
        one => vec![one],
    }
}

fn text_list(value: Value) -> impl Iterator<Item = String> {
    value_list(value).into_iter().filter_map(|value| match value {
        Value::String(text) => Some(text),
        _ => None,
    })
}

/// Parses a reply.
///
/// # Errors
/// Fails with a description if there is no action.
pub fn parse_reply(octets: &[u8]) -> Result<HookVerdict, String> {
    // Rules may quote raw message bytes in any charset.
    let text = String::from_utf8_lossy(octets);
    let mut answer: RspamdReply = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let explanation = answer.explanation();
    let message = answer.messages.get("smtp_message");
    let message = message.and_then(|text| text.as_str()).map(str::to_owned);
    let mut edits = ChangeCollector::default();
    let milter = std::mem::take(&mut answer.milter);
    let (no_action, reject) = (milter.no_action, milter.reject.clone());
    let spam_header = edits.add_milter(milter);
    for (n, signature) in text_list(std::mem::take(&mut answer.dkim_signature)).enumerate() {
        edits.insert(n + 1, "DKIM-Signature", &signature);
    }
    let action = match no_action {
        true => "no action",
        false => answer.action.as_str(),
    };
    let mut junk = false;
    match (action, reject.as_deref()) {
        ("reject", Some("discard")) | ("discard", _) => return Ok(HookVerdict::Discard),
        ("reject", Some("quarantine")) | ("quarantine", _) => {
            edits.changed.quarantine = Some(message.unwrap_or_else(|| explanation.clone()));
        }
        ("reject", _) => return Ok(HookVerdict::Refuse(refusal(message))),
        ("soft reject", _) => return Ok(HookVerdict::Refuse(temporary_refusal(message))),
        ("add header", _) => {
            junk = true;
            edits.mark_junk(spam_header);
        }
        ("rewrite subject", _) => {
            junk = true;
            if let Some(subject) = &answer.subject {
                edits.push_field_edit("Subject", subject, |field| MessageEdit::Replace {
                    nth: 1,
                    field,
                });
            }
        }
        // Rspamd's own greylisting returns "soft reject"; "greylist" is for MTAs that greylist
        // themselves. Other actions are site-defined.
        _ => {}
    }
    Ok(HookVerdict::Pass { changed: edits.changed, junk, explanation: Some(explanation) })
}

fn refusal(message: Option<String>) -> SmtpReply {
    let code = ReplyCode::TransactionFailed554;
    let text = message.unwrap_or_else(|| "rejected as spam by content filter".to_owned());
    SmtpReply::new(code, EnhancedCode::NOT_AUTHORISED, text)
}

fn temporary_refusal(message: Option<String>) -> SmtpReply {
    match message {
        Some(text) => SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::NOT_AUTHORISED, text),
        None => reply::try_again_later(),
    }
}

impl RspamdReply {
    /// Describes the result: `add header, 7.5 of 15: BAYES_SPAM 5.1, HFILTER_HOSTNAME 2.5`.
    fn explanation(&self) -> String {
        let mut said = format!("{}, {:.1} of {:.1}", self.action, self.score, self.required_score);
        let weight = |symbol: &Symbol| symbol.score.abs();
        let telling = self.symbols.iter().filter(|(_, symbol)| weight(symbol) >= 0.05);
        let mut telling: Vec<_> = telling.collect();
        telling.sort_by(|(_, a), (_, b)| weight(b).total_cmp(&weight(a)));
        for (n, (name, symbol)) in telling.iter().take(EXPLAINED_SYMBOLS_MAX).enumerate() {
            let separator = if n == 0 { ": " } else { ", " };
            write!(said, "{separator}{name} {:.1}", symbol.score)
                .expect("writing to a String cannot fail");
        }
        said
    }
}

/// Collects message changes up to the limits, and records those that cannot be applied.
#[derive(Default)]
struct ChangeCollector {
    changed: HookChanges,
}

impl ChangeCollector {
    /// Adds the changes requested by rules. Returns the fields that mark spam.
    fn add_milter(&mut self, milter: MilterChanges) -> Value {
        for (name, which) in milter.remove_headers {
            let name = Bytes::from(name);
            for which in parse_positions(which) {
                let name = name.clone();
                self.push(MessageEdit::Remove { which, name });
            }
        }
        for (name, values) in milter.add_headers {
            for added in value_list(values) {
                self.add_header(&name, &added);
            }
        }
        for added in text_list(milter.add_rcpt) {
            if let Some(address) = self.address(&added, "a recipient") {
                let notify = None;
                self.push_recipient_change(RecipientChange::Add { address, notify });
            }
        }
        for removed in text_list(milter.del_rcpt) {
            if let Some(address) = self.address(&removed, "a recipient") {
                self.push_recipient_change(RecipientChange::Remove(address));
            }
        }
        self.changed.reverse_path = match milter.change_from.as_ref() {
            None => None,
            Some(text) if strip_angle_brackets(text).is_empty() => Some(ReversePath::Null),
            Some(text) => self.address(text, "a sender").map(ReversePath::Address),
        };
        milter.spam_header
    }

    fn add_header(&mut self, name: &str, added: &Value) {
        let (value, order) = match added {
            Value::Object(placed) => {
                let order = placed.get("order").or_else(|| placed.get("index"));
                (placed.get("value"), order.and_then(to_integer))
            }
            value => (Some(value), None),
        };
        let Some(value) = value.and_then(Value::as_str) else {
            return self.note_unsupported("a header field");
        };
        match order.map(|order| (order, usize::try_from(order.unsigned_abs()))) {
            None => self.push_field_edit(name, value, MessageEdit::Append),
            Some((0.., at)) => self.insert(at.unwrap_or(usize::MAX), name, value),
            Some((_, nth)) => self.push_field_edit(name, value, |field| {
                MessageEdit::InsertFromEnd { nth: nth.unwrap_or(usize::MAX), field }
            }),
        }
    }

    fn address(&mut self, text: &str, what: &'static str) -> Option<Address> {
        let address = Address::parse_lenient(strip_angle_brackets(text)).ok();
        if address.is_none() {
            self.note_unsupported(what);
        }
        address
    }

    /// Marks the message as spam, removing any existing marks.
    fn mark_junk(&mut self, header: Value) {
        match header {
            Value::String(value) => self.replace(SPAM_FIELD, &value),
            Value::Object(fields) if !fields.is_empty() => {
                for (name, value) in &fields {
                    match value {
                        Value::String(value) => self.replace(name, value),
                        other => self.replace(name, &other.to_string()),
                    }
                }
            }
            _ => self.replace(SPAM_FIELD, "Yes"),
        }
    }

    fn replace(&mut self, name: &str, value: &str) {
        let which = FieldPosition::All;
        let removed = Bytes::copy_from_slice(name.as_bytes());
        self.push(MessageEdit::Remove { which, name: removed });
        self.push_field_edit(name, value, MessageEdit::Append);
    }

    fn insert(&mut self, at: usize, name: &str, value: &str) {
        self.push_field_edit(name, value, |field| MessageEdit::Insert { at, field });
    }

    fn push_field_edit(
        &mut self,
        name: &str,
        value: &str,
        edit: impl FnOnce(NewField) -> MessageEdit,
    ) {
        match NewField::spaced(name.as_bytes(), value.as_bytes()) {
            Some(field) => self.push(edit(field)),
            None => self.note_unsupported("a header field"),
        }
    }

    fn push(&mut self, edit: MessageEdit) {
        if self.has_room() {
            self.changed.edits.push(edit);
        }
    }

    fn push_recipient_change(&mut self, change: RecipientChange) {
        if self.has_room() {
            self.changed.recipients.push(change);
        }
    }

    fn has_room(&mut self) -> bool {
        let has_room = self.changed.edits.len() + self.changed.recipients.len() < EDITS_MAX;
        if !has_room {
            self.note_unsupported("too many changes");
        }
        has_room
    }

    fn note_unsupported(&mut self, what: &'static str) {
        if !self.changed.unsupported.contains(&what) {
            self.changed.unsupported.push(what);
        }
    }
}

fn strip_angle_brackets(address: &str) -> &str {
    address.trim_matches(['<', '>'])
}

/// Converts to an integer. Lua has a single number type, so integers may arrive as floats.
fn to_integer(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_f64().map(|number| number as i64))
}

/// Parses positions of fields, sorted so that no removal changes the position of a later one.
fn parse_positions(which: Value) -> Vec<FieldPosition> {
    let mut numbers: Vec<i64> = value_list(which).iter().filter_map(to_integer).collect();
    if numbers.contains(&0) {
        return vec![FieldPosition::All];
    }
    numbers.sort_unstable();
    numbers.dedup();
    // Positions from the start in descending order; positions from the end, farthest first.
    let from_start = numbers.iter().rev().filter(|number| **number > 0);
    let from_end = numbers.iter().filter(|number| **number < 0);
    let which = |number: &i64| {
        let address = usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX);
        match number {
            0.. => FieldPosition::Nth(address),
            _ => FieldPosition::FromEnd(address),
        }
    };
    from_start.chain(from_end).map(which).collect()
}

#[cfg(test)]
mod tests;
