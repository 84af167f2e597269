//! Replies and notices for `reject` and `ereject`
//! ([RFC 5429](https://www.rfc-editor.org/rfc/rfc5429)).

use std::slice;

use mailrook_mime::truncate_to_fields;
use mailrook_types::{Address, ReversePath};

use crate::{
    GeneratedMail, SenderTrust, Suppression, Trigger, without_spam_status,
    writer::{HeaderWriter, entity, multipart, one_line, original_id, text_entity},
};

/// Maximum size of the returned header, as in a bounce.
const RETURNED_HEADER_MAX: usize = 64 * 1024;

/// Text for the reply `550 5.7.1`: one line of ASCII. A reason that SMTP cannot carry is replaced
/// (RFC 5429 §2.1.1).
pub fn reject_reply_text(reason: &str) -> String {
    let text = one_line(reason);
    match text.is_ascii() && !text.is_empty() {
        true => text,
        false => "Message rejected by the recipient's mail filter".to_owned(),
    }
}

/// Builds the disposition notification for a message that was rejected after it had been accepted
/// (RFC 5429 §2.2.1, RFC 8098). `recipient` is the address that the sender used. Only the header is
/// returned.
///
/// # Errors
/// The reason why the notice could be backscatter or start a loop.
pub fn reject_notice(
    trigger: &Trigger<'_>,
    recipient: &Address,
    reason: &str,
) -> Result<GeneratedMail, Suppression> {
    let sender = trigger.sender_address()?;
    trigger.check_not_auto_submitted()?;
    match trigger.sender_trust {
        _ if trigger.is_spam => return Err(Suppression::Spam),
        SenderTrust::Forged => return Err(Suppression::ForgedSender),
        SenderTrust::Unknown => return Err(Suppression::UnverifiedSender),
        SenderTrust::Verified => {}
    }
    let text = format!(
        "Your message to {recipient} was rejected by the recipient's mail filter:\n\n{reason}"
    );
    // RFC 6533 §5.
    let (status_type, address_type) = match recipient.local.as_str().is_ascii() {
        true => ("message/disposition-notification", "rfc822"),
        false => ("message/global-disposition-notification", "utf-8"),
    };
    let id = original_id(trigger).map(|id| format!("Original-Message-ID: {id}\r\n"));
    let status = format!(
        "Reporting-UA: {}; Mailrook\r\nFinal-Recipient: {address_type}; {recipient}\r\n{}\
         Disposition: automatic-action/MDN-sent-automatically; deleted\r\n",
        trigger.hostname,
        id.unwrap_or_default(),
    );
    let header = truncate_to_fields(trigger.message, RETURNED_HEADER_MAX);
    let report = multipart(
        "multipart/report; report-type=disposition-notification",
        &[
            &text_entity("plain", &text),
            &entity(status_type, status.as_bytes()),
            &entity("text/rfc822-headers", &without_spam_status(header)),
        ],
    );
    let subject = trigger.text("Subject");
    let subject = format!("Rejected: {}", subject.as_deref().unwrap_or("your message"));
    // RFC 8098 §3: the author is the person for whom the notification is issued.
    let content = HeaderWriter::new(trigger, "", recipient)
        .addresses("To", slice::from_ref(sender))
        .text("Subject", &subject)
        .auto_reply()
        .finish(&report);
    Ok(GeneratedMail {
        sender: ReversePath::Null,
        recipients: vec![sender.clone()],
        author_domain: recipient.domain.clone(),
        content,
    })
}
