//! Envelope and header length of a message, read from its stored details without allocating.
//!
//! Every version of the details has the [`Envelope`](mailrook_types::Envelope), directly followed
//! by the root [`BodyPart`](mailrook_types::BodyPart). This module mirrors their field order.

use mailrook_kv::{RecordError, decode_prefix};
use mailrook_store_api::DetailSummary;
use serde::Deserialize;

/// Leading fields of a message's stored details.
#[derive(Clone, Debug)]
pub(crate) struct DetailHead<'a> {
    /// `Date`, unparsed.
    pub date: Option<&'a [u8]>,
    /// `Subject`, not decoded.
    pub subject: Option<&'a [u8]>,
    /// `From`, `Sender`, `Reply-To`, `To`, `Cc` and `Bcc`.
    pub addresses: [StoredAddresses<'a>; 6],
    /// `In-Reply-To`
    pub in_reply_to: Option<&'a [u8]>,
    /// `Message-ID`
    pub message_id: Option<&'a [u8]>,
    /// Offset of the first byte after the header's empty line.
    pub body_start: u32,
}

/// Addresses of a header field. Yields the name, mailbox and host of each, as in
/// [`HeaderAddress`](mailrook_types::HeaderAddress).
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredAddresses<'a>(&'a [u8]);

type Address<'a> = [Option<&'a [u8]>; 3];

/// Fields of each version that precede the envelope.
#[derive(Deserialize)]
enum Version<'a> {
    V1,
    V2,
    V3 {
        _thread_keys: &'a [u8],
    },
    V4 {
        _thread_keys: &'a [u8],
        #[serde(borrow)]
        _summary: DetailSummary<'a>,
    },
}

impl<'a> DetailHead<'a> {
    /// Decodes the start of [stored details](mailrook_store_api::ParsedMessageDetail::encode).
    ///
    /// # Errors
    /// Fails if these fields are invalid. The later ones are not checked.
    pub(crate) fn decode(mut bytes: &'a [u8]) -> Result<DetailHead<'a>, RecordError> {
        take::<Version<'a>>(&mut bytes)?;
        let (date, subject) = take(&mut bytes)?;
        let mut addresses: [StoredAddresses<'a>; 6] = Default::default();
        for field in &mut addresses {
            let count: usize = take(&mut bytes)?;
            let start = bytes;
            for _ in 0..count {
                take::<Address<'a>>(&mut bytes)?;
            }
            *field = StoredAddresses(&start[..start.len() - bytes.len()]);
        }
        let (in_reply_to, message_id) = take(&mut bytes)?;
        let (_header_start, body_start): (u32, u32) = take(&mut bytes)?;
        Ok(DetailHead { date, subject, addresses, in_reply_to, message_id, body_start })
    }

    /// True if `Date`, `From` or `Message-ID` is missing, which delivery may have added.
    pub(crate) fn may_lack_added_field(&self) -> bool {
        let [from, ..] = &self.addresses;
        self.date.is_none() || from.0.is_empty() || self.message_id.is_none()
    }
}

impl<'a> Iterator for StoredAddresses<'a> {
    type Item = [Option<&'a [u8]>; 3];

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        // `DetailHead::decode` has checked these bytes.
        take(&mut self.0).ok()
    }
}

/// Decodes a value, and advances `bytes` past it.
fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T, RecordError> {
    let input: &'a [u8] = bytes;
    let (value, rest) = decode_prefix(input)?;
    *bytes = rest;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::BodySource;
    use mailrook_store_api::{ParsedMessageDetail, PreparedMessage};
    use mailrook_types::{Envelope, HeaderAddress};

    use super::*;

    const FULL: &str = "Date: Wed, 17 Jul 1996 02:23:25 -0700\r\nSubject: x\r\n\
        From: Ann <ann@example.org>\r\nSender: s@example.org\r\nReply-To: r@example.org\r\n\
        To: team: a@example.org, B <b@example.org>;\r\nCc: c@example.org\r\nBcc: d@example.org\r\n\
        In-Reply-To: <1@x>\r\nMessage-ID: <2@x>\r\n\r\ntext";

    fn stored(raw: &str) -> Vec<u8> {
        let prepared = PreparedMessage::new(raw.as_bytes()).unwrap();
        prepared.to_new_body(BodySource::Inline(Vec::new())).detail
    }

    fn envelope(head: DetailHead<'_>) -> Envelope {
        let text = |text: Option<&[u8]>| text.map(Box::<[u8]>::from);
        let [from, sender, reply_to, to, cc, bcc] = head.addresses.map(|field| {
            let addresses = field.map(|[name, mailbox, host]| HeaderAddress {
                name: text(name),
                mailbox: text(mailbox),
                host: text(host),
            });
            addresses.collect::<Vec<_>>()
        });
        Envelope {
            date: text(head.date),
            subject: text(head.subject),
            from,
            sender,
            reply_to,
            to,
            cc,
            bcc,
            in_reply_to: text(head.in_reply_to),
            message_id: text(head.message_id),
        }
    }

    #[test]
    fn the_head_agrees_with_the_full_decoder_in_every_version() {
        let many = format!("To: {}z@x\r\n\r\n", "a@x, ".repeat(150));
        for raw in [FULL, many.as_str(), ""] {
            let v4 = stored(raw);
            let parsed = ParsedMessageDetail::decode(&v4).unwrap();
            let v3 = parsed.encode();
            let v2 = ParsedMessageDetail { thread_keys: None, ..parsed.clone() }.encode();
            let v1 = ParsedMessageDetail { preview: None, ..parsed }.encode();
            for stored in [v1, v2, v3, v4] {
                let full = ParsedMessageDetail::decode(&stored).unwrap();
                let head = DetailHead::decode(&stored).unwrap();
                assert_eq!(head.body_start, full.structure.body_start);
                assert_eq!(envelope(head), full.envelope);
            }
        }
    }

    #[test]
    fn a_truncated_envelope_or_an_unknown_version_is_an_error() {
        let mut stored = stored(FULL);
        assert!((0..350).all(|len| DetailHead::decode(&stored[..len]).is_err()));
        stored[0] = 100;
        assert!(DetailHead::decode(&stored).is_err());
    }
}
