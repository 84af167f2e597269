//! Format of delivery status notifications: RFC 3464, inside the `multipart/report` of RFC 6522,
//! with RFC 6533 for non-ASCII addresses. The queue runner and the SMTP server supply the content.

use std::fmt::Write as _;

use mail_builder::{headers::raw::Raw, mime::MimePart};
use mailrook_mime::{encode_quoted_printable, truncate_to_fields};
use mailrook_store_api::shard::TransportRequirements;
use mailrook_types::{Address, Domain, Timestamp};

use crate::report_text::report_subject;

/// Maximum size of the header returned in a DSN.
pub(crate) const HEADER_LEN_MAX: usize = 64 * 1024;

/// Maximum length of a DSN field value, which keeps the line under 998 octets (RFC 5322 §2.1.1).
/// Longer replies are truncated.
const FIELD_LEN_MAX: usize = 900;

/// Delivery status notification.
pub struct DsnMessage<'a> {
    /// Reporting MTA.
    pub hostname: &'a Domain,
    /// Sender of the original message, if known.
    pub to: Option<Address>,
    /// Prefix for the subject of the original message.
    pub subject_prefix: &'a str,
    /// Unique part of the `Message-ID`.
    pub id: String,
    /// Date of the DSN, and of the last delivery attempt.
    pub now: Timestamp,
    /// `ENVID` of the original message.
    pub envid: Option<&'a str>,
    /// Arrival time of the original message.
    pub arrival: Timestamp,
    /// True if the DSN uses the formats of RFC 6533, and needs SMTPUTF8.
    pub is_global: bool,
    /// Human-readable text.
    pub text: String,
    /// Machine-readable status of each recipient.
    pub recipients: Vec<DsnStatus>,
    /// Original message or its header.
    pub returned: Option<ReturnedContent<'a>>,
}

/// Per-recipient fields (RFC 3464 §2.3).
pub struct DsnStatus {
    /// `Original-Recipient`: type and address.
    pub original_recipient: Option<(String, String)>,
    /// `Final-Recipient`
    pub final_recipient: Address,
    /// `Action`
    pub action: &'static str,
    /// `Status`
    pub status: String,
    /// `Remote-MTA`
    pub remote: Option<String>,
    /// `Diagnostic-Code`: type and text.
    pub diagnostic: Option<(&'static str, String)>,
    /// `Will-Retry-Until`
    pub retry_until: Option<Timestamp>,
}

/// Returned part of the original message.
#[derive(Clone, Copy)]
pub enum ReturnedContent<'a> {
    /// Whole message.
    Whole(&'a [u8]),
    /// Only the header of the original message, as truncated by [`bounded_header`].
    Header(&'a [u8]),
}

impl<'a> ReturnedContent<'a> {
    pub(crate) fn octets(self) -> &'a [u8] {
        let (ReturnedContent::Whole(octets) | ReturnedContent::Header(octets)) = self;
        octets
    }
}

/// Returns the message's header, truncated at a field boundary to the size that a DSN returns.
pub fn bounded_header(message: &[u8]) -> &[u8] {
    truncate_to_fields(message, HEADER_LEN_MAX)
}

impl DsnMessage<'_> {
    /// Generates the message, and returns it with its transport requirements. `require_tls` is
    /// inherited from the original message (RFC 8689 §5).
    pub fn write(&self, require_tls: bool) -> (Vec<u8>, TransportRequirements) {
        let (hostname, global) = (self.hostname, self.is_global);
        let returned = self.returned.map_or(&[][..], ReturnedContent::octets);
        let (text, status) = (self.text.as_bytes(), self.status_fields());
        let encoded = encode_quoted_printable(text);
        let text_part = match (text.is_ascii(), global) {
            (true, _) => part("text/plain; charset=us-ascii", "7bit", text),
            (false, true) => part("text/plain; charset=utf-8", "8bit", text),
            // Hosts on the return path may accept only ASCII.
            (false, false) => part("text/plain; charset=utf-8", "quoted-printable", &encoded),
        };
        let status_part = match global {
            true => part("message/global-delivery-status", "8bit", status.as_bytes()),
            false => part("message/delivery-status", "7bit", status.as_bytes()),
        };
        let mut parts = vec![text_part, status_part];
        parts.extend(self.returned.map(|content| {
            let media_type = match content {
                ReturnedContent::Whole(_) if global => "message/global",
                ReturnedContent::Whole(_) => "message/rfc822",
                ReturnedContent::Header(_) if global => "message/global-headers",
                ReturnedContent::Header(_) => "text/rfc822-headers",
            };
            part(media_type, identity_encoding(returned.is_ascii()), returned)
        }));
        // Use a digest as the boundary, because content cannot contain its own digest.
        let digest = blake3::Hasher::new().update(text).update(returned).finalize().to_hex();
        let boundary = &digest[..32];
        // RFC 5322 §3.4: use an empty group if the address is unknown or cannot be written in ASCII.
        let to = self.to.as_ref().filter(|to| global || to.to_string().is_ascii());
        let to = to.map_or("sender of the message:;".to_owned(), |to| format!("<{to}>"));
        // Formatted by hand, because the subject is already folded.
        let mut out = format!(
            "From: Mail Delivery System <postmaster@{hostname}>\r\nTo: {to}\r\nSubject: {}\r\nDate: {}\r\n\
             Message-ID: <{}.report@{hostname}>\r\nAuto-Submitted: auto-replied\r\nMIME-Version: 1.0\r\n",
            report_subject(self.subject_prefix, returned),
            self.now.rfc5322_date(),
            self.id,
        )
        .into_bytes();
        let media_type = format!(
            "multipart/report; report-type=delivery-status; boundary=\"report-{boundary}\""
        );
        // RFC 2045 §6.4: a multipart declares the 8-bit content of its parts.
        let encoding = identity_encoding(!global && returned.is_ascii());
        MimePart::raw(parts)
            .header("Content-Type", Raw::new(media_type))
            .header("Content-Transfer-Encoding", Raw::new(encoding))
            .write_part(&mut out);
        let needs =
            TransportRequirements { eight_bit: !out.is_ascii(), smtputf8: global, require_tls };
        (out, needs)
    }

