//! Status for the operator: under-replicated groups, stuck replicas and missing disk space.

use std::{cmp::Reverse, collections::BTreeMap};

use mailrook_types::{NodeId, ReplicaCapabilities, ShardId};

use crate::{
    NodeDisk, NodePlacementState, PlacementInput,
    cluster_index::{ClusterIndex, NodeAvailability},
    disk_space::{BytesByNode, MOVE_PERCENT, REBUILD_PERCENT, RELIEF_PERCENT},
    plan::targets,
    relief::relievable_nodes,
    shortage::diagnose,
    target,
};

/// Group with fewer complete replicas than configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnderReplicatedGroup {
    /// Shard of the group.
    pub shard: ShardId,
    /// Number of complete replicas on healthy nodes that are staying in the cluster.
    pub replicas_available: usize,
    /// Configured number of replicas.
    pub replicas_wanted: usize,
    /// Human-readable reason.
    pub reason: String,
    /// Steps for the operator, or a statement that none is needed.
    pub advice: String,
}

/// Groups with fewer complete replicas than configured.
pub fn under_replicated_groups(input: &PlacementInput) -> Vec<UnderReplicatedGroup> {
    let cluster = ClusterIndex::new(input);
    let mut counts = target::kept_replicas_per_node(&cluster);
    let targets = targets(&cluster, &mut counts, &mut BytesByNode::new());
    let want = cluster.replicas_wanted();
    let mut found = Vec::new();
    for (shard, group) in &cluster.groups {
        let mut good = cluster.current_replicas(group, ReplicaCapabilities::can_supply_tables);
        good.retain(|id| cluster.can_keep_replicas(*id) && !cluster.is_degraded(*id));
        let have = good.len();
        if have < want {
            let shortage = diagnose(&cluster, group, targets.get(shard));
            found.push(UnderReplicatedGroup {
                shard: *shard,
                replicas_available: have,
                replicas_wanted: want,
                reason: shortage.reason,
                advice: shortage.advice,
            });
        }
    }
    found
}

/// A replica that should leave its node, but that no other node can take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckReplica {
    /// Shard of the group.
    pub shard: ShardId,
    /// Node that holds the replica.
    pub node: NodeId,
    /// Human-readable reason.
    pub reason: String,
}

/// Returns the replicas that cannot be moved off their nodes. They block a drain from completing.
pub fn stuck_replicas(input: &PlacementInput) -> Vec<StuckReplica> {
    let cluster = ClusterIndex::new(input);
    let mut counts = target::kept_replicas_per_node(&cluster);
    let targets = targets(&cluster, &mut counts, &mut BytesByNode::new());
    let mut found = Vec::new();
    for (shard, target) in &targets {
        let group = cluster.groups.get(shard);
        let Some(group) = group.filter(|group| cluster.can_make_progress(group)) else {
            continue;
        };
        let is_held_up = cluster.would_stop_writes(group, &target.voters);
        let voters = if is_held_up { &group.voters } else { &target.voters };
        let stay =
            |id: &&NodeId| !target.replica_nodes.contains(id) && !cluster.can_keep_replicas(**id);
        found.extend(voters.iter().filter(stay).map(|node| StuckReplica {
            shard: *shard,
            node: *node,
            reason: stuck_reason(&cluster, *node, is_held_up),
        }));
    }
    found
}

fn stuck_reason(cluster: &ClusterIndex<'_>, node: NodeId, would_stop_writes: bool) -> String {
    let name = cluster.name(node);
    let is_drained =
        (cluster.node(node)).is_some_and(|node| node.state == NodePlacementState::Draining);
    let state = match cluster.availability(node) {
        NodeAvailability::Lost => "is lost",
        NodeAvailability::Removed => "was removed",
        _ if is_drained => "is being drained",
        _ => "is a witness and cannot hold the only replica",
    };
    let obstacle = match would_stop_writes {
        true => {
            "but writes would stop without it, as other replicas are on a full disk, degraded, damaged, stopped or catching up: fix those first"
        }
        false => "and no other node can take over its replica: add a node, or make room on one",
    };
    format!("{name} {state}, {obstacle}")
}

/// Returns the bytes to add to each disk that no move can relieve, or that is the best place for
/// missing replicas but too small for them.
pub fn missing_disk_space(input: &PlacementInput) -> BTreeMap<NodeId, u64> {
    let (cluster, mut planned) = (ClusterIndex::new(input), BytesByNode::new());
    let targets = targets(&cluster, &mut target::kept_replicas_per_node(&cluster), &mut planned);
    let (space, relievable) = (&cluster.space, relievable_nodes(&cluster, &targets, &planned));
    let mut short: Vec<NodeId> = input.disks.keys().copied().collect();
    short.retain(|id| {
        space.exceeds(*id, RELIEF_PERCENT)
            && cluster.can_keep_replicas(*id)
            && !relievable.contains(id)
    });
    // No move relieves a disk that other data has filled, however much room there is elsewhere.
    let has_room = |id: &NodeId| cluster.is_eligible(*id) && !space.exceeds(*id, MOVE_PERCENT);
    if input.disks.keys().any(has_room) {
        let holds_mail = |id: NodeId, disk: &NodeDisk| {
            disk.replica_bytes.keys().any(|shard| !space.is_negligible(*shard, id))
        };
        short.retain(|id| input.disks.get(id).is_some_and(|disk| holds_mail(*id, disk)));
    }
    for (shard, target) in &targets {
        let present = target.replica_nodes.iter().filter(|id| cluster.is_reachable(**id));
        if present.count() >= cluster.replicas_wanted() {
            continue;
        }
        let open = input.disks.keys().copied();
        let open = open.filter(|id| cluster.can_keep_replicas(*id) && !target.includes(*id));
        let best = open.min_by_key(|id| Reverse(space.room(*id, REBUILD_PERCENT, &planned)));
        if let Some(id) = best {
            short.extend(space.rebuild_rank(*shard, id, &planned).is_none().then_some(id));
            *planned.entry(id).or_default() += space.shard_bytes(*shard);
        }
    }
    short.into_iter().map(|id| (id, space.missing_bytes(id, &planned))).collect()
}
