//! Entry point for `mailrook-fuzz`: rows of a model. The assertions are here, as the types are private.

use std::collections::BTreeSet;

use crate::{
    rows::{decode_entry, decode_root, encode_entry, encode_root},
    samples::SampleSet,
};

/// Tokens per class: room for two small samples, so that short inputs cause evictions.
const CLASS_SIZE_MAX: usize = 500;

/// Reads a row as a root and as a journal entry, and applies its samples.
///
/// # Panics
/// If a row changes when it is rewritten, a message has two samples, or a class exceeds its limit.
pub fn check_row(row: &[u8]) {
    if let Ok(root) = decode_root(row) {
        assert_eq!(decode_root(&encode_root(&root)), Ok(root));
    }
    let Ok(entry) = decode_entry(row) else { return };
    assert_eq!(decode_entry(&encode_entry(&entry)).as_ref(), Ok(&entry));
    let mut set = SampleSet::default();
    for sample in &entry.samples {
        set.apply(sample, CLASS_SIZE_MAX);
        let mut ids = BTreeSet::new();
        assert!(set.iter().all(|held| ids.insert(held.id)));
        for class in [&set.spam, &set.ham] {
            let size: usize = class.samples.iter().map(|held| held.tokens.len()).sum();
            assert!(size <= CLASS_SIZE_MAX);
        }
    }
}
