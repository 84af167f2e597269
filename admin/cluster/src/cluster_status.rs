//! Snapshot of the cluster state, for `mailrook status`.

use std::{collections::BTreeMap, time::Duration};

use mailrook_admin_api::{
    BlockedReplicaMoves, ClusterCaStatus, ClusterNodeStatus, ClusterStatus, MissingReplicas,
    NodeDiskStatus, NodeLatency, NodeLossImpact, PairStatus, RaftGroupStatus, ReplicaDigest,
    ShardVerification, VerificationVerdict, ZoneLossImpact,
};
use mailrook_cluster::{NodeHealth, RaftRole};
use mailrook_control::{
    ClusterState, MemberCredentialStatuses, NodeReport, ReplicaChecks, ReplicaComparison,
    members_awaited,
};
use mailrook_placement::{
    LeaderPreference, LossImpact, MaskedFaults, PlacementInput, UnderReplicatedGroup,
    missing_disk_space, node_loss_impacts, plan, stuck_replicas, under_replicated_groups,
    zone_loss_impacts,
};
use mailrook_store_api::meta::{ClusterTrust, NodeRecord, NodeState, StorelessNodeRoles};
use mailrook_transport::ClusterCertificate;
use mailrook_types::{NodeId, NodeRole, ShardId, Timestamp};

use crate::upgrade::highest_common_level;

/// Returns the display name of a Raft group.
pub fn group_name(shard: ShardId) -> String {
    match shard {
        ShardId::META => "the meta group".to_owned(),
        shard => format!("shard {shard}"),
    }
}

/// Names of the nodes.
pub type NodeNames = BTreeMap<NodeId, String>;

/// Reads the nodes' names.
pub fn names(view: &ClusterState) -> NodeNames {
    let names = view.nodes.iter();
    names.map(|record| (record.id, record.name.clone())).collect()
}

/// Name of a node, or its ID if it has none.
fn name_of(names: &NodeNames, node: NodeId) -> String {
    names.get(&node).cloned().unwrap_or_else(|| node.to_string())
}

/// Full status of the cluster.
pub fn status(
    view: &ClusterState,
    trust: Option<&ClusterTrust>,
    papers: &MemberCredentialStatuses,
    leader_preference: LeaderPreference,
    masked_faults: MaskedFaults,
) -> ClusterStatus {
    let names = names(view);
    // Only the controller knows how long a node has been down, so its healing steps appear only
    // once it has started them.
    let mut plans = view.to_planner_view(|_| Duration::ZERO);
    plans.leader_preference = leader_preference;
    plans.masked_faults = masked_faults;
    let witnesses = &plans.leader_preference.witnesses;
    let mut missing = under_replicated_groups(&plans);
    missing.extend(unrestored_groups(view));
    let missing_space = missing_disk_space(&plans);
    ClusterStatus {
        former_copies: None,
        copies: view.settings.copies,
        heal_after_ms: view.settings.heal_after_ms,
        feature_level: view.settings.feature_level,
        feature_level_possible: highest_common_level(view.settings.feature_level, &view.nodes),
        ca: trust.and_then(|trust| ca(trust, papers, &names)),
        nodes: (view.nodes.iter())
            .map(|record| ClusterNodeStatus {
                witness: witnesses.contains(&record.id),
                disk: plans.disks.get(&record.id).map(|disk| NodeDiskStatus {
                    total_bytes: disk.total_bytes,
                    used_bytes: disk.used_bytes,
                    replica_bytes: disk.replica_bytes.values().sum(),
                    missing_bytes: missing_space.get(&record.id).copied().unwrap_or(0),
                }),
                ..node(view, record, papers)
            })
            .collect(),
        groups: groups(view, &names),
        few_copies: few_copies(&missing),
        under_replicated: (missing.into_iter())
            .map(|group| {
                let name = group_name(group.shard);
                let (have, want, why) =
                    (group.replicas_available, group.replicas_wanted, group.reason);
                format!("{name} has {have} of {want} replicas: {why}")
            })
            .collect(),
        healing: steps(&plans),
        stuck: stuck_copies(&plans, &names),
        losing: losing(&plans, &names),
        losing_zones: losing_zones(&plans),
        preferred_zone: plans.leader_preference.zone.clone(),
        auto_rebalance: None,
        pair: plans.leader_preference.primary.map(|primary| pair(view, primary, &names)),
    }
}

