//! Conversion of line endings that preserves parts with `Content-Transfer-Encoding: binary`, in
//! which CR and LF are data (RFC 2045 §2.9).

use std::ops::Range;

use mailrook_types::{BodyPart, PartContent};
use memchr::memmem;

use crate::{
    EncodingTarget, apply_edits, body_range, header_range, parse_structure, plan_reencoding,
    requires_binary, slice_range, to_crlf,
};

/// Encodes the binary parts of a message, and turns each other bare LF into CRLF.
pub fn normalize_message(raw: Vec<u8>) -> Vec<u8> {
    encode_binary_parts(&raw).unwrap_or_else(|| to_crlf(raw))
}

/// Like [`normalize_message`], but returns `None` unless the message has a binary part that DATA or
/// an IMAP literal would alter.
pub fn encode_binary_parts(raw: &[u8]) -> Option<Vec<u8>> {
    // Spares nearly all messages the parser.
    memmem::find(raw, b"inary").or_else(|| memmem::find(raw, b"INARY"))?;
    let mut bodies = Vec::new();
    find_binary_bodies(raw, &parse_structure(raw).1, &mut bodies);
    if bodies.is_empty() {
        return None;
    }
    let (mut framed, mut at) = (Vec::with_capacity(raw.len()), 0);
    for body in bodies {
        framed.extend(to_crlf(slice_range(raw, at..body.start).to_vec()));
        at = body.end;
        framed.extend_from_slice(slice_range(raw, body));
    }
    framed.extend(to_crlf(slice_range(raw, at..raw.len()).to_vec()));
    let edits = plan_reencoding(&framed, EncodingTarget::MailClients);
    Some(to_crlf(apply_edits(&framed, edits)))
}

/// Collects the bodies that must be encoded, in order. The parser bounds the recursion depth.
fn find_binary_bodies(raw: &[u8], part: &BodyPart, bodies: &mut Vec<Range<usize>>) {
    match &part.content {
        PartContent::Multipart(multipart) => {
            for child in &multipart.parts {
                find_binary_bodies(raw, child, bodies);
            }
        }
        PartContent::Message { body, .. } => find_binary_bodies(raw, body, bodies),
        PartContent::Text(_) | PartContent::Basic => bodies.extend(binary_body(raw, part)),
    }
}

fn binary_body(raw: &[u8], part: &BodyPart) -> Option<Range<usize>> {
    // RFC 2045 §6.4: `message/*` parts are never encoded.
    if !part.fields.encoding.eq_ignore_ascii_case("binary")
        || part.fields.media_type.eq_ignore_ascii_case("message")
    {
        return None;
    }
    let mut body = body_range(part);
    if !slice_range(raw, header_range(part)).ends_with(b"\r\n") {
        // Some programs label all text as binary. In a file with LF line endings, it has them too.
        let is_text = matches!(part.content, PartContent::Text(_));
        if is_text && !slice_range(raw, body.clone()).contains(&0) {
            return None;
        }
        // The parser counts a CR before the boundary's LF as part of the line ending.
        body.end += usize::from(raw.get(body.end) == Some(&b'\r'));
    }
    requires_binary(slice_range(raw, body.clone())).then_some(body)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::decode_transfer;

    const HEAD: &str = "Content-Type: multipart/mixed; boundary=b\n\n\
        --b\nContent-Transfer-Encoding: binary\n\none\ntwo\n\
        --b\nContent-Type: image/png\nContent-Transfer-Encoding: Binary\n\n";

    proptest! {
        #[test]
        fn files_keep_their_bytes_and_text_gets_crlf(
            file in prop::collection::vec(prop::sample::select(b"\r\n\0a\xff".to_vec()), 1..20),
            ending in prop::sample::select(vec!["\n", "\r\n"]),
        ) {
            let frame = |text: &str| text.replace('\n', ending).into_bytes();
            let normal = normalize_message([frame(HEAD), file.clone(), frame("\n--b--\n")].concat());
            assert!(!requires_binary(&normal));
            let (_, root) = parse_structure(&normal);
            let PartContent::Multipart(multipart) = &root.content else {
                panic!("not a multipart");
            };
            let content = |at: usize| {
                let part = &multipart.parts[at];
                decode_transfer(&part.fields.encoding, &normal[body_range(part)]).unwrap()
            };
            assert_eq!(content(0)[..], b"one\r\ntwo"[..]);
            assert_eq!(content(1)[..], file[..]);
        }
    }

    #[test]
    fn text_that_is_only_labelled_binary_keeps_its_label() {
        let raw = b"Content-Transfer-Encoding: binary\n\none\ntwo\n";
        assert_eq!(normalize_message(raw.to_vec()), to_crlf(raw.to_vec()));
    }
}
