//! Placement planner for replicas and leaders.
//!
//! The controller on the meta group's leader collects a [`PlacementInput`], calls [`plan()`] for the
//! next few [`PlacementAction`]s, executes them, and repeats. The planner is stateless, because the
//! input reflects the changes in progress. A new controller therefore resumes where the old one
//! stopped, and a failed action is simply planned again.
//!
//! The goals, in order of priority:
//!
//! 1. No action may cost a group its quorum. Groups that have no leader, are in a joint
//!    configuration, or have no reachable quorum are left alone. Each group undergoes one change at
//!    a time.
//! 2. Each group has the configured number of replicas, on available nodes. A new replica catches
//!    up as a learner before it votes. The number of voters is the largest odd number that the
//!    replicas allow, because an even number tolerates no more failures. A replicated group stays
//!    replicated: three voters remain three, even if one is lost, until it has been replaced.
//! 3. A group's replicas are spread over as many zones as possible, no disk is above 80 %, and
//!    nodes have about the same number of replicas.
//! 4. Leaders are on the primary or in the preferred zone, if there is one, and never on a witness.
//! 5. Nodes lead about the same number of groups.
//!
//! [`plan_slot_move`] distributes the slots of the cluster-wide tables over the shards.
//! [`plan_account_moves`] rebalances accounts at an administrator's request, and [`AutoBalancer`]
//! does so automatically.
//!
//! Each plan improves one of these goals without harming any of higher priority. Planning converges
//! when nothing can be improved (`tests/simulation`).
//!
//! *Architecture Invariant:* this crate uses no Raft library, sockets, clock or randomness. Times
//! are passed as durations, and the same input always yields the same plan.

mod account_balance;
mod action;
mod auto_balance;
mod cluster_index;
mod disk_space;
mod leader_backoff;
mod leader_balance;
mod leader_preference;
mod loss_forecast;
mod placement_input;
mod plan;
mod relief;
mod replacement;
mod replica_balance;
mod shortage;
mod slot_balance;
mod status;
mod step;
mod target;

pub use account_balance::{
    AccountUsage, PlannedAccountMove, ShardBalanceMetric, max_load_ratio, plan_account_moves,
};
pub use action::{PlacementAction, PlannedAction};
pub use auto_balance::AutoBalancer;
pub use disk_space::REBUILD_PERCENT;
pub use leader_balance::LEADER_SETTLE_MS;
pub use leader_preference::{LeaderPreference, fail_back_delay_ms};
pub use loss_forecast::{
    LossImpact, MaskedFaults, groups_unwritable_without, node_loss_impacts, zone_loss_impacts,
};
pub use placement_input::{
    NodeDisk, NodePlacementState, PlacementGroup, PlacementInput, PlacementLearner, PlacementNode,
};
pub use plan::{
    ACTIONS_MAX, LEADER_TRANSFERS_MAX, LEARNERS_SYNCING_PER_NODE_MAX,
    LEARNERS_SYNCING_PER_SENDER_MAX, plan,
};
pub use replacement::{ReplacementObstacle, replacement_obstacle};
pub use slot_balance::{PlannedSlotMove, count_misplaced_slots, plan_slot_move};
pub use status::{
    StuckReplica, UnderReplicatedGroup, missing_disk_space, stuck_replicas, under_replicated_groups,
};
