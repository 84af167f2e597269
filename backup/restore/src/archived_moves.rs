//! Progress of moves on shards that are not imported, read from their archived logs.
//!
//! A machine that restores a part of a cluster must stop the directory's replay at the same command
//! as all others. The directory logs a step only after the shard has confirmed it, so it is enough
//! to find that step in the shard's log, without applying it.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::ControlFlow,
};

use mailrook_mailbox::account_keys;
use mailrook_store_api::shard::{AccountMoveStep, ShardCommand, ShardQueryCall, SlotMoveStep};
use mailrook_types::{AccountId, ShardId};

use super::{
    error::RestoreError,
    log_replay::{decode, visit_until_gap},
    offline_commands::read_shard,
    shard_view::{BackupView, LoadedRecords},
    source::GroupSource,
};

/// Move steps in one shard's log, from its snapshot up to the first gap.
#[derive(Default)]
struct LoggedSteps {
    /// Account moves in which the shard has received all of the account, dropped it, or resumed
    /// serving it.
    account_moves: BTreeSet<u64>,
    /// Slot moves, with true if the shard has opened the slots.
    slot_moves: BTreeMap<u64, bool>,
}

/// Reader of move steps. It reads a shard's log once, and only if a move involves that shard.
pub(super) struct ArchivedMoves<'a> {
    source: &'a dyn GroupSource,
    logs: RefCell<BTreeMap<ShardId, LoggedSteps>>,
    has_damage: Cell<bool>,
    /// Log time of the snapshot that the last query found damaged.
    damaged_snapshot_ms: Cell<Option<i64>>,
}

impl<'a> ArchivedMoves<'a> {
    pub(super) fn new(source: &'a dyn GroupSource) -> ArchivedMoves<'a> {
        ArchivedMoves {
            source,
            logs: RefCell::default(),
            has_damage: Cell::new(false),
            damaged_snapshot_ms: Cell::new(None),
        }
    }

    /// True if damage may have hidden a step.
    pub(super) fn has_damage(&self) -> bool {
        self.has_damage.get()
    }

    /// True if the last query failed on a snapshot that is newer than the directory's command, and
    /// so includes the step. The source shard may have dropped the mail by then.
    pub(super) fn take_hidden_step(&self, command_ms: i64) -> bool {
        self.damaged_snapshot_ms.take() >= Some(command_ms)
    }

    /// True if the log has the step of an account move that the directory awaits from this shard.
    pub(super) fn has_account_step(&self, shard: ShardId, id: u64) -> Result<bool, RestoreError> {
        self.read_log(shard, |steps| steps.account_moves.contains(&id))
    }

    /// True if the shard has opened a move's slots; `None` if its log has no step of that move.
    pub(super) fn has_opened_slots(
        &self,
        shard: ShardId,
        id: u64,
    ) -> Result<Option<bool>, RestoreError> {
        self.read_log(shard, |steps| steps.slot_moves.get(&id).copied())
    }

    /// Queries a shard's snapshot, for the steps before its log. Returns `None` if it is damaged.
    pub(super) fn read_snapshot<T>(
        &self,
        shard: ShardId,
        call: ShardQueryCall<T>,
    ) -> Result<Option<T>, RestoreError> {
        // No account has this ID, so all records are read on demand.
        let records = LoadedRecords::load(self.source, shard, &account_keys(AccountId(0)));
        let answer = self.unless_damaged(records.and_then(|records| {
            let view = BackupView::new(self.source, records);
            let answer = read_shard(&view, 0, call).map_err(|error| view.explain(error))?;
            match view.take_damage() {
                Some(cause) => Err(RestoreError::Damaged(cause)),
                None => Ok(answer),
            }
        }))?;
        if answer.is_none() {
            let position = self.unless_damaged(self.source.position(shard))?;
            self.damaged_snapshot_ms.set(position.map(|at| at.time_ms));
        }
        Ok(answer)
    }

    fn read_log<T>(
        &self,
        shard: ShardId,
        read: impl FnOnce(&LoggedSteps) -> T,
    ) -> Result<T, RestoreError> {
        let mut logs = self.logs.borrow_mut();
        let steps = match logs.entry(shard) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let mut steps = LoggedSteps::default();
                self.unless_damaged(self.scan_log(shard, &mut steps))?;
                new.insert(steps)
            }
        };
        Ok(read(steps))
    }

    fn scan_log(&self, shard: ShardId, steps: &mut LoggedSteps) -> Result<(), RestoreError> {
        let start = self.source.position(shard)?;
        let gap = visit_until_gap(self.source, shard, start, &mut |entry| {
            match decode(&entry)? {
                Some(ShardCommand::MoveAccount(command)) if is_awaited(&command.step) => {
                    steps.account_moves.insert(command.token.move_id);
                }
                Some(ShardCommand::MoveSlots(command)) => {
                    let is_open = steps.slot_moves.entry(command.move_id).or_default();
                    *is_open |= command.step == SlotMoveStep::Open;
                }
                _ => {}
            }
            Ok(ControlFlow::Continue(()))
        })?;
        gap.map_or(Ok(()), |gap| Err(RestoreError::Damaged(gap.cause)))
    }

    fn unless_damaged<T>(&self, read: Result<T, RestoreError>) -> Result<Option<T>, RestoreError> {
        match read {
            Err(RestoreError::Damaged(_)) => {
                self.has_damage.set(true);
                Ok(None)
            }
            read => read.map(Some),
        }
    }
}

/// True for the target's steps that allow a cutover, and the source's that allow a move to end.
fn is_awaited(step: &AccountMoveStep) -> bool {
    matches!(
        step,
        AccountMoveStep::Complete { .. }
            | AccountMoveStep::Open
            | AccountMoveStep::Drop
            | AccountMoveStep::Return
    )
}
