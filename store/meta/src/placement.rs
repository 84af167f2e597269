//! Placement of groups on nodes, and of table slots on shards.

use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

/// Number of slots that the cluster-wide tables are hashed over. It can never change, as all stored entries depend on
/// it.
pub const TABLE_SLOTS: usize = 4096;

/// Nodes assigned to a group.
///
/// The voters are recorded in the group's own Raft log. This record lets nodes without a replica
/// find the leader among the assigned nodes, and lets a node find out whether the replica on its
/// disk is still needed. It lists *at least* all voters and learners, because every membership
/// change follows this order:
///
/// 1. The first record (epoch 1) names one node, which creates the group. Later epochs never create it, so that no
///    group is created twice.
/// 2. A node is added here before it becomes a learner.
/// 3. A node is removed here after it is neither voter nor learner. It then drops its replica, at
///    the latest when it comes back online.
///
/// The epoch guards against concurrent changes by an old and a new controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardPlacement {
    /// Shard of the group; [`ShardId::META`] is the meta group.
    pub shard: ShardId,
    /// Number of changes to this record; 0 if the group was never placed.
    pub epoch: u64,
    /// Assigned nodes, ascending, without duplicates.
    pub replicas: Vec<NodeId>,
}

impl ShardPlacement {
    pub(crate) fn unplaced(shard: ShardId) -> ShardPlacement {
        ShardPlacement { shard, epoch: 0, replicas: Vec::new() }
    }
}

/// Maximum number of slots in one [`SlotMove`].
pub const SLOTS_PER_MOVE_MAX: usize = 64;

/// Assignment of the cluster-wide tables' slots to shards.
///
/// The slots are distributed over the first shards of a cluster. When shards are added, slots move to them, a few at a
/// time:
///
/// 1. [`BeginSlotMove`](crate::MetaCommand::BeginSlotMove) records a [`SlotMove`], one at a time, if the map has the
///    epoch that was read.
/// 2. The target shard clears the slots and waits for their entries. The source shard fences them: it refuses reads and
///    changes, so that the entries stay the same until they are copied. Then the target opens them.
/// 3. [`FinishSlotMove`](crate::MetaCommand::FinishSlotMove) assigns the slots to the target.
/// 4. The source drops the entries, and [`ForgetSlotMove`](crate::MetaCommand::ForgetSlotMove) ends the move.
///
/// All steps carry the move's ID, and the shards keep the ID of each slot's last move: delayed
/// steps of a deposed controller are refused, or acknowledged as done. Once started, a move is
/// always completed, by any controller, and cannot be abandoned. A shard refuses requests for a
/// slot that it has fenced or given away, and the client then reloads the map, so a stale map is
/// harmless.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Parts")]
pub struct ShardSlotMap {
    epoch: u64,
    /// Owning shard of each of the [`TABLE_SLOTS`] slots.
    shards: Vec<ShardId>,
}

/// Lowest epoch of a map whose slots have moved. The first distribution has epoch 1, or 0 if it was never recorded.
const MOVED_EPOCH: u64 = 2;

/// Move of slots between two shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotMove {
    /// Number of the move; later moves have higher ones.
    pub id: u64,
    /// The slots, ascending.
    pub slots: Vec<u16>,
    /// Source shard.
    pub from: ShardId,
    /// Target shard.
    pub to: ShardId,
    /// True once the map assigns the slots to the target. Then the source drops the entries.
    pub finished: bool,
}

/// Decoded form of a [`ShardSlotMap`], before its length is validated.
#[derive(Deserialize)]
struct Parts {
    epoch: u64,
    shards: Vec<ShardId>,
}

impl TryFrom<Parts> for ShardSlotMap {
    type Error = &'static str;

    fn try_from(parts: Parts) -> Result<ShardSlotMap, &'static str> {
        let Parts { epoch, shards } = parts;
        if shards.len() == TABLE_SLOTS {
            Ok(ShardSlotMap { epoch, shards })
        } else {
            Err("the slot map has the wrong number of slots")
        }
    }
}

impl ShardSlotMap {
    /// Distributes the slots over `shards` round-robin, as clients did before the map existed;
    /// `None` if there are no shards.
    pub(crate) fn distribute(epoch: u64, shards: &[ShardId]) -> Option<ShardSlotMap> {
        let shards: Vec<_> = shards.iter().copied().cycle().take(TABLE_SLOTS).collect();
        (!shards.is_empty()).then_some(ShardSlotMap { epoch, shards })
    }

    /// Epoch of the map, incremented whenever a move starts or finishes. It is 0 until the map is
    /// recorded, as in a cluster that predates the map and has gained no shards since.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Shard of a slot; numbers beyond [`TABLE_SLOTS`] wrap around.
    pub fn shard_of(&self, slot: u16) -> ShardId {
        self.shards[usize::from(slot) % TABLE_SLOTS]
    }

    /// Returns the map after the beginning of a move.
    pub(crate) fn after_move_begins(mut self) -> ShardSlotMap {
        self.epoch = self.epoch.saturating_add(1).max(MOVED_EPOCH);
        self
    }

    /// Returns the map after the end of a move.
    pub(crate) fn after_move_finishes(mut self, moved: &SlotMove) -> ShardSlotMap {
        self.epoch = self.epoch.saturating_add(1);
        for slot in &moved.slots {
            self.shards[usize::from(*slot) % TABLE_SLOTS] = moved.to;
        }
        self
    }

    /// All slots in order, with their shards.
    pub fn slots(&self) -> impl Iterator<Item = (u16, ShardId)> {
        (0..).zip(self.shards.iter().copied())
    }

    /// Shards with slots, ascending.
    pub fn shards(&self) -> Vec<ShardId> {
        let shards: std::collections::BTreeSet<_> = self.shards.iter().copied().collect();
        shards.into_iter().collect()
    }
}
