//! JMAP view of a message, built from its stored structure and only the bytes that a request needs.

use std::{borrow::Cow, ops::Range};

use mailrook_mime::{
    PREVIEW_BODY_BYTES_MAX, SentDate, body_range, header_range, parse_message, parse_message_ids,
    part_preview, preview_candidates, read_part_text,
};
use mailrook_store_api::{DetailSummary, ParsedMessageDetail};
use mailrook_types::{BodyPart, Envelope, HeaderAddress};
use serde_json::{Map, Value, json};

use super::{
    body_lists::BodyLists,
    body_ranges::{BodyRanges, RangePlan},
    decoded_size::PartSizes,
    fields::{BodyProperty, EmailFields, EmailProperty},
    part::{NumberedPart, headers_value},
};
use crate::{
    blob_id::BlobId,
    header::{HeaderForm, HeaderProperty, addresses_value, date_value, ids_value, text_value},
};

/// Header length from which the stored envelope may be truncated.
const LONG_HEADER: usize = 64 << 10;

/// Encoded bytes to read per byte of a truncated value: three for quoted-printable, times 4/3 for
/// charsets that are larger than UTF-8.
const ENCODED_BYTES_PER_BYTE: usize = 4;

/// Message with only those parts of its content loaded that a request needs.
#[derive(Debug)]
pub(crate) struct Message {
    blob: BlobId,
    /// Header fields added at delivery, which precede the stored body.
    prefix: Vec<u8>,
    envelope: Envelope,
    structure: BodyPart,
    sent: Option<SentDate>,
    preview: Option<String>,
    references: Option<Vec<Box<[u8]>>>,
    /// Stored substitute for the header, if it has all fields that the request needs.
    summarized_header: Option<Vec<u8>>,
    sizes: PartSizes,
    body: BodyRanges,
}

impl Message {
    /// Creates a stored message, without any body bytes loaded.
    pub(crate) fn stored(blob: BlobId, prefix: Vec<u8>, detail: ParsedMessageDetail) -> Message {
        Message {
            blob,
            prefix,
            envelope: detail.envelope,
            structure: detail.structure,
            sent: detail.sent,
            preview: detail.preview,
            references: detail.references,
            summarized_header: None,
            sizes: PartSizes::default(),
            body: BodyRanges::default(),
        }
    }

    /// Parses a raw message.
    pub(crate) fn parse(blob: BlobId, raw: Vec<u8>) -> Message {
        let parsed = parse_message(&raw);
        Message {
            blob,
            prefix: Vec::new(),
            envelope: parsed.envelope,
            structure: parsed.structure,
            sent: parsed.sent_date,
            preview: Some(parsed.preview),
            references: Some(parsed.threading.references),
            summarized_header: None,
            sizes: PartSizes::default(),
            body: BodyRanges::whole(raw),
        }
    }

    /// Takes as much as possible of what `fields` need from the stored summary.
    pub(crate) fn use_summary(&mut self, summary: DetailSummary<'_>, fields: &EmailFields) {
        self.sizes.known.extend(summary.part_sizes());
        let header_len = self.prefix.len() + header_range(&self.structure).len();
        if !self.needs_header(fields) || header_len > LONG_HEADER {
            return;
        }
        let mut names = vec!["Sender", "Reply-To", "References"];
        for (_, property) in &fields.properties {
            match property {
                EmailProperty::Headers => return,
                EmailProperty::Header(property) => names.push(&property.field),
                _ => {}
            }
        }
        self.summarized_header = summary.header_with(names.as_slice()).map(<[u8]>::to_vec);
    }

    /// Keeps attachments out of [`Message::plan`], because they may be cold.
    pub(crate) fn expect_cold_parts(&mut self) {
        self.sizes.may_be_cold = true;
    }

    /// Ranges of the body that `fields` need.
    pub(crate) fn plan(&self, fields: &EmailFields) -> RangePlan {
        let mut plan = RangePlan::default();
        if self.needs_header(fields) && self.summarized_header.is_none() {
            plan.add(header_range(&self.structure));
        }
        if self.preview.is_none() && fields.has_any(&[EmailProperty::Preview]) {
            for part in preview_candidates(&self.structure) {
                let range = body_range(part);
                plan.add(range.start..range.end.min(range.start + PREVIEW_BODY_BYTES_MAX));
            }
        }
        for part in self.described_parts(fields) {
            for (_, property) in &fields.body_properties {
                match property {
                    BodyProperty::Size => self.sizes.plan(part, &mut plan),
                    BodyProperty::Headers | BodyProperty::Header(_) => plan.add(header_range(part)),
                    _ => {}
                }
            }
        }
        for part in self.valued_parts(fields) {
            let range = body_range(part.part);
            let bytes_max = fields.value_bytes_max.saturating_mul(ENCODED_BYTES_PER_BYTE);
            // Read a little further, because a tag or character may end past the limit.
            let end = range.start.saturating_add(bytes_max).saturating_add(1 << 10);
            plan.add(range.start..range.end.min(end));
        }
        plan
    }

