//! Queries about the cluster-wide tables.

use std::collections::BTreeSet;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, ScanStep, prefix_end};

use crate::{
    ShardAnswer, SharedTableId,
    field_reader::Damage,
    key::{self, parse_table_entry},
    limits::TABLE_SLOTS,
    record::SharedTableRecord,
    scan::{continue_if, skip_scan},
    slot_of_table_key, table_index, table_slots,
};

/// Size at which [`get_many`] stops, well below the limit of a message between nodes.
const VALUES_BYTES_MAX: usize = 1 << 20;

/// Returns the value of an entry, unless it has expired.
pub(super) fn get(
    view: &dyn ReadView,
    now: i64,
    table: SharedTableId,
    key: &[u8],
) -> Result<ShardAnswer, KvError> {
    let slot = slot_of_table_key(table, key);
    if !table_slots::is_here(view, slot)? {
        return Ok(ShardAnswer::SlotNotHere);
    }
    let key = key::table_entry(slot, table, key);
    let Some(stored) = view.get(KeySpace::Index, &key)? else {
        return Ok(ShardAnswer::TableValue(None));
    };
    let record = SharedTableRecord::decode(&stored)?;
    let value = (!record.has_expired(now)).then_some(record.value);
    Ok(ShardAnswer::TableValue(value))
}

pub(super) fn get_many(
    view: &dyn ReadView,
    now: i64,
    table: SharedTableId,
    keys: &[Vec<u8>],
) -> Result<ShardAnswer, KvError> {
    let (mut values, mut room) = (Vec::new(), VALUES_BYTES_MAX);
    for key in keys {
        let ShardAnswer::TableValue(value) = get(view, now, table, key)? else { break };
        let Some(rest) = room.checked_sub(value.as_ref().map_or(0, Vec::len)) else { break };
        values.push(value);
        room = rest;
    }
    Ok(ShardAnswer::TableValues(values))
}

/// Slot, key and value of an entry.
type TableEntry = (u16, Vec<u8>, Vec<u8>);

/// Scan of a table over several slots. Without the table index, it jumps from one slot with entries
/// to the next.
pub(super) struct TableScan<'a> {
    table: SharedTableId,
    prefix: &'a [u8],
    /// Slots to scan; `None` for all.
    slots: Option<BTreeSet<u16>>,
    limit: u32,
}

