//! FETCH (RFC 9051 §6.4.5, RFC 7162 §3.1.4 and §3.2.6, RFC 8474 §5, RFC 8514 §4.2, RFC 8970).

use std::num::NonZeroU32;

use mailrook_types::ModSeq;

use super::{ResultRange, SequenceSet};

/// `FETCH` and `UID FETCH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchCommand {
    /// Messages to fetch.
    pub set: SequenceSet,
    /// True if the set contains UIDs. The response must then include the UID, even if it was not
    /// requested.
    pub by_uid: bool,
    /// Requested items, with macros expanded and without duplicates; at least one.
    pub items: Vec<FetchItem>,
    /// `CHANGEDSINCE`: only messages modified after this MODSEQ. The response must then include the
    /// MODSEQ, even if it was not requested.
    pub changed_since: Option<ModSeq>,
    /// `VANISHED`: also report messages expunged since that MODSEQ. Requires `UID FETCH` and
    /// `CHANGEDSINCE`.
    pub vanished: bool,
    /// `PARTIAL` (RFC 9394 §3.3): only this range of the existing messages; only with `UID FETCH`.
    pub partial: Option<ResultRange>,
}

/// Message data item that FETCH can return.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum FetchItem {
    /// `FLAGS`
    Flags,
    /// `UID`
    Uid,
    /// `MODSEQ`
    ModSeq,
    /// `INTERNALDATE`
    InternalDate,
    /// `SAVEDATE`: the date at which the message was added to its mailbox.
    SaveDate,
    /// `RFC822.SIZE`
    Size,
    /// `PREVIEW`: the beginning of the message's text.
    Preview {
        /// `LAZY`: the server may return `NIL` if generating the preview would be slow.
        lazy: bool,
    },
    /// `ENVELOPE`
    Envelope,
    /// `BODY` without a section: the structure without its extension data.
    Body,
    /// `BODYSTRUCTURE`
    BodyStructure,
    /// `EMAILID`
    EmailId,
    /// `THREADID`
    ThreadId,
    /// `RFC822`: equivalent to `BODY[]` (RFC 3501). Sets `\Seen`.
    Rfc822,
    /// `RFC822.HEADER`: equivalent to `BODY.PEEK[HEADER]`.
    Rfc822Header,
    /// `RFC822.TEXT`: equivalent to `BODY[TEXT]`. Sets `\Seen`.
    Rfc822Text,
    /// `BODY[…]` and `BODY.PEEK[…]`
    Section {
        /// Section of the message.
        section: BodySection,
        /// Byte range within the section; `None` for the whole section.
        partial: Option<ByteRange>,
        /// True if the fetch must not set `\Seen`.
        peek: bool,
    },
    /// `BINARY[…]` and `BINARY.PEEK[…]`: a part with its transfer encoding decoded (RFC 3516).
    Binary {
        /// MIME part number; empty for the whole message.
        part: Vec<NonZeroU32>,
        /// Byte range within the decoded data; `None` for all of it.
        partial: Option<ByteRange>,
        /// True if the fetch must not set `\Seen`.
        peek: bool,
    },
    /// `BINARY.SIZE[…]`
    BinarySize {
        /// MIME part number; empty for the whole message.
        part: Vec<NonZeroU32>,
    },
}

impl FetchItem {
    /// True if fetching the item marks the message as seen (RFC 9051 §6.4.5).
    pub fn sets_seen(&self) -> bool {
        match self {
            FetchItem::Rfc822 | FetchItem::Rfc822Text => true,
            FetchItem::Section { peek, .. } | FetchItem::Binary { peek, .. } => !peek,
            _ => false,
        }
    }

    /// True if the item needs the raw message, not just its index entry and stored details.
    pub fn needs_bytes(&self) -> bool {
        matches!(
            self,
            FetchItem::Rfc822
                | FetchItem::Rfc822Header
                | FetchItem::Rfc822Text
                | FetchItem::Section { .. }
                | FetchItem::Binary { .. }
                | FetchItem::BinarySize { .. }
        )
    }
}

/// Section specification between the brackets of `BODY[…]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct BodySection {
    /// MIME part number; empty for the message itself.
    pub part: Vec<NonZeroU32>,
    /// Portion of the part to return.
    pub text: SectionText,
}

/// Portion of a part that a section selects (RFC 9051 §6.4.5.1). All variants except `Full` and
/// `Mime` require a part that is a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum SectionText {
    /// The entire message including its header, or the body of a part.
    #[default]
    Full,
    /// `HEADER`
    Header,
    /// `HEADER.FIELDS (…)`: field names in the client's spelling.
    HeaderFields(Vec<String>),
    /// `HEADER.FIELDS.NOT (…)`
    HeaderFieldsNot(Vec<String>),
    /// `TEXT`
    Text,
    /// `MIME`: the MIME header of a part. Requires a part number.
    Mime,
}

/// `<start.length>`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ByteRange {
    /// Zero-based offset of the first byte. Echoed in the response.
    pub start: u64,
    /// Maximum number of bytes; never zero.
    pub length: u64,
}