    /// Body of the machine-readable part (RFC 3464 §2.1).
    fn status_fields(&self) -> String {
        let global = self.is_global;
        let mut out = String::new();
        let field = |out: &mut String, prefix: &str, value: &str| {
            // Writing to a string never fails.
            let _ = write!(out, "{prefix} {}\r\n", plain(value, global));
        };
        field(&mut out, "Reporting-MTA: dns;", self.hostname.as_str());
        if let Some(envid) = self.envid {
            field(&mut out, "Original-Envelope-Id:", envid);
        }
        field(&mut out, "Arrival-Date:", &self.arrival.rfc5322_date());
        for recipient in &self.recipients {
            out.push_str("\r\n");
            if let Some((kind, address)) = &recipient.original_recipient {
                field(&mut out, "Original-Recipient:", &format!("{kind}; {address}"));
            }
            let (kind, address) = written(&recipient.final_recipient, global);
            field(&mut out, &format!("Final-Recipient: {kind};"), &address);
            field(&mut out, "Action:", recipient.action);
            field(&mut out, "Status:", &recipient.status);
            if let Some(remote) = &recipient.remote {
                field(&mut out, "Remote-MTA: dns;", remote);
            }
            if let Some((kind, text)) = &recipient.diagnostic {
                field(&mut out, &format!("Diagnostic-Code: {kind};"), text);
            }
            field(&mut out, "Last-Attempt-Date:", &self.now.rfc5322_date());
            if let Some(until) = recipient.retry_until {
                field(&mut out, "Will-Retry-Until:", &until.rfc5322_date());
            }
        }
        out
    }
}

/// Creates a part with an explicit transfer encoding, so that mail-builder writes its content
/// unchanged.
fn part<'a>(media_type: &'a str, encoding: &'a str, content: &'a [u8]) -> MimePart<'a> {
    MimePart::raw(content)
        .header("Content-Type", Raw::new(media_type))
        .header("Content-Transfer-Encoding", Raw::new(encoding))
}

fn identity_encoding(is_ascii: bool) -> &'static str {
    if is_ascii { "7bit" } else { "8bit" }
}

/// Formats an address and its type, in ASCII unless `global` (RFC 6533 §3, `utf-8-addr-xtext`).
fn written(address: &Address, global: bool) -> (&'static str, String) {
    let text = address.to_string();
    if global || text.is_ascii() {
        return (if global { "utf-8" } else { "rfc822" }, text);
    }
    let letter = |c: char| match c.is_ascii_graphic() && !matches!(c, '\\' | '+' | '=') {
        true => c.to_string(),
        false => format!("\\x{{{:X}}}", u32::from(c)),
    };
    ("utf-8", text.chars().map(letter).collect())
}

/// Reduces a remote reply to one line for use in a DSN field. The result is ASCII unless `global`
/// is true.
fn plain(text: &str, global: bool) -> String {
    let clean = |c: char| match c {
        c if c.is_control() => ' ',
        c if !global && !c.is_ascii() => '?',
        c => c,
    };
    let mut plain: String = text.chars().map(clean).collect();
    plain.truncate(plain.floor_char_boundary(FIELD_LEN_MAX));
    plain
}
