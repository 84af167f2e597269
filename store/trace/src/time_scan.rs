//! Reads table entries whose keys contain a time, newest first.

use std::ops::Range;

use mailrook_shared_state::{Scan, Table};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;

/// Number of hexadecimal digits of a time in milliseconds. This is enough until the year 2527.
const DIGITS: usize = 11;

const TIME_MAX: i64 = (1 << (4 * DIGITS)) - 1;

/// Maximum number of entries per scan.
pub(crate) const PAGE_ENTRIES_MAX: u32 = 2_000;

/// Scan of the entries whose keys are a prefix followed by [`time_digits`].
pub(crate) struct TimeScan<'a, T> {
    tables: &'a dyn SharedTables,
    table: Table<T>,
    prefix_len: usize,
    /// Keys that are yet to be read; `None` at the end.
    unread: Option<Range<Vec<u8>>>,
    unread_until: Option<Timestamp>,
    scans: u32,
}

/// Encodes a time for a key, one digit per byte.
pub(crate) fn time_digits(time: Timestamp) -> Vec<u8> {
    let time = time.0.clamp(0, TIME_MAX);
    let digit = |place: usize| (time >> (4 * place)).to_le_bytes()[0] & 0xf;
    (0..DIGITS).rev().map(digit).collect()
}

impl<'a, T> TimeScan<'a, T> {
    /// Prepares a scan of the times from `since` to `until`, both included.
    pub(crate) fn new(
        tables: &'a dyn SharedTables,
        table: Table<T>,
        prefix: &[u8],
        since: Timestamp,
        until: Timestamp,
    ) -> TimeScan<'a, T> {
        let key = |time: Timestamp| [prefix, &time_digits(time)].concat();
        let unread =
            (since <= until).then(|| key(since)..key(Timestamp(until.0.saturating_add(1))));
        TimeScan {
            tables,
            table,
            prefix_len: prefix.len(),
            unread_until: unread.as_ref().map(|_| until),
            unread,
            scans: 0,
        }
    }

    /// Returns at most `limit` unread entries, the newest first; `None` at the end.
    pub(crate) async fn next_page(&mut self, limit: u32) -> Result<Option<Scan<T>>, StoreError> {
        let Some(keys) = self.unread.clone() else {
            return Ok(None);
        };
        let start = keys.start.clone();
        let (page, unread_end) = self.table.scan_descending(self.tables, keys, limit).await?;
        self.scans += 1;
        // The end of the unread range starts with the greatest unread key.
        self.unread_until = unread_end.as_ref().map(|key| {
            let digits = key.iter().skip(self.prefix_len).take(DIGITS);
            Timestamp(digits.fold(0, |time, digit| (time << 4) | i64::from(*digit)))
        });
        self.unread = unread_end.map(|end| start..end);
        Ok(Some(page))
    }

    /// Number of table scans so far.
    pub(crate) fn scans(&self) -> u32 {
        self.scans
    }

    /// Time of the newest unread entry; `None` at the end. Other entries with the same time may
    /// have been read.
    pub(crate) fn unread_until(&self) -> Option<Timestamp> {
        self.unread_until
    }
}
