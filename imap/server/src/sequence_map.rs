//! Maps between sequence numbers and UIDs, as known to the client.
//!
//! The map is a list of pieces. Each is either a contiguous UID range of any length, or a bitmap
//! for a block of 1,024 UIDs with many gaps. A mailbox without expunges is a single piece, and a
//! million UIDs take at most 170 KB wherever the gaps are. Pieces are found by binary search. An
//! update rewrites the affected pieces and adjusts the counters of later ones. Clones share the
//! bitmaps.

use std::sync::Arc;

use mailrook_search::SegmentUids;
use mailrook_types::{Uid, UidSet};

/// Number of UIDs covered by one bitmap.
const BLOCK_LEN: u32 = 1 << BLOCK_SHIFT;
const BLOCK_SHIFT: u32 = 10;

/// Number of ranges in a block above which a bitmap takes less memory.
const RANGES_MAX: usize = 6;

/// UIDs of the selected mailbox's messages, by the client's sequence numbers.
#[derive(Clone, Debug, Default)]
pub(crate) struct SequenceMap {
    /// Disjoint UID ranges and bitmaps, in ascending order.
    pieces: Vec<Piece>,
}

#[derive(Clone, Debug)]
struct Piece {
    /// First UID that is in the piece.
    start: u32,
    /// Last UID that is in the piece.
    end: u32,
    /// Number of messages before the piece.
    before: u32,
    /// Bitmap of the piece's block; `None` if the piece contains every UID from start to end.
    bits: Option<Arc<BlockBits>>,
}

/// Run of consecutive UIDs within a piece of the sequence map.
#[derive(Clone, Copy, Debug)]
struct Run {
    start: u32,
    end: u32,
    /// Number of messages before the run.
    before: u32,
}

impl SequenceMap {
    pub(crate) fn new(uids: &UidSet) -> SequenceMap {
        let mut map = SequenceMap::default();
        for range in uids.ranges() {
            map.push(range.start().get(), range.end().get());
        }
        map.pieces.shrink_to_fit();
        map
    }

    /// Number of messages.
    pub(crate) fn len(&self) -> u32 {
        // A mailbox has at most 10,000,000 messages.
        self.pieces.last().map_or(0, |last| last.before + last.len())
    }

    /// Memory used by the map in bytes, including bitmaps shared with other maps.
    pub(crate) fn memory_bytes(&self) -> usize {
        let bitmaps = self.pieces.iter().filter(|piece| piece.bits.is_some());
        self.pieces.capacity() * size_of::<Piece>() + bitmaps.count() * size_of::<BlockBits>()
    }

    /// Highest UID.
    pub(crate) fn last(&self) -> Option<Uid> {
        self.pieces.last().and_then(|last| Uid::new(last.end))
    }

    /// Lowest UID that is greater than or equal to `uid`.
    pub(crate) fn first_from(&self, uid: Uid) -> Option<Uid> {
        let uid = uid.get();
        let at = self.pieces.partition_point(|piece| piece.end < uid);
        Uid::new(self.pieces.get(at)?.runs(uid).next()?.start)
    }

    /// UID of a one-based sequence number.
    pub(crate) fn uid(&self, sequence: u32) -> Option<Uid> {
        let index = sequence.checked_sub(1)?;
        let piece = &self.pieces[self.piece_of_index(index)?];
        Uid::new(piece.nth(index - piece.before)?)
    }

    /// Sequence number of a UID.
    pub(crate) fn sequence_number(&self, uid: Uid) -> Option<u32> {
        let uid = uid.get();
        let at = self.pieces.partition_point(|piece| piece.end < uid);
        let piece = self.pieces.get(at).filter(|piece| piece.start <= uid)?;
        let below = match &piece.bits {
            None => uid - piece.start,
            Some(bits) if bits.contains(uid) => bits.count_below(uid),
            Some(_) => return None,
        };
        Some(piece.before + below + 1)
    }

    /// Returns all UIDs.
    pub(crate) fn uids(&self) -> UidSet {
        uids_of(&self.pieces)
    }

    /// Lowest UID in each segment of the search index.
    pub(crate) fn segment_starts(&self) -> Vec<Uid> {
        let next =
            |uid: &Uid| self.first_from(Uid::new(*SegmentUids::span_of(*uid).end())?.next()?);
        std::iter::successors(self.first_from(Uid::MIN), next).collect()
    }

