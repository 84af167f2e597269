use std::collections::BTreeSet;

use base64::{Engine, engine::general_purpose::STANDARD};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};

use super::*;

fn encode(message: &[u8]) -> Vec<BodyChunk> {
    encode_body(message, &mailrook_mime::parse_message(message).structure)
}

/// MIME entity with `len` incompressible bytes.
fn attachment(len: usize, line_len: usize, line_break: &str) -> Vec<u8> {
    let mut file = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut file);
    let mut entity =
        b"Content-Type: image/png\r\nContent-Transfer-Encoding: BASE64\r\n\r\n".to_vec();
    for line in STANDARD.encode(file).as_bytes().chunks(line_len) {
        entity.extend_from_slice(line);
        entity.extend_from_slice(line_break.as_bytes());
    }
    entity
}

fn signed(preamble_len: usize, entities: &[Vec<u8>]) -> Vec<u8> {
    let mut message = b"Content-Type: multipart/signed; boundary=b\r\n\r\n".to_vec();
    message.extend(b".".repeat(preamble_len));
    for entity in entities {
        message.extend_from_slice(b"\r\n--b\r\n");
        message.extend_from_slice(entity);
    }
    message.extend_from_slice(b"\r\n--b--\r\n");
    message
}

fn forwarded(message: &[u8]) -> Vec<u8> {
    [&b"Content-Type: message/rfc822\r\n\r\n"[..], message].concat()
}

fn entity() -> impl Strategy<Value = Vec<u8>> {
    let len = prop_oneof![0..9_000_usize, 49_149..49_156_usize, 0..120_000_usize];
    let line_len = prop_oneof![Just(64_usize), Just(76_usize), Just(usize::MAX), 1..999_usize];
    let line_break = select(vec!["\r\n", "\r\n", "\n", "\n", "\r", " \r\n"]);
    (len, line_len, line_break, any::<bool>()).prop_map(|(len, line_len, line_break, is_nested)| {
        let entity = attachment(len, line_len, line_break);
        if is_nested { forwarded(&entity) } else { entity }
    })
}

fn cases() -> u32 {
    std::env::var_os("MAILROOK_LONG").map_or(64, |_| 5_000)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    #[test]
    fn mutated_mime_is_read_back_in_any_range(
        preamble_len in prop_oneof![0..99_usize, 200_000..BodyChunk::RAW_LEN],
        entities in vec(entity(), 1..4),
        edits in vec((any::<Index>(), 0..3_usize, "[=A/ \r\n-]{0,2}"), 0..3),
        ranges in vec(any::<(Index, Index)>(), 3),
    ) {
        let mut message = signed(preamble_len, &entities);
        for (at, removed, inserted) in edits {
            let at = preamble_len + at.index(message.len() - preamble_len - removed);
            message = [&message[..at], inserted.as_bytes(), &message[at + removed..]].concat();
        }
        let chunks = encode(&message);
        prop_assert_eq!(chunks.len(), message.len().div_ceil(BodyChunk::RAW_LEN));
        for (chunk, raw) in chunks.iter().zip(message.chunks(BodyChunk::RAW_LEN)) {
            prop_assert!(*raw_chunk(chunk).unwrap() == *raw);
        }
        for (start, end) in ranges {
            let end = end.index(message.len()) + 1;
            let start = start.index(end);
            let first = start / BodyChunk::RAW_LEN;
            let some = chunks[first..end.div_ceil(BodyChunk::RAW_LEN)].to_vec();
            let read = copy_body_range(some, first as u32, start as u32, end as u32).unwrap();
            prop_assert!(read == message[start..end]);
        }
    }
}

#[test]
fn file_has_the_same_parts_at_any_offset_and_line_length() {
    const LEN: usize = 450_001;
    let parts = |message: Vec<u8>| {
        let mut parts: BTreeSet<Vec<u8>> = BTreeSet::new();
        for chunk in encode(&message) {
            assert_eq!(chunk.codec, BodyChunkCodec::Split);
            let chunk = SplitChunk::decode(&chunk.bytes).unwrap();
            parts.extend(chunk.parts.iter().map(|part| part.to_vec()));
        }
        parts
    };
    let expected = parts(attachment(LEN, 76, "\r\n"));
    assert!((LEN..LEN + 200).contains(&expected.iter().map(Vec::len).sum::<usize>()));
    for (offset, line_len, line_break) in
        [(1, 64, "\n"), (70_001, 75, "\r\n"), (261_900, usize::MAX, "")]
    {
        let entity = forwarded(&attachment(LEN, line_len, line_break));
        assert!(parts(signed(offset, &[entity])) == expected, "{offset}");
    }
}

/// Split chunk of feature level 14, with "hello" as its part.
const SAMPLE: &[u8] = b"\x09\0\0\0\x12\0\0\0\x01\x01\x02\x04\x01\x01\x0a\
    \x28\xb5\x2f\xfd\x20\x02\x11\0\0<>\
    \x0e\0\0\0\x28\xb5\x2f\xfd\x20\x05\x29\0\0hello";

fn decode_split(bytes: &[u8]) -> Result<Vec<u8>, StoreError> {
    split::decode(SplitChunk::decode(bytes), &(0..usize::MAX))
}

#[test]
fn every_range_decodes_from_the_parts_that_it_overlaps() {
    let raw = decode_split(SAMPLE).unwrap();
    for end in 1..=raw.len() {
        for start in 0..end {
            let mut chunk = SplitChunk::decode(SAMPLE).unwrap();
            let overlaps = start < 10 && end > 1;
            assert_eq!(chunk.parts_in(&(start..end)), Some(vec![overlaps]));
            if !overlaps {
                chunk.parts[0] = &[];
            }
            let read = split::decode(Some(chunk), &(start..end)).unwrap();
            assert_eq!(read, raw[start..end]);
        }
    }
}

#[test]
fn sample_of_level_14_decodes() {
    assert_eq!(decode_split(SAMPLE).unwrap(), b"<G\r\nVsbG\r\n>");
}

#[test]
fn damaged_split_chunk_fails_or_keeps_its_length() {
    for at in 0..SAMPLE.len() {
        assert!(decode_split(&SAMPLE[..at]).is_err());
        for byte in 0..=u8::MAX {
            let mut bytes = SAMPLE.to_vec();
            bytes[at] = byte;
            if let Ok(raw) = decode_split(&bytes) {
                assert_eq!(raw.len(), 11);
            }
        }
    }
}