fn pair(view: &ClusterState, primary: NodeId, names: &NodeNames) -> PairStatus {
    let standby = view.nodes.iter().find(|node| node.has_store() && node.id != primary);
    let led = view.groups.iter().filter(|group| group.leader.is_some());
    let lags = led.filter_map(|group| group.status.as_ref()).map(|leader| {
        let matched = leader.progress.iter().map(|other| other.matched_index).max();
        leader.committed_index.saturating_sub(matched.unwrap_or(0))
    });
    PairStatus {
        primary: name_of(names, primary),
        standby: standby.map(|node| node.name.clone()),
        lag: lags.sum(),
    }
}

/// Lists the shards that await their part of a restore, which the planner does not see.
fn unrestored_groups(view: &ClusterState) -> Vec<UnderReplicatedGroup> {
    let advice = "Finish `mailrook restore cluster --part` on the remaining machines, then run \
                  `mailrook node join` there and start them.";
    let group = |shard| UnderReplicatedGroup {
        shard,
        replicas_available: 0,
        replicas_wanted: usize::from(view.settings.copies),
        reason: MissingReplicas::NOT_RESTORED.to_owned(),
        advice: advice.to_owned(),
    };
    view.unrestored_shards().into_iter().map(group).collect()
}

/// Groups the missing replicas by reason, because a node that is down is missing from all of its
/// shards.
fn few_copies(missing: &[UnderReplicatedGroup]) -> Vec<MissingReplicas> {
    let mut found: Vec<MissingReplicas> = Vec::new();
    for group in missing {
        let UnderReplicatedGroup {
            shard,
            replicas_available: have,
            replicas_wanted: want,
            reason: why,
            advice,
        } = group;
        let known = (found.iter_mut())
            .find(|one| (one.have, &one.why, one.advice.as_ref()) == (*have, why, Some(advice)));
        match known {
            Some(known) => known.shards.push(shard.0),
            None => found.push(MissingReplicas {
                shards: vec![shard.0],
                have: *have,
                want: *want,
                why: why.clone(),
                advice: Some(advice.clone()),
            }),
        }
    }
    found
}

/// Lists the planner's next steps, grouped by reason, with their shards.
fn steps(plans: &PlacementInput) -> Vec<String> {
    let mut found: Vec<(String, Vec<ShardId>)> = Vec::new();
    for step in plan(plans) {
        let shard = step.action.shard();
        match found.iter_mut().find(|(reason, _)| *reason == step.reason) {
            Some((_, shards)) => shards.push(shard),
            None => found.push((step.reason, vec![shard])),
        }
    }
    let words = found.into_iter();
    words
        .map(|(reason, shards)| format!("{}: {reason}", mailrook_admin_api::list_shards(&shards)))
        .collect()
}

/// Lists the reasons why new mail is refused although all shards have leaders: a leader's disk is
/// full, and no replica with free space could take over.
pub fn refused_mail(cluster: &ClusterStatus) -> Vec<String> {
    let full = cluster.nodes.iter().filter(|node| node.disk_full);
    let refusals = full.filter_map(|node| {
        let led = cluster.groups.iter();
        let led = led.filter(|group| group.leader.as_ref() == Some(&node.name));
        let led: Vec<ShardId> = led.map(|group| ShardId(group.shard)).collect();
        let (name, shards) = (&node.name, mailrook_admin_api::list_shards(&led));
        (!led.is_empty()).then(|| {
            format!("new mail is refused for {shards}, because the disk of {name} is full")
        })
    });
    refusals.collect()
}

