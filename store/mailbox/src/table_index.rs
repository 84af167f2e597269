//! Secondary index of the cluster-wide tables, ordered by table and key.
//!
//! Entries are stored by slot, so that a slot moves as one range, and a scan without the index seeks
//! in every slot. The index is built online: writes maintain it from the first
//! [`IndexTables`](crate::ShardCommand::IndexTables) command on, and scans use it once those commands
//! have backfilled all older entries.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, ScanStep, prefix_end};
use serde::{Deserialize, Serialize};

use crate::{
    SharedTableId,
    field_reader::Damage,
    key::{self, parse_table_entry},
    record::{PRESENT, SharedTableRecord, versioned},
    scan::{scan_in, skip_scan},
    slot_of_table_key,
    table_slots::SlotStepBudget,
    transaction::WriteView,
};

versioned!(IndexProgress);

/// Progress of the backfill.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IndexProgress {
    /// Stored key at which the backfill continues; `None` once it is complete.
    pub(crate) next: Option<Vec<u8>>,
}

impl IndexProgress {
    pub(crate) fn read(view: &dyn ReadView) -> Result<Option<IndexProgress>, KvError> {
        match view.get(KeySpace::Index, &[key::TABLE_INDEX_PROGRESS])? {
            Some(bytes) => Ok(Some(IndexProgress::decode(&bytes)?)),
            None => Ok(None),
        }
    }
}

/// True if the shard's table index is complete.
pub fn has_table_index(view: &dyn ReadView) -> Result<bool, KvError> {
    Ok(IndexProgress::read(view)?.is_some_and(|progress| progress.next.is_none()))
}

/// True if the index lists all entries of the table.
pub(crate) fn covers(view: &dyn ReadView, table: SharedTableId) -> Result<bool, KvError> {
    Ok(table.is_indexed() && has_table_index(view)?)
}

/// True if new entries of the table are added to the index.
pub(crate) fn is_maintained(view: &dyn ReadView, table: SharedTableId) -> Result<bool, KvError> {
    Ok(table.is_indexed() && IndexProgress::read(view)?.is_some())
}

pub(crate) fn insert(view: &mut dyn WriteView, table: SharedTableId, key: &[u8]) {
    view.put(KeySpace::Index, key::table_index(table, key), PRESENT.to_vec());
}

/// Deletes a table entry, and its key in the index if it has one.
pub(crate) fn delete_entry(view: &mut dyn WriteView, slot: u16, table: SharedTableId, key: &[u8]) {
    view.delete(KeySpace::Index, key::table_entry(slot, table, key));
    if table.is_indexed() {
        view.delete(KeySpace::Index, key::table_index(table, key));
    }
}

/// Indexes the next entries, as many as one step of a slot move reads.
pub(crate) fn backfill(view: &mut dyn WriteView) -> Result<(), KvError> {
    let start = match IndexProgress::read(view.as_read_view())? {
        None => vec![key::TABLE],
        Some(IndexProgress { next: Some(next) }) => next,
        Some(IndexProgress { next: None }) => return Ok(()),
    };
    let end = prefix_end(&[key::TABLE]);
    let (range, direction) = ((&start[..], &end[..]), ScanDirection::Forward);
    let (mut budget, mut found, mut next) = (SlotStepBudget::new(), Vec::new(), None);
    let entries = view.as_read_view();
    skip_scan(entries, KeySpace::Index, range, direction, |stored, value| {
        if !budget.take(stored.len() + value.len()) {
            next = Some(stored.to_vec());
            return Ok(ScanStep::Stop);
        }
        let (slot, table, key) =
            parse_table_entry(stored).ok_or(Damage("a cluster-wide table key is truncated"))?;
        if !table.is_indexed() {
            let skipped = key::table_entry(slot, table, &[]);
            return Ok(ScanStep::Seek(prefix_end(&skipped)));
        }
        found.push((table, key.to_vec()));
        Ok(ScanStep::Next)
    })?;
    for (table, key) in found {
        insert(view, table, &key);
    }
    let progress = IndexProgress { next }.encode();
    view.put(KeySpace::Index, vec![key::TABLE_INDEX_PROGRESS], progress);
    Ok(())
}

