//! Reads of a group's RocksDB database, with or without disk I/O.
//!
//! With `kBlockCacheTier`, a lookup or an iterator fails with `Incomplete` if it needs a table that
//! is not open, a block that is not cached, or a blob: there is no blob cache. A filter that is not
//! cached counts as a possible match, so "not found" is still exact. `MultiGet` differs, and must
//! not be used here: it can turn `Incomplete` into success (`db/table_cache_sync_and_async.h`).

use std::{cell::Cell, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, ScanStep, SkipVisitor};
use rocksdb::{DB, ErrorKind, ReadOptions, ReadTier, SnapshotWithThreadMode};

use super::{
    empty_ranges::{self, WriteCount},
    record_cache::StateVersion,
    rocksdb_store::{RocksDbStore, count_skipped_tombstones, kv_error},
    skip_scan::SkipScan,
};

/// Use of the caches by a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CachePolicy {
    /// Reads from the disk on a miss, and fills the caches.
    Fill,
    /// Bypasses the record cache, and does not fill the block cache.
    Bypass,
    /// Fails on a miss.
    Only,
}

impl CachePolicy {
    pub(super) fn read_options(self) -> ReadOptions {
        let mut options = ReadOptions::default();
        match self {
            CachePolicy::Fill => {}
            CachePolicy::Bypass => options.fill_cache(false),
            CachePolicy::Only => {
                options.set_read_tier(ReadTier::BlockCache);
                // The last iterator over an obsolete file would otherwise delete it.
                options.set_background_purge_on_iterator_cleanup(true);
            }
        }
        options
    }
}

/// View of a snapshot, or of the latest data.
pub(super) struct RocksDbView<'a> {
    store: &'a RocksDbStore,
    moment: WriteCount,
    version: StateVersion,
    snapshot: Option<SnapshotWithThreadMode<'a, DB>>,
    policy: CachePolicy,
    has_missed: Cell<bool>,
}

impl<'a> RocksDbView<'a> {
    /// Creates a view that is not isolated from writes.
    pub(super) fn latest(store: &'a RocksDbStore, policy: CachePolicy) -> RocksDbView<'a> {
        RocksDbView {
            store,
            moment: store.empty_ranges.write_count(),
            version: store.records.version(),
            snapshot: None,
            policy,
            has_missed: Cell::new(false),
        }
    }

    /// Creates a view that later writes do not change.
    pub(super) fn snapshot(store: &'a RocksDbStore, policy: CachePolicy) -> RocksDbView<'a> {
        // The versions of the caches must be noted before the snapshot is taken.
        let mut view = RocksDbView::latest(store, policy);
        view.snapshot = Some(store.db.snapshot());
        view
    }

    /// True if a read has failed because of [`CachePolicy::Only`], even if the reader ignored it.
    pub(super) fn has_missed(&self) -> bool {
        self.has_missed.get()
    }

    pub(super) fn read_options(&self) -> ReadOptions {
        let mut options = self.policy.read_options();
        if let Some(snapshot) = &self.snapshot {
            options.set_snapshot(snapshot);
        }
        options
    }

    /// Fails once the store is closed: a reader would keep it from being opened again.
    fn check_open(&self) -> Result<(), KvError> {
        match self.store.is_closed() {
            true => Err(KvError::Engine("the group's database was closed during a read".into())),
            false => Ok(()),
        }
    }

    fn check<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, KvError> {
        result.map_err(|error| {
            if error.kind() == ErrorKind::Incomplete {
                self.has_missed.set(true);
            }
            kv_error(&error)
        })
    }
}

impl ReadView for RocksDbView<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.check_open()?;
        let store = self.store;
        let read = || {
            let options = match (&self.snapshot, self.policy) {
                (None, CachePolicy::Only) => &store.cache_only_options,
                _ => &self.read_options(),
            };
            self.check(store.db.get_cf_opt(&store.space(space)?, key, options))
        };
        match self.policy {
            CachePolicy::Bypass => read(),
            _ => store.records.get(space, key, self.version, read),
        }
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        let (handle, ranges) = (self.store.space(space)?, &self.store.empty_ranges);
        let from_start =
            direction == ScanDirection::Forward && space == empty_ranges::TRACKED_SPACE;
        let after_range = from_start.then(|| ranges.first_after_empty_range(start, self.moment));
        let after_range = after_range.flatten();
        let first = after_range.as_deref().unwrap_or(start);
        if first >= end {
            return Ok(());
        }
        let mut options = self.read_options();
        options.set_iterate_lower_bound(first);
        options.set_iterate_upper_bound(end);
        let mut iterator = self.store.db.raw_iterator_cf_opt(&handle, options);
        match direction {
            ScanDirection::Forward if from_start => {
                let skipped = count_skipped_tombstones(|| iterator.seek_to_first());
                if skipped >= empty_ranges::TOMBSTONES_MIN && iterator.status().is_ok() {
                    let next = iterator.key().unwrap_or(end);
                    ranges.record_empty_range(start, next, self.moment);
                }
            }
            ScanDirection::Forward => iterator.seek_to_first(),
            ScanDirection::Backward => iterator.seek_to_last(),
        }
        while let Some((key, value)) = iterator.item() {
            self.check_open()?;
            if visit(key, value).is_break() {
                return Ok(());
            }
            match direction {
                ScanDirection::Forward => iterator.next(),
                ScanDirection::Backward => iterator.prev(),
            }
        }
        self.check(iterator.status())
    }

    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        let handle = self.store.space(space)?;
        let scan = SkipScan {
            space,
            start,
            end,
            direction,
            empty_ranges: &self.store.empty_ranges,
            moment: self.moment,
        };
        let mut visit_while_open = |key: &[u8], value: &[u8]| match self.store.is_closed() {
            true => ScanStep::Stop,
            false => visit(key, value),
        };
        self.check(scan.run(&mut visit_while_open, self.read_options(), |options| {
            self.store.db.raw_iterator_cf_opt(&handle, options)
        }))?;
        self.check_open()
    }
}
