//! Properties of every message, however broken: random ones, and mutations of tricky ones.

use mailrook_mime::{
    body_range, decode_transfer, find_part, header_range, limits, parse_header_fields,
    parse_message, select_header_fields, slice_range,
};
use mailrook_types::{BodyPart, PartContent};
use proptest::prelude::*;

use crate::support::message;

/// Checks that offsets are in bounds, and parts within their parents, in order and apart.
fn check_places(raw: &[u8], part: &BodyPart, depth: usize) -> usize {
    assert!(depth <= limits::DEPTH_MAX);
    assert!(part.header_start <= part.body_start && part.body_start <= part.body_end);
    assert!(part.body_end as usize <= raw.len());
    let header = slice_range(raw, header_range(part));
    // The fields and the empty line are the header, byte for byte.
    let joined: Vec<u8> =
        parse_header_fields(header).flat_map(|field| field.raw.iter().copied()).collect();
    assert!([&b""[..], b"\n", b"\r\n"].iter().any(|end| [&joined[..], end].concat() == header));
    match &part.content {
        PartContent::Multipart(multipart) => {
            assert!(!multipart.parts.is_empty());
            let mut end = part.body_start;
            let mut count = 1;
            for child in &multipart.parts {
                assert!(end <= child.header_start && child.body_end <= part.body_end);
                end = child.body_end;
                count += check_places(raw, child, depth + 1);
            }
            count
        }
        PartContent::Message { body, .. } => {
            assert_eq!((body.header_start, body.body_end), (part.body_start, part.body_end));
            1 + check_places(raw, body, depth + 1)
        }
        PartContent::Text(text) => {
            let newlines =
                slice_range(raw, body_range(part)).iter().filter(|&&byte| byte == b'\n').count();
            assert_eq!(text.lines as usize, newlines);
            1
        }
        PartContent::Basic => 1,
    }
}

fn check_sections(raw: &[u8], root: &BodyPart) {
    let mut paths: Vec<Vec<u32>> = vec![vec![]];
    while let Some(path) = paths.pop() {
        let Some(found) = find_part(root, &path) else {
            continue;
        };
        let body = slice_range(raw, found.body());
        if let (Some(header), Some(text)) = (found.header(), found.text()) {
            assert_eq!([slice_range(raw, header), slice_range(raw, text)].concat(), body);
        }
        let _ = decode_transfer(found.encoding(), body);
        if path.len() < 6 {
            paths.extend((1..4).map(|number| [&path[..], &[number]].concat()));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 300 } else { 3000 }, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_message_has_a_sound_structure(raw in message()) {
        let derived = parse_message(&raw);
        let root = &derived.structure;
        prop_assert_eq!((root.header_start, root.body_end as usize), (0, raw.len()));
        prop_assert!(check_places(&raw, root, 0) <= limits::PARTS_MAX);
        check_sections(&raw, root);
        prop_assert_eq!(&parse_message(&raw), &derived);
    }

    #[test]
    fn any_bytes_at_all(raw in proptest::collection::vec(any::<u8>(), 0..400)) {
        check_places(&raw, &parse_message(&raw).structure, 0);
    }

    #[test]
    fn selected_fields_and_the_others_are_all_fields(raw in message()) {
        let header = &raw[..parse_message(&raw).header_end() as usize];
        let names = ["from", "Content-Type", "subject", ""];
        let [some, others] = [false, true].map(|not| select_header_fields(header, &names, not));
        let count = |header: &[u8]| parse_header_fields(header).count();
        prop_assert_eq!(count(&some) + count(&others), count(header));
        prop_assert!(some.ends_with(b"\r\n") && others.ends_with(b"\r\n"));
    }

    #[test]
    fn a_transfer_encoding_undone_is_what_was_encoded(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let quoted: String = bytes.iter().map(|byte| format!("={byte:02X}=\r\n")).collect();
        prop_assert_eq!(decode_transfer("quoted-printable", quoted.as_bytes()).unwrap(), bytes);
    }
}
