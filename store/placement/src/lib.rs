//! Planner of replica and leader placement.
//!
//! The controller on the meta group's leader gathers a [`PlacementInput`], asks [`plan`] for the next few
//! [`PlacementAction`]s, carries them out, and asks again. The planner keeps no state between plans, because
//! the input shows the changes under way. A new controller therefore continues where the old one stopped, and
//! a failed action is planned again.
//!
//! Goals of a plan, in this order:
//!
//! 1. No action costs a group its quorum. Groups without a leader, in a joint change or without a reachable
//!    quorum are left alone. Each group changes in one way at a time.
//! 2. Each group has as many replicas as the settings say, on available nodes. A replica is filled as a
//!    learner before it votes. The number of voters is the largest odd number of replicas, as an even number
//!    survives no more failures. A replicated group stays replicated: three voters stay three, even if one of
//!    them is lost, until another takes its place.
//! 3. The replicas of a group are in as many zones as possible, and nodes have about the same number of
//!    replicas.
//! 4. Leaders are in the preferred zone, if there is one, and on no witness.
//! 5. Nodes lead about the same number of groups.
//!
//! [`plan_slot_move`] distributes the slots of the cluster-wide tables over the shards, and
//! [`plan_account_moves`] distributes accounts when an administrator asks for it, and [`AutoBalancer`] when
//! nobody does.
//!
//! Each plan improves one of these goals and worsens none before it. Plans end when nothing can be improved
//! (`tests/simulation`).
//!
//! *Architecture Invariant:* this crate knows no Raft library, no sockets, no clock and no randomness. Times
//! are given as durations, and the same input gives the same plan.

mod account_balance;
mod action;
mod auto_balance;
mod cluster_index;
mod leader_balance;
mod leader_preference;
mod loss_forecast;
mod placement_input;
mod plan;
mod replica_balance;
mod slot_balance;
mod status;
mod step;
mod target;

pub use account_balance::{
    AccountUsage, PlannedAccountMove, ShardBalanceMetric, max_load_ratio, plan_account_moves,
};
pub use action::{PlacementAction, PlannedAction};
pub use auto_balance::AutoBalancer;
pub use leader_balance::LEADER_SETTLE_MS;
pub use leader_preference::{LeaderPreference, fail_back_delay_ms};
pub use loss_forecast::{
    LossImpact, groups_unwritable_without, node_loss_impacts, zone_loss_impacts,
};
pub use placement_input::{
    NodePlacementState, PlacementGroup, PlacementInput, PlacementLearner, PlacementNode,
};
pub use plan::{
    ACTIONS_MAX, LEADER_TRANSFERS_MAX, LEARNERS_SYNCING_MAX, LEARNERS_SYNCING_PER_NODE_MAX, plan,
};
pub use replica_balance::REPLICA_MOVES_MAX;
pub use slot_balance::{PlannedSlotMove, count_misplaced_slots, plan_slot_move};
pub use status::{StuckReplica, UnderReplicatedGroup, stuck_replicas, under_replicated_groups};