fn ca(
    trust: &ClusterTrust,
    papers: &MemberCredentialStatuses,
    names: &NodeNames,
) -> Option<ClusterCaStatus> {
    let signer = ClusterCertificate::from_pem(&trust.signer).ok()?;
    let waits_for: Vec<String> =
        members_awaited(trust, papers).into_iter().map(|node| name_of(names, node)).collect();
    let doing = match (trust.is_rotating(), &trust.successor) {
        (false, _) => None,
        (true, Some(_)) => Some("step 1 of 2, distributing the new CA to all nodes"),
        (true, None) => Some("step 2 of 2, issuing certificates from the new CA to all nodes"),
    };
    let rotation = doing.map(|doing| match waits_for.is_empty() {
        true => doing.to_owned(),
        false => format!("{doing}: waiting for {}", waits_for.join(", ")),
    });
    Some(ClusterCaStatus { fingerprint: hex::encode(signer.fingerprint()), rotation })
}

fn node(
    view: &ClusterState,
    record: &NodeRecord,
    papers: &MemberCredentialStatuses,
) -> ClusterNodeStatus {
    let expires = papers.get(&record.id).and_then(|papers| {
        let seconds = papers.as_ref()?.expires_s;
        i64::try_from(seconds).ok().map(Timestamp::from_secs)
    });
    let report = view.reports.get(&record.id);
    let leads = |report: &NodeReport| {
        let led = report.groups.iter();
        led.filter(|group| group.role == RaftRole::Leader).count()
    };
    ClusterNodeStatus {
        id: record.id.0,
        name: record.name.clone(),
        address: record.address.clone(),
        zone: record.zone.clone(),
        state: match record.state {
            NodeState::Active | NodeState::Storeless(_) => "active",
            NodeState::Draining => "draining",
            NodeState::Removed { .. } => "removed",
        }
        .to_owned(),
        front: match record.state {
            NodeState::Storeless(roles) => Some(front_roles(roles)),
            NodeState::Active | NodeState::Draining | NodeState::Removed { .. } => None,
        },
        witness: false,
        feature_level_max: Some(record.levels.highest),
        disk_free_bytes: (report.filter(|_| record.has_store()))
            .map(|report| report.disk_free_bytes),
        disk: None,
        client_drain: None,
        reachable: report.is_some(),
        reached_by: None,
        outdated: false,
        disk_full: report.is_some_and(|report| report.disk_full),
        degraded: report.and_then(NodeReport::degraded),
        latency: (report.filter(|report| !report.groups.is_empty()))
            .and_then(|report| report.health.as_ref())
            .map(latency),
        clock_ahead_ms: None,
        copies: report.map_or(0, |report| report.groups.len()),
        leads: report.map_or(0, leads),
        lag: report.map_or(0, |report| lag(view, report)),
        certificate_expires: expires.map(Timestamp::rfc3339),
    }
}

fn latency(health: &NodeHealth) -> NodeLatency {
    let mut round_trips: Vec<u32> = health.round_trips_ms.iter().map(|(_, ms)| *ms).collect();
    round_trips.sort_unstable();
    // With the lower median, one distant node of three does not make the other two look slow.
    let median = round_trips.len().saturating_sub(1) / 2;
    NodeLatency {
        fsync_ms: health.latencies.fsync_ms,
        apply_ms: health.latencies.apply_ms,
        read_ms: health.latencies.read_ms,
        read_barrier_ms: health.latencies.read_barrier_ms,
        round_trip_ms: round_trips.get(median).copied(),
    }
}

/// Returns the names of a node's front end roles, as the configuration spells them.
fn front_roles(roles: StorelessNodeRoles) -> Vec<String> {
    let all = [(roles.front, NodeRole::Front), (roles.proxy, NodeRole::Proxy)];
    let had = all.into_iter().filter(|(has, _)| *has);
    had.map(|(_, role)| role.name().to_owned()).collect()
}

/// Returns the total number of Raft log entries by which a node's replicas lag behind their
/// leaders.
fn lag(view: &ClusterState, report: &NodeReport) -> u64 {
    let behind = report.groups.iter().filter_map(|copy| {
        let group = view.groups.iter().find(|group| group.shard == copy.shard)?;
        let leader = group.status.as_ref()?;
        Some(leader.committed_index.saturating_sub(copy.applied_index))
    });
    behind.sum()
}

