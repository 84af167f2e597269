//! Segments of the word index: terms are read as they were written, or the file is discarded.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::ErrorKind,
};

use mailrook_search_index::fuzzing::{read_segment, write_segment};

use crate::{Target, choices::Choices};

pub(crate) const INDEX_SEGMENT: Target = Target {
    name: "index_segment",
    run: index_segment,
    seeds: || {
        vec![
            b"\0\x14\x01\0\x04mail\x01\x04mail\xf0\x07mailbox\xfd\0\xff".to_vec(),
            b"\0\x30\0\x01\x01a\x01".to_vec(),
            // Fills more than one block.
            (150..250_u8).flat_map(|len| vec![len; usize::from(len) + 2]).collect(),
        ]
    },
    dictionary: &[b"\x04mail\x81", b"\x05mails\xfe"],
    len_max: 24_000,
    rounds: 2_000,
};

/// The input is four bytes that choose the damage, and then terms with a message ID each.
fn index_segment(input: &[u8]) {
    let mut choices = Choices::new(input);
    let position = usize::from(u16::from_be_bytes(choices.array()));
    let (flipped_bits, is_truncated) = (choices.byte(), choices.flag());
    let mut terms: BTreeMap<Vec<u8>, BTreeSet<u64>> = BTreeMap::new();
    while !choices.is_empty() {
        let ids = terms.entry(choices.bytes(255).to_vec()).or_default();
        ids.insert(choices.size().max(1));
    }
    let terms: Vec<(Vec<u8>, Vec<u64>)> =
        terms.into_iter().map(|(term, ids)| (term, Vec::from_iter(ids))).collect();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("1.words");
    write_segment(&path, &terms).expect("the terms are sorted");
    assert_eq!(read_segment(&path).expect("it is intact"), terms);

    let mut bytes = fs::read(&path).expect("it was just written");
    let at = position % bytes.len();
    match is_truncated {
        true => bytes.truncate(at),
        false => bytes[at] ^= flipped_bits,
    }
    fs::write(&path, bytes).expect("it was just written");
    match read_segment(&path) {
        Ok(read) => assert_eq!(read, terms, "undetected damage"),
        Err(error) => assert!(error.kind() == ErrorKind::InvalidData && !path.exists()),
    }
}
