//! Steps of a slot move. All slots are checked before anything is written.

use mailrook_kv::KvError;

use super::table::install;
use crate::{
    CommandRefusal, MovedTableEntry, SlotMoveCommand, SlotMoveReply, SlotMoveStep,
    limits::{SLOT_BYTES_MAX, SLOT_ENTRIES_MAX, SLOTS_PER_MOVE_MAX, TABLE_SLOTS},
    record::{SlotRecord, SlotState},
    slot_of_table_key,
    table_slots::{self, SlotStepBudget},
    transaction::{HandlerResult, ShardTransaction},
};

/// Status of a move step for one table slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SlotStepStatus {
    /// The step has not been executed yet.
    ToDo,
    /// The step was executed before.
    Done,
    /// The step belongs to a slot move that has finished or did not start on this shard.
    Stale,
}

pub(crate) fn apply(
    tx: &mut ShardTransaction<'_>,
    command: &SlotMoveCommand,
) -> HandlerResult<SlotMoveReply> {
    let SlotMoveCommand { move_id, slots, step } = command;
    check_bounds(slots, step)?;
    let to_do = pending_slots(tx, *move_id, slots, step)?;
    let set = |state| SlotRecord { move_id: *move_id, state };
    match step {
        SlotMoveStep::Begin => {
            let mut budget = SlotStepBudget::new();
            for slot in &to_do {
                if !table_slots::remove_entries(tx.view, *slot, &mut budget)? {
                    return Ok(SlotMoveReply::More);
                }
            }
            put(tx, &to_do, set(SlotState::Incoming))?;
        }
        SlotMoveStep::Fence => put(tx, &to_do, set(SlotState::Fenced))?,
        SlotMoveStep::Install(entries) => {
            for entry in entries {
                // An open slot has all its entries already, and they may have changed since.
                if to_do.contains(&slot_of_table_key(entry.table, &entry.key)) {
                    install(tx.view, tx.now, entry)?;
                }
            }
        }
        SlotMoveStep::Open => put(tx, &to_do, set(SlotState::Here))?,
        SlotMoveStep::Drop => return Ok(drop_entries(tx, &to_do, set(SlotState::Gone))?),
    }
    Ok(SlotMoveReply::Done)
}

fn put(tx: &mut ShardTransaction<'_>, slots: &[u16], record: SlotRecord) -> Result<(), KvError> {
    if slots.is_empty() {
        return Ok(());
    }
    table_slots::write_records(tx.view, slots, record)
}

fn drop_entries(
    tx: &mut ShardTransaction<'_>,
    slots: &[u16],
    gone: SlotRecord,
) -> Result<SlotMoveReply, KvError> {
    let mut budget = SlotStepBudget::new();
    for slot in slots {
        if !table_slots::remove_entries(tx.view, *slot, &mut budget)? {
            return Ok(SlotMoveReply::More);
        }
        put(tx, &[*slot], gone)?;
    }
    Ok(SlotMoveReply::Done)
}

/// Returns the slots for which the step is still to be executed.
fn pending_slots(
    tx: &ShardTransaction<'_>,
    move_id: u64,
    slots: &[u16],
    step: &SlotMoveStep,
) -> HandlerResult<Vec<u16>> {
    let mut to_do = Vec::new();
    for slot in slots {
        match check_step(table_slots::slot_record(tx.view.as_read_view(), *slot)?, move_id, step) {
            SlotStepStatus::ToDo => to_do.push(*slot),
            SlotStepStatus::Done => {}
            SlotStepStatus::Stale => return Err(CommandRefusal::StaleSlotMove(*slot).into()),
        }
    }
    Ok(to_do)
}

/// Checks a step against the last move of the slot.
fn check_step(record: Option<SlotRecord>, move_id: u64, step: &SlotMoveStep) -> SlotStepStatus {
    use SlotState::{Fenced, Gone, Here, Incoming};
    let Some(record) = record else {
        return match step {
            SlotMoveStep::Begin | SlotMoveStep::Fence => SlotStepStatus::ToDo,
            SlotMoveStep::Install(_) | SlotMoveStep::Open | SlotMoveStep::Drop => {
                SlotStepStatus::Stale
            }
        };
    };
    let is_later = record.move_id < move_id;
    let is_same = record.move_id == move_id;
    match (step, record.state) {
        // A fenced slot may hold the only copy of its entries, so it must first be dropped on the
        // meta group's decision.
        (SlotMoveStep::Begin, Incoming | Gone) if is_later => SlotStepStatus::ToDo,
        (SlotMoveStep::Fence, Here) if is_later => SlotStepStatus::ToDo,
        (SlotMoveStep::Install(_) | SlotMoveStep::Open, Incoming) if is_same => {
            SlotStepStatus::ToDo
        }
        (SlotMoveStep::Drop, Fenced) if is_same => SlotStepStatus::ToDo,
        (SlotMoveStep::Begin, Incoming | Here)
        | (SlotMoveStep::Fence, Fenced | Gone)
        | (SlotMoveStep::Install(_) | SlotMoveStep::Open, Here)
        | (SlotMoveStep::Drop, Gone)
            if is_same =>
        {
            SlotStepStatus::Done
        }
        _ => SlotStepStatus::Stale,
    }
}

