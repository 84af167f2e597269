//! Journal reports, in the layout of Exchange's envelope journaling, which archive products parse:
//! a text part with one line for each item of the envelope, and the original message.

use std::{collections::HashSet, net::IpAddr};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_mime::{
    decode_header, header_text, parse_address_list, parse_header_fields, requires_binary, unfold,
};
use mailrook_types::{Address, BlobHash, Domain, ReversePath, Timestamp};

use super::envelope::{FinalRecipient, RecipientKind};
use crate::outgoing::header;

/// Header field with the nesting depth of a journal report.
const DEPTH_FIELD: &str = "X-Mailrook-Journal-Depth";

/// Maximum length of a text from the original header, in characters. At four octets each, a line
/// stays below the 998 octets of RFC 5322 §2.1.1.
const TEXT_CHARS_MAX: usize = 240;

/// Octets in a line of base64, which has 76 characters (RFC 2045 §6.8).
const BASE64_LINE_OCTETS: usize = 57;

/// Place and time at which a message is journaled.
#[derive(Clone, Copy)]
pub(super) struct ReportSource<'a> {
    pub(super) hostname: &'a Domain,
    /// Log ID of the message.
    pub(super) id: &'a str,
    /// Distinguishes the `Message-ID`s of reports with one log ID, such as those of a message and
    /// of its redirect. An archive may drop a report whose `Message-ID` it knows.
    pub(super) event: &'a [u8],
    pub(super) at: Timestamp,
    /// Account that logged in to send the message.
    pub(super) user: Option<&'a Address>,
    pub(super) client: Option<IpAddr>,
}

/// Report of one message for one journal address.
pub(super) struct JournalReport<'a> {
    pub(super) to: &'a Address,
    pub(super) source: ReportSource<'a>,
    pub(super) sender: &'a ReversePath,
    pub(super) recipients: Vec<&'a FinalRecipient>,
    /// True if an account sent the message on to all recipients.
    pub(super) is_redirect: bool,
    pub(super) original: &'a [u8],
    /// Fields that this server adds to the message, which may include its `Message-ID`.
    pub(super) added_fields: &'a [u8],
    /// Hash of the original message.
    pub(super) hash: BlobHash,
}

/// Start of a report, up to the attached original message, which may be large.
pub(super) struct ReportOpening {
    fields: String,
    envelope: String,
    boundary: String,
}

/// Returns the nesting depth of a report, and 0 for other mail.
pub(super) fn depth(message: &[u8]) -> u32 {
    let value = field_value(header(message), DEPTH_FIELD).unwrap_or_default();
    String::from_utf8_lossy(&value).trim().parse().unwrap_or(0)
}

impl JournalReport<'_> {
    pub(super) fn opening(&self) -> ReportOpening {
        let subject = field_value(header(self.original), "Subject").unwrap_or_default();
        let subject = one_line(&decode_header(&subject));
        ReportOpening {
            fields: self.fields(&subject),
            envelope: self.envelope(&subject),
            // A message cannot contain its own digest.
            boundary: format!("journal-{}", &blake3::Hash::from(self.hash.0).to_hex()[..32]),
        }
    }

    fn fields(&self, subject: &str) -> String {
        let ReportSource { hostname, id, event, at, user, client } = self.source;
        let to = self.to.to_string();
        let tag = &blake3::hash(&[to.as_bytes(), event].concat()).to_hex()[..8];
        // RFC 5322 §3.4: an empty group, if the address cannot be written in ASCII.
        let to = match to.is_ascii() {
            true => format!("<{to}>"),
            false => "journal:;".to_owned(),
        };
        // No autoresponder answers MAILER-DAEMON, and no answer reaches the original sender.
        let mut fields = format!(
            "From: Mail Journal <MAILER-DAEMON@{hostname}>\r\nTo: {to}\r\nSubject: {}\r\nDate: {}\r\n\
             Message-ID: <{id}.{tag}.journal@{hostname}>\r\nAuto-Submitted: auto-generated\r\n\
             X-MS-Journal-Report: \r\n{DEPTH_FIELD}: {}\r\nX-Mailrook-Queue-Id: {id}\r\n",
            header_text(subject),
            at.rfc5322_date(),
            depth(self.original).saturating_add(1),
        );
        // Archives parse the text part strictly, so additions go here.
        if let Some(user) = user {
            let user = header_text(&user.to_string());
            fields += &format!("X-Mailrook-Authenticated-User: {user}\r\n");
        }
        if let Some(client) = client {
            fields += &format!("X-Mailrook-Client: {client}\r\n");
        }
        fields
    }

    fn envelope(&self, subject: &str) -> String {
        let header = header(self.original);
        let sender = match self.sender {
            ReversePath::Address(sender) => sender.to_string(),
            ReversePath::Null => "<>".to_owned(),
        };
        let id = field_value(header, "Message-ID");
        let id = id.or_else(|| field_value(self.added_fields, "Message-ID"));
        let id = one_line(&String::from_utf8_lossy(&id.unwrap_or_default()));
        let mut text = format!("Sender: {sender}\r\nSubject: {subject}\r\nMessage-Id: {id}\r\n");
        let (to, cc) = (addresses(header, "To"), addresses(header, "Cc"));
        for recipient in &self.recipients {
            let FinalRecipient { address, named, kind } = recipient;
            let key = format!("{}@{}", named.local.as_str(), named.domain).to_lowercase();
            // As in Exchange, only the header of an authenticated user is trusted.
            let role = match self.source.user {
                None => "Recipient",
                Some(_) if to.contains(&key) => "To",
                Some(_) if cc.contains(&key) => "Cc",
                Some(_) => "Bcc",
            };
            let route = match self.is_redirect || *kind == RecipientKind::Forwarded {
                true => "Forwarded",
                false => "Expanded",
            };
            text += &match address.to_lowercase() == named.to_lowercase() {
                true => format!("{role}: {address}\r\n"),
                false => format!("{role}: {address}, {route}: {named}\r\n"),
            };
        }
        text
    }
}

