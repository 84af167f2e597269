//! Recovers Raft groups that have lost their quorum or their tables, by one plan that all survivors
//! store.
//!
//! - A [`RecoveryAgent`] runs on every node from its start on. It needs no quorum.
//! - `mailrook recover` takes a [`Survey`] of all agents, and leads them through the [`Stage`]s of a
//!   [`Plan`]. It keeps no state, so that any later or simultaneous run continues the same plan.
//!
//! Every step goes to the survivors in the order of their IDs, and ends at the first refusal. The
//! first survivor thereby settles all races. `docs/design/recovery.md` has the rationale.
//!
//! In a pair with a primary, the lost node stays a member. When it returns after a takeover, it gives
//! up its replicas, and hands their tables to a [`HistoryMerger`].
//!
//! *Architecture Invariant:* this crate knows neither the backup repository nor its key, and changes
//! no membership of a running group.

mod agent;
mod assessment;
mod borrowed_directory;
mod coordinator;
mod files;
mod follow_up;
mod fork;
mod keep;
mod merger;
mod pair;
mod partner;
mod plan;
mod protocol;
mod return_record;
mod returning;
mod skips;
mod survey;

pub use agent::{LocalReplicas, NodeAccess, RecoveryAgent};
pub use coordinator::RESTART_WINDOW;
pub use files::RecoveryFiles;
pub use follow_up::RecoveryProblem;
pub use keep::{check_split, keep_node};
pub use merger::{
    ForkCause, HistoryMerger, MergeOutcome, REVOKED, ReturnedGroup, ReturnedState, ReturnedTables,
    describe_left,
};
pub use pair::PairPlan;
pub use plan::{Decision, GroupDecision, GroupSource, Member, Plan, PlanRecord, Stage};
pub use protocol::{
    DirectoryFacts, NodeDescription, RecoveryChannel, RecoveryError, Reply, Request, Response,
};
pub use survey::Survey;
