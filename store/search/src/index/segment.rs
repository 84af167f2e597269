//! One segment of the search index.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_types::Uid;
use serde::{Deserialize, Serialize};

use super::{SegmentUids, bit_slices::BitSlices};
use crate::{
    MessageMatcher,
    signature::{BitmapKind, VERSION, sliceable_bitmaps},
};

/// Text that a signature summarises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureSource {
    /// The message as received, whose signature is stored.
    Message,
    /// The header fields added at delivery; see [`SearchSignature::of_prefix`](crate::SearchSignature::of_prefix).
    Prefix,
}

impl SignatureSource {
    /// Both sources.
    pub const ALL: [SignatureSource; 2] = [SignatureSource::Message, SignatureSource::Prefix];

    pub(super) fn is_searched_by(self, matcher: &MessageMatcher) -> bool {
        self == SignatureSource::Message || matcher.may_be_in_prefix()
    }
}

/// Signatures of some messages of a segment. Clones share the slices.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IndexSegment([SlicedSignatures; 2]);

/// Signatures from one source.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct SlicedSignatures {
    /// Messages whose signatures were added.
    added: SegmentUids,
    /// The added messages that have rows in the slices. Messages with a version 1 or unreadable
    /// signature have none, and must be scanned.
    sliced: SegmentUids,
    /// Slices by the kind and length of their bitmaps.
    slices: BTreeMap<(BitmapKind, usize), Arc<BitSlices>>,
}

impl IndexSegment {
    /// Versions of the serialized layout and of the signatures. Deserialization does not validate, so
    /// it is only for checksummed data of the same versions.
    pub const FORMAT: [u8; 2] = [1, VERSION];

    /// Empty segment for these UIDs.
    pub fn new(uids: &SegmentUids) -> IndexSegment {
        IndexSegment(SignatureSource::ALL.map(|_| SlicedSignatures {
            added: uids.cleared(),
            sliced: uids.cleared(),
            slices: BTreeMap::new(),
        }))
    }

    /// Messages that have been added from either source.
    pub fn uids(&self) -> SegmentUids {
        let mut uids = self.0[0].added.clone();
        uids.unite(&self.0[1].added);
        uids
    }

    /// Returns those of `uids` whose signatures have not been added.
    pub fn missing(&self, source: SignatureSource, uids: &SegmentUids) -> SegmentUids {
        let mut missing = uids.clone();
        missing.subtract(&self.0[source as usize].added);
        missing
    }

    /// Adds signatures in their stored form, in any order. Known messages are ignored.
    pub fn add(&mut self, source: SignatureSource, signatures: &[(Uid, Vec<u8>)]) {
        let own = &mut self.0[source as usize];
        let mut rows: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (uid, signature) in signatures {
            if own.added.contains(*uid) {
                continue;
            }
            own.added.insert(*uid);
            for (kind, bitmap) in sliceable_bitmaps(signature).into_iter().flatten() {
                own.sliced.insert(*uid);
                let row = (own.sliced.offset(uid.get()), bitmap);
                rows.entry((kind, bitmap.len())).or_default().push(row);
            }
        }
        for ((kind, len), rows) in rows {
            let slices = own.slices.entry((kind, len)).or_default();
            *slices = Arc::new(slices.extended(len, &rows));
        }
    }

    /// Memory used by the segment in bytes.
    pub fn memory_bytes(&self) -> usize {
        let slices = self.0.iter().flat_map(|own| own.slices.values());
        size_of::<IndexSegment>() + slices.map(|slices| slices.memory_bytes()).sum::<usize>()
    }

    /// Removes the messages whose signatures show that they cannot contain the text.
    pub(super) fn narrow(&self, matcher: &MessageMatcher, uids: &mut SegmentUids) {
        let (mut excluded, mut found) = (uids.clone(), uids.cleared());
        for (source, own) in SignatureSource::ALL.into_iter().zip(&self.0) {
            if !source.is_searched_by(matcher) {
                continue;
            }
            excluded.intersect(&own.sliced);
            for ((kind, _), slices) in &own.slices {
                if let Some(hashes) = matcher.ngrams().hashes(*kind, matcher.search_scope()) {
                    slices.find(hashes, &mut found);
                }
            }
        }
        excluded.subtract(&found);
        uids.subtract(&excluded);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{
        prelude::*,
        test_runner::{RngAlgorithm, TestRng},
    };

    use super::*;
    use crate::MatchResult;

    /// Signature of any version, with three bits in four set.
    fn random_signature(random: &mut TestRng) -> Vec<u8> {
        let mut pick = |from: &[u8]| from[random.next_u32() as usize % from.len()];
        let sizes = [pick(&[0, 6, 6, 7]), pick(&[0, 6, 6, 6, 6, 8, 9])];
        let mut bytes = vec![pick(&[4, 4, 4, 4, 2, 2, 1, 9]), sizes[0], sizes[1]];
        for size in sizes.into_iter().filter(|size| *size > 0) {
            let words = (0..(1 << size) / 8).map(|_| random.next_u64() | random.next_u64());
            bytes.extend(words.flat_map(u64::to_le_bytes));
        }
        bytes
    }

    #[test]
    fn serialized_layout_changes_only_with_its_version() {
        let mut signature = vec![4, 6, 0, 0b10];
        signature.resize(3 + 64, 0);
        let mut segment = IndexSegment::new(&SegmentUids::empty_at(Uid::MIN));
        segment.add(SignatureSource::Message, &[(Uid::MIN, signature)]);
        let uids = |word: u8| [vec![0, 64, word], vec![0; 63]].concat().repeat(2);
        // Each has its kind, bitmap length, rows and words.
        let header = [vec![0, 64, 1, 1, 0x80, 4, 0, 1], vec![0; 510]].concat();
        let body = vec![1, 0, 1, 1, 0];
        let expected = [uids(0b10), vec![2], header, body, uids(0), vec![0]].concat();
        assert_eq!(postcard::to_vec(&segment).unwrap(), expected);
        assert_eq!(IndexSegment::FORMAT[0], 1);
    }

    #[test]
    fn slices_exclude_the_same_messages_as_signatures() {
        let mut random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let mut all = SegmentUids::empty_at(Uid::MAX);
        all.insert_range(1..=u32::MAX);
        let signed = all.iter().map(|uid| (uid, random_signature(&mut random)));
        let mut signatures: Vec<_> = signed.collect();
        signatures.sort_by_cached_key(|_| random.next_u32());
        let mut segment = IndexSegment::new(&all);
        for known in [0, 1, 63, 200, 201, 1_500, 4_096] {
            segment.add(SignatureSource::Message, &signatures[..known]);
            let missing = segment.missing(SignatureSource::Message, &all);
            assert_eq!(missing.count() as usize, 4_096 - known);
            for text in ["", "fox", "invoice", "äöü", "東京"] {
                let subject = MessageMatcher::for_header("Subject", text);
                for matcher in [subject, MessageMatcher::for_body(text)] {
                    let mut found = all.clone();
                    segment.narrow(&matcher, &mut found);
                    for (at, (uid, signature)) in signatures.iter().enumerate() {
                        let may_match = matcher.test_signature(signature) != MatchResult::No;
                        let expected = may_match || at >= known || signature[0] == 1;
                        assert_eq!(found.contains(*uid), expected, "{text}: {at} of {known}");
                    }
                }
            }
        }
    }
}
