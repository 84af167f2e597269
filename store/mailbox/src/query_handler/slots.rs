//! Queries for moving slots to another shard.

use std::ops::ControlFlow;

use mailrook_kv::{KvError, ReadView};
use mailrook_types::Timestamp;

use crate::{
    MovedTableEntry, ShardAnswer, SharedTableId, key,
    limits::SLOTS_PER_MOVE_MAX,
    record::SlotState,
    table_slots::{self, SlotStepBudget},
};

pub(super) fn entries(
    view: &dyn ReadView,
    now: i64,
    fenced_by: Option<u64>,
    slots: &[u16],
    after: Option<&(u16, SharedTableId, Vec<u8>)>,
) -> Result<ShardAnswer, KvError> {
    let slots = slots.get(..SLOTS_PER_MOVE_MAX).unwrap_or(slots);
    if let Some(move_id) = fenced_by {
        for slot in slots {
            let record = table_slots::slot_record(view, *slot)?;
            if record
                .is_none_or(|record| record.move_id != move_id || record.state != SlotState::Fenced)
            {
                return Ok(ShardAnswer::SlotNotHere);
            }
        }
    }
    let start = after.map_or_else(Vec::new, |(slot, table, key)| {
        let mut start = key::table_entry(*slot, *table, key);
        start.push(0);
        start
    });
    let (mut found, mut budget) = (Vec::new(), SlotStepBudget::new());
    let first = after.map_or(0, |(slot, ..)| *slot);
    for slot in slots.iter().filter(|slot| **slot >= first) {
        let complete = table_slots::entries(view, *slot, &start, |table, key, record| {
            if record.has_expired(now) {
                return ControlFlow::Continue(());
            }
            if !budget.take(key.len() + record.value.len()) {
                return ControlFlow::Break(());
            }
            found.push(MovedTableEntry {
                table,
                key: key.to_vec(),
                value: record.value,
                expires: record.expires_ms.map(Timestamp),
            });
            ControlFlow::Continue(())
        })?;
        if !complete {
            return Ok(ShardAnswer::SlotEntries { entries: found, complete: false });
        }
    }
    Ok(ShardAnswer::SlotEntries { entries: found, complete: true })
}
