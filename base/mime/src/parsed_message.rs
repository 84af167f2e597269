//! Metadata that the store keeps with a message, parsed once and truncated to fit its size limit.

use mailrook_types::{BodyPart, Envelope, HeaderAddress, PartContent};

use crate::{
    SentDate, ThreadingHeaders,
    date::parse_date,
    limits::STRUCTURE_BYTES_MAX,
    parameter::Parameter,
    preview::message_preview,
    section::{header_range, slice_range},
    structure::{opaque_fields, parse_message_structure},
    threading_headers::parse_threading_headers,
};

/// Result of [`parse_message`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedMessage {
    /// `ENVELOPE`
    pub envelope: Envelope,
    /// `BODYSTRUCTURE`, with the byte offsets of the parts. Together with the envelope it takes at
    /// most [`STRUCTURE_BYTES_MAX`].
    pub structure: BodyPart,
    /// The `Date` field, for SENTBEFORE and SORT; `None` if it is missing or invalid.
    pub sent_date: Option<SentDate>,
    /// Message ids, for threads.
    pub threading: ThreadingHeaders,
    /// Beginning of the text (RFC 8970); empty if there is no readable text.
    pub preview: String,
}

impl ParsedMessage {
    /// Offset of the body, just past the header and its empty line.
    pub fn header_end(&self) -> u32 {
        self.structure.body_start
    }
}

/// Parses a raw message. Accepts any input; bytes beyond 4 GiB are ignored.
pub fn parse_message(raw: &[u8]) -> ParsedMessage {
    let raw = &raw[..raw.len().min(u32::MAX as usize)];
    let (mut envelope, mut structure) = parse_message_structure(raw);
    let threading = parse_threading_headers(slice_range(raw, header_range(&structure)));
    let sent_date = envelope.date.as_deref().and_then(parse_date);
    shrink_to_fit(&mut envelope, &mut structure);
    let preview = message_preview(raw, &structure);
    ParsedMessage { envelope, structure, sent_date, threading, preview }
}

/// Parses only the envelope and structure, without truncation, for callers that do not store them.
pub fn parse_structure(raw: &[u8]) -> (Envelope, BodyPart) {
    parse_message_structure(&raw[..raw.len().min(u32::MAX as usize)])
}

/// Maximum lengths of each string and list in the stored envelope and body structure.
#[derive(Clone, Copy)]
struct SizeLimits {
    text_bytes: usize,
    addresses: usize,
    parameters: usize,
}

/// Progressively tighter limits, tried until the message's metadata fits. The first truncates
/// nothing in real mail except huge recipient lists; the last keeps enough to distinguish messages.
const SIZE_LIMITS: [SizeLimits; 4] = [
    SizeLimits { text_bytes: 8 << 10, addresses: 1_000, parameters: 64 },
    SizeLimits { text_bytes: 998, addresses: 200, parameters: 16 },
    SizeLimits { text_bytes: 256, addresses: 50, parameters: 8 },
    SizeLimits { text_bytes: 64, addresses: 4, parameters: 2 },
];

fn shrink_to_fit(envelope: &mut Envelope, structure: &mut BodyPart) {
    for cut in SIZE_LIMITS {
        if stored_size(envelope, structure) <= STRUCTURE_BYTES_MAX {
            return;
        }
        cut.truncate_envelope(envelope);
        cut.truncate_part(structure);
    }
    if stored_size(envelope, structure) > STRUCTURE_BYTES_MAX {
        // Still too large, for example a thousand parts with long names: describe the body as
        // opaque.
        structure.fields = opaque_fields();
        structure.content = PartContent::Basic;
    }
}

fn stored_size(envelope: &Envelope, structure: &BodyPart) -> usize {
    // Serialising plain data cannot fail; treat a failure as too large.
    postcard::serialized_size(&(envelope, structure)).unwrap_or(usize::MAX)
}

impl SizeLimits {
    fn truncate_envelope(self, envelope: &mut Envelope) {
        for text in [
            &mut envelope.date,
            &mut envelope.subject,
            &mut envelope.in_reply_to,
            &mut envelope.message_id,
        ] {
            self.truncate_text(text);
        }
        let lists = [
            &mut envelope.from,
            &mut envelope.sender,
            &mut envelope.reply_to,
            &mut envelope.to,
            &mut envelope.cc,
            &mut envelope.bcc,
        ];
        lists.into_iter().for_each(|list| self.truncate_addresses(list));
    }

    fn truncate_addresses(self, list: &mut Vec<HeaderAddress>) {
        if list.len() > self.addresses {
            list.truncate(self.addresses);
            // Close a group that was truncated.
            let last_mark = list.iter().rev().find(|address| address.host.is_none());
            if last_mark.is_some_and(|mark| mark.mailbox.is_some()) {
                list.push(HeaderAddress::default());
            }
        }
        for address in list {
            for text in [&mut address.name, &mut address.mailbox, &mut address.host] {
                self.truncate_text(text);
            }
        }
    }

    fn truncate_part(self, part: &mut BodyPart) {
        let fields = &mut part.fields;
        for text in [&mut fields.id, &mut fields.description, &mut fields.md5, &mut fields.location]
        {
            self.truncate_text(text);
        }
        self.truncate_parameters(&mut fields.parameters);
        if let Some((_, parameters)) = &mut fields.disposition {
            self.truncate_parameters(parameters);
        }
        fields.language.truncate(self.parameters);
        match &mut part.content {
            PartContent::Multipart(multipart) => {
                multipart.parts.iter_mut().for_each(|part| self.truncate_part(part))
            }
            PartContent::Message { envelope, body, .. } => {
                self.truncate_envelope(envelope);
                self.truncate_part(body);
            }
            PartContent::Text(_) | PartContent::Basic => {}
        }
    }

    fn truncate_parameters(self, parameters: &mut Vec<Parameter>) {
        parameters.truncate(self.parameters);
        for (_, value) in parameters {
            *value = self.truncate_bytes(value);
        }
    }

    fn truncate_text(self, text: &mut Option<Box<[u8]>>) {
        if let Some(text) = text {
            *text = self.truncate_bytes(text);
        }
    }

    /// Truncates at a UTF-8 character boundary.
    fn truncate_bytes(self, text: &[u8]) -> Box<[u8]> {
        if text.len() <= self.text_bytes {
            return text.into();
        }
        let is_continuation = |at: usize| text[at] & 0xc0 == 0x80;
        let earliest = self.text_bytes - 3;
        let end = (earliest..=self.text_bytes)
            .rev()
            .find(|&at| !is_continuation(at))
            .unwrap_or(self.text_bytes);
        text[..end].into()
    }
}
