//! Preparation of a message for the store: hashing, parsing and compression. The proposer does all
//! of it, so that no replica ever parses or compresses, and all replicas store the same bytes.

use std::borrow::Cow;

use mailrook_kv::RecordError;
use mailrook_mime::{SentDate, count_bare_lfs, parse_date, parse_structure, to_crlf};
use mailrook_shard::{BodyChunk, BodySource, NewMessageBody, read_thread_keys};
use mailrook_types::{BlobHash, BodyPart, Envelope};
use serde::{Deserialize, Serialize};

use crate::{
    StoreError,
    chunk_codec::{encode_body, raw_chunk},
    detail_summary::{self, add_summary},
    thread_keys::derive_thread_keys,
};

/// Message with everything that is derived from it. Preparation takes CPU time in proportion to the
/// size; large messages are prepared outside the threads that serve connections.
#[derive(Clone, Debug)]
pub struct PreparedMessage {
    size: u32,
    crlf_growth: u32,
    hash: BlobHash,
    chunks: Vec<BodyChunk>,
    detail: Vec<u8>,
    signature: Vec<u8>,
}

impl PreparedMessage {
    /// Maximum message size: 1 GiB, well within 32-bit offsets. The servers' own limits are far
    /// lower.
    pub const SIZE_MAX: usize = 1 << 30;

    /// Hashes, parses and compresses the message `raw`.
    ///
    /// # Errors
    /// [`StoreError::Unacceptable`] above [`PreparedMessage::SIZE_MAX`].
    pub fn new(raw: &[u8]) -> Result<PreparedMessage, StoreError> {
        PreparedMessage::prepare(raw, count_bare_lfs(raw))
    }

    /// Turns each bare LF of `raw` into CRLF, and prepares the result without scanning it for bare
    /// LFs again.
    ///
    /// # Errors
    /// See [`PreparedMessage::new`].
    pub fn with_crlf(raw: Vec<u8>) -> Result<PreparedMessage, StoreError> {
        PreparedMessage::prepare(&to_crlf(raw), 0)
    }

    fn prepare(raw: &[u8], bare_lfs: usize) -> Result<PreparedMessage, StoreError> {
        let too_large =
            || StoreError::Unacceptable(format!("a message of {} bytes is too large", raw.len()));
        if raw.len() > PreparedMessage::SIZE_MAX {
            return Err(too_large());
        }
        let size = u32::try_from(raw.len()).map_err(|_| too_large())?;
        let derived = mailrook_mime::parse_message(raw);
        let signature = mailrook_search::SearchSignature::of_message(raw, &derived.structure);
        let thread_keys = derive_thread_keys(&derived.envelope, &derived.threading.references);
        let detail = ParsedMessageDetail {
            envelope: derived.envelope,
            structure: derived.structure,
            sent: derived.sent_date,
            preview: Some(derived.preview),
            references: Some(derived.threading.references),
            thread_keys: Some(thread_keys),
        };
        Ok(PreparedMessage {
            size,
            crlf_growth: crlf_growth(raw, bare_lfs),
            hash: BlobHash(*blake3::hash(raw).as_bytes()),
            chunks: encode_body(raw, &detail.structure),
            detail: add_summary(detail.encode(), raw, &detail.structure),
            signature: signature.as_bytes().to_vec(),
        })
    }