    /// Supplies the bytes that [`Message::plan`] requested.
    pub(crate) fn set_body(&mut self, body: BodyRanges) {
        self.body = body;
    }

    /// Bodies of the large or possibly cold base64 parts whose sizes `fields` need, but that are not stored.
    pub(crate) fn uncounted_parts(&self, fields: &EmailFields) -> Vec<Range<u32>> {
        let mut properties = fields.body_properties.iter();
        if !properties.any(|(_, property)| matches!(property, BodyProperty::Size)) {
            return Vec::new();
        }
        let parts = self.described_parts(fields).into_iter();
        let parts = parts.filter(|part| self.sizes.needs_count(part));
        parts.map(|part| part.body_start..part.body_end).collect()
    }

    /// Supplies the size of one of the [`Message::uncounted_parts`].
    pub(crate) fn set_part_size(&mut self, body_start: u32, size: u64) {
        self.sizes.known.insert(body_start, size);
    }

    /// Parts whose body properties are requested.
    fn described_parts(&self, fields: &EmailFields) -> Vec<&BodyPart> {
        let root = NumberedPart::root(&self.structure);
        let mut parts: Vec<&BodyPart> = Vec::new();
        if fields.has_any(&[EmailProperty::BodyStructure]) {
            let mut pending = vec![root];
            while let Some(part) = pending.pop() {
                pending.extend(part.children());
                parts.push(part.part);
            }
        } else if fields.has_any(&[
            EmailProperty::TextBody,
            EmailProperty::HtmlBody,
            EmailProperty::Attachments,
        ]) {
            let lists = BodyLists::new(root);
            for (property, list) in [
                (EmailProperty::TextBody, lists.text),
                (EmailProperty::HtmlBody, lists.html),
                (EmailProperty::Attachments, lists.attachments),
            ] {
                if fields.has_any(&[property]) {
                    parts.extend(list.iter().map(|part| part.part));
                }
            }
            parts.sort_by_key(|part| part.body_start);
            parts.dedup_by_key(|part| part.body_start);
        }
        parts
    }

    /// True if the stored envelope is ambiguous. It substitutes the author for a missing `Sender`
    /// or `Reply-To`, and the parent message for missing `References`.
    fn needs_header(&self, fields: &EmailFields) -> bool {
        let envelope = &self.envelope;
        let is_author = |list: &Vec<HeaderAddress>| !list.is_empty() && *list == envelope.from;
        let has_one_reference = self.references.as_ref().is_none_or(|ids| ids.len() == 1);
        fields.needs_header()
            || is_author(&envelope.sender) && fields.has_any(&[EmailProperty::Sender])
            || is_author(&envelope.reply_to) && fields.has_any(&[EmailProperty::ReplyTo])
            || has_one_reference && fields.has_any(&[EmailProperty::References])
            || header_range(&self.structure).len() > LONG_HEADER
    }

