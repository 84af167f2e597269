//! Vacation replies ([RFC 5230](https://www.rfc-editor.org/rfc/rfc5230)), with the rules for
//! automatic responses of [RFC 3834](https://www.rfc-editor.org/rfc/rfc3834).

use std::{collections::HashSet, slice, time::Duration};

use mailrook_mime::{
    EncodingTarget, HeaderField, apply_edits, decode_header, parse_header_fields, plan_reencoding,
    render_html,
};
use mailrook_sieve::Vacation;
use mailrook_types::{Address, ReversePath};

use crate::{
    GeneratedMail, SenderTrust, Suppression, Trigger, header_recipients, parse_mailbox,
    trigger::{is_same, keyword},
    writer::{HeaderWriter, digest, multipart, one_line, text_entity, with_crlf},
};

/// Default reply period, used if neither `:days` nor `:seconds` is given (RFC 5230 §4.1).
const PERIOD_DEFAULT_SECS: u64 = 7 * 86_400;

/// Longest period, as in Pigeonhole.
const PERIOD_SECS_MAX: u64 = 60 * 86_400;

/// Returns the address to reply to. The caller must still look up the [`vacation_key`].
///
/// # Errors
/// The first rule that forbids a reply (RFC 5230 §4.5 and §4.6, RFC 3834 §2).
pub fn check_vacation<'a>(
    vacation: &Vacation,
    trigger: &Trigger<'a>,
) -> Result<&'a Address, Suppression> {
    let sender = trigger.sender_address()?;
    let listed = vacation.addresses.iter().filter_map(|text| parse_mailbox(text));
    // A script can list 100,000 addresses, and each is compared with 1,000 recipients.
    let listed: HashSet<Address> = listed.map(|(_, address)| address.to_lowercase()).collect();
    let is_own =
        |address: &Address| trigger.is_own(address) || listed.contains(&address.to_lowercase());
    if is_own(sender) {
        return Err(Suppression::OwnAddress);
    }
    if is_system_sender(sender) || trigger.authors().any(|author| is_system_sender(&author)) {
        return Err(Suppression::SystemSender);
    }
    trigger.check_not_auto_submitted()?;
    if let Some(reason) = parse_header_fields(trigger.message).find_map(forbids_reply) {
        return Err(reason);
    }
    if !header_recipients(trigger.message).iter().any(is_own) {
        return Err(Suppression::NotAddressed);
    }
    if trigger.is_spam {
        return Err(Suppression::Spam);
    }
    if trigger.sender_trust == SenderTrust::Forged {
        return Err(Suppression::ForgedSender);
    }
    Ok(sender)
}

/// Key under which an account remembers that `sender` has received this response (RFC 5230 §4.2).
/// It is stored, so its derivation must not change.
pub fn vacation_key(vacation: &Vacation, sender: &Address) -> [u8; 32] {
    let sender = sender.to_lowercase().to_string();
    digest(&[b"vacation", vacation.handle.as_bytes(), sender.as_bytes()])
}

/// Time for which the [`vacation_key`] is remembered. Zero means a reply to every message (RFC 6131
/// §2).
pub fn vacation_period(vacation: &Vacation) -> Duration {
    let seconds = vacation.period_seconds.unwrap_or(PERIOD_DEFAULT_SECS);
    Duration::from_secs(seconds.min(PERIOD_SECS_MAX))
}

/// Builds the reply to the address that [`check_vacation`] returned (RFC 5230 §5).
///
/// `names` has the display names that the user has chosen for their addresses. The name of the
/// reply's own address is used, unless `:from` has one.
pub fn vacation_reply(
    vacation: &Vacation,
    trigger: &Trigger<'_>,
    to: &Address,
    names: &[(Address, String)],
) -> GeneratedMail {
    // Someone who wrote to an alias does not learn the account's address.
    let recipients = header_recipients(trigger.message);
    let addressed = recipients.iter().find_map(|recipient| {
        let mut own = [trigger.owner].into_iter().chain(trigger.aliases);
        own.find(|own| is_same(own, recipient))
    });
    let default = addressed.unwrap_or(trigger.owner);
    let (name, author) = trigger.author(vacation.from.as_deref(), default);
    let chosen = names.iter().find(|(own, _)| is_same(own, &author));
    let name = match chosen {
        Some((_, chosen)) if name.is_empty() => chosen,
        _ => &name,
    };
    // Horde Ingo writes encoded words (RFC 2047), which Pigeonhole passes on.
    let decoded = |text: &str| decode_header(text.replace(char::is_control, " ").as_bytes());
    let subject = (vacation.subject.as_deref()).map(|text| one_line(&decoded(text)));
    let subject = subject
        .filter(|text| !text.is_empty())
        .or_else(|| Some(format!("Auto: {}", trigger.text("Subject")?)))
        .unwrap_or_else(|| "Automated reply".to_owned());
    let entity = match vacation.mime {
        true => mime_entity(&vacation.reason),
        false => text_entity("plain", &vacation.reason),
    };
    let content = HeaderWriter::new(trigger, name, &author)
        .addresses("To", slice::from_ref(to))
        .text("Subject", &subject)
        .auto_reply()
        .finish(&entity);
    GeneratedMail {
        sender: ReversePath::Null,
        recipients: vec![to.clone()],
        author_domain: author.domain,
        content,
    }
}

