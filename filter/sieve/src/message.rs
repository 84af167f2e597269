//! Message under test.

use std::sync::OnceLock;

use mailrook_mime::parse_header_fields;

use crate::field::Field;
use crate::part::Part;

/// Message as scripts see it. The header is indexed once and the MIME structure on first use, so
/// share one value between all recipients. It is `Send` and `Sync`.
#[derive(Debug)]
pub struct Message<'a> {
    pub(crate) raw: &'a [u8],
    pub(crate) fields: Vec<Field<'a>>,
    /// End of `fields`, which is before `fields_end` only in a huge header.
    indexed_end: usize,
    fields_end: usize,
    body_offset: usize,
    size: u64,
    parts: OnceLock<Vec<Part>>,
}

impl<'a> Message<'a> {
    /// Indexes a raw message. Accepts any input.
    pub fn parse(raw: &'a [u8]) -> Self {
        let fields = Field::parse_all(raw);
        let indexed_end: usize = fields.iter().map(|field| field.raw().len()).sum();
        let others = parse_header_fields(&raw[indexed_end..]);
        let fields_end = indexed_end + others.map(|field| field.raw.len()).sum::<usize>();
        let empty_line = memchr::memchr(b'\n', &raw[fields_end..]).map_or(0, |at| at + 1);
        Self {
            raw,
            fields,
            indexed_end,
            fields_end,
            body_offset: fields_end + empty_line,
            size: raw.len() as u64,
            parts: OnceLock::new(),
        }
    }

    /// Sets the size for the `size` test. For a caller that passes only the header because no
    /// script [needs the body](crate::Script::needs_body).
    pub fn with_size(self, size: u64) -> Self {
        Self { size, ..self }
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the header with its empty line.
    pub fn header(&self) -> &'a [u8] {
        &self.raw[..self.body_offset]
    }

    /// Returns everything after the header's empty line.
    pub fn body(&self) -> &'a [u8] {
        &self.raw[self.body_offset..]
    }

    /// True if an empty line ends the header.
    pub(crate) fn has_body(&self) -> bool {
        self.body_offset > self.fields_end
    }

    /// Returns the end of the header: the fields that are not indexed, and the empty line.
    pub(crate) fn header_tail(&self) -> &'a [u8] {
        &self.raw[self.indexed_end..self.body_offset]
    }

    /// Returns the MIME parts, depth first; the first is the message itself.
    pub(crate) fn parts(&self) -> &[Part] {
        self.parts.get_or_init(|| Part::parse_all(self.raw))
    }
}
