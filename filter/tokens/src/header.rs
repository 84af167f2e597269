//! Tokens from the header: sender, route and mail client.

use mailrook_mime::{
    HeaderField, decode_header, header_range, parse_date, parse_header_fields, slice_range,
};
use mailrook_types::{BodyPart, Envelope, HeaderAddress};

use super::{TokenCollector, limits::HEADER_BYTES_MAX, word};

/// Fields whose words become tokens.
const WORD_FIELDS: [(&str, &str); 6] = [
    ("X-Mailer", "mailer:"),
    ("User-Agent", "mailer:"),
    ("List-Id", "list:"),
    ("Organization", "organization:"),
    ("Precedence", "precedence:"),
    ("X-Priority", "priority:"),
];

/// Adds the header's tokens.
pub(super) fn read_header(
    tokens: &mut TokenCollector,
    message: &[u8],
    envelope: &Envelope,
    root: &BodyPart,
) {
    let text = |value: &Option<Box<[u8]>>| {
        value.as_deref().map(|value| word::normalize(&decode_header(value)))
    };
    match text(&envelope.subject) {
        Some(subject) => {
            tokens.add_words("subject:", &subject);
            tokens.add_word_pairs("subject:", &subject);
        }
        None => tokens.add("subject", "(none)"),
    }
    for sender in &envelope.from {
        add_address(tokens, "from:", sender);
    }
    if envelope.reply_to != envelope.from {
        tokens.add("reply-to", "(other)");
        for other in &envelope.reply_to {
            add_address(tokens, "reply-to:", other);
        }
    }
    match text(&envelope.message_id) {
        Some(id) => {
            let host = id.rsplit_once('@').map_or("(none)", |(_, host)| host);
            tokens.add_host("id:", host.trim_end_matches('>'));
        }
        None => tokens.add("id", "(none)"),
    }
    add_recipient_count(tokens, envelope);
    add_date(tokens, envelope);
    let header = slice_range(message, header_range(root));
    for field in parse_header_fields(&header[..header.len().min(HEADER_BYTES_MAX)]) {
        add_other_field(tokens, &field);
    }
}

fn add_address(tokens: &mut TokenCollector, kind: &'static str, address: &HeaderAddress) {
    if let Some(name) = &address.name {
        tokens.add_words(kind, &word::normalize(&decode_header(name)));
    }
    let (Some(mailbox), Some(host)) = (&address.mailbox, &address.host) else {
        return;
    };
    let host = word::lowercase(&String::from_utf8_lossy(host));
    let mailbox = word::lowercase(&String::from_utf8_lossy(mailbox));
    // The whole address, digits included: it identifies the sender best.
    tokens.add(kind, &format!("{mailbox}@{host}"));
    tokens.add_host(kind, &host);
}

/// Adds a token for the number of other recipients: none, one, some or many.
fn add_recipient_count(tokens: &mut TokenCollector, envelope: &Envelope) {
    let named = envelope.to.iter().chain(&envelope.cc);
    let count = named.filter(|address| address.host.is_some()).count();
    let queued = match count {
        0 => "(none)",
        1 => "(one)",
        2..10 => "(some)",
        _ => "(many)",
    };
    tokens.add("to", queued);
}

/// Adds tokens for the presence and time zone of the date. The time itself never recurs.
fn add_date(tokens: &mut TokenCollector, envelope: &Envelope) {
    let date = envelope.date.as_deref().unwrap_or_default();
    if parse_date(date).is_none() {
        return tokens.add("date", "(none)");
    }
    let text = String::from_utf8_lossy(date);
    let mut words = text.split_ascii_whitespace();
    if let Some(zone) = words.find(|word| word.starts_with(['+', '-'])) {
        tokens.add("date:", zone);
    }
}

fn add_other_field(tokens: &mut TokenCollector, field: &HeaderField<'_>) {
    if field.has_name("Received") {
        return add_received(tokens, field.value);
    }
    if let Some((_, kind)) = WORD_FIELDS.iter().find(|(name, _)| field.has_name(name)) {
        tokens.add_words(kind, &word::normalize(&decode_header(field.value)));
    }
}

/// Adds the hosts of a `Received` field (RFC 5321 §4.4), up to its `for` clause and date. IP
/// addresses are reduced to their network, because a sender's hosts are usually adjacent.
fn add_received(tokens: &mut TokenCollector, value: &[u8]) {
    let text = word::lowercase(&String::from_utf8_lossy(value));
    let is_of_host = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    for word in text.split(|c: char| !is_of_host(c)) {
        if word == "for" {
            return;
        }
        let Some((before, _)) = word.rsplit_once('.') else {
            continue;
        };
        match word.bytes().all(|b| b.is_ascii_digit() || b == b'.') {
            true if before.matches('.').count() == 2 => {
                tokens.add("received:", before);
                let wider = before.rsplit_once('.').map_or(before, |(wider, _)| wider);
                tokens.add("received:", wider);
            }
            true => {}
            false => tokens.add_host("received:", &word::normalize_numbers(word)),
        }
    }
}
