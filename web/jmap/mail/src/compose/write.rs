//! Serialization of a new message.

use std::collections::BTreeMap;

use base64::prelude::*;
use mail_builder::{
    MessageBuilder,
    headers::{
        HeaderType, address::Address, content_type::ContentType, message_id::MessageId, raw::Raw,
    },
    mime::{BodyPart, MimePart},
};
use mailrook_jmap::{Id, OffsetDate};
use mailrook_types::Timestamp;

use super::{NewContent, NewMessage, NewPart, header::mail_date};

/// Input bytes per base64 line of 76 characters (RFC 2045 §6.8).
const BASE64_LINE_BYTES: usize = 57;

/// Domain of a message id if the message has no author.
const DEFAULT_DOMAIN: &str = "mailrook.invalid";

impl NewMessage {
    /// Serializes the message. `blobs` must contain all of [`NewMessage::blobs`].
    ///
    /// `key` is unique per creation. The message id and MIME boundaries are derived from it, so a
    /// retry produces the same message.
    pub(crate) fn write(
        self,
        blobs: &BTreeMap<Id, Vec<u8>>,
        key: &[u8; 32],
        now: Timestamp,
    ) -> Vec<u8> {
        let has = |name: &str| {
            let mut headers = self.headers.iter().chain(&self.body.headers);
            headers.any(|(known, _)| known.eq_ignore_ascii_case(name))
        };
        let unique = hex::encode(&key[..16]);
        let mut message = MessageBuilder::new();
        if !has("Message-ID") {
            message = message.message_id(MessageId::new(format!("{unique}@{}", self.domain())));
        }
        if !has("Date") {
            let now = OffsetDate { time: now, offset_minutes: 0 };
            message = message.header("Date", Raw::new(mail_date(now)));
        }
        for (name, value) in self.headers {
            message = message.header(canonical_name(name), value);
        }
        let mut boundaries = 0;
        let body = self.body.into_mime_part(blobs, &unique, &mut boundaries);
        let mut raw = Vec::new();
        message.body(body).serialize(&mut raw);
        raw
    }

    /// Domain of the author.
    fn domain(&self) -> String {
        let from = self.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("From"));
        let author = from.and_then(|(_, from)| match from {
            HeaderType::Address(Address::List(list)) => list.first(),
            _ => None,
        });
        let domain = author.and_then(|author| match author {
            Address::Address(address) => address.email.rsplit_once('@').map(|(_, domain)| domain),
            _ => None,
        });
        let is_domain = |domain: &&str| {
            let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
            !domain.is_empty() && domain.len() < 256 && domain.bytes().all(is_letter)
        };
        domain.filter(is_domain).unwrap_or(DEFAULT_DOMAIN).to_owned()
    }
}

/// Spells a field name as mail-builder expects, because it adds fields that it does not find.
fn canonical_name(name: String) -> String {
    let known = ["Message-ID", "Date", "MIME-Version"];
    let found = known.iter().find(|known| known.eq_ignore_ascii_case(&name));
    found.map_or(name, |known| (*known).to_owned())
}

impl NewPart {
    fn into_mime_part(
        self,
        blobs: &BTreeMap<Id, Vec<u8>>,
        unique: &str,
        boundaries: &mut usize,
    ) -> MimePart<'static> {
        let mut headers: Vec<(_, HeaderType<'static>)> =
            self.headers.into_iter().map(|(name, value)| (name.into(), value)).collect();
        let contents = match self.content {
            NewContent::Text(text) => BodyPart::Text(text.into()),
            NewContent::Parts(parts) => {
                *boundaries += 1;
                let boundary = format!("{unique}_{boundaries}");
                for (_, value) in &mut headers {
                    if let HeaderType::ContentType(ContentType { c_type, attributes }) = value
                        && c_type.starts_with("multipart/")
                    {
                        attributes.push(("boundary".into(), boundary.clone().into()));
                    }
                }
                let parts = parts.into_iter();
                let parts = parts.map(|part| part.into_mime_part(blobs, unique, boundaries));
                BodyPart::Multipart(parts.collect())
            }
            NewContent::Blob(id) => {
                let bytes = blobs.get(&id).map(Vec::as_slice).unwrap_or_default();
                // RFC 2046 §5.2.1: `message/*` parts must not be encoded. All other content is
                // preserved byte for byte.
                let is_message = self.media_type.starts_with("message/");
                let (encoding, bytes) = match is_message {
                    true => ("8bit", bytes.to_vec()),
                    false => ("base64", encode_base64(bytes)),
                };
                headers.push(("Content-Transfer-Encoding".into(), Raw::new(encoding).into()));
                BodyPart::Binary(bytes.into())
            }
        };
        MimePart { headers, contents }
    }
}

fn encode_base64(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = String::with_capacity(bytes.len() / BASE64_LINE_BYTES * 78 + 80);
    for line in bytes.chunks(BASE64_LINE_BYTES) {
        BASE64_STANDARD.encode_string(line, &mut encoded);
        encoded.push_str("\r\n");
    }
    encoded.into_bytes()
}