    /// Creates a prepared message from its stored form, including the body. The derived data is
    /// reused unless it is in an older format, in which case it is derived again.
    ///
    /// # Errors
    /// [`StoreError::Unacceptable`] if the body is missing, damaged, or does not match its hash.
    pub fn from_stored(stored: NewMessageBody) -> Result<PreparedMessage, StoreError> {
        let hash = stored.hash;
        let unacceptable =
            |cause: &str| StoreError::Unacceptable(format!("the message {hash} {cause}"));
        let BodySource::Inline(chunks) = stored.source else {
            return Err(unacceptable("has no body"));
        };
        if chunks.len() > PreparedMessage::SIZE_MAX / BodyChunk::RAW_LEN {
            return Err(unacceptable("is too large"));
        }
        let mut raw = Cow::Borrowed(&[][..]);
        for (at, chunk) in chunks.iter().enumerate() {
            if raw.len() != at * BodyChunk::RAW_LEN {
                return Err(unacceptable("has an incomplete body"));
            }
            match raw_chunk(chunk)? {
                // Most bodies are one chunk.
                only if at == 0 => raw = only,
                next => raw.to_mut().extend_from_slice(&next),
            }
        }
        if blake3::hash(&raw) != hash.0 {
            return Err(unacceptable("has a body that does not match its digest"));
        }
        let detail = match ParsedMessageDetail::decode(&stored.detail) {
            Ok(detail) if detail.thread_keys.is_some() && !stored.signature.is_empty() => detail,
            _ => return PreparedMessage::new(&raw),
        };
        Ok(PreparedMessage {
            size: u32::try_from(raw.len()).map_err(|_| unacceptable("is too large"))?,
            crlf_growth: crlf_growth(&raw, count_bare_lfs(&raw)),
            hash,
            detail: add_summary(stored.detail, &raw, &detail.structure),
            signature: stored.signature,
            chunks,
        })
    }

    /// Size of the raw message in bytes.
    pub fn size(&self) -> u32 {
        self.size
    }

    /// Hash of the raw message.
    pub fn hash(&self) -> BlobHash {
        self.hash
    }

    /// Chunks as they are sent to a shard.
    pub fn chunks(&self) -> &[BodyChunk] {
        &self.chunks
    }

    /// Total size of the stored chunks in bytes.
    pub fn stored_len(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.bytes.len()).sum()
    }

    /// Approximate size of the message's metadata in a command: derived data, chunk digests, and
    /// about a hundred bytes of small fields.
    pub fn metadata_len(&self) -> usize {
        let digests = self.chunks.len() * size_of::<[u8; 32]>();
        self.detail.len() + self.signature.len() + digests + 128
    }

    /// Converts the message to its representation in a store command.
    pub fn to_new_body(&self, source: BodySource) -> NewMessageBody {
        NewMessageBody {
            hash: self.hash,
            size: self.size,
            crlf_growth: self.crlf_growth,
            source,
            detail: self.detail.clone(),
            signature: self.signature.clone(),
        }
    }
}

/// Number of bytes by which the message grows when every line, including the last, ends with CRLF.
/// POP3 sends and counts it that way (RFC 1939 §11).
fn crlf_growth(raw: &[u8], bare_lfs: usize) -> u32 {
    let end = match raw.last() {
        None | Some(b'\n') => 0,
        Some(b'\r') => 1,
        Some(_) => 2,
    };
    u32::try_from(bare_lfs + end).unwrap_or(u32::MAX)
}

/// Parsed parts of a message, stored beside its body. Offsets in `structure` count from the first
/// byte of the body, without any prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedMessageDetail {
    /// The envelope.
    pub envelope: Envelope,
    /// The body structure.
    pub structure: BodyPart,
    /// The date of the `Date` field, if it can be read.
    pub sent: Option<SentDate>,
    /// Beginning of the message text (RFC 8970); empty if there is none. `None` for messages stored
    /// in version 1 of the format.
    pub preview: Option<String>,
    /// IDs of the messages that this one refers to, see
    /// [`ThreadingHeaders`](mailrook_mime::ThreadingHeaders). Stored together with the preview.
    pub references: Option<Vec<Box<[u8]>>>,
    /// Keys that determine the message's thread. `None` before version 3 of the format.
    pub thread_keys: Option<Vec<u64>>,
}

/// Versioned storage format of a message's parsed details. Version 4 is in [`detail_summary`].
#[derive(Serialize, Deserialize)]
enum StoredMessageDetail<'a> {
    V1 {
        envelope: Cow<'a, Envelope>,
        structure: Cow<'a, BodyPart>,
        sent: Option<SentDate>,
    },
    V2 {
        envelope: Cow<'a, Envelope>,
        structure: Cow<'a, BodyPart>,
        sent: Option<SentDate>,
        preview: Cow<'a, str>,
        /// Message IDs, one per line. No ID contains a line break.
        references: Vec<u8>,
    },
    V3 {
        /// Thread keys, little-endian, which the state machine reads
        /// ([`read_thread_keys`]).
        thread_keys: Vec<u8>,
        envelope: Cow<'a, Envelope>,
        structure: Cow<'a, BodyPart>,
        sent: Option<SentDate>,
        preview: Cow<'a, str>,
        references: Vec<u8>,
    },
}

