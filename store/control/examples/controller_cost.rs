//! Cost of the controller's work, which it repeats every second, in clusters of different sizes:
//! `cargo run --release -p mailrook-control --example controller_cost`.

#![allow(clippy::print_stdout, reason = "it is for reading")]

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use mailrook_cluster::{GroupStatus, RaftRole, ReplicationProgress};
use mailrook_control::{ClusterState, FEATURE_LEVELS, NodeReport};
use mailrook_kv::{decode, encode};
use mailrook_meta::{ClusterSettings, NodeRecord, NodeState, ShardPlacement};
use mailrook_placement::plan;
use mailrook_types::{NodeId, ShardId, Timestamp};

/// Nodes and shards; a cluster has at most 4,096 shards.
const SIZES: [(u64, u32); 5] = [(3, 12), (12, 48), (100, 400), (300, 1_200), (1_000, 4_096)];

/// Repetitions, of which the fastest counts.
const ROUNDS: usize = 5;

/// Nodes of a shard's replicas, the leader first.
fn replicas(shard: u32, nodes: u64) -> Vec<NodeId> {
    let first = u64::from(shard) % nodes;
    let at = |number| NodeId((first + number) % nodes + 1);
    (0..3).map(at).collect()
}

fn record(id: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        name: format!("mail{id}.example.org"),
        address: format!("10.0.{}.{}:7424", id / 250, id % 250),
        zone: format!("rack-{}", id % 10),
        state: NodeState::Active,
        joined: Timestamp(0),
        levels: FEATURE_LEVELS,
    }
}

fn status(shard: u32, voters: &[NodeId], leads: bool) -> GroupStatus {
    let voters: Vec<u64> = voters.iter().map(|node| node.0).collect();
    let followers = voters.iter().skip(1);
    let progress =
        followers.map(|node| ReplicationProgress { node: *node, matched_index: 1_000_000 });
    GroupStatus {
        shard: ShardId(shard),
        role: match leads {
            true => RaftRole::Leader,
            false => RaftRole::Follower,
        },
        leader: voters.first().copied(),
        term: 7,
        led_for_ms: leads.then_some(3_600_000),
        progress: if leads { progress.collect() } else { Vec::new() },
        voters,
        learners: Vec::new(),
        changing: false,
        last_index: 1_000_000,
        committed_index: 1_000_000,
        applied_index: 1_000_000,
        flushed_index: 990_000,
        purged_index: 900_000,
        log_time_ms: 1_700_000_000_000,
        in_flight_bytes: 0,
    }
}

/// Duration of the fastest of several runs.
fn fastest<T>(mut work: impl FnMut() -> T) -> Duration {
    let run = |_| {
        let begun = Instant::now();
        std::hint::black_box(work());
        begun.elapsed()
    };
    (0..ROUNDS).map(run).min().unwrap_or_default()
}

/// Report of each node.
fn reports(placed: &[ShardPlacement]) -> BTreeMap<NodeId, NodeReport> {
    let mut reports: BTreeMap<NodeId, NodeReport> = BTreeMap::new();
    for placement in placed {
        for node in &placement.replicas {
            let report = reports.entry(*node).or_insert_with(|| NodeReport {
                disk_full: false,
                disk_free_bytes: 1 << 40,
                disk_usage: None,
                groups: Vec::new(),
                health: None,
                repairs: Vec::new(),
            });
            let leads = placement.replicas.first() == Some(node);
            let status = status(placement.shard.0, &placement.replicas, leads);
            report.groups.push(status);
        }
    }
    reports
}

fn main() {
    println!("| nodes | shards | member list, KB | reports, KB | read them | state | plan |");
    println!("|---|---|---|---|---|---|---|");
    for (nodes, shards) in SIZES {
        let records: Vec<NodeRecord> = (1..=nodes).map(record).collect();
        let placed: Vec<ShardPlacement> = (0..=shards)
            .map(|shard| ShardPlacement {
                shard: ShardId(shard),
                epoch: 1,
                replicas: replicas(shard, nodes),
            })
            .collect();
        let reports = reports(&placed);
        let sent: Vec<Vec<u8>> = reports.values().map(encode).collect();
        let report_bytes: usize = sent.iter().map(Vec::len).sum();
        let read = || {
            let read = sent.iter().map(|report| decode::<NodeReport>(report));
            read.filter_map(Result::ok).count()
        };
        let make = || {
            let shards_with_accounts = placed.iter().map(|placement| placement.shard);
            ClusterState::new(
                ClusterSettings::default(),
                records.clone(),
                reports.clone(),
                placed.clone(),
                shards_with_accounts.collect(),
            )
        };
        let state = make();
        let plan = || plan(&state.to_planner_view(|_| Duration::ZERO));
        println!(
            "| {nodes} | {shards} | {} | {} | {:.1?} | {:.1?} | {:.1?} |",
            encode(&records).len() / 1000,
            report_bytes / 1000,
            fastest(read),
            fastest(make),
            fastest(plan),
        );
    }
}
