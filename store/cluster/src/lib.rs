//! Multi-Raft storage engine: Raft groups on a shared log, with their state in RocksDB.
//!
//! A [`Node`] opens a data directory and provides a [`ConsensusGroup`] for each shard of which it
//! has a replica. A proposal passes through the group's Raft instance into the node's shared log,
//! where a single writer fsyncs all pending entries together (group commit). Once the entry is
//! durable on a quorum, it is applied to the group's state and the reply is returned.
//!
//! *Architecture Invariant:* this crate knows nothing about mail. Commands are opaque bytes,
//! interpreted only by the group's [`StateMachine`](mailrook_kv::StateMachine).

mod data_dir;
mod disk_reserve;
mod duty_cycle;
mod group;
mod health;
mod log;
mod node;
pub mod simulation;
mod startup_check;
mod state;
mod unfreed_ledger;

pub use data_dir::{quarantine_path, replace_file};
pub use disk_reserve::{FileSystemFreeSpace, FreeSpaceSource};
pub use group::raft::catch_up::CatchUpStatus;
pub use group::raft::{recovery_count, recovery_term};
pub use group::{
    AccountWork, COMMAND_BYTES_MAX, ConsensusGroup, GroupChange, GroupError, GroupLoad,
    GroupStatus, GroupWatch, RaftRole, ReplicationProgress,
};
pub use health::{Degradation, Latencies, NodeHealth, SlowOperation};
pub use log::{EncodedRaftEntry, RaftLogError, RaftLogRecordKey, RaftLogStore, RaftLogWrite};
pub use node::{CLOCK_JUMP_MIN, ClockStatus, EARLIEST_PLAUSIBLE_MS, JUMP_BELIEVED_AFTER};
pub use node::{
    ChunkDonors, RepairStage, ReplicaRepair, ReplicaScrubReport, ScrubDamage, ScrubOptions,
    ScrubPeers, ScrubReport, ScrubRequest, ScrubResponse, Scrubber,
};
pub use node::{
    CommitPosition, CommittedEntries, CommittedEntry, DamagedNode, DataDirImport, DiskUsage,
    ErasureFailures, ExportPosition, FaultInjection, FormerTables, GarbageStatus, GroupImport,
    ImportError, ImportPosition, ImportStage, ImportedEntry, LogAnchor, Node, NodeEnvironment,
    NodeOpenError, NodeOptions, NodeStatus, Pair, PairState, PartIdentity, QuorumRecovery,
    ReplicaGarbage, ReplicaReport, RestoredPart, StateMachineFactory, SurvivingReplica,
    former_groups, import_folder,
};
pub use state::{SnapshotVisitor, StateStore, StateStoreEngine};
pub use unfreed_ledger::UnfreedMail;

/// Log target for errors that a health check also reports. Unlike a logged error, that report
/// clears as soon as the cause is fixed.
pub const CHECKED_ELSEWHERE: &str = "mailrook::health";

/// Minimum interval between identical warnings about a lasting condition, such as a full disk. It
/// allows 144 lines per day.
pub const REPEATED_WARNING_INTERVAL: std::time::Duration = std::time::Duration::from_secs(600);

/// Extracts the message from a panic payload.
fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("panic without a message").to_owned()
}
