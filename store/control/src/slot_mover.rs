//! Moves slots of the cluster-wide tables to shards that have too few of them.
//!
//! The steps are described by `ShardSlotMap` in `mailrook-meta`. A move's state is stored only in
//! the meta group, and every step is idempotent: a mover that finds a recorded move reruns all
//! steps from the start, at a cost of one command per completed step. Two concurrent movers are
//! harmless: the entries are fenced, so both copy the same data.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mailrook_mailbox::{
    CommandRefusal, MovedTableEntry, SharedTableId, SlotMoveCommand, SlotMoveReply, SlotMoveStep,
    shard_command, shard_query, slot_of_table_key,
};
use mailrook_meta::{
    MetaCommandCall, MetaRefusal, ShardSlotMap, SlotMove, TABLE_SLOTS, meta_command, meta_query,
};
use mailrook_placement::{count_misplaced_slots, plan_slot_move};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_store_client::{ShardCalls, ShardClient};
use mailrook_types::ShardId;
use tokio::time::Instant;

/// Number of table slots per move. Each slot has only a few entries, so the batch is fenced for
/// about as long as a single slot would be.
pub const SLOTS_PER_MOVE: usize = 16;

/// Pause between moves, which lets front ends that were waiting for a slot proceed.
const PAUSE: Duration = Duration::from_millis(20);

/// Maximum duration of one slot mover run, after which the cluster's state is collected again.
const RUN_MAX: Duration = Duration::from_secs(10);

/// Moves table slots, one move at a time.
pub struct SlotMover {
    /// The cluster's directory.
    pub directory: Arc<dyn AccountDirectory>,
    /// Access to the shards.
    pub shards: Arc<dyn ShardClient>,
    /// Maximum number of slots per move: [`SLOTS_PER_MOVE`].
    pub slots_per_move: usize,
}

/// Reason why a slot move was interrupted.
enum SlotMoveInterruption {
    /// Another mover has already advanced the move.
    TakenOver(CommandRefusal),
    Failed(StoreError),
}

impl From<StoreError> for SlotMoveInterruption {
    fn from(error: StoreError) -> SlotMoveInterruption {
        SlotMoveInterruption::Failed(error)
    }
}

