//! Byte ranges of IMAP sections such as `BODY[1.2.MIME]` (RFC 9051 §6.4.5, part numbers and
//! specifiers).

use std::ops::Range;

use mailrook_types::{BodyPart, PartContent};

/// Reference to a numbered part, or to the entire message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartRef<'a> {
    /// The part, or the root for the entire message.
    pub part: &'a BodyPart,
    is_whole_message: bool,
}

/// Finds the part with this part number; an empty path denotes the entire message.
///
/// The parts of a multipart are numbered from 1. The body of a non-multipart message is part 1.
/// Numbers below a `message/rfc822` part refer to the embedded message.
pub fn find_part<'a>(root: &'a BodyPart, path: &[u32]) -> Option<PartRef<'a>> {
    let mut part = root;
    // True if `part` is the root of a message, so that its own content is part 1.
    let mut is_root = true;
    for &number in path {
        if !is_root && let PartContent::Message { body, .. } = &part.content {
            part = body;
            is_root = true;
        }
        match &part.content {
            PartContent::Multipart(multipart) => {
                part = multipart.parts.get(usize::try_from(number.checked_sub(1)?).ok()?)?;
            }
            _ if is_root && number == 1 => {}
            _ => return None,
        }
        is_root = false;
    }
    Some(PartRef { part, is_whole_message: path.is_empty() })
}

impl<'a> PartRef<'a> {
    /// `BODY[]`, `BODY[1]`: the entire message, or the part's body, still transfer-encoded.
    pub fn body(&self) -> Range<usize> {
        if self.is_whole_message { 0..self.part.body_end as usize } else { body_range(self.part) }
    }

    /// `BODY[1.MIME]`: the part's MIME header, including the empty line. `None` for the entire
    /// message.
    pub fn mime(&self) -> Option<Range<usize>> {
        (!self.is_whole_message).then(|| header_range(self.part))
    }

    /// `BODY[HEADER]`, `BODY[1.HEADER]`: the header of the message or embedded message, including
    /// the empty line.
    pub fn header(&self) -> Option<Range<usize>> {
        self.message_root().map(header_range)
    }

    /// `BODY[TEXT]`, `BODY[1.TEXT]`: the body of the message or embedded message.
    pub fn text(&self) -> Option<Range<usize>> {
        self.message_root().map(body_range)
    }

    /// Returns the root of the message or embedded message; `None` if the part is not a message.
    pub fn message_root(&self) -> Option<&'a BodyPart> {
        match &self.part.content {
            _ if self.is_whole_message => Some(self.part),
            PartContent::Message { body, .. } => Some(body),
            _ => None,
        }
    }

    /// Returns the transfer encoding that `BINARY[1]` decodes (RFC 9051 §6.4.5.1). The entire
    /// message, multiparts and embedded messages have none (RFC 2045 §6.4).
    pub fn encoding(&self) -> &'a str {
        match self.part.content {
            PartContent::Text(_) | PartContent::Basic if !self.is_whole_message => {
                &self.part.fields.encoding
            }
            _ => "8BIT",
        }
    }
}

/// Range of a part's header with its empty line.
pub fn header_range(part: &BodyPart) -> Range<usize> {
    part.header_start as usize..part.body_start as usize
}

/// Range of a part's body.
pub fn body_range(part: &BodyPart) -> Range<usize> {
    part.body_start as usize..part.body_end as usize
}

/// Returns the bytes of `range`, clamped to the message, so that a corrupt record cannot cause a
/// panic.
pub fn slice_range(raw: &[u8], range: Range<usize>) -> &[u8] {
    let end = range.end.min(raw.len());
    &raw[range.start.min(end)..end]
}