    /// Returns the UIDs in the same segment of the search index as `uid`.
    pub(crate) fn segment_at(&self, uid: Uid) -> SegmentUids {
        let (first, last) = SegmentUids::span_of(uid).into_inner();
        let mut uids = SegmentUids::empty_at(uid);
        let at = self.pieces.partition_point(|piece| piece.end < first);
        let pieces = self.pieces[at..].iter();
        for piece in pieces.take_while(|piece| piece.start <= last) {
            match &piece.bits {
                Some(bits) => uids.insert_words(first_of_block(piece.start), &bits.0),
                None => uids.insert_range(piece.start..=piece.end),
            }
        }
        uids
    }

    /// Returns the UIDs in `uids` that are in the map.
    pub(crate) fn intersection(&self, uids: &UidSet) -> UidSet {
        let mut known = UidSet::new();
        self.each_overlap(uids, |run| insert(&mut known, run.start, run.end));
        known
    }

    /// Sequence numbers of the UIDs in `uids` that are in the map.
    pub(crate) fn sequence_numbers(&self, uids: &UidSet) -> UidSet {
        let mut sequences = UidSet::new();
        self.each_overlap(uids, |run| {
            let first = run.before + 1;
            insert(&mut sequences, first, first + (run.end - run.start));
        });
        sequences
    }

    /// UIDs of a set of sequence numbers; numbers beyond the mailbox are ignored.
    pub(crate) fn uids_at(&self, sequences: &UidSet) -> UidSet {
        let mut uids = UidSet::new();
        for range in self.spans_at(sequences).ranges() {
            let (start, end) = (range.start().get(), range.end().get());
            self.each_run(start, end, |run| insert(&mut uids, run.start, run.end));
        }
        uids
    }

    /// Maps each range of sequence numbers to the UID range from its first to its last message.
    /// Unlike [`SequenceMap::uids_at`], the result includes UIDs that are not in the map, and the
    /// cost does not depend on the number of messages.
    pub(crate) fn spans_at(&self, sequences: &UidSet) -> UidSet {
        let mut spans = UidSet::new();
        for wanted in sequences.ranges() {
            let last = wanted.end().get().min(self.len());
            if let (Some(first), Some(last)) = (self.uid(wanted.start().get()), self.uid(last)) {
                spans.insert_range(first..=last);
            }
        }
        spans
    }

    /// Removes messages.
    pub(crate) fn remove(&mut self, uids: &UidSet) {
        self.edit(uids, UidSet::difference);
    }

    /// Adds messages, usually at the end.
    pub(crate) fn add(&mut self, uids: &UidSet) {
        self.edit(uids, UidSet::union);
    }

    /// Applies `change` to the UIDs of the pieces that overlap `changed`, and rebuilds those
    /// pieces.
    fn edit(&mut self, changed: &UidSet, change: fn(&UidSet, &UidSet) -> UidSet) {
        let (Some(first), Some(last)) = (changed.first(), changed.last()) else {
            return;
        };
        // Rebuild whole blocks, so that their ranges are recounted, and include the preceding
        // range, which may grow.
        let (first, last) = (first_of_block(first.get()), last_of_block(last.get()));
        let is_before = |piece: &Piece| piece.end.saturating_add(1) < first;
        let from = self.pieces.partition_point(is_before);
        let to = self.pieces.partition_point(|piece| piece.start <= last);
        let before = match self.pieces.get(from) {
            Some(piece) => piece.before,
            None => self.len(),
        };
        let before_rest = self.pieces.get(to).map(|piece| piece.before);
        let mut changed = SequenceMap::new(&change(&uids_of(&self.pieces[from..to]), changed));
        changed.pieces.iter_mut().for_each(|piece| piece.before += before);
        if let Some(old) = before_rest {
            let new = match changed.pieces.last() {
                Some(last) => last.before + last.len(),
                None => before,
            };
            for piece in &mut self.pieces[to..] {
                piece.before = piece.before - old + new;
            }
        }
        self.pieces.splice(from..to, changed.pieces);
    }

