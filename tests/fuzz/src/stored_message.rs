//! Stored form of a message: byte ranges and the header's summary agree with the original.

use mailrook_mime::{header_range, parse_header_fields, parse_structure, slice_range};
use mailrook_store_api::{
    ATTACHMENT_LEN_MIN, DetailSummary, ParsedMessageDetail, PreparedMessage, copy_body_range,
    shard::BodySource,
};

use crate::{Target, choices::Choices, mime::MIME_MESSAGE};

pub(crate) const STORED_MESSAGE: Target = Target {
    name: "stored_message",
    run: stored_message,
    seeds: || {
        let start = "\0\x7f\x10\0Subject: a\r\n b\r\nX-Other: c\r\nFrom: a@b.test\r\n\
            Content-Type: application/pdf\r\nContent-Transfer-Encoding: base64\r\n\r\n";
        let line = format!("{}\r\n", "bWFpbHJvb2sh".repeat(6));
        // A line has 54 bytes, so the longer attachment is stored decoded.
        let seed = |lines: usize| format!("{start}{}", line.repeat(lines)).into_bytes();
        vec![seed(1), seed(ATTACHMENT_LEN_MIN / 50)]
    },
    dictionary: MIME_MESSAGE.dictionary,
    len_max: 10_000,
    rounds: 4_000,
};

/// The input is four bytes that choose a range, and a message.
fn stored_message(input: &[u8]) {
    let mut choices = Choices::new(input);
    let offset = usize::from(u16::from_be_bytes(choices.array()));
    let len = 1 + usize::from(u16::from_be_bytes(choices.array()));
    let raw = choices.rest();
    let message = PreparedMessage::new(raw).expect("it is small");
    if let Some(start) = offset.checked_rem(raw.len()) {
        let end = raw.len().min(start + len);
        let read = copy_body_range(message.chunks().to_vec(), 0, start as u32, end as u32);
        assert_eq!(read.expect("it is intact"), &raw[start..end]);
    }

    let detail = message.to_new_body(BodySource::Inline(Vec::new())).detail;
    let header = slice_range(raw, header_range(&parse_structure(raw).1));
    for name in ["Subject", "From", "Content-Type", "X-Other"] {
        if let Some(summary) = DetailSummary::of(&detail).header_with(&[name]) {
            assert_eq!(fields(summary, name), fields(header, name), "{name}");
        }
    }
    let parsed = ParsedMessageDetail::decode(&detail).expect("it is intact");
    let encoded = parsed.encode();
    assert_eq!(ParsedMessageDetail::decode(&encoded), Ok(parsed));
}

fn fields<'h>(header: &'h [u8], name: &str) -> Vec<&'h [u8]> {
    let named = parse_header_fields(header).filter(|field| field.has_name(name));
    named.map(|field| field.raw).collect()
}
