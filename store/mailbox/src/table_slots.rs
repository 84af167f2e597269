//! Assignment of table slots to this shard.
//!
//! A slot without a record still has the meta group's initial assignment, so any client that
//! requests it from this shard has read in the slot map that this shard owns it. After a move, a
//! record states whether the slot is on this shard. The record is permanent, so that a client with
//! a stale slot map is refused and refreshes it.

use std::{collections::BTreeSet, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};

use crate::{
    SharedTableId,
    field_reader::Damage,
    key::{self, ExpiringEntry, parse_table_entry},
    limits::{SLOT_BYTES_MAX, SLOT_ENTRIES_MAX},
    record::{SharedTableRecord, SlotRecord, SlotRecordsGuard, SlotState},
    scan::{scan, scan_prefix},
    table_index,
    transaction::WriteView,
};

impl SlotRecord {
    /// True if this shard serves the slot.
    pub(crate) fn is_here(self) -> bool {
        self.state == SlotState::Here
    }
}

/// Returns the state of a slot after its last move, if it ever moved.
pub(crate) fn slot_record(view: &dyn ReadView, slot: u16) -> Result<Option<SlotRecord>, KvError> {
    match view.get(KeySpace::Index, &key::slot(slot))? {
        Some(bytes) => Ok(Some(SlotRecord::decode(&bytes)?)),
        None => Ok(None),
    }
}

/// True if this shard serves the slot.
pub(crate) fn is_here(view: &dyn ReadView, slot: u16) -> Result<bool, KvError> {
    Ok(slot_record(view, slot)?.is_none_or(SlotRecord::is_here))
}

/// True if any slot was ever moved to or from this shard.
pub(crate) fn any_moved(view: &dyn ReadView) -> Result<bool, KvError> {
    Ok(view.get(KeySpace::Index, &key::slot_records_guard())?.is_some())
}

/// Returns the slots that have moved away or are being moved.
pub(crate) fn slots_not_here(view: &dyn ReadView) -> Result<BTreeSet<u16>, KvError> {
    let mut found = BTreeSet::new();
    let prefix = [key::SLOT];
    scan_prefix(view, KeySpace::Index, &prefix, |key, value| {
        if !SlotRecord::decode(value)?.is_here() {
            found.insert(key::parse_slot(key)?);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Writes the records of several slots.
pub(crate) fn write_records(
    view: &mut dyn WriteView,
    slots: &[u16],
    record: SlotRecord,
) -> Result<(), KvError> {
    let guard_key = key::slot_records_guard();
    let mut guard = match view.get(KeySpace::Index, &guard_key)? {
        Some(bytes) => SlotRecordsGuard::decode(&bytes)?,
        None => SlotRecordsGuard::default(),
    };
    for slot in slots {
        let key = key::slot(*slot);
        let value = record.encode();
        match view.get(KeySpace::Index, &key)? {
            Some(old) => guard.sum.remove(KeySpace::Index, &key, &old),
            None => guard.count += 1,
        }
        guard.sum.add(KeySpace::Index, &key, &value);
        view.put(KeySpace::Index, key, value);
    }
    view.put(KeySpace::Index, guard_key, guard.encode());
    Ok(())
}

/// Remaining budget of entries and bytes for one command or response of a slot move.
pub(crate) struct SlotStepBudget {
    entries: usize,
    bytes: usize,
}

impl SlotStepBudget {
    pub(crate) fn new() -> SlotStepBudget {
        SlotStepBudget { entries: SLOT_ENTRIES_MAX, bytes: SLOT_BYTES_MAX }
    }

    /// Reserves room for an entry. The first one always fits, so that every step makes progress.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        let first = self.entries == SLOT_ENTRIES_MAX && self.bytes == SLOT_BYTES_MAX;
        if !first && (self.entries == 0 || bytes > self.bytes) {
            return false;
        }
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        true
    }
}

/// Reads the entries of a slot from `start` on. Returns whether `visit` has seen the last one.
pub(crate) fn entries(
    view: &dyn ReadView,
    slot: u16,
    start: &[u8],
    mut visit: impl FnMut(SharedTableId, &[u8], SharedTableRecord) -> ControlFlow<()>,
) -> Result<bool, KvError> {
    let prefix = key::slot_entries(slot);
    let mut complete = true;
    scan(
        view,
        KeySpace::Index,
        start.max(prefix.as_slice()),
        &prefix_end(&prefix),
        |key, value| {
            let (_, table, entry) =
                parse_table_entry(key).ok_or(Damage("a cluster-wide table key is truncated"))?;
            let next = visit(table, entry, SharedTableRecord::decode(value)?);
            complete = next.is_continue();
            Ok(next)
        },
    )?;
    Ok(complete)
}

/// Deletes entries of a slot with their expiry queue entries. Returns whether all are deleted.
pub(crate) fn remove_entries(
    view: &mut dyn WriteView,
    slot: u16,
    budget: &mut SlotStepBudget,
) -> Result<bool, KvError> {
    let mut found = Vec::new();
    let complete = entries(view.as_read_view(), slot, &[], |table, key, record| {
        if !budget.take(key.len() + record.value.len()) {
            return ControlFlow::Break(());
        }
        found.push((table, key.to_vec(), record.expires_ms));
        ControlFlow::Continue(())
    })?;
    for (table, key, expires_ms) in found {
        table_index::delete_entry(view, slot, table, &key);
        if let Some(at) = expires_ms {
            let expiring = ExpiringEntry::Entry(slot, table, key);
            view.delete(KeySpace::Index, key::expiry(at, &expiring));
        }
    }
    Ok(complete)
}
