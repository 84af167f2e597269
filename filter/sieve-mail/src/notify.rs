//! Notifications by `mailto:` ([RFC 5436 §2.7](https://www.rfc-editor.org/rfc/rfc5436#section-2.7)).

use mailrook_sieve::{Notify, limits::NOTIFY_RECIPIENTS_MAX};
use mailrook_types::{Address, ReversePath};

use crate::{
    GeneratedMail, Suppression, Trigger,
    trigger::is_same,
    writer::{HeaderWriter, text_entity},
};

/// Maximum fields taken from the URI, as in Pigeonhole.
const URI_FIELDS_MAX: usize = 16;

/// Maximum length of the name of a field from the URI.
const FIELD_NAME_LEN_MAX: usize = 76;

/// Builds the notification about the incoming message.
///
/// Loops are prevented by `Auto-Submitted`: a notification has it, and a message that has it causes
/// no notification. The caller applies the site's rules for forwarding to the recipients.
///
/// # Errors
/// The message is spam or automatic, or no recipient is left.
pub fn notification(notify: &Notify, trigger: &Trigger<'_>) -> Result<GeneratedMail, Suppression> {
    if trigger.is_spam {
        return Err(Suppression::Spam);
    }
    trigger.check_not_auto_submitted()?;
    let mut recipients = Vec::new();
    add_recipients(&mut recipients, &notify.to);
    let to_count = recipients.len();
    add_recipients(&mut recipients, &notify.cc);
    if recipients.is_empty() {
        return Err(Suppression::NoRecipient);
    }
    let (to, cc) = recipients.split_at(to_count);
    let (name, author) = trigger.author(notify.from.as_deref(), trigger.owner);
    let mut uri_fields = notify.headers.iter();
    let uri_subject = uri_fields.find(|(name, _)| name.eq_ignore_ascii_case("Subject"));
    let subject = (notify.message.clone())
        .or_else(|| uri_subject.map(|(_, value)| value.clone()))
        .or_else(|| trigger.text("Subject"))
        .unwrap_or_else(|| "New message".to_owned());
    // RFC 5436 §2.7.1.
    let owner = trigger.owner.to_string();
    let owner = owner.replace('\\', "\\\\").replace('"', "\\\"");
    let marker = format!("auto-notified; owner-email=\"{owner}\"");
    let mut header = HeaderWriter::new(trigger, &name, &author)
        .addresses("To", to)
        .addresses("Cc", cc)
        .text("Subject", &subject)
        .raw("Auto-Submitted", &marker)
        .raw("X-Auto-Response-Suppress", "All");
    match notify.importance {
        1 => header = header.raw("Importance", "high"),
        3 => header = header.raw("Importance", "low"),
        _ => {}
    }
    let allowed = notify.headers.iter().filter(|(name, _)| is_safe_field(name));
    for (name, value) in allowed.take(URI_FIELDS_MAX) {
        header = header.text(name, value);
    }
    let body = notify.body.clone().unwrap_or_else(|| summary(trigger));
    Ok(GeneratedMail {
        // A bounce of the notification must not cause another one that can bounce.
        sender: match trigger.sender {
            ReversePath::Null => ReversePath::Null,
            ReversePath::Address(_) => ReversePath::Address(author.clone()),
        },
        content: header.finish(&text_entity("plain", &body)),
        recipients,
        author_domain: author.domain,
    })
}

fn add_recipients(recipients: &mut Vec<Address>, texts: &[String]) {
    for address in texts.iter().flat_map(|text| Address::parse_lenient(text)) {
        let is_known = recipients.iter().any(|known| is_same(known, &address));
        if !is_known && recipients.len() < NOTIFY_RECIPIENTS_MAX {
            recipients.push(address);
        }
    }
}

/// True for the fields that a URI may set: those that cannot change who sent the message, or how
/// it is routed and read (RFC 6068 §3).
fn is_safe_field(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_known = matches!(
        &*name,
        "comments" | "in-reply-to" | "keywords" | "organization" | "references" | "reply-to"
    );
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let is_private = name.starts_with("x-") && name != "x-auto-response-suppress";
    is_known || (is_private && name.len() <= FIELD_NAME_LEN_MAX && name.bytes().all(is_plain))
}

fn summary(trigger: &Trigger<'_>) -> String {
    let lines = ["From", "Subject"].map(|name| Some(format!("{name}: {}\n", trigger.text(name)?)));
    let lines: String = lines.into_iter().flatten().collect();
    format!("A new message has arrived.\n\n{lines}")
}
