//! Disk space of the nodes, as it will be once the replicas that are being copied are complete.

use std::collections::BTreeMap;

use mailrook_types::{NodeId, ShardId};

use crate::{NodeDisk, PlacementGroup, PlacementInput};

/// Usage below which a node stays when a healthy replica moves to it.
pub(crate) const MOVE_PERCENT: u64 = 70;
/// Usage above which a node gives replicas away.
pub(crate) const RELIEF_PERCENT: u64 = 80;
/// Usage up to which missing replicas may fill a node.
pub const REBUILD_PERCENT: u64 = 90;

/// Bytes that a plan adds to each node.
pub(crate) type BytesByNode = BTreeMap<NodeId, u64>;

/// Sizes of the shards, and expected usage of the disks.
pub(crate) struct DiskSpace<'v> {
    disks: &'v BTreeMap<NodeId, NodeDisk>,
    shard_bytes: BTreeMap<ShardId, u64>,
    /// Bytes that each node has yet to receive.
    incoming: BytesByNode,
}

impl<'v> DiskSpace<'v> {
    pub(crate) fn new(input: &'v PlacementInput) -> DiskSpace<'v> {
        let (mut shard_bytes, mut incoming) = (BTreeMap::new(), BytesByNode::new());
        for group in &input.groups {
            let present = |id: &NodeId| {
                let bytes = input.disks.get(id).and_then(|d| d.replica_bytes.get(&group.shard));
                bytes.copied().unwrap_or(0)
            };
            let bytes = group.voters.iter().map(present).max().unwrap_or(0);
            shard_bytes.insert(group.shard, bytes);
            for id in group.possible_hosts() {
                // Voters differ by their garbage. A far smaller one was measured before its copy
                // was complete.
                if !group.voters.contains(&id) || present(&id) < bytes / 2 {
                    *incoming.entry(id).or_default() += bytes.saturating_sub(present(&id));
                }
            }
        }
        DiskSpace { disks: &input.disks, shard_bytes, incoming }
    }

    pub(crate) fn shard_bytes(&self, shard: ShardId) -> u64 {
        self.shard_bytes.get(&shard).copied().unwrap_or(0)
    }

    pub(crate) fn largest_shard_bytes(&self) -> u64 {
        self.shard_bytes.values().copied().max().unwrap_or(0)
    }

    /// True if other nodes have reported their sizes, but this one has not.
    pub(crate) fn is_unmeasured(&self, id: NodeId) -> bool {
        !self.disks.is_empty() && !self.disks.contains_key(&id)
    }

    /// Expected used bytes, and size of the disk.
    fn usage(&self, id: NodeId, planned: &BytesByNode) -> Option<(u64, u64)> {
        let added = [&self.incoming, planned].map(|bytes| bytes.get(&id).copied().unwrap_or(0));
        let disk = self.disks.get(&id)?;
        Some((disk.used_bytes.saturating_add(added[0] + added[1]), disk.total_bytes))
    }

    /// Bytes that the node can take until it reaches `percent`; unlimited if its size is unknown.
    pub(crate) fn room(&self, id: NodeId, percent: u64, planned: &BytesByNode) -> u64 {
        let room = |(used, total): (u64, u64)| (total / 100 * percent).saturating_sub(used);
        self.usage(id, planned).map_or(u64::MAX, room)
    }

    pub(crate) fn exceeds(&self, id: NodeId, percent: u64) -> bool {
        self.room(id, percent, &BytesByNode::new()) == 0
    }

    /// True if the replica takes at most a thousandth of the disk, so that it neither fills nor
    /// relieves it. New shards thus get their replicas even on disks that other data has filled.
    pub(crate) fn is_negligible(&self, shard: ShardId, id: NodeId) -> bool {
        self.disks.get(&id).is_none_or(|disk| self.shard_bytes(shard) <= disk.total_bytes / 1000)
    }

    /// Ranks a node for a missing replica: 0 if it stays below [`MOVE_PERCENT`], and more for each
    /// further limit that it passes. Returns `None` if the replica does not fit.
    pub(crate) fn rebuild_rank(
        &self,
        shard: ShardId,
        id: NodeId,
        planned: &BytesByNode,
    ) -> Option<usize> {
        let limits = [MOVE_PERCENT, RELIEF_PERCENT, REBUILD_PERCENT];
        let fits = |percent: &u64| self.shard_bytes(shard) < self.room(id, *percent, planned);
        // Otherwise reclaiming space on a full disk would cost the shard a replica for good.
        let returns = self.disks.get(&id).is_some_and(|disk| disk.given_up.contains(&shard));
        let is_exempt = returns || shard == ShardId::META || self.is_negligible(shard, id);
        limits.iter().position(fits).or(is_exempt.then_some(limits.len()))
    }

    /// Counts a new replica of the group on the node.
    pub(crate) fn reserve(&self, group: &PlacementGroup, id: NodeId, planned: &mut BytesByNode) {
        if !group.is_member(id) && !group.assigned_nodes.contains(&id) {
            *planned.entry(id).or_default() += self.shard_bytes(group.shard);
        }
    }

    /// Bytes by which the disk must grow for its usage to fall to [`MOVE_PERCENT`].
    pub(crate) fn missing_bytes(&self, id: NodeId, planned: &BytesByNode) -> u64 {
        let missing = |(used, total): (u64, u64)| (used / MOVE_PERCENT * 100).saturating_sub(total);
        self.usage(id, planned).map_or(0, missing)
    }
}