    /// Parts whose body values are requested.
    fn valued_parts(&self, fields: &EmailFields) -> Vec<NumberedPart<'_>> {
        if !fields.has_any(&[EmailProperty::BodyValues]) {
            return Vec::new();
        }
        let root = NumberedPart::root(&self.structure);
        let mut parts = Vec::new();
        if fields.fetch_all_values {
            parts = root.leaves();
        } else if fields.fetch_text_values || fields.fetch_html_values {
            let lists = BodyLists::new(root);
            parts.extend(lists.text.into_iter().filter(|_| fields.fetch_text_values));
            parts.extend(lists.html.into_iter().filter(|_| fields.fetch_html_values));
        }
        parts.retain(NumberedPart::is_text);
        parts.sort_by_key(|part| part.part.body_start);
        parts.dedup_by_key(|part| part.part.body_start);
        parts
    }

    /// Writes the message's content properties into `object`.
    pub(crate) fn write(&self, fields: &EmailFields, object: &mut Map<String, Value>) {
        let header = self.header();
        let lists = BodyLists::new(NumberedPart::root(&self.structure));
        let envelope = match header.len() > LONG_HEADER {
            true => Cow::Owned(mailrook_mime::parse_structure(&header).0),
            false => Cow::Borrowed(&self.envelope),
        };
        let addresses = |list: &[HeaderAddress]| match list {
            [] => Value::Null,
            list => addresses_value(list),
        };
        // The envelope substitutes the author if these fields are missing.
        let unless_missing = |list: &[HeaderAddress], field: &str| match list == envelope.from {
            true => last_field(&header, field, HeaderForm::Addresses),
            false => addresses(list),
        };
        let message_ids = |field: &Option<Box<[u8]>>| match field {
            Some(field) => ids_value(parse_message_ids(field)),
            None => Value::Null,
        };
        let parts = |parts: &[NumberedPart<'_>]| -> Value {
            parts.iter().map(|part| self.part_value(part, fields, false)).collect()
        };
        for (name, property) in &fields.properties {
            let value = match property {
                EmailProperty::Headers => headers_value(&header),
                EmailProperty::Header(property) => property.value(&header),
                EmailProperty::MessageId => message_ids(&envelope.message_id),
                EmailProperty::InReplyTo => message_ids(&envelope.in_reply_to),
                EmailProperty::References => match &self.references {
                    Some(ids) if ids.len() > 1 => ids_value(ids.iter().cloned()),
                    Some(ids) if ids.is_empty() => Value::Null,
                    _ => last_field(&header, "References", HeaderForm::MessageIds),
                },
                EmailProperty::Sender => unless_missing(&envelope.sender, "Sender"),
                EmailProperty::ReplyTo => unless_missing(&envelope.reply_to, "Reply-To"),
                EmailProperty::From => addresses(&envelope.from),
                EmailProperty::To => addresses(&envelope.to),
                EmailProperty::Cc => addresses(&envelope.cc),
                EmailProperty::Bcc => addresses(&envelope.bcc),
                EmailProperty::Subject => match &envelope.subject {
                    Some(subject) => Value::String(text_value(subject)),
                    None => Value::Null,
                },
                EmailProperty::SentAt => date_value(self.sent),
                EmailProperty::BodyStructure => {
                    self.part_value(&NumberedPart::root(&self.structure), fields, true)
                }
                EmailProperty::BodyValues => self.body_values(fields),
                EmailProperty::TextBody => parts(&lists.text),
                EmailProperty::HtmlBody => parts(&lists.html),
                EmailProperty::Attachments => parts(&lists.attachments),
                EmailProperty::HasAttachment => Value::Bool(lists.has_attachment),
                EmailProperty::Preview => Value::String(self.preview()),
                EmailProperty::Id
                | EmailProperty::BlobId
                | EmailProperty::ThreadId
                | EmailProperty::MailboxIds
                | EmailProperty::Keywords
                | EmailProperty::Size
                | EmailProperty::ReceivedAt => continue,
            };
            object.insert(name.clone(), value);
        }
    }

    /// Returns the message's header if it was read, or else its stored substitute.
    fn header(&self) -> Vec<u8> {
        let own = self.body.get(header_range(&self.structure));
        let own = own.or(self.summarized_header.as_deref());
        own.map_or_else(Vec::new, |own| [&self.prefix, own].concat())
    }

    fn preview(&self) -> String {
        if let Some(preview) = &self.preview {
            return preview.clone();
        }
        let previews = preview_candidates(&self.structure)
            .into_iter()
            .map(|part| part_preview(self.body.beginning(body_range(part)), part));
        previews.into_iter().find(|text| !text.is_empty()).unwrap_or_default()
    }

    fn body_values(&self, fields: &EmailFields) -> Value {
        let value = |part: NumberedPart<'_>| {
            let range = body_range(part.part);
            let bytes = self.body.beginning(range.clone());
            let text = read_part_text(bytes, part.part, fields.value_bytes_max);
            let value = json!({
                "value": text.text,
                "isEncodingProblem": text.has_encoding_problem,
                "isTruncated": text.is_truncated || bytes.len() < range.len(),
            });
            (part.id, value)
        };
        Value::Object(self.valued_parts(fields).into_iter().map(value).collect())
    }

    /// Builds an `EmailBodyPart`, including its subparts if `is_structure`.
    fn part_value(
        &self,
        part: &NumberedPart<'_>,
        fields: &EmailFields,
        is_structure: bool,
    ) -> Value {
        let is_multipart = part.is_multipart();
        let header = || self.body.get(header_range(part.part)).unwrap_or_default();
        let mut object = Map::new();
        for (name, property) in &fields.body_properties {
            let value = match property {
                BodyProperty::PartId if is_multipart => Value::Null,
                BodyProperty::PartId => json!(part.id),
                BodyProperty::BlobId if is_multipart => Value::Null,
                BodyProperty::BlobId => json!(self.blob.part(&part.id)),
                BodyProperty::Size if is_multipart => json!(0),
                BodyProperty::Size => json!(self.sizes.get(part.part, &self.body)),
                BodyProperty::Headers => headers_value(header()),
                BodyProperty::Header(property) => property.value(header()),
                BodyProperty::Name => json!(part.name()),
                BodyProperty::Type => json!(part.media_type()),
                BodyProperty::Charset => json!(part.charset()),
                BodyProperty::Disposition => json!(part.disposition()),
                BodyProperty::Cid => json!(part.content_id()),
                BodyProperty::Language => json!(part.language()),
                BodyProperty::Location => json!(part.location()),
                BodyProperty::SubParts if is_structure => continue,
                BodyProperty::SubParts => Value::Null,
            };
            object.insert(name.clone(), value);
        }
        // A structure is useless without its subparts.
        if is_structure && is_multipart {
            let parts = part.children();
            let parts = parts.iter().map(|part| self.part_value(part, fields, true));
            object.insert("subParts".to_owned(), parts.collect());
        }
        Value::Object(object)
    }
}

fn last_field(header: &[u8], field: &str, form: HeaderForm) -> Value {
    let property = HeaderProperty { field: field.into(), form, all: false };
    property.value(header)
}
