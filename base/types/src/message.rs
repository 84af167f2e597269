//! Structure of a message as IMAP shows it: envelope (RFC 9051 §7.5.2) and body structure.
//!
//! The proposer of the command that stores a message parses both once, and they are stored with the
//! message. The body structure also records each part's byte offsets, so that a part can be read on
//! its own.

use serde::{Deserialize, Serialize};

/// Unfolded header text, otherwise unchanged. It may contain encoded words and raw UTF-8.
type HeaderText = Box<[u8]>;

/// Parameters of a header field: names and values.
type Parameters = Vec<(Box<str>, HeaderText)>;

/// Envelope of a message (RFC 9051 §7.5.2, `ENVELOPE`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// `Date`, unparsed.
    #[serde(with = "serde_bytes")]
    pub date: Option<HeaderText>,
    /// `Subject`, not decoded.
    #[serde(with = "serde_bytes")]
    pub subject: Option<HeaderText>,
    /// `From`
    pub from: Vec<HeaderAddress>,
    /// `Sender`; defaults to `from` if the field is missing or empty.
    pub sender: Vec<HeaderAddress>,
    /// `Reply-To`; defaults to `from` if the field is missing or empty.
    pub reply_to: Vec<HeaderAddress>,
    /// `To`
    pub to: Vec<HeaderAddress>,
    /// `Cc`
    pub cc: Vec<HeaderAddress>,
    /// `Bcc`
    pub bcc: Vec<HeaderAddress>,
    /// `In-Reply-To`
    #[serde(with = "serde_bytes")]
    pub in_reply_to: Option<HeaderText>,
    /// `Message-ID`
    #[serde(with = "serde_bytes")]
    pub message_id: Option<HeaderText>,
}

/// Address in an IMAP envelope (RFC 9051 §7.5.2). An RFC 5322 address group starts with an entry
/// that has a `mailbox` but no `host`, and ends with one that has neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeaderAddress {
    /// Display name, not decoded.
    #[serde(with = "serde_bytes")]
    pub name: Option<HeaderText>,
    /// Local part, or the name of an address group.
    #[serde(with = "serde_bytes")]
    pub mailbox: Option<HeaderText>,
    /// Domain.
    #[serde(with = "serde_bytes")]
    pub host: Option<HeaderText>,
}

/// MIME part with its byte offsets in the raw message.
///
/// Offsets count from the first byte of the raw message. The header runs from `header_start` to `body_start` (its
/// empty line included), the body from there to `body_end`. The root's header is the message's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BodyPart {
    /// First byte of the part's header.
    pub header_start: u32,
    /// First byte after the header's empty line.
    pub body_start: u32,
    /// First byte after the body.
    pub body_end: u32,
    /// Fields that BODYSTRUCTURE shows.
    pub fields: PartFields,
    /// Type-specific content.
    pub content: PartContent,
}

/// MIME fields of a part's header (RFC 9051 §7.5.2, body fields and extension data).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartFields {
    /// Media type, `TEXT` of `TEXT/PLAIN`.
    pub media_type: Box<str>,
    /// Media subtype.
    pub media_subtype: Box<str>,
    /// Parameters of `Content-Type`, RFC 2231 continuations joined.
    pub parameters: Parameters,
    /// `Content-ID`
    #[serde(with = "serde_bytes")]
    pub id: Option<HeaderText>,
    /// `Content-Description`
    #[serde(with = "serde_bytes")]
    pub description: Option<HeaderText>,
    /// `Content-Transfer-Encoding`; defaults to `7BIT`.
    pub encoding: Box<str>,
    /// `Content-MD5`
    #[serde(with = "serde_bytes")]
    pub md5: Option<HeaderText>,
    /// `Content-Disposition` with its parameters.
    pub disposition: Option<(Box<str>, Parameters)>,
    /// `Content-Language`
    pub language: Vec<Box<str>>,
    /// `Content-Location`
    #[serde(with = "serde_bytes")]
    pub location: Option<HeaderText>,
}

/// Type-specific content of a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartContent {
    /// `text/*`: BODYSTRUCTURE counts its lines.
    Text(TextPart),
    /// `message/rfc822` or `message/global`, parsed as an embedded message.
    Message {
        /// Envelope of the inner message.
        envelope: Box<Envelope>,
        /// Root part of the inner message.
        body: Box<BodyPart>,
        /// Lines of the inner message.
        lines: u32,
    },
    /// `multipart/*`, with at least one part.
    Multipart(MultipartBody),
    /// Anything else.
    Basic,
}

/// Part of type `text`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextPart {
    /// Number of lines of the encoded body.
    pub lines: u32,
}

/// Content of a `multipart/*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultipartBody {
    /// Parts in the message's order; never empty.
    pub parts: Vec<BodyPart>,
}