impl StoredMessageDetail<'static> {
    /// Decodes any version. Version 4 gives the fields that it shares with version 2.
    fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let Some((_, _, rest)) = detail_summary::split(bytes) else {
            return mailrook_kv::decode(bytes);
        };
        let (envelope, structure, sent, preview, references) = mailrook_kv::decode(rest)?;
        Ok(StoredMessageDetail::V2 { envelope, structure, sent, preview, references })
    }
}

impl ParsedMessageDetail {
    /// Encodes the parsed details in their storage format, without a summary.
    pub fn encode(&self) -> Vec<u8> {
        let (envelope, structure) = (Cow::Borrowed(&self.envelope), Cow::Borrowed(&self.structure));
        let sent = self.sent;
        mailrook_kv::encode(&match (&self.preview, &self.references) {
            (Some(preview), Some(references)) => {
                let (preview, references) = (Cow::Borrowed(&**preview), references.join(&b'\n'));
                match &self.thread_keys {
                    Some(thread_keys) => StoredMessageDetail::V3 {
                        thread_keys: thread_keys.iter().flat_map(|key| key.to_le_bytes()).collect(),
                        envelope,
                        structure,
                        sent,
                        preview,
                        references,
                    },
                    None => {
                        StoredMessageDetail::V2 { envelope, structure, sent, preview, references }
                    }
                }
            }
            _ => StoredMessageDetail::V1 { envelope, structure, sent },
        })
    }

    /// Decodes the details of a recipient's copy, as readers see it: a missing `Date`, `From` or
    /// `Message-ID` is taken from `prefix`, the header fields added at delivery.
    ///
    /// # Errors
    /// Fails if the bytes are not valid encoded message details.
    pub fn decode_copy(prefix: &[u8], bytes: &[u8]) -> Result<ParsedMessageDetail, RecordError> {
        let mut detail = ParsedMessageDetail::decode(bytes)?;
        let own = &mut detail.envelope;
        if own.date.is_some() && !own.from.is_empty() && own.message_id.is_some() {
            return Ok(detail);
        }
        let (added, _) = parse_structure(prefix);
        if own.date.is_none() {
            detail.sent = added.date.as_deref().and_then(parse_date);
            own.date = added.date;
        }
        if own.from.is_empty() {
            for list in [&mut own.from, &mut own.sender, &mut own.reply_to] {
                if list.is_empty() {
                    list.clone_from(&added.from);
                }
            }
        }
        own.message_id = own.message_id.take().or(added.message_id);
        Ok(detail)
    }