    /// Appends a range of UIDs, which must be higher than all UIDs in the map.
    fn push(&mut self, start: u32, end: u32) {
        let before = self.len();
        match self.pieces.last_mut() {
            Some(last) if last.bits.is_none() && last.end + 1 == start => {
                last.end = end;
                return;
            }
            Some(last) if block_of(last.start) == block_of(start) => {
                if let Some(bits) = &mut last.bits {
                    let inner = end.min(last_of_block(start));
                    Arc::make_mut(bits).insert(start, inner);
                    last.end = inner;
                    if inner < end {
                        self.push(inner + 1, end);
                    }
                    return;
                }
            }
            _ => {}
        }
        let bits = None;
        self.pieces.push(Piece { start, end, before, bits });
        let first = self.pieces.len().checked_sub(RANGES_MAX + 1);
        if let Some(first) = first
            && block_of(self.pieces[first].start) == block_of(start)
        {
            self.merge_ranges(first);
        }
    }

    /// Replaces the ranges from index `first` onwards, which all start in one block, with a bitmap.
    fn merge_ranges(&mut self, first: usize) {
        let ranges = self.pieces.split_off(first);
        let (start, before) = (ranges[0].start, ranges[0].before);
        let last = last_of_block(start);
        let mut bits = BlockBits::default();
        for range in &ranges {
            bits.insert(range.start, range.end.min(last));
        }
        let end = ranges[ranges.len() - 1].end;
        self.pieces.push(Piece { start, end: end.min(last), before, bits: Some(Arc::new(bits)) });
        if end > last {
            self.push(last + 1, end);
        }
    }

    /// Index of the piece that contains the message at zero-based `index`.
    fn piece_of_index(&self, index: u32) -> Option<usize> {
        let after = self.pieces.partition_point(|piece| piece.before <= index);
        after.checked_sub(1)
    }

    /// Calls `visit` for each range in the intersection of the map and `uids`.
    fn each_overlap(&self, uids: &UidSet, mut visit: impl FnMut(Run)) {
        for wanted in uids.ranges() {
            self.each_run(wanted.start().get(), wanted.end().get(), &mut visit);
        }
    }

    /// Calls `visit` for each range of the map within `first..=last`.
    fn each_run(&self, first: u32, last: u32, mut visit: impl FnMut(Run)) {
        let at = self.pieces.partition_point(|piece| piece.end < first);
        let pieces = self.pieces[at..].iter();
        for piece in pieces.take_while(|piece| piece.start <= last) {
            for run in piece.runs(first).take_while(|run| run.start <= last) {
                visit(Run { end: run.end.min(last), ..run });
            }
        }
    }
}

impl Piece {
    fn len(&self) -> u32 {
        match &self.bits {
            None => self.end - self.start + 1,
            Some(bits) => bits.count(),
        }
    }

    /// UID at zero-based position `index` in the piece.
    fn nth(&self, index: u32) -> Option<u32> {
        match &self.bits {
            None => Some(self.start + index).filter(|uid| *uid <= self.end),
            Some(bits) => Some(first_of_block(self.start) + bits.nth(index)?),
        }
    }

    /// Runs of the piece at or after the UID `from`. If the piece contains `from`, the first run
    /// starts there.
    fn runs(&self, from: u32) -> impl Iterator<Item = Run> + '_ {
        let mut next = self.next_member(from.max(self.start));
        let mut before = match (next, &self.bits) {
            (Some(next), None) => self.before + (next - self.start),
            (Some(next), Some(bits)) => self.before + bits.count_below(next),
            (None, _) => 0,
        };
        std::iter::from_fn(move || {
            let start = next?;
            let end = match &self.bits {
                None => self.end,
                Some(bits) => match bits.find(start, false) {
                    Some(gap) => first_of_block(start) + gap - 1,
                    None => last_of_block(start),
                },
            };
            let run = Run { start, end, before };
            before += end - start + 1;
            next = end.checked_add(1).and_then(|uid| self.next_member(uid));
            Some(run)
        })
    }

    /// First UID in the piece that is greater than or equal to `uid`.
    fn next_member(&self, uid: u32) -> Option<u32> {
        match &self.bits {
            _ if uid > self.end => None,
            None => Some(uid),
            Some(bits) => Some(first_of_block(uid) + bits.find(uid, true)?),
        }
    }
}

/// Bitmap of a block's UIDs: the `n`-th UID is bit `n % 64` of word `n / 64`.
#[derive(Clone, Debug, Default)]
struct BlockBits([u64; (BLOCK_LEN / 64) as usize]);

impl BlockBits {
    /// Adds the UIDs from `start` to `end`, which must be in the same block.
    fn insert(&mut self, start: u32, end: u32) {
        let (start, end) = (start % BLOCK_LEN, end % BLOCK_LEN);
        for (word, bits) in (0..).step_by(64).zip(&mut self.0) {
            let (from, to) = (start.max(word), end.min(word + 63));
            if from <= to {
                *bits |= (u64::MAX >> (63 - (to - from))) << (from - word);
            }
        }
    }

