//! Generators for envelopes and body structures, and conversions from the types of `imap-codec` to
//! ours.

use imap_codec::imap_types::{
    body::{BodyStructure, Disposition, SpecificFields},
    core::{IString, NString},
    envelope::{self, Envelope as ReadEnvelope},
};
use mailrook_types::{
    BodyPart, Envelope, HeaderAddress, MultipartBody, PartContent, PartFields, TextPart,
};
use proptest::{collection::vec, option, prelude::*};

pub(super) type Bytes = Box<[u8]>;
type Parameters = Vec<(Box<str>, Bytes)>;

pub(super) fn bytes(text: &NString<'_>) -> Option<Bytes> {
    text.0.as_ref().map(|text| text.as_ref().into())
}

fn string(text: &IString<'_>) -> Box<str> {
    String::from_utf8(text.as_ref().to_vec()).expect("UTF-8").into()
}

fn parameters(read: &[(IString<'_>, IString<'_>)]) -> Parameters {
    read.iter().map(|(name, value)| (string(name), value.as_ref().into())).collect()
}

fn addresses(read: &[envelope::Address<'_>]) -> Vec<HeaderAddress> {
    let address = |address: &envelope::Address<'_>| HeaderAddress {
        name: bytes(&address.name),
        mailbox: bytes(&address.mailbox),
        host: bytes(&address.host),
    };
    read.iter().map(address).collect()
}

pub(super) fn envelope_of(read: &ReadEnvelope<'_>) -> Envelope {
    Envelope {
        date: bytes(&read.date),
        subject: bytes(&read.subject),
        from: addresses(&read.from),
        sender: addresses(&read.sender),
        reply_to: addresses(&read.reply_to),
        to: addresses(&read.to),
        cc: addresses(&read.cc),
        bcc: addresses(&read.bcc),
        in_reply_to: bytes(&read.in_reply_to),
        message_id: bytes(&read.message_id),
    }
}

/// Disposition, language and location.
fn extension_of(read: Option<&Disposition<'_>>) -> PartFields {
    let disposition = read.and_then(|read| read.disposition.as_ref());
    let language = read.and_then(|read| read.tail.as_ref());
    let location = language.and_then(|read| read.tail.as_ref());
    PartFields {
        disposition: disposition.map(|(kind, values)| (string(kind), parameters(values))),
        language: language
            .map(|read| read.language.iter().map(string).collect())
            .unwrap_or_default(),
        location: location.and_then(|read| bytes(&read.location)),
        ..PartFields::default()
    }
}

