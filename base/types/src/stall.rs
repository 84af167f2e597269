//! Reports to sessions about store calls that had to be retried.

use std::time::Duration;

use crate::{NodeId, ShardId};

/// Store call that got no response on the first attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StalledCall {
    /// Cause of the delay.
    pub cause: StalledCallCause,
    /// Shard that was called; for a move, the source shard.
    pub shard: ShardId,
    /// Leader of the shard before the call, if known.
    pub leader_before: Option<NodeId>,
    /// Node that finally responded; `None` if the call failed.
    pub leader_after: Option<NodeId>,
    /// Total duration of the call.
    pub duration: Duration,
    /// Number of retries.
    pub retries: u32,
    /// True if the call eventually got a response.
    pub is_answered: bool,
}

/// Cause of a stalled call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StalledCallCause {
    /// The shard had no leader, or its leader changed.
    FailOver,
    /// The account was being moved to another shard.
    Move,
}

impl StalledCallCause {
    /// Name used in logs and listings.
    pub fn name(self) -> &'static str {
        match self {
            StalledCallCause::FailOver => "fail-over",
            StalledCallCause::Move => "move",
        }
    }
}