    fn count(&self) -> u32 {
        self.0.iter().map(|bits| bits.count_ones()).sum()
    }

    fn contains(&self, uid: u32) -> bool {
        let (word, bit) = place(uid);
        self.0[word] & (1 << bit) != 0
    }

    /// Number of UIDs below `uid`.
    fn count_below(&self, uid: u32) -> u32 {
        let (word, bit) = place(uid);
        let whole: u32 = self.0[..word].iter().map(|bits| bits.count_ones()).sum();
        whole + (self.0[word] & !(u64::MAX << bit)).count_ones()
    }

    /// Position of the set bit with zero-based rank `index`.
    fn nth(&self, mut index: u32) -> Option<u32> {
        for (word, bits) in (0..).step_by(64).zip(self.0) {
            if index < bits.count_ones() {
                let higher = (0..index).fold(bits, |bits, _| bits & (bits - 1));
                return Some(word + higher.trailing_zeros());
            }
            index -= bits.count_ones();
        }
        None
    }

    /// First position at or after that of `uid` whose membership equals `is_member`.
    fn find(&self, uid: u32, is_member: bool) -> Option<u32> {
        let (first, bit) = place(uid);
        let mut mask = u64::MAX << bit;
        for (word, bits) in self.0.iter().enumerate().skip(first) {
            let found = mask & if is_member { *bits } else { !*bits };
            if found != 0 {
                return Some(word as u32 * 64 + found.trailing_zeros());
            }
            mask = u64::MAX;
        }
        None
    }
}

/// Word index and bit index of a UID in a bitmap.
fn place(uid: u32) -> (usize, u32) {
    ((uid % BLOCK_LEN / 64) as usize, uid % 64)
}

fn block_of(uid: u32) -> u32 {
    uid >> BLOCK_SHIFT
}

fn first_of_block(uid: u32) -> u32 {
    uid & !(BLOCK_LEN - 1)
}

fn last_of_block(uid: u32) -> u32 {
    uid | (BLOCK_LEN - 1)
}

fn uids_of(pieces: &[Piece]) -> UidSet {
    let mut uids = UidSet::new();
    for run in pieces.iter().flat_map(|piece| piece.runs(0)) {
        insert(&mut uids, run.start, run.end);
    }
    uids
}