impl<'a> TableScan<'a> {
    pub(super) fn new(table: SharedTableId, prefix: &'a [u8], limit: u32) -> TableScan<'a> {
        TableScan { table, prefix, slots: None, limit }
    }

    /// Scans all slots. The query does not state which slots it expects on this shard, so it is
    /// refused once any slot has moved.
    pub(super) fn all_slots(
        &self,
        view: &dyn ReadView,
        now: i64,
        after: Option<&(u16, Vec<u8>)>,
    ) -> Result<ShardAnswer, KvError> {
        Ok(match table_slots::any_moved(view)? {
            true => ShardAnswer::SlotNotHere,
            false => ShardAnswer::TableEntries(self.run(view, now, after)?),
        })
    }

    /// Scans the `slots` that are on this shard.
    pub(super) fn some_slots(
        mut self,
        view: &dyn ReadView,
        now: i64,
        slots: &[u16],
        after: Option<&(u16, Vec<u8>)>,
    ) -> Result<ShardAnswer, KvError> {
        let away = table_slots::slots_not_here(view)?;
        let (elsewhere, here): (BTreeSet<u16>, BTreeSet<u16>) =
            slots.iter().partition(|slot| away.contains(slot));
        self.slots = Some(here);
        Ok(ShardAnswer::SlotsScanned {
            entries: self.run(view, now, after)?,
            elsewhere: elsewhere.into_iter().collect(),
        })
    }

    fn run(
        &self,
        view: &dyn ReadView,
        now: i64,
        after: Option<&(u16, Vec<u8>)>,
    ) -> Result<Vec<TableEntry>, KvError> {
        match self.limit {
            0 => Ok(Vec::new()),
            _ if table_index::covers(view, self.table)? => self.by_index(view, now, after),
            _ => self.by_slot(view, now, after),
        }
    }

    fn by_index(
        &self,
        view: &dyn ReadView,
        now: i64,
        after: Option<&(u16, Vec<u8>)>,
    ) -> Result<Vec<TableEntry>, KvError> {
        let (table, mut found) = (self.table, Vec::new());
        let mut start = key::table_index(table, self.prefix);
        let end = prefix_end(&start);
        if let Some((_, key)) = after {
            let mut after = key::table_index(table, key);
            after.push(0);
            start = start.max(after);
        }
        let (range, direction) = ((&start[..], &end[..]), ScanDirection::Forward);
        table_index::scan(view, now, table, range, direction, |slot, key, value| {
            if self.includes_slot(slot) {
                found.push((slot, key.to_vec(), value));
            }
            continue_if(found.len() < self.limit as usize)
        })?;
        Ok(found)
    }

    fn by_slot(
        &self,
        view: &dyn ReadView,
        now: i64,
        after: Option<&(u16, Vec<u8>)>,
    ) -> Result<Vec<TableEntry>, KvError> {
        let mut found = Vec::new();
        let start = match after {
            None => self.next_slot_start(0),
            Some((slot, key)) if self.includes_slot(*slot) => {
                let mut after = key::table_entry(*slot, self.table, key);
                after.push(0);
                Some(after.max(self.entries_start(*slot)))
            }
            Some((slot, _)) => self.next_slot_start(*slot),
        };
        if let Some(start) = start {
            let end = prefix_end(&[key::TABLE]);
            let (range, direction) = ((&start[..], &end[..]), ScanDirection::Forward);
            skip_scan(view, KeySpace::Index, range, direction, |stored, value| {
                self.visit(now, stored, value, &mut found)
            })?;
        }
        Ok(found)
    }

    /// Returns the first key in a slot for the table's entries with the prefix.
    fn entries_start(&self, slot: u16) -> Vec<u8> {
        key::table_entry(slot, self.table, self.prefix)
    }

    fn includes_slot(&self, slot: u16) -> bool {
        (self.slots.as_ref()).is_none_or(|slots| slots.contains(&slot))
    }

    /// Start of the entries in the next slot to scan, from `slot` on.
    fn next_slot_start(&self, slot: u16) -> Option<Vec<u8>> {
        let next = match &self.slots {
            None => (slot < TABLE_SLOTS).then_some(slot),
            Some(slots) => slots.range(slot..).next().copied(),
        };
        next.map(|slot| self.entries_start(slot))
    }

    /// Collects a stored entry if it matches, and otherwise seeks to the next key that could.
    fn visit(
        &self,
        now: i64,
        stored_key: &[u8],
        value: &[u8],
        found: &mut Vec<TableEntry>,
    ) -> Result<ScanStep, KvError> {
        let (slot, table, key) =
            parse_table_entry(stored_key).ok_or(Damage("a cluster-wide table key is truncated"))?;
        let seek_slot = |slot| self.next_slot_start(slot).map_or(ScanStep::Stop, ScanStep::Seek);
        if !self.includes_slot(slot) {
            return Ok(seek_slot(slot));
        }
        if table == self.table && key.starts_with(self.prefix) {
            let record = SharedTableRecord::decode(value)?;
            if !record.has_expired(now) {
                found.push((slot, key.to_vec(), record.value));
            }
            return Ok(match found.len() < self.limit as usize {
                true => ScanStep::Next,
                false => ScanStep::Stop,
            });
        }
        let here = self.entries_start(slot);
        Ok(match stored_key < here.as_slice() {
            true => ScanStep::Seek(here),
            false => seek_slot(slot + 1),
        })
    }
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;

    use super::*;
    use crate::{
        ShardCommand, SharedTableCommand, SharedTableOp,
        testing::{CountingView, World},
    };

    #[test]
    fn all_slots_are_read_in_one_scan() {
        let put = SharedTableOp::Put { value: Vec::new(), expires: None };
        let mut world = World::new();
        for table in [1, 2, 3].map(SharedTableId) {
            let ops = (0..50u8).map(|key| (table, vec![key], put.clone()));
            let (op, ops) = (world.op(), ops.collect());
            world.apply(&ShardCommand::Table(SharedTableCommand { op, ops }));
        }

        let snapshot = world.store.snapshot();
        let view = CountingView::new(&snapshot);
        let scan = TableScan::new(SharedTableId(2), &[], u32::MAX);
        assert_eq!(scan.run(&view, world.now, None).unwrap().len(), 50);
        assert_eq!(view.scans.get(), 1);
    }
}
