//! Raft group implementation based on openraft.
//!
//! openraft runs the protocol. [`group_log`] and [`state_machine`] provide its storage,
//! [`replica_client`] and [`request_handler`] send and receive its RPCs, and [`RaftGroup`]
//! implements [`ConsensusGroup`](crate::ConsensusGroup). openraft's types are confined to this
//! module and the log codec.

mod applied_leader;
mod apply_markers;
pub(crate) mod catch_up;
mod commit_pacer;
mod group_calls;
mod group_log;
mod leader_commits;
mod leases;
mod log_cache;
mod log_clock;
mod membership;
pub(crate) mod peer_calls;
mod peer_contact_gate;
mod raft_group;
mod read_barrier;
mod rebuild;
mod replica_client;
mod replica_state;
mod replication_backlog;
mod request_handler;
mod runtime;
mod sender_check;
mod skip_ledger;
mod snapshot;
mod snapshot_receiver;
mod snapshot_sender;
mod standby_mode;
mod standby_wait;
mod state_machine;
mod state_verification;
mod sync_clock;
mod term_check;
mod term_jump;
#[cfg(test)]
mod tests;
mod types;
pub(crate) mod wire;

pub(crate) use log_clock::{ClockCorrection, WallClock, wall_clock_ms};
pub(crate) use peer_contact_gate::PeerContactGate;
pub(crate) use raft_group::{RaftGroup, RaftGroupOptions, ReplicaOrigin};
pub(crate) use rebuild::TableCondition;
pub(crate) use replica_state::StopCause;
pub use sender_check::{recovery_count, recovery_term};
pub(crate) use skip_ledger::SkipLedger;
pub(crate) use snapshot_sender::SnapshotSender;
pub(crate) use standby_mode::StandbyMode;
pub(crate) use term_check::TermCheck;
pub(crate) use types::{
    Entry, LogCommand, LogId, StoredMembership, Vote, from_saved_vote, log_position, to_saved_vote,
};
