//! Background tasks of the controller that move table slots and accounts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use mailrook_meta::{MOVES_PER_COMMAND_MAX, SETTING_MOVE_RATE, SETTING_MOVES_PAUSED};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_supervisor::catch_panic;
use mailrook_types::ShardId;
use tokio::{task::JoinSet, time::Instant};

use super::{
    ClusterController, leads_meta_group,
    move_limits::{MoveLeaders, has_room},
};
use crate::{
    account_mover::{AccountMoveThrottle, AccountMover, MOVED_ACCOUNT_RETENTION},
    cluster_state::ClusterState,
    slot_mover::{SLOTS_PER_MOVE, SlotMover},
};

/// Backoff for an account move that made no progress, which lets other moves go first.
const MOVE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Number of due moves that are searched for ones whose nodes have room: those of one rebalancing.
const CANDIDATES_MAX: usize = MOVES_PER_COMMAND_MAX;

/// The controller's slot and account mover tasks.
#[derive(Default)]
pub(super) struct Movers {
    /// The slot mover, while it runs.
    slot_movers: JoinSet<Option<BTreeSet<ShardId>>>,
    /// Result of the last slot mover: the shards over which the slots are balanced.
    balanced_shards: Option<BTreeSet<ShardId>>,
    /// Account movers; each returns its move's id and whether it made progress.
    account_movers: JoinSet<(u64, bool)>,
    moves_in_flight: BTreeMap<u64, MoveLeaders>,
    throttle: Arc<AccountMoveThrottle>,
    /// Moves that made no progress, with the time at which their backoff expires.
    postponed_moves: BTreeMap<u64, Instant>,
}

impl Movers {
    /// Stops all account movers, because another controller takes over the moves.
    pub(super) fn stop_account_movers(&mut self) {
        self.throttle.stop();
        self.throttle = Arc::default();
        // Detach instead of aborting: a mover that has fenced an account finishes on its own.
        std::mem::take(&mut self.account_movers).detach_all();
        self.moves_in_flight.clear();
        self.postponed_moves.clear();
    }

    /// Starts a task that moves table slots to shards with too few of them.
    pub(super) fn balance_slots(&mut self, context: &ClusterController, cluster: &ClusterState) {
        if let Some(ended) = self.slot_movers.try_join_next() {
            self.balanced_shards = ended.ok().flatten();
        }
        if !self.slot_movers.is_empty() {
            return;
        }
        let mover = SlotMover {
            directory: Arc::clone(&context.directory),
            shards: Arc::clone(&context.shards),
            slots_per_move: SLOTS_PER_MOVE,
        };
        let led = cluster.groups.iter().filter(|group| group.leader.is_some());
        let able: BTreeSet<ShardId> = led.map(|group| group.shard).collect();
        let (all, node) = (cluster.shards_with_accounts.clone(), Weak::clone(&context.node));
        let goes_on = move || node.upgrade().is_some_and(|node| leads_meta_group(&node));
        let was_balanced = self.balanced_shards.as_ref() == Some(&all);
        self.slot_movers.spawn(async move {
            let run = mover.run(&all, &able, was_balanced, goes_on);
            let is_balanced = catch_panic("slot-mover", run).await?;
            is_balanced.then_some(all)
        });
    }

    /// Starts movers for the account moves that are due, a few per node.
    pub(super) async fn continue_account_moves(
        &mut self,
        context: &ClusterController,
        cluster: &ClusterState,
    ) -> Result<(), StoreError> {
        while let Some(ended) = self.account_movers.try_join_next() {
            match ended {
                Ok((id, got_on)) => {
                    self.moves_in_flight.remove(&id);
                    if !got_on {
                        self.postponed_moves.insert(id, Instant::now() + MOVE_RETRY_DELAY);
                    }
                }
                Err(error) => tracing::error!(%error, "an account mover stopped unexpectedly"),
            }
        }
        if self.account_movers.is_empty() {
            self.moves_in_flight.clear();
        }
        self.postponed_moves.retain(|_, until| *until > Instant::now());
        self.update_throttle(context).await?;
        let mover = Arc::new(AccountMover {
            directory: Arc::clone(&context.directory),
            shards: Arc::clone(&context.shards),
            retention: MOVED_ACCOUNT_RETENTION,
            throttle: Arc::clone(&self.throttle),
        });
        let in_flight: BTreeSet<u64> = self.moves_in_flight.keys().copied().collect();
        let resting: BTreeSet<u64> = self.postponed_moves.keys().copied().collect();
        let due = mover.due_moves(&in_flight, &resting, CANDIDATES_MAX).await?;
        let led = cluster.groups.iter();
        let led: BTreeMap<_, _> = led.map(|group| (group.shard, group.leader)).collect();
        for account_move in due {
            let leaders = [account_move.from, account_move.to].map(|shard| *led.get(&shard)?);
            if !account_move.may_block_account() && !has_room(&self.moves_in_flight, leaders) {
                continue;
            }
            self.moves_in_flight.insert(account_move.id, leaders);
            let mover = Arc::clone(&mover);
            let metrics = Arc::clone(&context.move_metrics);
            self.account_movers.spawn(async move {
                let _under_way = metrics.track_move();
                let Some(now) = catch_panic("account-mover", mover.advance(&account_move)).await else {
                    return (account_move.id, false);
                };
                match &now {
                    Ok(now) => metrics.record_outcome(&account_move, now),
                    Err(error) => {
                        tracing::warn!(id = account_move.id, %error, "cannot continue an account move; will retry later");
                    }
                }
                (
                    account_move.id,
                    now.is_ok_and(|now| now.state != account_move.state || now.copy_progress.is_open_at_target),
                )
            });
        }
        Ok(())
    }

    /// Applies the operator's pause and rate limit settings for account moves.
    async fn update_throttle(&self, context: &ClusterController) -> Result<(), StoreError> {
        let rate = numeric_setting(&*context.settings, SETTING_MOVE_RATE).await?;
        self.throttle.set_rate(rate);
        let paused = numeric_setting(&*context.settings, SETTING_MOVES_PAUSED).await?;
        self.throttle.set_paused(paused.is_some());
        Ok(())
    }
}

/// Reads a numeric setting.
async fn numeric_setting(
    directory: &dyn AccountDirectory,
    name: &str,
) -> Result<Option<u64>, StoreError> {
    let text = directory.text_setting(name).await?;
    Ok(text.and_then(|text| text.parse().ok()))
}
