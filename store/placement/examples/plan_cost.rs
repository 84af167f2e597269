//! Cost of a plan for a large cluster: `cargo run --release -p mailrook-placement --example plan_cost`.

#![allow(clippy::print_stdout, reason = "it is for reading")]

use std::time::Instant;

use mailrook_placement::{
    LeaderPreference, MaskedFaults, NodePlacementState, PlacementGroup, PlacementInput,
    PlacementNode, node_loss_impacts, plan,
};
use mailrook_types::{NodeId, ShardId};

/// Builds `shards` groups of three replicas on `nodes` nodes in ten zones, and one empty node.
fn view(nodes: u64, shards: u32) -> PlacementInput {
    let node = |id| PlacementNode {
        id: NodeId(id),
        name: format!("mail{id}"),
        zone: format!("rack-{}", id % 10),
        state: NodePlacementState::Active,
        unreachable_for_ms: None,
        disk_full: false,
        degraded: None,
        fsync_ms: 0,
        is_in_leader_backoff: false,
    };
    let group = |shard: u32| {
        let first = u64::from(shard) % nodes;
        let voters: Vec<_> = (0..3).map(|n| NodeId((first + n) % nodes + 1)).collect();
        PlacementGroup {
            shard: ShardId(shard),
            leader: voters.first().copied(),
            led_for_ms: 3_600_000,
            assigned_nodes: voters.clone(),
            voters,
            learners: Vec::new(),
            lagging_voters: Vec::new(),
            stopped_replicas: Vec::new(),
            repairing_replicas: Vec::new(),
            log_only_replicas: Vec::new(),
            overdue_repairs: Vec::new(),
            in_joint_config: false,
        }
    };
    PlacementInput {
        replicas_wanted: 3,
        heal_after_ms: 600_000,
        groups_per_node_max: 64,
        disks: [].into(),
        masked_faults: MaskedFaults::default(),
        leader_preference: LeaderPreference::default(),
        nodes: (1..=nodes + 1).map(node).collect(),
        groups: (0..shards).map(group).collect(),
    }
}

fn main() {
    for (nodes, shards) in [(3, 9), (20, 400), (200, 4_096), (1_000, 4_096)] {
        let view = view(nodes, shards);
        let begun = Instant::now();
        let actions = plan(&view).len();
        let planned = begun.elapsed();
        let begun = Instant::now();
        let lost = node_loss_impacts(&view).len();
        println!(
            "{nodes} nodes, {shards} groups: {actions} actions in {planned:?}; losing each of {lost} nodes in {:?}",
            begun.elapsed()
        );
    }
}