impl ReportOpening {
    /// Completes the journal report by attaching the original message.
    pub(super) fn attach(self, original: &[u8]) -> Vec<u8> {
        let ReportOpening { fields, envelope, boundary } = self;
        let identity = |is_ascii| if is_ascii { "7bit" } else { "8bit" };
        // SMTP would alter a NUL or a bare line feed. message/rfc822 must not be encoded (RFC 2046
        // §5.2.1), but message/global may be (RFC 6532 §3.7).
        let is_binary = requires_binary(original);
        let is_ascii = is_binary || original.is_ascii();
        let (media_type, encoding) = match is_binary {
            true => ("message/global", "base64"),
            false => ("message/rfc822", identity(is_ascii)),
        };
        let mut report = format!(
            "{fields}MIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=\"{boundary}\"\r\n\
             Content-Transfer-Encoding: {}\r\n\r\n\
             --{boundary}\r\nContent-Type: text/plain; charset=utf-8\r\n\
             Content-Transfer-Encoding: {}\r\n\r\n{envelope}\r\n\
             --{boundary}\r\nContent-Type: {media_type}\r\n\
             Content-Transfer-Encoding: {encoding}\r\n\r\n",
            identity(is_ascii && envelope.is_ascii()),
            identity(envelope.is_ascii()),
        )
        .into_bytes();
        let closing = format!("\r\n--{boundary}--\r\n");
        report.reserve(original.len() + closing.len());
        if is_binary {
            for line in original.chunks(BASE64_LINE_OCTETS) {
                report.extend_from_slice(STANDARD.encode(line).as_bytes());
                report.extend_from_slice(b"\r\n");
            }
        } else {
            report.extend_from_slice(original);
        }
        report.extend_from_slice(closing.as_bytes());
        report
    }
}

/// Unfolded value of the first field with this name.
fn field_value(header: &[u8], name: &str) -> Option<Vec<u8>> {
    let field = parse_header_fields(header).find(|field| field.has_name(name));
    field.map(|field| unfold(field.value))
}

/// Addresses in the first field with this name, in lower case and with A-labels.
fn addresses(header: &[u8], name: &str) -> HashSet<String> {
    let list = parse_address_list(&field_value(header, name).unwrap_or_default());
    let keys = list.into_iter().filter_map(|entry| {
        let (local, host) = (entry.mailbox?, entry.host?);
        let domain = Domain::parse_lenient(str::from_utf8(&host).ok()?).ok()?;
        Some(format!("{}@{domain}", String::from_utf8_lossy(&local)).to_lowercase())
    });
    keys.collect()
}

/// Shortens sender-supplied text to one line, so that it cannot inject envelope lines.
fn one_line(text: &str) -> String {
    let is_break = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
    let chars = text.trim().chars().take(TEXT_CHARS_MAX);
    chars.map(|c| if is_break(c) { ' ' } else { c }).collect()
}