fn check_bounds(slots: &[u16], step: &SlotMoveStep) -> Result<(), CommandRefusal> {
    let limit = |text: String| Err(CommandRefusal::Limit(text));
    if slots.is_empty() || slots.len() > SLOTS_PER_MOVE_MAX {
        return limit(format!("1 to {SLOTS_PER_MOVE_MAX} slots in a move"));
    }
    let ascending = slots.windows(2).all(|pair| pair[0] < pair[1]);
    if !ascending || slots.last().is_some_and(|last| *last >= TABLE_SLOTS) {
        return limit(format!("slots below {TABLE_SLOTS}, ascending"));
    }
    let SlotMoveStep::Install(entries) = step else {
        return Ok(());
    };
    let bytes = |entry: &MovedTableEntry| entry.key.len() + entry.value.len();
    let is_large = entries.iter().map(bytes).sum::<usize>() > SLOT_BYTES_MAX;
    if entries.len() > SLOT_ENTRIES_MAX || (is_large && entries.len() > 1) {
        return limit(format!("{SLOT_ENTRIES_MAX} entries and {SLOT_BYTES_MAX} bytes in a step"));
    }
    let is_foreign = |entry: &&MovedTableEntry| {
        let slot = slot_of_table_key(entry.table, &entry.key);
        slots.binary_search(&slot).is_err()
    };
    match entries.iter().find(is_foreign) {
        Some(entry) => {
            Err(CommandRefusal::StaleSlotMove(slot_of_table_key(entry.table, &entry.key)))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::{OperationId, Timestamp};

    use super::*;
    use crate::{
        ShardAnswer, ShardCommand, ShardQuery, ShardReply, SharedTableCommand, SharedTableId,
        SharedTableOp, SharedTableReply, testing::World,
    };

    const TABLE: SharedTableId = SharedTableId(1);

    fn slot_of(key: &[u8]) -> u16 {
        slot_of_table_key(TABLE, key)
    }

    /// Command that increments a counter and can be repeated.
    fn add(world: &mut World, key: &[u8], delta: i64) -> ShardCommand {
        let add = SharedTableOp::Add { delta, expires: None };
        let ops = vec![(TABLE, key.to_vec(), add)];
        ShardCommand::Table(SharedTableCommand { op: world.op(), ops })
    }

    fn counted(value: i64) -> ShardReply {
        ShardReply::Table(Ok(vec![SharedTableReply::Done(Some(value))]))
    }

    fn not_here(key: &[u8]) -> ShardReply {
        ShardReply::Table(Err(CommandRefusal::SlotNotHere(slot_of(key))))
    }

    fn get(world: &World, key: &[u8]) -> ShardAnswer {
        world.ask(&ShardQuery::TableGet { table: TABLE, key: key.to_vec() })
    }

    fn entry(key: &[u8], value: i64) -> MovedTableEntry {
        MovedTableEntry {
            table: TABLE,
            key: key.to_vec(),
            value: value.to_le_bytes().to_vec(),
            expires: None,
        }
    }

    fn fenced(world: &World, move_id: u64, slots: &[u16]) -> Option<Vec<MovedTableEntry>> {
        let query = ShardQuery::SlotEntries {
            fenced_by: Some(move_id),
            slots: slots.to_vec(),
            after: None,
        };
        match world.ask(&query) {
            ShardAnswer::SlotEntries { entries, complete } => {
                assert!(complete);
                Some(entries)
            }
            ShardAnswer::SlotNotHere => None,
            other => panic!("not entries: {other:?}"),
        }
    }

    /// Executes a whole move from one shard to the other.
    fn carry_out(move_id: u64, slots: &[u16], from: &mut World, to: &mut World) {
        let done = Ok(SlotMoveReply::Done);
        assert_eq!(to.slots(move_id, slots, SlotMoveStep::Begin), done);
        assert_eq!(from.slots(move_id, slots, SlotMoveStep::Fence), done);
        let entries = fenced(from, move_id, slots).unwrap();
        assert_eq!(to.slots(move_id, slots, SlotMoveStep::Install(entries)), done);
        assert_eq!(to.slots(move_id, slots, SlotMoveStep::Open), done);
        assert_eq!(from.slots(move_id, slots, SlotMoveStep::Drop), done);
    }

    #[test]
    fn a_fenced_slot_is_neither_read_nor_changed() {
        let mut world = World::new();
        let (a, b) = (b"a", b"b");
        let earlier = add(&mut world, a, 2);
        assert_eq!(world.apply(&earlier), counted(2));
        let slots = [slot_of(a)];
        for _ in 0..2 {
            let fenced = world.slots(1, &slots, SlotMoveStep::Fence);
            assert_eq!(fenced, Ok(SlotMoveReply::Done));
        }
        let refused = add(&mut world, a, 5);
        assert_eq!(world.apply(&refused), not_here(a));
        assert_eq!(get(&world, a), ShardAnswer::SlotNotHere);
        // A repeated command gets its cached reply; other slots are not affected.
        assert_eq!(get(&world, b), ShardAnswer::TableValue(None), "another slot is here");
        let other = add(&mut world, b, 1);
        assert_eq!(world.apply(&other), counted(1));
        // A command that touches both changes nothing.
        let ShardCommand::Table(mut both) = add(&mut world, b, 1) else {
            panic!("a table's command");
        };
        both.ops.push((TABLE, a.to_vec(), SharedTableOp::Delete));
        assert_eq!(world.apply(&ShardCommand::Table(both)), not_here(a));
        let one = ShardAnswer::TableValue(Some(1i64.to_le_bytes().to_vec()));
        assert_eq!(get(&world, b), one);
        assert_eq!(fenced(&world, 1, &slots), Some(vec![entry(a, 2)]));
        assert_eq!(fenced(&world, 2, &slots), None, "not by that move");
        let both = [slot_of(a).min(slot_of(b)), slot_of(a).max(slot_of(b))];
        assert_eq!(fenced(&world, 1, &both), None, "not all of them");
    }

    #[test]
    fn what_was_done_before_the_fence_is_answered_once() {
        let mut world = World::new();
        let op = |world: &mut World| OperationId { lowest_unanswered: 1, ..world.op() };
        let mut command = |delta| {
            let ShardCommand::Table(mut command) = add(&mut world, b"a", delta) else {
                panic!("a table's command");
            };
            command.op = op(&mut world);
            let command = ShardCommand::Table(command);
            let reply = world.apply(&command);
            (command, reply)
        };
        let (first, said) = command(2);
        assert_eq!(said, counted(2));
        let slots = [slot_of(b"a")];
        world.slots(1, &slots, SlotMoveStep::Fence).unwrap();
        assert_eq!(world.apply(&first), counted(2));
        let (refused, mut to) = (add(&mut world, b"a", 3), World::new());
        let ShardCommand::Table(mut refused) = refused else {
            panic!("a table's command");
        };
        refused.op.lowest_unanswered = 1;
        let refused = ShardCommand::Table(refused);
        assert_eq!(world.apply(&refused), not_here(b"a"));
        // After a move there and back, neither command is executed again although the slot is here.
        carry_out(1, &slots, &mut world, &mut to);
        carry_out(2, &slots, &mut to, &mut world);
        assert_eq!(world.apply(&first), counted(2));
        assert_eq!(world.apply(&refused), not_here(b"a"));
        let next = add(&mut world, b"a", 1);
        assert_eq!(world.apply(&next), counted(3));
    }

    #[test]
    fn a_late_step_of_an_older_move_does_nothing() {
        let (mut a, mut b) = (World::new(), World::new());
        let slots = [slot_of(b"k")];
        let first = add(&mut a, b"k", 1);
        assert_eq!(a.apply(&first), counted(1));
        carry_out(1, &slots, &mut a, &mut b);
        let there = add(&mut b, b"k", 1);
        assert_eq!(b.apply(&there), counted(2));
        // Repeated steps of the move change nothing on either shard.
        let late = SlotMoveStep::Install(vec![entry(b"k", 1)]);
        for step in [SlotMoveStep::Begin, late.clone(), SlotMoveStep::Open] {
            assert_eq!(b.slots(1, &slots, step), Ok(SlotMoveReply::Done));
        }
        assert_eq!(a.slots(1, &slots, SlotMoveStep::Fence), Ok(SlotMoveReply::Done));
        assert_eq!(a.slots(1, &slots, SlotMoveStep::Drop), Ok(SlotMoveReply::Done));
        let two = ShardAnswer::TableValue(Some(2i64.to_le_bytes().to_vec()));
        assert_eq!(get(&b, b"k"), two);
        // Once the slot is back, steps of the first move are refused, also while the second is
        // running.
        let stale = Err(CommandRefusal::StaleSlotMove(slots[0]));
        assert_eq!(a.slots(2, &slots, SlotMoveStep::Begin), Ok(SlotMoveReply::Done));
        assert_eq!(a.slots(1, &slots, SlotMoveStep::Drop), stale);
        assert_eq!(a.slots(1, &slots, SlotMoveStep::Fence), stale);
        carry_out(2, &slots, &mut b, &mut a);
        for step in [SlotMoveStep::Fence, SlotMoveStep::Drop, late.clone()] {
            assert_eq!(a.slots(1, &slots, step), stale);
        }
        for step in [SlotMoveStep::Begin, late, SlotMoveStep::Open] {
            assert_eq!(b.slots(1, &slots, step), stale);
        }
        assert_eq!(get(&a, b"k"), two);
        let back = add(&mut a, b"k", 1);
        assert_eq!(a.apply(&back), counted(3));
        assert_eq!(get(&b, b"k"), ShardAnswer::SlotNotHere);
    }

    #[test]
    fn steps_out_of_order_are_refused() {
        let mut world = World::new();
        let slots = [7];
        let stale = Err(CommandRefusal::StaleSlotMove(7));
        let install = || SlotMoveStep::Install(Vec::new());
        for step in [install(), SlotMoveStep::Open, SlotMoveStep::Drop] {
            assert_eq!(world.slots(1, &slots, step), stale, "nothing was begun");
        }
        world.slots(1, &slots, SlotMoveStep::Fence).unwrap();
        for step in [SlotMoveStep::Begin, install(), SlotMoveStep::Open] {
            assert_eq!(world.slots(1, &slots, step), stale, "it is leaving");
        }
        // A fenced slot may be the only copy.
        assert_eq!(world.slots(2, &slots, SlotMoveStep::Begin), stale);
        assert_eq!(world.slots(2, &slots, SlotMoveStep::Drop), stale);
        world.slots(1, &slots, SlotMoveStep::Drop).unwrap();
        world.slots(2, &slots, SlotMoveStep::Begin).unwrap();
        assert_eq!(world.slots(3, &slots, SlotMoveStep::Fence), stale, "incoming");
        // An abandoned move does not block later ones.
        assert_eq!(world.slots(4, &slots, SlotMoveStep::Begin), Ok(SlotMoveReply::Done));
        assert_eq!(world.slots(2, &slots, install()), stale);
        assert_eq!(world.slots(2, &slots, SlotMoveStep::Open), stale);
    }

    #[test]
    fn one_slot_that_is_refused_stops_all() {
        let mut world = World::new();
        world.slots(1, &[5], SlotMoveStep::Begin).unwrap();
        let pairs = world.pairs();
        let refused = world.slots(2, &[4, 5, 6], SlotMoveStep::Fence);
        assert_eq!(refused, Err(CommandRefusal::StaleSlotMove(5)));
        assert_eq!(world.pairs(), pairs);
        let foreign = SlotMoveStep::Install(vec![entry(b"k", 1)]);
        let refused = world.slots(1, &[5], foreign);
        assert_eq!(refused, Err(CommandRefusal::StaleSlotMove(slot_of(b"k"))));
    }

    #[test]
    fn what_is_too_much_for_one_step_is_refused() {
        let mut world = World::new();
        let many: Vec<u16> = (0..=SLOTS_PER_MOVE_MAX as u16).collect();
        for slots in [&[][..], &many, &[2, 1], &[1, 1], &[TABLE_SLOTS]] {
            let refused = world.slots(1, slots, SlotMoveStep::Fence);
            assert!(matches!(refused, Err(CommandRefusal::Limit(_))), "{slots:?}");
        }
        let slots = [slot_of(b"k")];
        world.slots(1, &slots, SlotMoveStep::Begin).unwrap();
        let large = |bytes| MovedTableEntry { value: vec![0; bytes], ..entry(b"k", 0) };
        let step = |entries| SlotMoveStep::Install(entries);
        for entries in [vec![large(1); SLOT_ENTRIES_MAX + 1], vec![large(SLOT_BYTES_MAX); 2]] {
            let refused = world.slots(1, &slots, step(entries));
            assert!(matches!(refused, Err(CommandRefusal::Limit(_))));
        }
        let one = step(vec![large(SLOT_BYTES_MAX + 1)]);
        assert_eq!(world.slots(1, &slots, one), Ok(SlotMoveReply::Done));
    }

    #[test]
    fn large_slots_are_read_and_dropped_in_pieces() {
        let (mut from, mut to) = (World::new(), World::new());
        // All entries are in one slot: of many keys, those that are hashed to it.
        let slot = slot_of(b"0");
        let keys = (0u32..).map(|n| n.to_string().into_bytes());
        let keys: Vec<Vec<u8>> = keys.filter(|key| slot_of(key) == slot).take(9).collect();
        let expires = Some(Timestamp(from.now + 1_000_000));
        for key in &keys {
            let value = vec![1; 60_000];
            let put = SharedTableOp::Put { value, expires };
            let command =
                SharedTableCommand { op: from.op(), ops: vec![(TABLE, key.clone(), put)] };
            from.apply(&ShardCommand::Table(command));
        }
        to.slots(1, &[slot], SlotMoveStep::Begin).unwrap();
        from.slots(1, &[slot], SlotMoveStep::Fence).unwrap();
        let (mut after, mut moved, mut pages) = (None, Vec::new(), 0);
        loop {
            let query = ShardQuery::SlotEntries {
                fenced_by: Some(1),
                slots: vec![slot],
                after: after.take(),
            };
            let ShardAnswer::SlotEntries { entries, complete } = from.ask(&query) else {
                panic!("it is fenced");
            };
            pages += 1;
            let last = entries.last().unwrap();
            after = Some((slot, last.table, last.key.clone()));
            moved.extend(entries.iter().map(|entry| entry.key.clone()));
            to.slots(1, &[slot], SlotMoveStep::Install(entries)).unwrap();
            if complete {
                break;
            }
        }
        assert_eq!(pages, 3);
        let mut sorted = keys.clone();
        sorted.sort();
        assert_eq!(moved, sorted);
        to.slots(1, &[slot], SlotMoveStep::Open).unwrap();
        let drop = |from: &mut World| from.slots(1, &[slot], SlotMoveStep::Drop);
        assert_eq!(drop(&mut from), Ok(SlotMoveReply::More));
        assert_eq!(drop(&mut from), Ok(SlotMoveReply::More));
        assert_eq!(drop(&mut from), Ok(SlotMoveReply::Done));
        assert_eq!(drop(&mut from), Ok(SlotMoveReply::Done));
        for key in &keys {
            assert_eq!(get(&to, key), ShardAnswer::TableValue(Some(vec![1; 60_000])));
        }
        // They expire on the new shard.
        to.now += 2_000_000;
        for _ in 0..3 {
            to.apply(&ShardCommand::Tick);
        }
        assert_eq!(to.pairs(), World::new().pairs() + 2, "the slot's record");
    }

    #[test]
    fn scans_say_which_slots_are_elsewhere() {
        let mut world = World::new();
        for key in [b"a", b"b", b"c"] {
            let command = add(&mut world, key, 1);
            world.apply(&command);
        }
        let scan = |slots: &[u16], limit| ShardQuery::TableScanSlots {
            table: TABLE,
            prefix: Vec::new(),
            slots: slots.to_vec(),
            after: None,
            limit,
        };
        let whole = |world: &World| {
            let query =
                ShardQuery::TableScan { table: TABLE, prefix: Vec::new(), after: None, limit: 10 };
            world.ask(&query)
        };
        assert!(matches!(whole(&world), ShardAnswer::TableEntries(all) if all.len() == 3));
        let (a, b, c) = (slot_of(b"a"), slot_of(b"b"), slot_of(b"c"));
        world.slots(1, &[b], SlotMoveStep::Fence).unwrap();
        assert_eq!(whole(&world), ShardAnswer::SlotNotHere);
        let mut slots = [a, b, c];
        slots.sort_unstable();
        let ShardAnswer::SlotsScanned { entries, elsewhere } = world.ask(&scan(&slots, 10)) else {
            panic!("not a scan");
        };
        assert_eq!(elsewhere, [b]);
        let mut keys: Vec<_> = entries.into_iter().map(|(_, key, _)| key).collect();
        keys.sort();
        assert_eq!(keys, [b"a", b"c"]);
        let ShardAnswer::SlotsScanned { entries, .. } = world.ask(&scan(&[c], 10)) else {
            panic!("not a scan");
        };
        assert_eq!(entries.len(), 1, "others are not asked for");
        let ShardAnswer::SlotsScanned { entries, .. } = world.ask(&scan(&slots, 1)) else {
            panic!("not a scan");
        };
        assert_eq!(entries.len(), 1);
    }
}
