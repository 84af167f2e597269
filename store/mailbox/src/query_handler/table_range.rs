//! Descending scan of a key range of a cluster-wide table.

use std::{collections::BTreeSet, ops::Range};

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, ScanStep};

use crate::{
    ShardAnswer, SharedTableId, TablePageBuilder,
    field_reader::Damage,
    key::{self, parse_table_entry},
    record::SharedTableRecord,
    scan::{continue_if, skip_scan},
    table_index, table_slots,
};

/// Returns the last entries of `keys` in those of `slots` that are on this shard. Without the table
/// index, this costs about one seek per slot: the scan of a slot stops at the first key that sorts
/// too low for the page.
pub(super) fn last_entries(
    view: &dyn ReadView,
    now: i64,
    table: SharedTableId,
    keys: &Range<Vec<u8>>,
    slots: &[u16],
    limit: u32,
) -> Result<ShardAnswer, KvError> {
    let away = table_slots::slots_not_here(view)?;
    let (elsewhere, here): (BTreeSet<u16>, BTreeSet<u16>) =
        slots.iter().partition(|slot| away.contains(slot));
    let end_in = |slot: &u16| key::table_entry(*slot, table, &keys.end);
    let mut page = TablePageBuilder::new(limit);
    if table_index::covers(view, table)? {
        let [start, end] = [&keys.start, &keys.end].map(|key| key::table_index(table, key));
        let (range, direction) = ((&start[..], &end[..]), ScanDirection::Backward);
        table_index::scan(view, now, table, range, direction, |slot, key, value| {
            if here.contains(&slot) {
                page.add(key.to_vec(), value);
            }
            continue_if(page.accepts(key))
        })?;
    } else if let Some(end) = here.last().map(end_in) {
        let (range, direction) = ((&[key::TABLE][..], &end[..]), ScanDirection::Backward);
        skip_scan(view, KeySpace::Index, range, direction, |stored, value| {
            let (slot, found_table, key) =
                parse_table_entry(stored).ok_or(Damage("a cluster-wide table key is truncated"))?;
            let (is_here, position) = (here.contains(&slot), (found_table.0, key));
            if is_here && position >= (table.0, &keys.end[..]) {
                Ok(ScanStep::Seek(end_in(&slot)))
            } else if is_here && position >= (table.0, &keys.start[..]) && page.accepts(key) {
                let record = SharedTableRecord::decode(value)?;
                if !record.has_expired(now) {
                    page.add(key.to_vec(), record.value);
                }
                Ok(ScanStep::Next)
            } else {
                let next = here.range(..slot).next_back().map(end_in);
                Ok(next.map_or(ScanStep::Stop, ScanStep::Seek))
            }
        })?;
    }
    Ok(ShardAnswer::TableRange { page: page.finish(), elsewhere: elsewhere.into_iter().collect() })
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;

    use super::*;
    use crate::{
        ShardCommand, SharedTableCommand, SharedTableOp, slot_of_table_key,
        testing::{CountingView, World},
    };

    #[test]
    fn reads_do_not_grow_with_the_range() {
        let (table, slots) = (SharedTableId(1), [3, 7, 4_095]);
        let keys = (0u32..).map(|number| number.to_be_bytes().to_vec());
        let keys = keys.filter(|key| slots.contains(&slot_of_table_key(table, key)));
        let keys: Vec<Vec<u8>> = keys.take(150).collect();
        let put = SharedTableOp::Put { value: Vec::new(), expires: None };
        let mut world = World::new();
        let ops = keys.iter().map(|key| (table, key.clone(), put.clone()));
        let (op, ops) = (world.op(), ops.collect());
        world.apply(&ShardCommand::Table(SharedTableCommand { op, ops }));

        let snapshot = world.store.snapshot();
        let view = CountingView::new(&snapshot);
        let range = Vec::new()..keys[100].clone();
        let answer = last_entries(&view, world.now, table, &range, &slots, 2).unwrap();
        let ShardAnswer::TableRange { page, .. } = answer else {
            panic!("not a page: {answer:?}");
        };
        let listed: Vec<_> = page.entries.iter().map(|(key, _)| key).collect();
        assert_eq!(listed, [&keys[99], &keys[98]]);
        assert_eq!(page.next_key.as_ref(), Some(&keys[97]));
        assert!(view.records.get() <= 20, "{}", view.records.get());
        // One for the slot records, and one for the entries.
        assert_eq!(view.scans.get(), 2);
    }
}