fn groups(view: &ClusterState, names: &NodeNames) -> Vec<RaftGroupStatus> {
    let all = |ids: &[u64]| ids.iter().map(|id| name_of(names, NodeId(*id))).collect();
    let group = |group: &mailrook_control::ReportedGroup| {
        let status = group.status.as_ref();
        // A leader without tables only passes on its log, and serves no requests.
        let leader = group.leader.filter(|leader| {
            (view.repair(group.shard, *leader)).is_none_or(|repair| !repair.is_log_only)
        });
        let bytes = |id: &u64| {
            let usage = view.reports.get(&NodeId(*id))?.disk_usage.as_ref()?;
            usage.replica_bytes.get(&group.shard).copied()
        };
        RaftGroupStatus {
            bytes: status.and_then(|status| status.voters.iter().filter_map(bytes).max()),
            shard: group.shard.0,
            leader: leader.map(|leader| name_of(names, leader)),
            term: status.map_or(0, |status| status.term),
            voters: status.map_or(Vec::new(), |status| all(&status.voters)),
            learners: status.map_or(Vec::new(), |status| all(&status.learners)),
            changing: status.is_some_and(|status| status.changing),
            last_index: status.map_or(0, |status| status.last_index),
        }
    };
    view.groups.iter().map(group).collect()
}

/// Groups the blocked replica moves by node, because all replicas of a node are blocked for the
/// same reason.
fn stuck_copies(plans: &PlacementInput, names: &NodeNames) -> Vec<BlockedReplicaMoves> {
    let mut found: BTreeMap<NodeId, BlockedReplicaMoves> = BTreeMap::new();
    for stuck in stuck_replicas(plans) {
        let copies = found.entry(stuck.node).or_insert_with(|| BlockedReplicaMoves {
            node: name_of(names, stuck.node),
            shards: Vec::new(),
            why: stuck.reason,
        });
        copies.shards.push(stuck.shard.0);
    }
    found.into_values().collect()
}

fn numbers(shards: Vec<ShardId>) -> Vec<u32> {
    shards.into_iter().map(|shard| shard.0).collect()
}

fn losing_zones(plans: &PlacementInput) -> Vec<ZoneLossImpact> {
    let losing = |(zone, lost): (&str, LossImpact)| ZoneLossImpact {
        zone: zone.to_owned(),
        without_quorum: numbers(lost.without_quorum),
        without_room: numbers(lost.without_room),
        without_copy: numbers(lost.without_copy),
    };
    zone_loss_impacts(plans).into_iter().map(losing).collect()
}

fn losing(plans: &PlacementInput, names: &NodeNames) -> Vec<NodeLossImpact> {
    let losing = |(node, lost): (NodeId, LossImpact)| NodeLossImpact {
        node: name_of(names, node),
        without_quorum: numbers(lost.without_quorum),
        without_room: numbers(lost.without_room),
        without_copy: numbers(lost.without_copy),
        elections: lost.elections,
    };
    node_loss_impacts(plans).into_iter().map(losing).collect()
}

/// Result of comparing a group's replicas.
pub fn verified_shard(
    shard: ShardId,
    verdict: ReplicaComparison,
    copies: ReplicaChecks,
    names: &NodeNames,
) -> ShardVerification {
    let copies = copies.into_iter().map(|(node, copy)| {
        let read = copy.as_ref().ok();
        let digest = read.and_then(|copy| copy.digest);
        ReplicaDigest {
            node: name_of(names, node),
            applied_index: read.map(|copy| copy.applied_index),
            digest: digest.map(hex::encode),
            error: copy.err().map(|error| error.to_string()),
        }
    });
    ShardVerification {
        shard: shard.0,
        verdict: match verdict {
            ReplicaComparison::Equal => VerificationVerdict::Equal,
            ReplicaComparison::Differ => VerificationVerdict::Differ,
            ReplicaComparison::Unreadable => VerificationVerdict::Unreadable,
            ReplicaComparison::NotComparable => VerificationVerdict::NotComparable,
        },
        copies: copies.collect(),
    }
}
