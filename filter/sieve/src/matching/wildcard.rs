//! `:matches` (RFC 5228 §2.7.1), without backtracking.
//!
//! Stars split a pattern into segments of fixed length. The first and last are anchored, and every
//! other segment matches at its leftmost position, so every `*` matches as little as it can
//! (RFC 5229 §3.2). A `?` matches one byte, which is what our comparators call a character.

use std::ops::Range;

use crate::budget::{Budget, Fallible, OPERATION_STEPS};
use crate::limits::CAPTURES_MAX;

#[derive(Clone, Debug)]
pub(super) struct Wildcard {
    /// Pattern without stars and backslashes.
    bytes: Vec<u8>,
    /// True where `bytes` has a `?` that is not escaped.
    is_any: Vec<bool>,
    /// Offsets in `bytes` that are preceded by a `*`.
    stars: Vec<usize>,
}

impl Wildcard {
    pub fn new(pattern: &[u8]) -> Self {
        let (mut bytes, mut is_any, mut stars) = (Vec::new(), Vec::new(), Vec::new());
        let mut rest = pattern.iter().copied();
        while let Some(byte) = rest.next() {
            if byte == b'*' {
                stars.push(bytes.len());
                continue;
            }
            is_any.push(byte == b'?');
            bytes.push(if byte == b'\\' { rest.next().unwrap_or(byte) } else { byte });
        }
        Self { bytes, is_any, stars }
    }

    /// Matches a whole value. Returns the ranges of the value and of its first wildcards.
    pub fn find(&self, value: &[u8], budget: &Budget) -> Fallible<Option<Vec<Range<usize>>>> {
        budget.charge(self.bytes.len() * 2 + self.stars.len() * OPERATION_STEPS)?;
        if value.len() < self.bytes.len()
            || (self.stars.is_empty() && value.len() > self.bytes.len())
        {
            return Ok(None);
        }
        let mut captures = Vec::new();
        let (mut position, mut segment_start) = (0, 0);
        for (number, &end) in self.stars.iter().chain([&self.bytes.len()]).enumerate() {
            let segment = segment_start..end;
            // The last place that leaves room for the rest of the pattern.
            let latest = value.len() - (self.bytes.len() - segment.start);
            let found = if number == 0 {
                self.fits(&segment, value).then_some(0)
            } else if number == self.stars.len() {
                self.fits(&segment, &value[latest..]).then_some(latest)
            } else {
                let window = &value[position..latest + segment.len()];
                self.leftmost(&segment, window, budget)?.map(|at| position + at)
            };
            let Some(start) = found else {
                return Ok(None);
            };
            let star = if number == 0 { 0..value.len() } else { position..start };
            let singles =
                (start..).zip(&self.is_any[segment.clone()]).filter(|(_, is_any)| **is_any);
            let ranges = std::iter::once(star).chain(singles.map(|(at, _)| at..at + 1));
            captures.extend(ranges.take(CAPTURES_MAX - captures.len()));
            (position, segment_start) = (start + segment.len(), end);
        }
        Ok(Some(captures))
    }

    /// True if `value`, which is long enough, starts with the segment.
    fn fits(&self, segment: &Range<usize>, value: &[u8]) -> bool {
        segment.clone().zip(value).all(|(at, &byte)| self.is_any[at] || self.bytes[at] == byte)
    }

    fn leftmost(
        &self,
        segment: &Range<usize>,
        window: &[u8],
        budget: &Budget,
    ) -> Fallible<Option<usize>> {
        if !self.is_any[segment.clone()].contains(&true) {
            return Ok(memchr::memmem::find(window, &self.bytes[segment.clone()]));
        }
        for (at, candidate) in window.windows(segment.len()).enumerate() {
            budget.charge(segment.len())?;
            if self.fits(segment, candidate) {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }
}
