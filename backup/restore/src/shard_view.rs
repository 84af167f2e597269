//! Read view of one account's part of a backed-up shard, for use by the state machine.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, HashMap, HashSet},
    ops::{Bound, ControlFlow, Range},
};

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, prefix_end};
use mailrook_mailbox::{BODY_RECORDS, chunk_part_keys, is_cleanup_key, message_body_key};
use mailrook_types::ShardId;

use super::{
    error::RestoreError,
    source::{GroupSource, RecordVisitor},
};

/// Number of single lookups of body records after which all of the account's are loaded in one scan.
/// They are scattered over the shard, and each lookup costs several requests to the repository.
const BODY_LOOKUPS_MAX: usize = 64;

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// In-memory copy of a Raft group's records in a range of keys.
pub(super) struct LoadedRecords {
    shard: ShardId,
    keys: Range<Vec<u8>>,
    index: Records,
    detail: Records,
}

impl LoadedRecords {
    /// Loads the records. An empty prefix selects the entire group.
    pub(super) fn load(
        source: &dyn GroupSource,
        shard: ShardId,
        prefix: &[u8],
    ) -> Result<LoadedRecords, RestoreError> {
        let end = match prefix.is_empty() {
            true => vec![0xff; 64],
            false => prefix_end(prefix),
        };
        LoadedRecords::load_range(source, shard, prefix.to_vec()..end)
    }

    /// Loads the records in a range.
    pub(super) fn load_range(
        source: &dyn GroupSource,
        shard: ShardId,
        keys: Range<Vec<u8>>,
    ) -> Result<LoadedRecords, RestoreError> {
        let range = (keys.start.as_slice(), keys.end.as_slice());
        let load = |space| {
            // Building the map from sorted records needs no search for each of them.
            let mut records = Vec::new();
            let visited = source.visit_records(shard, space, range, &mut |key, value| {
                records.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            });
            visited.map(|()| Records::from_iter(records))
        };
        let (index, detail) = (load(KeySpace::Index)?, load(KeySpace::Detail)?);
        Ok(LoadedRecords { shard, keys, index, detail })
    }
}

/// Read view of a group in a backup. Some records are preloaded; the others are read on demand, and
/// treated as absent if damaged.
pub(super) struct BackupView<'a> {
    pub(super) source: &'a dyn GroupSource,
    loaded: LoadedRecords,
    /// Prefetched chunks and parts.
    bodies: RefCell<HashMap<Vec<u8>, Vec<u8>>>,
    /// Records of the account's bodies, once [`BODY_LOOKUPS_MAX`] is reached.
    body_records: RefCell<Records>,
    body_lookups: Cell<usize>,
    /// User-facing error of the last failed read.
    failure: RefCell<Option<RestoreError>>,
    /// Error of the last damaged record that was treated as absent.
    damage: RefCell<Option<String>>,
}

