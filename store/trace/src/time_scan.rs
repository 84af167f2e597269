//! Reads table entries whose keys contain a time, newest first.
//!
//! A table scan returns an arbitrary subset once it reaches its limit, and cannot be continued. A
//! time is therefore stored as hexadecimal digits, one per byte, so that every span of 16ⁿ
//! milliseconds has a key prefix. A span with too many entries is read as its sixteen parts.

use std::ops::RangeInclusive;

use mailrook_store_api::{SharedTables, StoreError, shard::SharedTableId};
use mailrook_types::Timestamp;

/// Number of digits of a time in milliseconds. They last until the year 2527.
const DIGITS: u32 = 11;

const TIME_MAX: i64 = (1 << (4 * DIGITS)) - 1;

/// Maximum number of entries per scan. At 3 KB each, they fit in the 8 MiB of a message between nodes.
pub(crate) const PAGE_ENTRIES_MAX: u32 = 2_000;

/// Scan of the entries whose keys are a prefix followed by [`time_digits`].
pub(crate) struct TimeScan<'a> {
    tables: &'a dyn SharedTables,
    table: SharedTableId,
    prefix: Vec<u8>,
    times: RangeInclusive<i64>,
    /// Spans that are yet to be read, the newest last.
    spans: Vec<Span>,
    scans: u32,
}

/// Times that agree with `start` in all but the last `free_digits` digits.
#[derive(Clone, Copy)]
struct Span {
    start: i64,
    free_digits: u32,
}

/// Encodes a time for a key.
pub(crate) fn time_digits(time: Timestamp) -> Vec<u8> {
    let time = time.0.clamp(0, TIME_MAX);
    let digit = |place: u32| (time >> (4 * place)).to_le_bytes()[0] & 0xf;
    (0..DIGITS).rev().map(digit).collect()
}

impl<'a> TimeScan<'a> {
    /// Prepares a scan that covers at least these times.
    pub(crate) fn new(
        tables: &'a dyn SharedTables,
        table: SharedTableId,
        prefix: Vec<u8>,
        since: Timestamp,
        until: Timestamp,
    ) -> TimeScan<'a> {
        let (since, until) = (since.0.clamp(0, TIME_MAX), until.0.clamp(0, TIME_MAX));
        let free_digits = (i64::BITS - (since ^ until).leading_zeros()).div_ceil(4);
        let whole = Span {
            start: (since >> (4 * free_digits)) << (4 * free_digits),
            free_digits,
        };
        TimeScan {
            tables,
            table,
            prefix,
            times: since..=until,
            spans: (since <= until).then_some(whole).into_iter().collect(),
            scans: 0,
        }
    }

    /// Returns all values of the newest unread span, in no order; `None` at the end.
    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<Vec<u8>>>, StoreError> {
        while let Some(span) = self.spans.pop() {
            let digits = time_digits(Timestamp(span.start));
            let fixed = &digits[..(DIGITS - span.free_digits) as usize];
            let prefix = [self.prefix.as_slice(), fixed].concat();
            let found = self.tables.scan(self.table, prefix, PAGE_ENTRIES_MAX);
            let found = found.await?;
            self.scans += 1;
            if found.len() < PAGE_ENTRIES_MAX as usize || span.free_digits == 0 {
                return Ok(Some(found.into_iter().map(|(_, value)| value).collect()));
            }
            let free_digits = span.free_digits - 1;
            for digit in 0..16 {
                let start = span.start + (digit << (4 * free_digits));
                let part = Span { start, free_digits };
                if start <= *self.times.end() && part.end() >= *self.times.start() {
                    self.spans.push(part);
                }
            }
        }
        Ok(None)
    }

    /// Number of table scans so far.
    pub(crate) fn scans(&self) -> u32 {
        self.scans
    }

    /// Latest time that has not been read; `None` at the end.
    pub(crate) fn unread_until(&self) -> Option<Timestamp> {
        self.spans.last().map(|span| Timestamp(span.end()))
    }
}

impl Span {
    fn end(self) -> i64 {
        self.start + (1 << (4 * self.free_digits)) - 1
    }
}
