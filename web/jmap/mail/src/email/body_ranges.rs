//! Ranges of a message's body that a request needs, and their bytes.
//!
//! A message list needs no body data. An opened message needs its text parts, but not large
//! attachments.

use std::ops::Range;

/// Ranges separated by at most this gap are merged, because one read is cheaper than two. A larger
/// gap may hold a cold attachment.
const GAP_MAX: u32 = mailrook_store_api::ATTACHMENT_LEN_MIN as u32 - 1;

/// Byte ranges of a message body that have to be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangePlan(Vec<Range<u32>>);

impl RangePlan {
    /// Adds a range.
    pub(crate) fn add(&mut self, range: Range<usize>) {
        let end = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
        if !range.is_empty() {
            self.0.push(end(range.start)..end(range.end));
        }
    }

    /// Returns sorted, disjoint ranges, clamped to `body_len`.
    pub(crate) fn merge(mut self, body_len: u32) -> Vec<Range<u32>> {
        self.0.sort_unstable_by_key(|range| range.start);
        let mut merged: Vec<Range<u32>> = Vec::new();
        for range in self.0 {
            let end = range.end.min(body_len);
            match merged.last_mut() {
                Some(last) if range.start <= last.end.saturating_add(GAP_MAX) => {
                    last.end = last.end.max(end);
                }
                _ if range.start < end => merged.push(range.start..end),
                _ => {}
            }
        }
        merged
    }
}

/// The ranges of a body that have been read.
#[derive(Clone, Debug, Default)]
pub(crate) struct BodyRanges {
    /// Offset and bytes of each range, sorted and disjoint.
    pieces: Vec<(usize, Vec<u8>)>,
}

impl BodyRanges {
    /// The whole body.
    pub(crate) fn whole(bytes: Vec<u8>) -> BodyRanges {
        BodyRanges { pieces: vec![(0, bytes)] }
    }

    /// Appends a range after the existing ones.
    pub(crate) fn push(&mut self, start: u32, bytes: Vec<u8>) {
        self.pieces.push((start as usize, bytes));
    }

    /// Bytes of a range; `None` if they were not all read.
    pub(crate) fn get(&self, range: Range<usize>) -> Option<&[u8]> {
        match range.is_empty() {
            true => Some(&[]),
            false => self.from(range.start)?.get(..range.len()),
        }
    }

    /// Longest available prefix of a range.
    pub(crate) fn beginning(&self, range: Range<usize>) -> &[u8] {
        let bytes = self.from(range.start).unwrap_or_default();
        &bytes[..bytes.len().min(range.len())]
    }

    fn from(&self, start: usize) -> Option<&[u8]> {
        let later = self.pieces.partition_point(|(at, _)| *at <= start);
        let (at, bytes) = self.pieces[..later].last()?;
        bytes.get(start - at..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_ranges_are_read_at_once() {
        let merge = |ranges: &[(usize, usize)], len| -> Vec<(u32, u32)> {
            let mut plan = RangePlan::default();
            ranges.iter().for_each(|(start, end)| plan.add(*start..*end));
            let merged = plan.merge(len).into_iter();
            merged.map(|range| (range.start, range.end)).collect()
        };
        let near = [(100, 200), (0, 100), (150, 160), (300, 300)];
        assert_eq!(merge(&near, 1000), [(0, 200)]);
        let far = [(0, 10), (100_000, 100_010)];
        assert_eq!(merge(&far, 100_005), [(0, 10), (100_000, 100_005)]);
        assert_eq!(merge(&[(2000, 3000)], 1000), []);
        let around_attachment = [(0, 10), (4106, 4200)];
        assert_eq!(merge(&around_attachment, 4200), [(0, 10), (4106, 4200)]);
    }

    #[test]
    fn only_read_bytes_are_there() {
        let mut body = BodyRanges::default();
        body.push(0, b"abc".to_vec());
        body.push(10, b"klm".to_vec());
        assert_eq!(body.get(1..3), Some(&b"bc"[..]));
        assert_eq!(body.get(10..13), Some(&b"klm"[..]));
        assert_eq!((body.get(2..4), body.get(5..6), body.get(12..14)), (None, None, None));
        assert_eq!((body.beginning(12..20), body.beginning(5..6)), (&b"m"[..], &b""[..]));
    }
}
