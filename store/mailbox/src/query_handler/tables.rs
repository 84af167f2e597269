//! Queries about the cluster-wide tables.

use std::{collections::BTreeSet, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};

use crate::{
    ShardAnswer, SharedTableId,
    field_reader::Damage,
    key::{self, parse_table_entry, slot_of_table_key},
    limits::TABLE_SLOTS,
    record::SharedTableRecord,
    scan::scan,
    table_slots,
};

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

/// Slot, key and value of an entry.
type TableEntry = (u16, Vec<u8>, Vec<u8>);

/// Scan of a table over several slots. It jumps from one slot with entries to the next.
pub(super) struct TableScan<'a> {
    table: SharedTableId,
    prefix: &'a [u8],
    /// Slots to scan; `None` for all.
    slots: Option<BTreeSet<u16>>,
    limit: u32,
}

impl<'a> TableScan<'a> {
    pub(super) fn new(table: SharedTableId, prefix: &'a [u8], limit: u32) -> TableScan<'a> {
        TableScan {
            table,
            prefix,
            slots: None,
            limit,
        }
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
        let mut found = Vec::new();
        let mut next = match after {
            None => self.next_slot_start(0),
            Some((slot, key)) if self.includes_slot(*slot) => {
                let mut after = key::table_entry(*slot, self.table, key);
                after.push(0);
                Some(after.max(self.entries_start(*slot)))
            }
            Some((slot, _)) => self.next_slot_start(*slot),
        };
        while let Some(start) = next
            && found.len() < self.limit as usize
        {
            next = self.scan_slot(view, now, &start, &mut found)?;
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

    /// Scans from `start` on while the keys match. Returns where to continue.
    fn scan_slot(
        &self,
        view: &dyn ReadView,
        now: i64,
        start: &[u8],
        found: &mut Vec<TableEntry>,
    ) -> Result<Option<Vec<u8>>, KvError> {
        let mut next = None;
        let end = prefix_end(&[key::TABLE]);
        scan(view, KeySpace::Index, start, &end, |stored_key, value| {
            let (slot, table, key) = parse_table_entry(stored_key)
                .ok_or(Damage("a cluster-wide table key is truncated"))?;
            if !self.includes_slot(slot) {
                next = self.next_slot_start(slot);
                return Ok(ControlFlow::Break(()));
            }
            if table == self.table && key.starts_with(self.prefix) {
                let record = SharedTableRecord::decode(value)?;
                if !record.has_expired(now) {
                    found.push((slot, key.to_vec(), record.value));
                }
                let enough = found.len() >= self.limit as usize;
                return Ok(if enough {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                });
            }
            let here = self.entries_start(slot);
            next = if stored_key < here.as_slice() {
                Some(here)
            } else {
                self.next_slot_start(slot + 1)
            };
            Ok(ControlFlow::Break(()))
        })?;
        Ok(next)
    }
}
