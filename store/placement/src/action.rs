//! Actions of a placement plan.

use mailrook_types::{NodeId, ShardId};

/// One change to a group's placement. An action that failed partway can be retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementAction {
    /// Creates a group with the given node as its only voter, along with its initial placement
    /// record.
    CreateGroup {
        /// Group to create.
        shard: ShardId,
        /// Node of the first replica.
        node: NodeId,
    },
    /// Adds the node to the group's placement record, and then to the group as a learner.
    AddLearner {
        /// Group to change.
        shard: ShardId,
        /// Node of the new replica.
        node: NodeId,
    },
    /// Changes the voters, using joint consensus if needed. Removed voters remain as learners.
    ChangeVoters {
        /// Group to change.
        shard: ShardId,
        /// The complete new set of voters, in ascending order.
        voters: Vec<NodeId>,
    },
    /// Removes a learner from the group.
    RemoveLearner {
        /// Group to change.
        shard: ShardId,
        /// Node to remove.
        node: NodeId,
    },
    /// Removes a node that is neither a voter nor a learner from the group's placement record. The
    /// node then drops its replica, at the latest when it is back online.
    DropReplica {
        /// Group to change.
        shard: ShardId,
        /// Node to remove.
        node: NodeId,
    },
    /// Transfers leadership to another voter.
    TransferLeader {
        /// Group to change.
        shard: ShardId,
        /// New leader.
        to: NodeId,
    },
}

impl PlacementAction {
    /// Group that the action changes.
    pub fn shard(&self) -> ShardId {
        match self {
            PlacementAction::CreateGroup { shard, .. }
            | PlacementAction::AddLearner { shard, .. }
            | PlacementAction::ChangeVoters { shard, .. }
            | PlacementAction::RemoveLearner { shard, .. }
            | PlacementAction::DropReplica { shard, .. }
            | PlacementAction::TransferLeader { shard, .. } => *shard,
        }
    }
}

/// Action with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedAction {
    /// Action to execute.
    pub action: PlacementAction,
    /// Human-readable reason.
    pub reason: String,
}
