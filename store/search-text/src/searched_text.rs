//! The searched text of a message (RFC 8621 §4.4.1).

use std::ops::Range;

use mailrook_mime::{
    decode_header, decode_transfer, is_invisible, limits::HEADER_BYTES_MAX, parse_address_list,
    parse_header_fields, parse_structure, slice_range,
};
use mailrook_types::{BodyPart, Envelope, HeaderAddress, PartContent};
use unicode_normalization::UnicodeNormalization;

use crate::{
    Field, file_name,
    parts::{ListedPart, TextFormat, list_parts, text_format},
    term::for_each_term,
    visible_text::visible_text,
};

/// Maximum text that is searched per part: over a thousand pages.
pub const PART_TEXT_BYTES_MAX: usize = 4 << 20;

/// Maximum encoded bytes that are read per part, allowing for Base64.
const PART_BYTES_MAX: u32 = 6 << 20;

/// Maximum encoded bytes that are read of all parts.
const MESSAGE_BYTES_MAX: u32 = 15 << 20;

/// Maximum nesting of messages that are attached as files, each of which is parsed.
const FILE_DEPTH_MAX: usize = 2;

const HEADER_FIELDS: [(&str, Field); 5] = [
    ("From", Field::From),
    ("To", Field::To),
    ("Cc", Field::Cc),
    ("Bcc", Field::Bcc),
    ("Subject", Field::Subject),
];

/// Text of one header field, part or file name. A phrase does not span passages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passage {
    /// Origin of the text.
    pub field: Field,
    /// IMAP part number of the attachment that has this text or name.
    pub part: Option<Vec<u32>>,
    /// Decoded text, not folded.
    pub text: String,
}

/// Names and addresses, subject, visible text, file names, and the text of attachments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchedText {
    /// Passages in the order of the message, followed by added ones.
    pub passages: Vec<Passage>,
}

impl SearchedText {
    /// Returns the byte ranges that [`read`](Self::read) needs: the header, then each text part. A
    /// range may be empty.
    pub fn ranges(structure: &BodyPart) -> Vec<Range<u32>> {
        let limited = |start: u32, end: u32, len_max: u32| {
            start..start + end.saturating_sub(start).min(len_max)
        };
        let mut ranges =
            vec![limited(structure.header_start, structure.body_start, HEADER_BYTES_MAX as u32)];
        let mut budget = MESSAGE_BYTES_MAX;
        for ListedPart { part, .. } in list_parts(structure) {
            if text_format(part).is_some() {
                let range = limited(part.body_start, part.body_end, budget.min(PART_BYTES_MAX));
                budget -= range.end - range.start;
                ranges.push(range);
            }
        }
        ranges
    }

    /// Reads a message from the contents of its [`ranges`](Self::ranges). With only the first,
    /// the result is complete except for [`Fields::BODY`](crate::Fields::BODY).
    pub fn read(structure: &BodyPart, bytes: &[impl AsRef<[u8]>]) -> SearchedText {
        Self::read_nested(structure, &mut bytes.iter().map(AsRef::as_ref), 0)
    }

    /// Reads a whole message.
    pub fn from_message(raw: &[u8], structure: &BodyPart) -> SearchedText {
        Self::read_nested(structure, &mut slices(raw, structure), 0)
    }

    /// Adds the text that was extracted from one of the [`binary_parts`](crate::binary_parts).
    pub fn add_attachment(&mut self, part: Vec<u32>, text: String) {
        self.add(Field::Attachment, Some(&part), text);
    }

    /// Passes each term to `each`, unsorted and with repeats. A term has at most 130 bytes.
    pub fn for_each_term(&self, mut each: impl FnMut(&[u8])) {
        for passage in &self.passages {
            for_each_term(passage, &mut |term, _| each(term));
        }
    }

