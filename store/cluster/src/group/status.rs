//! Status of a group, for `mailrook status` and the metrics.

use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

/// Raft role of this node's replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftRole {
    /// Accepts proposals.
    Leader,
    /// Votes and follows the leader.
    Follower,
    /// Replicates the log, but does not vote.
    Learner,
    /// Is campaigning for leadership.
    Candidate,
    /// Does not participate in the group.
    Stopped {
        /// Human-readable reason.
        cause: String,
    },
}

/// Replication progress of another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationProgress {
    /// Node id.
    pub node: u64,
    /// Highest index that the leader knows to be replicated on the node; 0 for none.
    pub matched_index: u64,
}

/// Status of a group on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// Shard of the group.
    pub shard: ShardId,
    /// Raft role of this node's replica.
    pub role: RaftRole,
    /// Node id of the leader, if known.
    pub leader: Option<u64>,
    /// Term of the replica's vote.
    pub term: u64,
    /// Milliseconds since this replica became leader; `None` if it is not the leader.
    pub led_for_ms: Option<u64>,
    /// Voters in the committed membership.
    pub voters: Vec<u64>,
    /// Learners in the committed membership.
    pub learners: Vec<u64>,
    /// True during a membership change.
    pub changing: bool,
    /// Replication progress of the other replicas. Only available on the leader.
    pub progress: Vec<ReplicationProgress>,
    /// Last entry in this node's log; 0 for none.
    pub last_index: u64,
    /// Last entry known to be committed; 0 for none.
    pub committed_index: u64,
    /// Last applied entry.
    pub applied_index: u64,
    /// Last entry whose changes have been flushed. The log is never compacted beyond it.
    pub flushed_index: u64,
    /// Last entry that was purged from the log.
    pub purged_index: u64,
    /// Log time at the last applied entry, in Unix milliseconds.
    pub log_time_ms: i64,
    /// Total size of the in-flight proposals, each rounded up to a whole KiB.
    pub in_flight_bytes: usize,
}

impl GroupStatus {
    /// Status of a replica that cannot be opened.
    pub(crate) fn stopped(shard: ShardId, cause: String) -> GroupStatus {
        GroupStatus {
            shard,
            role: RaftRole::Stopped { cause },
            leader: None,
            term: 0,
            led_for_ms: None,
            voters: Vec::new(),
            learners: Vec::new(),
            changing: false,
            progress: Vec::new(),
            last_index: 0,
            committed_index: 0,
            applied_index: 0,
            flushed_index: 0,
            purged_index: 0,
            log_time_ms: 0,
            in_flight_bytes: 0,
        }
    }
}
