//! In-memory cache of the tail of a group's log.

use std::{collections::VecDeque, ops::Range};

use openraft::EntryPayload;

use super::types::Entry;

/// Memory overhead per entry, excluding the command.
const ENTRY_BYTES: usize = 200;

struct CachedEntry {
    entry: Entry,
    /// Sequence number of the append that added the entry.
    append_number: u64,
}

/// Contiguous tail of the log. Entries that are not yet durable are always cached.
pub(super) struct LogTailCache {
    entries: VecDeque<CachedEntry>,
    bytes: usize,
    bytes_max: usize,
}

fn len_bytes(entry: &Entry) -> usize {
    ENTRY_BYTES
        + match &entry.payload {
            EntryPayload::Normal(command) => command.bytes.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
}

impl LogTailCache {
    /// Creates an empty cache that holds up to about `bytes_max` bytes of durable entries.
    pub(super) fn new(bytes_max: usize) -> LogTailCache {
        LogTailCache { entries: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Adds the next entry, which belongs to the append with sequence number `append`.
    pub(super) fn push(&mut self, entry: Entry, append: u64) {
        self.bytes += len_bytes(&entry);
        self.entries.push_back(CachedEntry { entry, append_number: append });
    }

    /// Evicts the oldest durable entries while the cache is over its limit. `written` is the last
    /// durable append.
    pub(super) fn trim(&mut self, written: u64) {
        while self.bytes > self.bytes_max
            && self.entries.front().is_some_and(|oldest| oldest.append_number <= written)
        {
            self.pop_front();
        }
    }

    /// Drops the entries before `index`.
    pub(super) fn drop_before(&mut self, index: u64) {
        while self.entries.front().is_some_and(|oldest| oldest.entry.log_id.index < index) {
            self.pop_front();
        }
    }

    /// Drops the entries from `index` on.
    pub(super) fn drop_from(&mut self, index: u64) {
        while self.entries.back().is_some_and(|newest| newest.entry.log_id.index >= index) {
            if let Some(newest) = self.entries.pop_back() {
                self.bytes -= len_bytes(&newest.entry);
            }
        }
    }

    /// Index of the first cached entry.
    pub(super) fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|oldest| oldest.entry.log_id.index)
    }

    /// Returns cached entries from `range`: at least one, and up to `bytes_max`.
    pub(super) fn read(&self, range: Range<u64>, bytes_max: usize) -> Vec<Entry> {
        let Some(first) = self.first_index() else {
            return Vec::new();
        };
        let skip = usize::try_from(range.start.saturating_sub(first)).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let mut found = Vec::new();
        for cached in self.entries.iter().skip(skip) {
            bytes += len_bytes(&cached.entry);
            if cached.entry.log_id.index >= range.end || bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push(cached.entry.clone());
        }
        found
    }

    fn pop_front(&mut self) {
        if let Some(oldest) = self.entries.pop_front() {
            self.bytes -= len_bytes(&oldest.entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;

    use super::{ENTRY_BYTES, LogTailCache};
    use crate::{
        group::raft::{Entry, LogCommand},
        log::log_id,
    };

    fn entry(index: u64) -> Entry {
        let command = LogCommand { time_ms: 0, bytes: Bytes::from_static(&[0; 100]) };
        Entry { log_id: log_id(1, 1, index), payload: EntryPayload::Normal(command) }
    }

    fn indexes(cache: &LogTailCache, range: std::ops::Range<u64>, bytes_max: usize) -> Vec<u64> {
        cache.read(range, bytes_max).iter().map(|entry| entry.log_id.index).collect()
    }

    #[test]
    fn unwritten_entries_stay_in_the_cache() {
        let one = ENTRY_BYTES + 100;
        let mut cache = LogTailCache::new(3 * one);
        for index in 10..20 {
            cache.push(entry(index), index / 2);
        }
        cache.trim(6);
        assert_eq!(cache.first_index(), Some(14), "the append of 14 and 15 is not written");
        cache.trim(100);
        assert_eq!(cache.first_index(), Some(17));
        assert_eq!(indexes(&cache, 0..100, usize::MAX), [17, 18, 19]);
        assert_eq!(indexes(&cache, 18..19, usize::MAX), [18]);
        assert_eq!(indexes(&cache, 17..20, 2 * one), [17, 18]);
        assert_eq!(indexes(&cache, 17..20, 1), [17], "at least one");
        cache.drop_from(19);
        cache.drop_before(18);
        assert_eq!(indexes(&cache, 0..100, usize::MAX), [18]);
        cache.drop_before(50);
        assert_eq!((cache.first_index(), cache.bytes), (None, 0));
    }
}