    /// Decodes the stored form.
    pub fn decode(bytes: &[u8]) -> Result<ParsedMessageDetail, RecordError> {
        let thread_keys = read_thread_keys(bytes);
        let (envelope, structure, sent, later) = match StoredMessageDetail::decode(bytes)? {
            StoredMessageDetail::V1 { envelope, structure, sent } => {
                (envelope, structure, sent, None)
            }
            StoredMessageDetail::V2 { envelope, structure, sent, preview, references }
            | StoredMessageDetail::V3 { envelope, structure, sent, preview, references, .. } => {
                let ids = references.split(|byte| *byte == b'\n');
                let ids = ids.filter(|id| !id.is_empty()).map(Box::from);
                let later = (preview.into_owned(), ids.collect());
                (envelope, structure, sent, Some(later))
            }
        };
        let (preview, references) = later.unzip();
        Ok(ParsedMessageDetail {
            envelope: envelope.into_owned(),
            structure: structure.into_owned(),
            sent,
            preview,
            references,
            thread_keys,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{chunk_codec::compress_chunk, copy_body_range};

    #[test]
    fn a_body_is_read_back_in_any_range() {
        let raw: Vec<u8> =
            (0..600_000u32).flat_map(|n| [(n % 251) as u8, (n / 7 % 256) as u8]).collect();
        let prepared = PreparedMessage::new(&raw).unwrap();
        assert_eq!(prepared.size() as usize, raw.len());
        for (start, end) in
            [(0, 10), (262_140, 262_150), (0, 1_200_000), (1_199_999, 1_200_000), (5, 5)]
        {
            assert_eq!(
                copy_body_range(prepared.chunks().to_vec(), 0, start, end).unwrap(),
                raw[start as usize..end as usize]
            );
        }
        assert_eq!(
            copy_body_range(prepared.chunks()[1..].to_vec(), 1, 300_000, 300_009).unwrap(),
            raw[300_000..300_009]
        );
    }

    #[test]
    fn a_stored_message_is_taken_over_as_it_was() {
        let text = format!("Subject: x\r\n\r\n{}", "some words\n".repeat(60_000));
        for raw in [&text[..100], &text, ""] {
            let prepared = PreparedMessage::new(raw.as_bytes()).unwrap();
            let chunks = prepared.chunks().to_vec();
            let stored = || prepared.to_new_body(BodySource::Inline(chunks.clone()));
            let same = |stored| {
                let taken = PreparedMessage::from_stored(stored).unwrap();
                assert_eq!(format!("{taken:?}"), format!("{prepared:?}"));
            };
            same(stored());
            // What an older version derived is not enough.
            let detail = ParsedMessageDetail::decode(&prepared.detail).unwrap();
            let older = ParsedMessageDetail { thread_keys: None, ..detail }.encode();
            same(NewMessageBody { detail: older, crlf_growth: 0, ..stored() });
            let refused = |stored| match PreparedMessage::from_stored(stored) {
                Err(StoreError::Unacceptable(_)) => {}
                other => panic!("{other:?}"),
            };
            refused(NewMessageBody { hash: BlobHash([7; 32]), ..stored() });
            let short = compress_chunk(b"short");
            let source = BodySource::Inline([vec![short], chunks.clone()].concat());
            refused(NewMessageBody { source, ..stored() });
        }
    }

    #[test]
    fn what_a_message_answers_is_kept() {
        let raw = b"Subject: x\r\nReferences: <a@x> <\"b c\"@x>\r\nIn-Reply-To: <d@x>\r\n\r\n";
        let references = |raw: &[u8]| {
            let prepared = PreparedMessage::new(raw).unwrap();
            ParsedMessageDetail::decode(&prepared.detail).unwrap().references.unwrap()
        };
        let expected = [Box::from(&b"a@x"[..]), Box::from(&b"b c@x"[..])];
        assert_eq!(references(raw), expected);
        assert!(references(b"Subject: x\r\n\r\n").is_empty());
    }

    #[test]
    fn the_state_machine_reads_the_thread_keys() {
        let raw = b"Message-ID: <b@x>\r\nIn-Reply-To: <a@x>\r\nSubject: x\r\n\r\n";
        let stored = PreparedMessage::new(raw).unwrap().detail;
        let keys = read_thread_keys(&stored).unwrap();
        assert_eq!(keys.len(), 2);
        let detail = ParsedMessageDetail::decode(&stored).unwrap();
        assert_eq!(detail.thread_keys, Some(keys));
        assert_eq!(add_summary(detail.encode(), raw, &detail.structure), stored);
        let expected = ParsedMessageDetail { thread_keys: None, ..detail };
        let older = expected.encode();
        assert_eq!(older[0], 1);
        assert_eq!(read_thread_keys(&older), None);
        assert_eq!(ParsedMessageDetail::decode(&older), Ok(expected));
    }

    #[test]
    fn lines_that_do_not_end_with_crlf_are_counted() {
        for (raw, growth) in [
            (&b""[..], 0),
            (b"a\r\nb\r\n", 0),
            (b"a\nb\r\n\n", 2),
            (b"\n", 1),
            (b"a", 2),
            (b"a\n\r", 2),
            (b"a\r\r\nb\rc\r\n", 0),
        ] {
            let prepared = PreparedMessage::new(raw).unwrap();
            assert_eq!(prepared.crlf_growth, growth, "{raw:?}");
        }
    }

    #[test]
    fn with_crlf_prepares_the_converted_message() {
        let converted = PreparedMessage::with_crlf(b"a\r\n\nb".to_vec()).unwrap();
        let expected = PreparedMessage::new(b"a\r\n\r\nb").unwrap();
        assert_eq!(converted.hash, expected.hash);
        assert_eq!((converted.size, converted.crlf_growth), (6, 2));
    }
}