impl<'a> BackupView<'a> {
    pub(super) fn new(source: &'a dyn GroupSource, loaded: LoadedRecords) -> BackupView<'a> {
        BackupView {
            source,

            loaded,
            bodies: RefCell::default(),
            body_records: RefCell::default(),
            body_lookups: Cell::new(0),
            failure: RefCell::new(None),
            damage: RefCell::new(None),
        }
    }

    /// Returns the error if a damaged record was treated as absent since the last call.
    pub(super) fn take_damage(&self) -> Option<String> {
        self.damage.take()
    }

    fn tolerate_damage(&self, read: Result<(), RestoreError>) -> Result<(), KvError> {
        match read {
            Ok(()) => {}
            Err(RestoreError::Damaged(cause)) => *self.damage.borrow_mut() = Some(cause),
            Err(error) => return Err(self.failed(error)),
        }
        Ok(())
    }

    /// Drops the prefetched bodies.
    pub(super) fn forget_bodies(&self) {
        self.bodies.borrow_mut().clear();
    }

    /// Prefetches a batch of body chunks with their parts. Returns for each key whether it exists.
    pub(super) fn read_ahead(&self, keys: Vec<Vec<u8>>) -> Result<Vec<bool>, RestoreError> {
        let read = self.source.bodies(self.loaded.shard, &keys)?;
        let found = read.iter().map(Option::is_some).collect();
        let mut parts: Vec<Vec<u8>> =
            read.iter().flatten().flat_map(|chunk| chunk_part_keys(chunk)).collect();
        parts.sort_unstable();
        parts.dedup();
        let read_parts = self.source.bodies(self.loaded.shard, &parts)?;
        let read = keys.into_iter().zip(read).chain(parts.into_iter().zip(read_parts));
        let read = read.filter_map(|(key, body)| Some((key, body?)));
        self.bodies.borrow_mut().extend(read);
        Ok(found)
    }

    fn load_body_records(&self) -> Result<(), KvError> {
        let details = self.loaded.detail.iter();
        let mut wanted: HashSet<Vec<u8>> =
            details.filter_map(|(key, value)| message_body_key(key, value)).collect();
        let mut visit = |key: &[u8], value: &[u8]| {
            if let Some(key) = wanted.take(key) {
                self.body_records.borrow_mut().insert(key, value.to_vec());
            }
            match wanted.is_empty() {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        let end = prefix_end(BODY_RECORDS);
        match self.source.visit_records(
            self.loaded.shard,
            KeySpace::Index,
            (BODY_RECORDS, &end),
            &mut visit,
        ) {
            // The records after the damage are looked up one by one.
            Ok(()) | Err(RestoreError::Damaged(_)) => Ok(()),
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Builds the user-facing error for a failed call that read through this view.
    pub(super) fn explain(&self, error: impl std::fmt::Display) -> RestoreError {
        let known = self.failure.borrow_mut().take();
        known.unwrap_or_else(|| RestoreError::Damaged(error.to_string()))
    }

    /// Saves the error, and returns a `KvError` that the state machine can propagate.
    fn failed(&self, error: RestoreError) -> KvError {
        let text = error.to_string();
        *self.failure.borrow_mut() = Some(error);
        KvError::Engine(text)
    }

    /// The preloaded records, if they cover the range.
    fn held(&self, space: KeySpace, start: &[u8]) -> Option<&Records> {
        let records = match space {
            KeySpace::Index => &self.loaded.index,
            KeySpace::Detail => &self.loaded.detail,
            KeySpace::Body => return None,
        };
        let keys = &self.loaded.keys;
        (keys.start.as_slice()..keys.end.as_slice()).contains(&start).then_some(records)
    }
}

impl ReadView for BackupView<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        if let Some(records) = self.held(space, key) {
            return Ok(records.get(key).cloned());
        }
        if space == KeySpace::Body {
            if let Some(body) = self.bodies.borrow().get(key) {
                return Ok(Some(body.clone()));
            }
            let found = self.source.bodies(self.loaded.shard, &[key.to_vec()]);
            let found = found.map_err(|error| self.failed(error))?;
            return Ok(found.into_iter().next().flatten());
        }
        if is_cleanup_key(key) {
            return Ok(None);
        }
        if space == KeySpace::Index && key.starts_with(BODY_RECORDS) {
            if self.body_lookups.replace(self.body_lookups.get() + 1) == BODY_LOOKUPS_MAX {
                self.load_body_records()?;
            }
            if let Some(record) = self.body_records.borrow().get(key) {
                return Ok(Some(record.clone()));
            }
        }
        let end = [key, &[0]].concat();
        let mut found = None;
        let mut visit = |_: &[u8], value: &[u8]| {
            found = Some(value.to_vec());
            ControlFlow::Break(())
        };
        let read = self.source.visit_records(self.loaded.shard, space, (key, &end), &mut visit);
        self.tolerate_damage(read)?;
        Ok(found)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: RecordVisitor<'_>,
    ) -> Result<(), KvError> {
        if start >= end {
            return Ok(());
        }
        if let Some(records) = self.held(space, start) {
            let range = (Bound::Included(start), Bound::Excluded(end));
            let mut range = records.range::<[u8], _>(range);
            let mut next = || match direction {
                ScanDirection::Forward => range.next(),
                ScanDirection::Backward => range.next_back(),
            };
            while let Some((key, value)) = next() {
                if visit(key, value).is_break() {
                    break;
                }
            }
            return Ok(());
        }
        if is_cleanup_key(start) {
            return Ok(());
        }
        let read = match direction {
            ScanDirection::Forward => {
                self.source.visit_records(self.loaded.shard, space, (start, end), visit)
            }
            ScanDirection::Backward => {
                let mut all = Vec::new();
                let mut collect = |key: &[u8], value: &[u8]| {
                    all.push((key.to_vec(), value.to_vec()));
                    ControlFlow::Continue(())
                };
                let range = (start, end);
                let read = self.source.visit_records(self.loaded.shard, space, range, &mut collect);
                let _ = all.iter().rev().try_for_each(|(key, value)| visit(key, value));
                read
            }
        };
        self.tolerate_damage(read)
    }
}
