//! Errors returned by calls to a Raft group.

use thiserror::Error;

/// Error from a call to a Raft group. An error says nothing about the stored state, so callers must
/// not treat it as "not found".
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum GroupError {
    /// The command is longer than [`COMMAND_BYTES_MAX`](super::COMMAND_BYTES_MAX). It was not proposed.
    #[error(
        "a command of {len_bytes} bytes exceeds the limit of {max_bytes} bytes per Raft log entry"
    )]
    TooLarge {
        /// Length of the command.
        len_bytes: usize,
        /// Maximum command size.
        max_bytes: usize,
    },
    /// The disk is nearly full, and only commands that free space are accepted. The command was not proposed.
    /// Reads continue.
    #[error(
        "the disk is nearly full: {free_bytes} bytes are free, and the reserve is {reserve_bytes} bytes"
    )]
    DiskFull {
        /// Free space at the last sample.
        free_bytes: u64,
        /// Free space below which new data is refused.
        reserve_bytes: u64,
    },
    /// This node is not the leader. The command was not proposed, and should be sent to the leader.
    #[error("this node is not the leader of the group")]
    NotLeader {
        /// Node id of the leader, if known.
        leader: Option<u64>,
    },
    /// The requested membership change is not possible now.
    #[error("membership change refused: {cause}")]
    Refused {
        /// Human-readable reason.
        cause: String,
    },
    /// Too many large commands are waiting for their turn. The command was not proposed.
    #[error("the shard is overloaded: too many large commands are waiting, try again later")]
    Overloaded,
    /// The request timed out. Reads can safely be retried.
    #[error("the request timed out")]
    Timeout,
    /// The command was appended to the log, but its result was lost, so it may or may not be
    /// applied. Retry it with the same operation ID.
    #[error("the outcome of the command is unknown")]
    OutcomeUnknown,
    /// The required data is damaged on this disk, and either no other replica has it or the read
    /// was for a replica comparison. Intact data is still served. A command that fails this way was
    /// not applied, and never will be.
    #[error("data on this node's disk is damaged: {cause}")]
    Damaged {
        /// Human-readable description of the damage.
        cause: String,
    },
    /// The read depends on data that is damaged on this disk. The caller should retry: either the
    /// scrub repairs the data, or another replica becomes leader.
    #[error("the replica on this node is damaged and awaiting repair: {cause}")]
    AwaitsRepair {
        /// Human-readable description of the damage.
        cause: String,
    },
    /// This node's replica was stopped by a shutdown, by damage, or by a command that cannot be
    /// applied. The node's other groups are unaffected.
    #[error("the group is stopped on this node: {cause}")]
    Stopped {
        /// Human-readable reason.
        cause: String,
    },
}

impl GroupError {
    /// True if the same call may succeed later, on this node or on the leader.
    pub fn is_temporary(&self) -> bool {
        !matches!(self, GroupError::TooLarge { .. } | GroupError::Damaged { .. })
    }
}