/// Turns the text and HTML of the vacation setting into a reason for `vacation :mime`. A missing
/// text is derived from the HTML (RFC 8621 §8).
pub fn vacation_mime_reason(text: Option<&str>, html: &str) -> String {
    let text = text.map_or_else(|| render_html(html).trim().to_owned(), str::to_owned);
    let (text, html) = (text_entity("plain", &text), text_entity("html", html));
    let entity = multipart("multipart/alternative", &[&text, &html]);
    // The entity is ASCII.
    String::from_utf8_lossy(&entity).into_owned()
}

/// True for the address of a mail system or list manager, which gets no reply (RFC 5230 §4.6).
fn is_system_sender(sender: &Address) -> bool {
    let local = sender.local.as_str().to_ascii_lowercase();
    matches!(&*local, "mailer-daemon" | "listserv" | "majordomo")
        || local.starts_with("owner-")
        || local.ends_with("-request")
        || is_no_reply(&local)
}

/// True for `noreply`, `do-not-reply`, `billing.no_reply+7` and the like.
fn is_no_reply(local: &str) -> bool {
    let words: Vec<&str> = local.split(|c: char| !c.is_ascii_alphabetic()).collect();
    let is_whole = |word: &&str| matches!(*word, "noreply" | "donotreply" | "dontreply");
    let is_split = |pair: &[&str]| matches!(pair, ["no" | "not" | "donot" | "dont", "reply"]);
    words.iter().any(is_whole) || words.windows(2).any(is_split)
}

fn forbids_reply(field: HeaderField<'_>) -> Option<Suppression> {
    let prefix = field.name.get(..5).unwrap_or_default();
    if prefix.eq_ignore_ascii_case(b"List-") {
        let name = one_line(&String::from_utf8_lossy(field.name));
        Some(Suppression::MailingList(name))
    } else if field.has_name("Precedence") {
        let value = keyword(&field);
        matches!(&*value, "bulk" | "list" | "junk").then_some(Suppression::Precedence(value))
    } else if field.has_name("X-Auto-Response-Suppress") {
        let mut values = field.value.split(|byte| !byte.is_ascii_alphanumeric());
        values
            .any(|value| value.eq_ignore_ascii_case(b"All") || value.eq_ignore_ascii_case(b"OOF"))
            .then_some(Suppression::SuppressedBySender)
    } else {
        None
    }
}

/// Entity from the reason of `vacation :mime` (RFC 5230 §4.4). Only its `Content-` fields are kept,
/// so it cannot change the author or hide that the reply is automatic.
fn mime_entity(reason: &str) -> Vec<u8> {
    let reason = with_crlf(reason);
    let fields: Vec<_> = parse_header_fields(reason.as_bytes()).collect();
    let is_field = |field: &HeaderField<'_>| {
        field.name.iter().all(u8::is_ascii_graphic)
            && !field.name.is_empty()
            && field.raw.starts_with(field.name)
    };
    let header_len: usize = fields.iter().map(|field| field.raw.len()).sum();
    let body = reason[header_len..].strip_prefix("\r\n");
    let is_mime = fields.is_empty() || fields.iter().any(is_content_field);
    let Some(body) = body.filter(|_| is_mime && fields.iter().all(is_field)) else {
        // The author forgot the header, or the empty line after it.
        return text_entity("plain", &reason);
    };
    let mut entity = Vec::new();
    for field in fields.iter().filter(|field| is_content_field(field)) {
        entity.extend_from_slice(field.raw);
    }
    let has = |name| fields.iter().any(|field| field.has_name(name));
    if !has("Content-Type") {
        entity.extend_from_slice(b"Content-Type: text/plain; charset=utf-8\r\n");
    }
    if !has("Content-Transfer-Encoding") && !body.is_ascii() {
        entity.extend_from_slice(b"Content-Transfer-Encoding: 8bit\r\n");
    }
    entity.extend_from_slice(b"\r\n");
    entity.extend_from_slice(body.as_bytes());
    let edits = plan_reencoding(&entity, EncodingTarget::MailServers);
    apply_edits(&entity, edits)
}

fn is_content_field(field: &HeaderField<'_>) -> bool {
    let prefix = field.name.get(..8).unwrap_or_default();
    prefix.eq_ignore_ascii_case(b"Content-")
}
