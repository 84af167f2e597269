//! Subscription to the changes that a group applies.

use std::sync::Arc;

use tokio::sync::broadcast;

/// Change in a group's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupChange {
    /// Keys that changed, such as account IDs, each with its latest version number, such as the
    /// MODSEQ.
    Keys(Arc<[(u64, u64)]>),
    /// Any key may have changed, because the subscriber was too slow or a snapshot replaced the
    /// state.
    Everything,
}

/// Subscription to the changes that a group applies after the subscription is created.
#[derive(Debug)]
pub struct GroupWatch {
    receiver: broadcast::Receiver<GroupChange>,
}

impl GroupWatch {
    /// Wraps a receiver of the group's broadcast channel.
    pub fn new(receiver: broadcast::Receiver<GroupChange>) -> GroupWatch {
        GroupWatch { receiver }
    }

    /// Waits for the next change; `None` once the group is stopped.
    pub async fn next(&mut self) -> Option<GroupChange> {
        match self.receiver.recv().await {
            Ok(change) => Some(change),
            Err(broadcast::error::RecvError::Lagged(_)) => Some(GroupChange::Everything),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}