impl SlotMover {
    /// Moves slots until [`RUN_MAX`] elapses, `goes_on` returns false, or the slots are balanced.
    /// Returns true if they are. `was_balanced` is the last result for the same `all`.
    pub(crate) async fn run(
        &self,
        all: &BTreeSet<ShardId>,
        able: &BTreeSet<ShardId>,
        was_balanced: bool,
        goes_on: impl Fn() -> bool,
    ) -> bool {
        // This skips the large slot map, but never a move that another controller has begun.
        if was_balanced && matches!(slot_move(&*self.directory).await, Ok(None)) {
            return true;
        }
        let end = Instant::now() + RUN_MAX;
        let mut moves = 0;
        while goes_on() && Instant::now() < end {
            match self.run_next_move(all, able).await {
                Ok(true) => {
                    moves += 1;
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(false) => break,
                Err(error) => {
                    tracing::warn!(%error, "cannot move slots of the cluster-wide tables; will retry");
                    break;
                }
            }
        }
        if moves > 0 {
            tracing::info!(moves, "moved slots of the cluster-wide tables");
        }
        matches!(describe_slot_moves(&*self.directory, all).await, Ok(None))
    }

    /// Completes the recorded move or, if there is none, starts and completes the next one. The
    /// goal is to spread the slots evenly over the shards in `all`, but only those in `able` can
    /// currently be a source or target. Returns false if there is nothing to move.
    ///
    /// # Errors
    /// Fails if a group is unreachable or refuses. The move stays recorded, and is resumed later.
    pub async fn run_next_move(
        &self,
        all: &BTreeSet<ShardId>,
        able: &BTreeSet<ShardId>,
    ) -> Result<bool, StoreError> {
        let under_way = match slot_move(&*self.directory).await? {
            Some(under_way) => under_way,
            None => match self.begin_next_move(all, able).await? {
                Some(begun) => begun,
                None => return Ok(false),
            },
        };
        match self.execute_move(&under_way).await {
            Ok(()) => Ok(true),
            Err(SlotMoveInterruption::Failed(error)) => Err(error),
            Err(SlotMoveInterruption::TakenOver(refusal)) => {
                let now = slot_move(&*self.directory).await?;
                if now.as_ref() != Some(&under_way) {
                    return Ok(true);
                }
                let id = under_way.id;
                Err(StoreError::Internal(format!("move {id}: {refusal}")))
            }
        }
    }

    /// Records the next move; `None` if the slots are balanced.
    async fn begin_next_move(
        &self,
        all: &BTreeSet<ShardId>,
        able: &BTreeSet<ShardId>,
    ) -> Result<Option<SlotMove>, StoreError> {
        let Some(map) = slot_map(&*self.directory).await? else {
            return Ok(None);
        };
        let Some(next) = plan_slot_move(&shards_by_slot(&map), all, able, self.slots_per_move)
        else {
            return Ok(None);
        };
        let slots = self.slots_fitting_one_answer(next.from, next.slots).await?;
        let begin = meta_command::begin_slot_move(map.epoch(), slots, next.from, next.to);
        match self.directory.write(begin).await? {
            Ok(begun) => Ok(Some(*begun)),
            // Another mover won the race.
            Err(MetaRefusal::EpochChanged { .. } | MetaRefusal::SlotsMoving(_)) => {
                slot_move(&*self.directory).await
            }
            Err(refusal) => Err(StoreError::Internal(refusal.to_string())),
        }
    }

    /// Returns as many of the first `slots` as have entries that fit in one response, because
    /// clients are blocked until all of them have been copied.
    async fn slots_fitting_one_answer(
        &self,
        from: ShardId,
        slots: Vec<u16>,
    ) -> Result<Vec<u16>, StoreError> {
        let query = shard_query::slot_entries(None, slots.clone(), None);
        let Ok((entries, complete)) = self.shards.read_shard(from, query).await? else {
            let text = format!("shard {from} does not have the slots to be moved");
            return Err(StoreError::Internal(text));
        };
        if complete {
            return Ok(slots);
        }
        let cut = entries.last().map_or(0, slot_of_entry);
        let whole = slots.iter().filter(|slot| **slot < cut).count();
        Ok(slots.into_iter().take(whole.max(1)).collect())
    }

    /// Moves each slot that a recovery has left offline on its shard to the one of `shards` that has its
    /// entries. Only if these are all shards does it go to any other, because a missing one may have them.
    pub(crate) async fn move_stranded_slots(
        &self,
        shards: &[ShardId],
        has_all: bool,
    ) -> Result<(), StoreError> {
        let none = BTreeSet::new();
        for _ in 0..=TABLE_SLOTS {
            let Some(map) = slot_map(&*self.directory).await? else { return Ok(()) };
            let mut stranded = Vec::new();
            for shard in shards {
                let own = map.slots().filter(|of| of.1 == *shard).map(|of| of.0).collect();
                stranded.extend(self.offline_slots(*shard, own).await?);
            }
            if stranded.is_empty() {
                return Ok(());
            }
            let mut next = None;
            while next.is_none()
                && let Some(slot) = stranded.pop()
            {
                let shard = map.shard_of(slot);
                for other in shards.iter().copied().filter(|other| *other != shard) {
                    if has_all && next.is_none() || self.has_entries(other, slot).await? {
                        next = Some((slot, shard, other));
                    }
                }
            }
            let Some((slot, shard, to)) = next else { break };
            // It is refused if a recorded move has taken the slot offline, which then goes first.
            let begin = meta_command::begin_slot_move(map.epoch(), vec![slot], shard, to);
            drop(self.directory.write(begin).await?);
            self.run_next_move(&none, &none).await?;
        }
        Err(StoreError::Unavailable("no shard takes the table slots that are offline".to_owned()))
    }

    async fn offline_slots(&self, shard: ShardId, slots: Vec<u16>) -> Result<Vec<u16>, StoreError> {
        let scan = shard_query::table_scan_slots(SharedTableId(0), Vec::new(), slots, None, 0);
        Ok(self.shards.read_shard(shard, scan).await?.1)
    }

    async fn has_entries(&self, shard: ShardId, slot: u16) -> Result<bool, StoreError> {
        let page = self.shards.read_shard(shard, shard_query::slot_entries(None, vec![slot], None));
        Ok(page.await?.is_ok_and(|(entries, _)| !entries.is_empty()))
    }

    async fn execute_move(&self, moved: &SlotMove) -> Result<(), SlotMoveInterruption> {
        let mut rest = moved.clone();
        for slot in self.offline_slots(moved.from, moved.slots.clone()).await? {
            let fenced = shard_query::slot_entries(Some(moved.id), vec![slot], None);
            if self.shards.read_shard(moved.from, fenced).await?.is_err() {
                self.open_without_source(moved, slot).await?;
                rest.slots.retain(|other| *other != slot);
            }
        }
        if rest.slots.is_empty() {
            self.meta_step(meta_command::finish_slot_move(moved.id)).await?;
        } else {
            // Even a finished move reruns all steps, because a recovered shard may have lost them.
            match self.hand_over(&rest).await {
                Err(SlotMoveInterruption::TakenOver(_)) if moved.finished => {}
                handed_over => handed_over?,
            }
            self.shard_step(moved.from, &rest, SlotMoveStep::Drop).await?;
        }
        Ok(self.meta_step(meta_command::forget_slot_move(moved.id)).await?)
    }

    /// Opens a slot that the source has dropped, or has offline because of another move. The target
    /// keeps the entries that it serves, and otherwise gets those that the source still has.
    async fn open_without_source(
        &self,
        moved: &SlotMove,
        slot: u16,
    ) -> Result<(), SlotMoveInterruption> {
        let (to, moved) = (moved.to, &SlotMove { slots: vec![slot], ..moved.clone() });
        if self.offline_slots(to, vec![slot]).await?.is_empty()
            && self.has_entries(to, slot).await?
        {
            return Ok(());
        }
        match self.shard_step(to, moved, SlotMoveStep::Begin).await {
            Err(SlotMoveInterruption::TakenOver(_)) => return Ok(()),
            begun => begun?,
        }
        self.copy(moved, None).await?;
        self.shard_step(to, moved, SlotMoveStep::Open).await
    }

    async fn hand_over(&self, moved: &SlotMove) -> Result<(), SlotMoveInterruption> {
        match self.shard_step(moved.to, moved, SlotMoveStep::Begin).await {
            Err(SlotMoveInterruption::TakenOver(_)) if !moved.finished => {
                self.drop_unrecorded_slots(moved).await?;
                self.shard_step(moved.to, moved, SlotMoveStep::Begin).await?;
            }
            begun => begun?,
        }
        let fenced = Instant::now();
        self.shard_step(moved.from, moved, SlotMoveStep::Fence).await?;
        self.copy(moved, Some(moved.id)).await?;
        self.shard_step(moved.to, moved, SlotMoveStep::Open).await?;
        let finish = meta_command::finish_slot_move(moved.id);
        self.meta_step(finish).await?;
        tracing::debug!(
            id = moved.id,
            from = %moved.from,
            to = %moved.to,
            slots = moved.slots.len(),
            fenced_ms = fenced.elapsed().as_millis(),
            "moved slots to another shard"
        );
        Ok(())
    }

    /// Takes slots from the target that it got in a move which a recovered directory has lost. The steps
    /// have the preceding ID, so a shard that has seen this move or a later one refuses them.
    async fn drop_unrecorded_slots(&self, moved: &SlotMove) -> Result<(), SlotMoveInterruption> {
        for slot in &moved.slots {
            let earlier = SlotMove { id: moved.id - 1, slots: vec![*slot], ..moved.clone() };
            for step in [SlotMoveStep::Fence, SlotMoveStep::Drop] {
                match self.shard_step(moved.to, &earlier, step).await {
                    Err(SlotMoveInterruption::TakenOver(_)) => break,
                    done => done?,
                }
            }
        }
        Ok(())
    }

    /// Copies all table entries in the move's offline slots to the target shard.
    async fn copy(
        &self,
        moved: &SlotMove,
        fenced_by: Option<u64>,
    ) -> Result<(), SlotMoveInterruption> {
        // Not a `Listing`: the shard marks the last page, and may refuse any page.
        let mut after = None;
        loop {
            let query = shard_query::slot_entries(fenced_by, moved.slots.clone(), after);
            let Ok((entries, complete)) = self.shards.read_shard(moved.from, query).await? else {
                // The source has dropped the entries, so the target had opened the slots. If a
                // recovery has undone that, it opens them with the entries that it has.
                return Ok(());
            };
            let last = entries.last();
            after = last.map(|last| (slot_of_entry(last), last.table, last.key.clone()));
            if !entries.is_empty() {
                self.install(moved, entries).await?;
            }
            if complete {
                return Ok(());
            }
            if after.is_none() {
                let text = "an incomplete slot transfer returned no entries";
                return Err(StoreError::Internal(text.to_owned()).into());
            }
        }
    }

    async fn install(
        &self,
        moved: &SlotMove,
        entries: Vec<MovedTableEntry>,
    ) -> Result<(), SlotMoveInterruption> {
        let slots: BTreeSet<u16> = entries.iter().map(slot_of_entry).collect();
        let command = SlotMoveCommand {
            move_id: moved.id,
            slots: slots.into_iter().collect(),
            step: SlotMoveStep::Install(entries),
        };
        self.shard_command(moved.to, command).await.map(drop)
    }

    /// Runs a step on a shard for all of the move's slots, one batch at a time.
    async fn shard_step(
        &self,
        shard: ShardId,
        moved: &SlotMove,
        step: SlotMoveStep,
    ) -> Result<(), SlotMoveInterruption> {
        let command = SlotMoveCommand { move_id: moved.id, slots: moved.slots.clone(), step };
        // The loop terminates because each batch deletes entries and none are being added.
        while self.shard_command(shard, command.clone()).await? == SlotMoveReply::More {}
        Ok(())
    }

    async fn shard_command(
        &self,
        shard: ShardId,
        command: SlotMoveCommand,
    ) -> Result<SlotMoveReply, SlotMoveInterruption> {
        let command = shard_command::move_slots(command);
        let reply = self.shards.write_shard(shard, command).await?;
        reply.map_err(SlotMoveInterruption::TakenOver)
    }

    async fn meta_step(&self, command: MetaCommandCall<()>) -> Result<(), StoreError> {
        let done = self.directory.write(command).await?;
        done.map_err(|refusal| StoreError::Internal(refusal.to_string()))
    }
}

fn slot_of_entry(entry: &MovedTableEntry) -> u16 {
    slot_of_table_key(entry.table, &entry.key)
}

fn shards_by_slot(map: &ShardSlotMap) -> BTreeMap<u16, ShardId> {
    map.slots().collect()
}

async fn slot_map(directory: &dyn AccountDirectory) -> Result<Option<ShardSlotMap>, StoreError> {
    let map = directory.read(meta_query::slot_map()).await?;
    Ok(map.map(|map| *map))
}

async fn slot_move(directory: &dyn AccountDirectory) -> Result<Option<SlotMove>, StoreError> {
    let under_way = directory.read(meta_query::slot_move()).await?;
    Ok(under_way.map(|under_way| *under_way))
}

/// Describes the remaining slot moves for the operator; `None` if the slots are balanced across
/// `all` shards.
///
/// # Errors
/// Fails if the meta group is unreachable.
pub async fn describe_slot_moves(
    directory: &dyn AccountDirectory,
    all: &BTreeSet<ShardId>,
) -> Result<Option<String>, StoreError> {
    let Some(map) = slot_map(directory).await? else {
        return Ok(None);
    };
    let under_way = slot_move(directory).await?;
    let left = count_misplaced_slots(&shards_by_slot(&map), all);
    Ok(match under_way {
        None if left == 0 => None,
        None => {
            Some(format!("{left} slots of the cluster-wide tables are being moved to other shards"))
        }
        Some(moved) => Some(format!(
            "{left} slots of the cluster-wide tables are being moved to other shards, currently {} from \
             shard {} to shard {}",
            moved.slots.len(),
            moved.from,
            moved.to
        )),
    })
}
