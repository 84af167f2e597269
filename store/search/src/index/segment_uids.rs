//! Sets of UIDs within one segment of the search index.

use std::ops::RangeInclusive;

use mailrook_types::Uid;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// Number of UIDs that a segment spans. Its signatures take 32 MiB at most.
const SEGMENT_LEN: u32 = 4_096;

/// Number of words with one bit for each UID of a segment.
pub(super) const SEGMENT_WORDS: usize = SEGMENT_LEN as usize / 64;

/// Bitmap of UIDs of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentUids {
    first: u32,
    words: [u64; SEGMENT_WORDS],
}

impl SegmentUids {
    /// UIDs of the segment that `uid` belongs to.
    pub fn span_of(uid: Uid) -> RangeInclusive<u32> {
        uid.get() & !(SEGMENT_LEN - 1)..=uid.get() | (SEGMENT_LEN - 1)
    }

    /// Empty set in the segment that `uid` belongs to.
    pub fn empty_at(uid: Uid) -> SegmentUids {
        SegmentUids { first: *SegmentUids::span_of(uid).start(), words: [0; SEGMENT_WORDS] }
    }

    /// Number of the segment in its mailbox.
    pub fn segment(&self) -> u32 {
        self.first / SEGMENT_LEN
    }

    /// Adds a UID of this segment.
    pub fn insert(&mut self, uid: Uid) {
        self.insert_offset(self.offset(uid.get()));
    }

    /// Adds `first + n` for each bit `n` of `words`. `first` is a multiple of 64 in this segment.
    pub fn insert_words(&mut self, first: u32, words: &[u64]) {
        let start = usize::from(self.offset(first)) / 64;
        for (own, word) in self.words[start..].iter_mut().zip(words) {
            *own |= word;
        }
    }

    /// Adds the part of a range that is in this segment.
    pub fn insert_range(&mut self, range: RangeInclusive<u32>) {
        for (index, word) in (0..).zip(&mut self.words) {
            let first = self.first + index * 64;
            let (from, to) = (first.max(*range.start()), (first + 63).min(*range.end()));
            if from <= to {
                *word |= (u64::MAX >> (63 - (to - from))) << (from - first);
            }
        }
    }

    /// True if the set has this UID of the segment.
    pub fn contains(&self, uid: Uid) -> bool {
        let offset = self.offset(uid.get());
        self.words[usize::from(offset) / 64] & (1 << (offset % 64)) != 0
    }

    /// Number of UIDs.
    pub fn count(&self) -> u32 {
        self.words.iter().map(|word| word.count_ones()).sum()
    }

    /// UIDs in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Uid> + '_ {
        set_bits(&self.words).filter_map(|offset| Uid::new(self.first + offset as u32))
    }

    pub(super) fn cleared(&self) -> SegmentUids {
        SegmentUids { first: self.first, words: [0; SEGMENT_WORDS] }
    }

    pub(super) fn offset(&self, uid: u32) -> u16 {
        assert_eq!(uid / SEGMENT_LEN, self.segment(), "UID of another segment");
        (uid % SEGMENT_LEN) as u16
    }

    pub(super) fn insert_offset(&mut self, offset: u16) {
        self.words[usize::from(offset) / 64] |= 1 << (offset % 64);
    }

    pub(super) fn intersect(&mut self, other: &SegmentUids) {
        self.combine(other, |own, other| own & other);
    }

    pub(super) fn unite(&mut self, other: &SegmentUids) {
        self.combine(other, |own, other| own | other);
    }

    pub(super) fn subtract(&mut self, other: &SegmentUids) {
        self.combine(other, |own, other| own & !other);
    }

    fn combine(&mut self, other: &SegmentUids, operator: impl Fn(u64, u64) -> u64) {
        assert_eq!(self.first, other.first, "UIDs of another segment");
        for (own, other) in self.words.iter_mut().zip(&other.words) {
            *own = operator(*own, *other);
        }
    }
}

// Serde derives nothing for arrays of this length.
impl Serialize for SegmentUids {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.first, self.words.as_slice()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SegmentUids {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SegmentUids, D::Error> {
        let (first, words) = <(u32, Vec<u64>)>::deserialize(deserializer)?;
        let words = <[u64; SEGMENT_WORDS]>::try_from(words.as_slice()).map_err(D::Error::custom)?;
        Ok(SegmentUids { first, words })
    }
}

/// Positions of the set bits, in ascending order.
pub(super) fn set_bits(words: &[u64]) -> impl Iterator<Item = usize> + '_ {
    let used = words.iter().enumerate().filter(|(_, word)| **word != 0);
    used.flat_map(|(index, &word)| {
        let without_lowest = |word: &u64| Some(word & (word - 1)).filter(|rest| *rest != 0);
        std::iter::successors(Some(word), without_lowest)
            .map(move |word| index * 64 + word.trailing_zeros() as usize)
    })
}