pub(super) fn part_of(read: &BodyStructure<'_>) -> BodyPart {
    match read {
        BodyStructure::Single { body, extension_data } => {
            let (media_type, media_subtype, content) = match &body.specific {
                SpecificFields::Basic { r#type, subtype } => {
                    (string(r#type), string(subtype), PartContent::Basic)
                }
                SpecificFields::Text { subtype, number_of_lines } => {
                    let lines = *number_of_lines;
                    let content = PartContent::Text(TextPart { lines });
                    ("TEXT".into(), string(subtype), content)
                }
                SpecificFields::Message { envelope, body_structure, number_of_lines } => {
                    let content = PartContent::Message {
                        envelope: Box::new(envelope_of(envelope)),
                        body: Box::new(part_of(body_structure)),
                        lines: *number_of_lines,
                    };
                    ("MESSAGE".into(), "RFC822".into(), content)
                }
            };
            let extension = extension_data.as_ref();
            let fields = PartFields {
                media_type,
                media_subtype,
                parameters: parameters(&body.basic.parameter_list),
                id: bytes(&body.basic.id),
                description: bytes(&body.basic.description),
                encoding: string(&body.basic.content_transfer_encoding),
                md5: extension.and_then(|extension| bytes(&extension.md5)),
                ..extension_of(extension.and_then(|extension| extension.tail.as_ref()))
            };
            part(fields, body.basic.size, content)
        }
        BodyStructure::Multi { bodies, subtype, extension_data } => {
            let extension = extension_data.as_ref();
            let fields = PartFields {
                media_type: "MULTIPART".into(),
                media_subtype: string(subtype),
                parameters: extension
                    .map(|extension| parameters(&extension.parameter_list))
                    .unwrap_or_default(),
                ..extension_of(extension.and_then(|extension| extension.tail.as_ref()))
            };
            let parts = bodies.as_ref().iter().map(part_of).collect();
            part(fields, 0, PartContent::Multipart(MultipartBody { parts }))
        }
    }
}

fn part(fields: PartFields, size: u32, content: PartContent) -> BodyPart {
    BodyPart { header_start: 0, body_start: 0, body_end: size, fields, content }
}

pub(super) fn any_bytes() -> impl Strategy<Value = Bytes> {
    prop_oneof!["[ -~]{0,12}", "[^\0]{0,12}"].prop_map(|text| text.into_bytes().into())
}

fn any_addresses() -> impl Strategy<Value = Vec<HeaderAddress>> {
    let address = (option::of(any_bytes()), option::of(any_bytes()), option::of(any_bytes()));
    let address = address.prop_map(|(name, mailbox, host)| HeaderAddress { name, mailbox, host });
    vec(address, 0..3)
}

pub(super) fn any_envelope() -> impl Strategy<Value = Envelope> {
    let texts = vec(option::of(any_bytes()), 4);
    (texts, vec(any_addresses(), 6)).prop_map(|(mut texts, mut lists)| Envelope {
        date: texts.remove(0),
        subject: texts.remove(0),
        from: lists.remove(0),
        sender: lists.remove(0),
        reply_to: lists.remove(0),
        to: lists.remove(0),
        cc: lists.remove(0),
        bcc: lists.remove(0),
        in_reply_to: texts.remove(0),
        message_id: texts.remove(0),
    })
}

/// Generates the fields of a non-multipart part, excluding its media type.
fn any_fields() -> impl Strategy<Value = PartFields> {
    let name = || "[A-Za-z0-9-]{1,8}".prop_map(|name: String| name.into_boxed_str());
    let parameters = || vec((name(), any_bytes()), 0..3);
    (
        (name(), name(), parameters()),
        vec(option::of(any_bytes()), 4),
        option::of((name(), parameters())),
        vec(name(), 0..3),
    )
        .prop_map(|(names, mut texts, disposition, language)| PartFields {
            media_type: Box::default(),
            media_subtype: names.0,
            encoding: names.1,
            parameters: names.2,
            id: texts.remove(0),
            description: texts.remove(0),
            md5: texts.remove(0),
            location: texts.remove(0),
            disposition,
            language,
        })
}

pub(super) fn any_part() -> impl Strategy<Value = BodyPart> {
    let leaf = (any_fields(), any::<u32>(), option::of(any::<u32>()));
    let leaf = leaf.prop_map(|(fields, size, lines)| {
        let (media_type, content) = match lines {
            Some(lines) => ("TEXT", PartContent::Text(TextPart { lines })),
            None => ("IMAGE", PartContent::Basic),
        };
        let media_type = media_type.into();
        part(PartFields { media_type, ..fields }, size, content)
    });
    // `imap-codec` parses at most eight levels of nesting.
    leaf.prop_recursive(3, 12, 3, |inner| {
        let message = (any_fields(), any_envelope(), inner.clone(), any::<u32>());
        let message = message.prop_map(|(fields, envelope, body, lines)| {
            let fields = PartFields {
                media_type: "MESSAGE".into(),
                media_subtype: "RFC822".into(),
                ..fields
            };
            let content =
                PartContent::Message { envelope: Box::new(envelope), body: Box::new(body), lines };
            part(fields, lines, content)
        });
        let multipart = (any_fields(), vec(inner, 1..4)).prop_map(|(fields, parts)| {
            // The grammar has no other fields for multiparts.
            let fields = PartFields {
                media_type: "MULTIPART".into(),
                id: None,
                description: None,
                encoding: Box::default(),
                md5: None,
                ..fields
            };
            part(fields, 0, PartContent::Multipart(MultipartBody { parts }))
        });
        prop_oneof![message, multipart]
    })
}
