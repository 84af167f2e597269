//! Writes a message. All text from scripts and messages enters a header through this file.

use mailrook_mime::{
    encode_quoted_printable, has_long_line, header_text, parse_threading_headers,
    truncate_to_fields,
};
use mailrook_types::{Address, Domain, ReversePath};

use crate::Trigger;

/// Maximum number of characters of text in a field. Even if each needs a backslash, the line stays
/// under the 998 octets of RFC 5322 §2.1.1.
const TEXT_CHARS_MAX: usize = 256;

/// Maximum length of a message id that is quoted; a longer one might not fit a line.
const MESSAGE_ID_LEN_MAX: usize = 900;

/// Message to sign and queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedMail {
    /// Envelope sender.
    pub sender: ReversePath,
    /// Envelope recipients. Ask for no DSN (`NOTIFY=NEVER`, RFC 3834 §3.3).
    pub recipients: Vec<Address>,
    /// Domain of the `From` address, to sign with.
    pub author_domain: Domain,
    /// Whole message, with CRLF line endings. It needs 8BITMIME unless it is ASCII.
    pub content: Vec<u8>,
}

impl GeneratedMail {
    /// True if the envelope or the header is not ASCII (RFC 6531).
    pub fn needs_smtputf8(&self) -> bool {
        let sender = match &self.sender {
            ReversePath::Null => None,
            ReversePath::Address(address) => Some(address),
        };
        let mut envelope = self.recipients.iter().chain(sender);
        envelope.any(|address| !address.local.as_str().is_ascii())
            || !truncate_to_fields(&self.content, usize::MAX).is_ascii()
    }
}

/// Header under construction.
pub(crate) struct HeaderWriter<'a> {
    trigger: &'a Trigger<'a>,
    header: String,
}

impl<'a> HeaderWriter<'a> {
    /// Starts a header with `From`.
    pub(crate) fn new(trigger: &'a Trigger<'a>, name: &str, author: &Address) -> Self {
        let name = one_line(name);
        let encoded = header_text(&name);
        let from = if name.is_empty() {
            format!("<{author}>")
        } else if encoded == name {
            let quoted = name.replace('\\', "\\\\").replace('"', "\\\"");
            format!("\"{quoted}\" <{author}>")
        } else {
            format!("{encoded}\r\n <{author}>")
        };
        let header = String::new();
        HeaderWriter { trigger, header }.raw("From", &from)
    }

    /// Adds a field whose value is valid syntax already.
    pub(crate) fn raw(mut self, name: &str, value: &str) -> Self {
        self.header.extend([name, ": ", value, "\r\n"]);
        self
    }

    /// Adds a field of unstructured text.
    pub(crate) fn text(self, name: &str, text: &str) -> Self {
        self.raw(name, &header_text(&one_line(text)))
    }

    /// Adds an address field, unless the list is empty.
    pub(crate) fn addresses(self, name: &str, addresses: &[Address]) -> Self {
        let list: Vec<String> = addresses.iter().map(|one| format!("<{one}>")).collect();
        match list.is_empty() {
            true => self,
            false => self.raw(name, &list.join(",\r\n ")),
        }
    }

    /// Marks the message as an automatic reply to the incoming message (RFC 3834 §3.1.6, §3.1.7).
    pub(crate) fn auto_reply(mut self) -> Self {
        if let Some(id) = original_id(self.trigger) {
            let ancestors = parse_threading_headers(self.trigger.message).references;
            let mut ids: Vec<String> = ancestors.iter().filter_map(|id| bracketed(id)).collect();
            self = self.raw("In-Reply-To", &id);
            ids.push(id);
            self = self.raw("References", &ids.join("\r\n "));
        }
        // Exchange ignores Auto-Submitted.
        self.raw("Auto-Submitted", "auto-replied").raw("X-Auto-Response-Suppress", "All")
    }

    /// Completes the message with a MIME entity: its `Content-` fields, an empty line and a body.
    pub(crate) fn finish(self, entity: &[u8]) -> Vec<u8> {
        let trigger = self.trigger;
        // One delivery can generate several messages, which differ in their content.
        let unique = hex(digest(&[trigger.id, self.header.as_bytes(), entity]));
        let id = format!("<{unique}.sieve@{}>", trigger.hostname);
        let writer = self
            .raw("Date", &trigger.now.rfc5322_date())
            .raw("Message-ID", &id)
            .raw("MIME-Version", "1.0");
        [writer.header.as_bytes(), entity].concat()
    }
}

/// `Message-ID` of the incoming message, if it can be quoted safely.
pub(crate) fn original_id(trigger: &Trigger<'_>) -> Option<String> {
    bracketed(&parse_threading_headers(trigger.message).message_id?)
}

fn bracketed(id: &[u8]) -> Option<String> {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"<>".contains(byte);
    (id.len() <= MESSAGE_ID_LEN_MAX && id.iter().all(is_plain))
        .then(|| format!("<{}>", String::from_utf8_lossy(id)))
}

/// Builds a 7-bit MIME entity of type `text/{subtype}`.
pub(crate) fn text_entity(subtype: &str, text: &str) -> Vec<u8> {
    entity(&format!("text/{subtype}; charset=utf-8"), with_crlf(text).as_bytes())
}

/// Builds a 7-bit MIME entity. The lines of `body` end with CRLF.
pub(crate) fn entity(media_type: &str, body: &[u8]) -> Vec<u8> {
    let is_plain = body.is_ascii() && !has_long_line(body) && !mailrook_mime::requires_binary(body);
    let (encoding, body) = match is_plain {
        true => ("7bit", body.to_vec()),
        false => ("quoted-printable", encode_quoted_printable(body)),
    };
    let header =
        format!("Content-Type: {media_type}\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n");
    [header.into_bytes(), body].concat()
}

/// Multipart entity. Its boundary is a digest, because content cannot contain its own digest.
pub(crate) fn multipart(media_type: &str, parts: &[&[u8]]) -> Vec<u8> {
    let boundary = hex(digest(parts));
    let mut out =
        format!("Content-Type: {media_type};\r\n boundary=\"{boundary}\"\r\n").into_bytes();
    for part in parts {
        out.extend_from_slice(format!("\r\n--{boundary}\r\n").as_bytes());
        out.extend_from_slice(part);
    }
    out.extend_from_slice(format!("\r\n--{boundary}--\r\n").as_bytes());
    out
}

/// Ends every line, also the last, with CRLF, and drops NUL.
pub(crate) fn with_crlf(text: &str) -> String {
    let text = text.replace('\0', "").replace("\r\n", "\n");
    let lines = text.split_terminator(['\r', '\n']);
    lines.flat_map(|line| [line, "\r\n"]).collect()
}

/// Reduces a text to one line of limited length, with single spaces and no control characters.
pub(crate) fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_control() || c == ' ');
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    match line.char_indices().nth(TEXT_CHARS_MAX) {
        Some(_) => String::from_iter(line.chars().take(TEXT_CHARS_MAX - 3)) + "...",
        None => line,
    }
}

/// Hashes a list of items, including the boundaries between them.
pub(crate) fn digest(items: &[&[u8]]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key("mailrook sieve mail 1");
    for item in items {
        hasher.update(&(item.len() as u64).to_le_bytes());
        hasher.update(item);
    }
    hasher.finalize().into()
}

fn hex(digest: [u8; 32]) -> String {
    blake3::Hash::from(digest).to_hex()[..32].to_owned()
}