    /// True if a passage has `needle` as a substring. Only letter case and invisible differences are ignored.
    pub fn contains_literal(&self, needle: &str) -> bool {
        let normalize = |text: &str| -> String {
            let spaced = text.split_whitespace().flat_map(|word| word.chars().chain([' ']));
            let lower = spaced.filter(|c| !is_invisible(*c)).flat_map(char::to_lowercase);
            lower.map(|c| if c == 'ς' { 'σ' } else { c }).nfc().collect()
        };
        let needle = normalize(needle);
        (self.passages.iter()).any(|passage| normalize(&passage.text).contains(needle.trim_end()))
    }

    fn read_nested(
        structure: &BodyPart,
        bytes: &mut dyn Iterator<Item = &[u8]>,
        depth: usize,
    ) -> SearchedText {
        let mut text = SearchedText::default();
        text.add_header(bytes.next().unwrap_or_default());
        for listed in list_parts(structure) {
            text.add(
                Field::FileName,
                Some(&listed.section),
                file_name(listed.part).unwrap_or_default(),
            );
            if let PartContent::Message { envelope, .. } = &listed.part.content {
                text.add(Field::Attachment, Some(&listed.section), envelope_text(envelope));
            }
            if let Some(format) = text_format(listed.part)
                && let Some(body) = bytes.next()
            {
                text.add_part(&listed, format, body, depth);
            }
        }
        text
    }

    /// Adds the searched fields of a header, such as a `From` that was added at delivery.
    pub fn add_header(&mut self, header: &[u8]) {
        for line in parse_header_fields(header) {
            match HEADER_FIELDS.iter().find(|(name, _)| line.has_name(name)) {
                Some((_, Field::Subject)) => {
                    self.add(Field::Subject, None, decode_header(line.value))
                }
                Some((_, field)) => {
                    self.add(*field, None, addresses_text(&parse_address_list(line.value)))
                }
                None => {}
            }
        }
    }

    fn add_part(&mut self, listed: &ListedPart<'_>, format: TextFormat, body: &[u8], depth: usize) {
        if format != TextFormat::Message {
            let text = visible_text(body, listed, format).unwrap_or_default();
            match listed.is_body() {
                true => self.add(Field::Body, None, text),
                false => self.add(Field::Attachment, Some(&listed.section), text),
            }
        } else if depth < FILE_DEPTH_MAX
            && let Ok(raw) = decode_transfer(&listed.part.fields.encoding, body)
        {
            let (_, structure) = parse_structure(&raw);
            let nested = Self::read_nested(&structure, &mut slices(&raw, &structure), depth + 1);
            let texts = nested.passages.iter().flat_map(|passage| [&passage.text, "\n"]);
            self.add(Field::Attachment, Some(&listed.section), texts.collect());
        }
    }

    fn add(&mut self, field: Field, part: Option<&[u32]>, mut text: String) {
        text.truncate(text.floor_char_boundary(PART_TEXT_BYTES_MAX));
        if !text.is_empty() {
            self.passages.push(Passage { field, part: part.map(<[u32]>::to_vec), text });
        }
    }
}

fn slices<'m>(raw: &'m [u8], structure: &BodyPart) -> impl Iterator<Item = &'m [u8]> {
    let ranges = SearchedText::ranges(structure).into_iter();
    ranges.map(|range| slice_range(raw, range.start as usize..range.end as usize))
}

fn envelope_text(envelope: &Envelope) -> String {
    let addresses = [&envelope.from, &envelope.to, &envelope.cc, &envelope.bcc];
    let subject = decode_header(envelope.subject.as_deref().unwrap_or_default());
    addresses.map(|list| addresses_text(list)).concat() + &subject
}

/// Writes one `Name <address>` per line.
fn addresses_text(addresses: &[HeaderAddress]) -> String {
    let mut text = String::new();
    for address in addresses {
        let [name, mailbox, host] =
            [&address.name, &address.mailbox, &address.host].map(|piece| match piece.as_deref() {
                // Placeholders of the address parser.
                None | Some(b"MISSING_MAILBOX" | b"MISSING_DOMAIN") => String::new(),
                Some(piece) => decode_header(piece),
            });
        match host.is_empty() {
            true => text.extend([&name, " ", &mailbox, "\n"]),
            false => text.extend([&name, " <", &mailbox, "@", &host, ">\n"]),
        }
    }
    text
}