/// Calls `visit` with the slot, key and value of each unexpired entry in a range of
/// [`key::table_index`] keys. That includes slots that are being moved.
pub(crate) fn scan(
    view: &dyn ReadView,
    now: i64,
    table: SharedTableId,
    (start, end): (&[u8], &[u8]),
    direction: ScanDirection,
    mut visit: impl FnMut(u16, &[u8], Vec<u8>) -> ControlFlow<()>,
) -> Result<(), KvError> {
    if start >= end {
        return Ok(());
    }
    let prefix = key::table_index(table, &[]);
    scan_in(view, KeySpace::Index, (start, end), direction, |stored, _| {
        let key = stored.strip_prefix(prefix.as_slice());
        let key = key.ok_or(Damage("a table index key is truncated"))?;
        let slot = slot_of_table_key(table, key);
        // A key without an entry is harmless here; the invariant check reports it.
        let entry = view.get(KeySpace::Index, &key::table_entry(slot, table, key))?;
        let record = entry.map(|bytes| SharedTableRecord::decode(&bytes));
        Ok(match record.transpose()? {
            Some(record) if !record.has_expired(now) => visit(slot, key, record.value),
            _ => ControlFlow::Continue(()),
        })
    })
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use mailrook_kv::KvStore;
    use mailrook_types::Timestamp;

    use super::*;
    use crate::{
        ShardAnswer, ShardCommand, ShardQuery, SharedTableCommand, SharedTableOp, SlotMoveStep,
        execute_query,
        limits::{SLOT_ENTRIES_MAX, TABLE_SLOTS},
        testing::{CountingView, World},
    };

    const TABLE: SharedTableId = SharedTableId(23);

    /// Enough entries for two steps of the backfill.
    const ENTRIES: u16 = SLOT_ENTRIES_MAX as u16 + 100;

    fn put(expires: Option<Timestamp>) -> SharedTableOp {
        let value = vec![7];
        SharedTableOp::Put { value, expires }
    }

    fn change(world: &mut World, keys: Range<u16>, change: &SharedTableOp) {
        let ops = keys.map(|key| (TABLE, key.to_be_bytes().to_vec(), change.clone()));
        let (op, ops) = (world.op(), ops.collect());
        world.apply(&ShardCommand::Table(SharedTableCommand { op, ops }));
    }

    /// Returns the numbers of entries in the answer, and of records read.
    fn cost(world: &World, query: &ShardQuery) -> (usize, usize) {
        let snapshot = world.store.snapshot();
        let view = CountingView::new(&snapshot);
        let entries = match execute_query(&view, world.now, query).unwrap() {
            ShardAnswer::SlotsScanned { entries, .. } => entries.len(),
            ShardAnswer::TableRange { page, .. } => page.entries.len(),
            other => panic!("not a scan: {other:?}"),
        };
        (entries, view.records.get())
    }

    /// A prefix scan and a range scan of the keys from 0xff00 on.
    fn scans(limit: u32) -> [ShardQuery; 2] {
        [
            ShardQuery::TableScanSlots {
                table: TABLE,
                prefix: vec![0xff],
                slots: (0..TABLE_SLOTS).collect(),
                after: None,
                limit,
            },
            ShardQuery::TableRange {
                table: TABLE,
                keys: vec![0xff]..vec![0xff; 3],
                slots: (0..TABLE_SLOTS).collect(),
                limit,
            },
        ]
    }

    #[test]
    fn scans_read_two_records_per_entry_returned() {
        let mut world = World::empty();
        change(&mut world, 0..ENTRIES, &put(None));
        change(&mut world, 0xff00..0xff20, &put(None));
        while !has_table_index(&world.store.snapshot()).unwrap() {
            for query in scans(99) {
                let (entries, records) = cost(&world, &query);
                assert_eq!(entries, 32);
                assert!(records > usize::from(ENTRIES) / 2, "{records}");
            }
            world.apply(&ShardCommand::IndexTables);
        }
        for (limit, expected) in [(3, 3), (99, 32)] {
            for query in scans(limit) {
                let (entries, records) = cost(&world, &query);
                assert_eq!(entries, expected);
                // The progress record, and the entry that starts the next page.
                assert!(records <= 2 * entries + 3, "{records} for {entries}");
            }
        }
    }

    /// [`World::apply`] compares the index with the entries after every command.
    #[test]
    fn index_follows_writes_expiry_and_slot_moves() {
        let listed = |world: &World| scans(99).map(|query| cost(world, &query).0);
        let mut world = World::empty();
        change(&mut world, 0..ENTRIES, &put(None));
        world.apply(&ShardCommand::IndexTables);
        assert!(!has_table_index(&world.store.snapshot()).unwrap());
        let expires = Timestamp(world.now + 1_000);
        change(&mut world, 0..ENTRIES, &SharedTableOp::Delete);
        change(&mut world, 0xff00..0xff01, &put(None));
        change(&mut world, 0xff01..0xff20, &put(Some(expires)));
        world.apply(&ShardCommand::IndexTables);
        assert_eq!(listed(&world), [32, 32]);
        world.now += 3_600_000;
        assert_eq!(listed(&world), [1, 1]);
        let slot = slot_of_table_key(TABLE, &[0xff, 0]);
        for step in [SlotMoveStep::Fence, SlotMoveStep::Drop] {
            world.slots(1, &[slot], step).unwrap();
            assert_eq!(listed(&world), [0, 0]);
        }
    }

    #[test]
    fn index_keeps_its_format() {
        assert_eq!(ShardCommand::IndexTables.encode(), [0, 15]);
        assert_eq!(key::table_index(TABLE, b"k"), [0x34, 0, 23, b'k']);
        let next = Some(vec![0x30]);
        assert_eq!(IndexProgress { next }.encode(), [0, 1, 1, 0x30]);
    }
}