/// Appends a range to a set in ascending order, which takes constant time.
fn insert(set: &mut UidSet, start: u32, end: u32) {
    if let (Some(start), Some(end)) = (Uid::new(start), Uid::new(end)) {
        set.insert_range(start..=end);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn set(numbers: impl IntoIterator<Item = u32>) -> UidSet {
        numbers.into_iter().filter_map(Uid::new).collect()
    }

    fn numbers(set: &UidSet) -> Vec<u32> {
        set.iter().map(Uid::get).collect()
    }

    #[test]
    fn counts() {
        let mut view = SequenceMap::new(&set([3, 4, 5, 9, 20, 21]));
        assert_eq!(view.len(), 6);
        assert_eq!(view.uid(1), Uid::new(3));
        assert_eq!(view.uid(4), Uid::new(9));
        assert_eq!((view.uid(0), view.uid(7)), (None, None));
        let first_from = |uid| view.first_from(Uid::new(uid).unwrap()).map(Uid::get);
        assert_eq!([1, 4, 6, 22].map(first_from), [Some(3), Some(4), Some(9), None]);
        assert_eq!(view.sequence_number(Uid::new(21).unwrap()), Some(6));
        assert_eq!(view.sequence_number(Uid::new(6).unwrap()), None);
        assert_eq!(numbers(&view.sequence_numbers(&set([1, 5, 6, 9, 21]))), [3, 4, 6]);
        assert_eq!(numbers(&view.uids_at(&set([2, 3, 4, 99]))), [4, 5, 9]);
        assert_eq!(view.spans_at(&set([2, 3, 4, 99])), set(4..=9));
        view.remove(&set([4, 9]));
        view.add(&set([22]));
        assert_eq!(numbers(&view.uids()), [3, 5, 20, 21, 22]);
    }

    #[test]
    fn a_million_messages_every_second_expunged() {
        let uids = set((1..=1_000_000).map(|n| n * 2));
        let mut view = SequenceMap::new(&uids);
        assert_eq!(view.len(), 1_000_000);
        // With quadratic cost this would take minutes.
        for sequence in 1..=1_000_000 {
            let uid = view.uid(sequence).unwrap();
            assert_eq!(view.sequence_number(uid), Some(sequence));
        }
        assert_eq!(view.uids_at(&view.sequence_numbers(&uids)), uids);
        // 1,954 blocks of 1,024 UIDs.
        assert!(view.memory_bytes() < 330_000, "{}", view.memory_bytes());
        let pieces = view.pieces.len();
        // Either number crosses several blocks.
        let is_long = std::env::var_os("MAILROOK_LONG").is_some();
        let rounds: u32 = if is_long { 10_000 } else { 3_000 };
        for uid in 2_000_001..2_000_000 + rounds {
            view.add(&set([uid]));
            view.remove(&set([uid - 1_000_000]));
        }
        assert_eq!(view.len(), 1_000_000 + rounds / 2);
        assert!(view.pieces.len() <= pieces + rounds as usize / 1_000);
    }

    #[test]
    fn a_mailbox_without_gaps_is_one_piece() {
        let mut view = SequenceMap::new(&set(1..=5_000));
        for uid in 5_001..=10_000 {
            view.add(&set([uid]));
        }
        assert_eq!((view.len(), view.pieces.len()), (10_000, 1));
    }

    /// Sets with gaps of different density, in several blocks.
    fn uids() -> impl Strategy<Value = std::collections::BTreeSet<u32>> {
        let some = |range, count| prop::collection::btree_set(range, 0..count);
        (some(1u32..60, 40), some(1_000u32..1_100, 80), some(1u32..5_000, 10)).prop_map(
            |(mut uids, dense, sparse)| {
                uids.extend(dense);
                uids.extend(sparse);
                uids
            },
        )
    }

    proptest! {
        #[test]
        fn agrees_with_a_list(uids in uids(), wanted in uids(), long in 1u32..5_000) {
            let mut list = uids;
            // A run over several blocks.
            list.extend(long..long + 1_500);
            let all: Vec<u32> = list.iter().copied().collect();
            let view = SequenceMap::new(&set(all.clone()));
            let wanted_set = set(wanted.iter().copied());
            let known: Vec<u32> = all.iter().copied().filter(|uid| wanted.contains(uid)).collect();
            let sequences: Vec<u32> = (1u32..).zip(&all).filter(|(_, uid)| wanted.contains(uid)).map(|(n, _)| n).collect();
            let named: Vec<u32> = (1u32..).zip(&all).filter(|(n, _)| wanted.contains(n)).map(|(_, uid)| *uid).collect();
            prop_assert_eq!(numbers(&view.intersection(&wanted_set)), known);
            prop_assert_eq!(numbers(&view.sequence_numbers(&wanted_set)), sequences);
            prop_assert_eq!(numbers(&view.uids_at(&wanted_set)), named.clone());
            prop_assert_eq!(numbers(&view.intersection(&view.spans_at(&wanted_set))), named);
            for (sequence, uid) in (1u32..).zip(&all) {
                prop_assert_eq!(view.sequence_number(Uid::new(*uid).unwrap()), Some(sequence));
                prop_assert_eq!(view.uid(sequence), Uid::new(*uid));
            }
        }

        #[test]
        fn changes_leave_what_a_new_map_would_have(before in uids(), changes in prop::collection::vec((any::<bool>(), uids()), 1..6)) {
            let mut expected = set(before);
            let mut view = SequenceMap::new(&expected);
            for (adds, uids) in changes {
                let uids = set(uids);
                if adds {
                    view.add(&uids);
                    expected = expected.union(&uids);
                } else {
                    view.remove(&uids);
                    expected = expected.difference(&uids);
                }
                prop_assert_eq!(view.uids(), expected.clone());
                let segments: Vec<_> = view.segment_starts().into_iter().map(|uid| view.segment_at(uid)).collect();
                prop_assert!(segments.iter().flat_map(SegmentUids::iter).eq(expected.iter()));
                prop_assert_eq!(u64::from(view.len()), expected.len());
                for (sequence, uid) in (1u32..).zip(expected.iter()) {
                    prop_assert_eq!(view.sequence_number(uid), Some(sequence));
                    prop_assert_eq!(view.uid(sequence), Some(uid));
                }
            }
        }
    }
}
