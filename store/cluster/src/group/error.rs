//! Errors of calls to a group.

use thiserror::Error;

/// Reason why a call to a group failed. No error says anything about the state: unknown does not mean absent.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum GroupError {
    /// The command is longer than [`COMMAND_BYTES_MAX`](super::COMMAND_BYTES_MAX). It was not proposed.
    #[error(
        "a command of {len_bytes} bytes is longer than the {max_bytes} that one entry may have"
    )]
    TooLarge {
        /// Length of the command.
        len_bytes: usize,
        /// Longest allowed command.
        max_bytes: usize,
    },
    /// The disk is nearly full, and only commands that free space are accepted. The command was not proposed.
    /// Reads continue.
    #[error(
        "the disk is nearly full: {free_bytes} bytes are free, {reserve_bytes} are the reserve"
    )]
    DiskFull {
        /// Free space at the last sample.
        free_bytes: u64,
        /// Free space below which new data is refused.
        reserve_bytes: u64,
    },
    /// This node does not lead the group. The command was not proposed, and should go to the leader.
    #[error("this node does not lead the group")]
    NotLeader {
        /// Node id of the leader, if known.
        leader: Option<u64>,
    },
    /// The group's membership cannot be changed in this way now.
    #[error("the members of the group cannot be changed so: {cause}")]
    Refused {
        /// Reason for the operator.
        cause: String,
    },
    /// No answer within the deadline. Reads can be repeated.
    #[error("no answer in time")]
    Timeout,
    /// The command is in the log, but its result was lost: it may or may not be applied. It must be repeated
    /// with the same operation id.
    #[error("it is unknown whether the command is carried out")]
    OutcomeUnknown,
    /// Required data is damaged on this disk, and there is no other replica, or the read was a comparison of
    /// replicas. All intact data is still served. A command was not applied, and never will be.
    #[error("a part of what is stored is damaged on this node's disk: {cause}")]
    Damaged {
        /// Damaged data, for the operator.
        cause: String,
    },
    /// This node's replica is stopped, by a shutdown, damage, or a command that cannot be applied. Other
    /// groups of the node continue.
    #[error("the group is stopped on this node: {cause}")]
    Stopped {
        /// Reason for the operator.
        cause: String,
    },
}

impl GroupError {
    /// True if the same call may succeed later, here or at the leader.
    pub fn is_temporary(&self) -> bool {
        !matches!(
            self,
            GroupError::TooLarge { .. } | GroupError::Damaged { .. }
        )
    }
}
