//! Cluster-wide state, assembled from the directory's records and a report from each node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use mailrook_cluster::{GroupStatus, Node, NodeHealth, RaftRole, ReplicaRepair};
use mailrook_meta::{
    ClusterSettings, LIST_MAX, NodeRecord, NodeState, ShardPlacement, meta_list, meta_query,
};
use mailrook_placement::{
    LeaderPreference, MaskedFaults, NodeDisk, NodePlacementState as PlanState, PlacementGroup,
    PlacementInput, PlacementLearner, PlacementNode,
};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, SHARDS_MAX, ShardId};
use tokio::time::Instant;

use crate::{control_call, member_list_digest::MemberListDigest, node_report::NodeReport};

/// Timeout for a node's report. A healthy node responds much sooner.
const REPORT_MAX: Duration = Duration::from_secs(2);

/// Maximum lag behind the leader's log for a learner to count as caught up, allowing for writes in
/// flight.
const CAUGHT_UP_ENTRIES: u64 = 1000;

/// Point-in-time view of the cluster.
#[derive(Clone, Debug)]
pub struct ClusterState {
    /// Replication factor, repair delay and feature level.
    pub settings: ClusterSettings,
    /// All nodes, removed ones included.
    pub nodes: Vec<NodeRecord>,
    /// Reports from the reachable nodes.
    pub reports: BTreeMap<NodeId, NodeReport>,
    /// Placement records: the nodes assigned to each Raft group.
    pub records: Vec<ShardPlacement>,
    /// Shards that accept new accounts.
    pub shards_with_accounts: BTreeSet<ShardId>,
    /// Raft groups, as reported by their leaders, or else by the replica with the highest term.
    pub groups: Vec<ReportedGroup>,
}

/// State of a Raft group, derived from the reports of its replicas.
#[derive(Clone, Debug)]
pub struct ReportedGroup {
    /// Shard of the group; [`ShardId::META`] is the meta group.
    pub shard: ShardId,
    /// The node that reports itself as leader.
    pub leader: Option<NodeId>,
    /// Report of the leader, or else of the replica with the highest term.
    pub status: Option<GroupStatus>,
    /// Placement record: the nodes that the meta group has assigned to this group.
    pub record: Option<ShardPlacement>,
}

impl ReportedGroup {
    /// Returns the learners and voters whose log is within [`CAUGHT_UP_ENTRIES`] of the leader's.
    pub fn caught_up_learners(&self) -> BTreeSet<NodeId> {
        let Some(status) = self.status.as_ref().filter(|_| self.leader.is_some()) else {
            return BTreeSet::new();
        };
        let near = |matched: u64| matched + CAUGHT_UP_ENTRIES >= status.last_index;
        let near = status
            .progress
            .iter()
            .filter(|progress| progress.matched_index > 0 && near(progress.matched_index));
        near.map(|progress| NodeId(progress.node)).collect()
    }
}

impl ClusterState {
    /// Builds the state from the directory's records and the nodes' reports.
    pub fn new(
        settings: ClusterSettings,
        nodes: Vec<NodeRecord>,
        reports: BTreeMap<NodeId, NodeReport>,
        records: Vec<ShardPlacement>,
        shards_with_accounts: BTreeSet<ShardId>,
    ) -> ClusterState {
        let groups = groups(&records, &reports);
        ClusterState { settings, nodes, reports, records, shards_with_accounts, groups }
    }

    /// Returns the shards of a restored cluster that no node has brought yet.
    pub fn unrestored_shards(&self) -> Vec<ShardId> {
        let absent = self.groups.iter().filter(|group| {
            group.status.is_none()
                && group.record.as_ref().is_none_or(|record| record.epoch == 0)
                && self.shards_with_accounts.contains(&group.shard)
        });
        absent.map(|group| group.shard).collect()
    }

    /// True if a node holds a replica that is not assigned to it.
    pub fn has_stray_replica(&self, shard: ShardId, node: NodeId) -> bool {
        let report = self.reports.get(&node);
        let copies = report.map_or(&[][..], |report| &report.groups);
        let record = self.records.iter().find(|record| record.shard == shard);
        copies.iter().any(|copy| copy.shard == shard)
            && record.is_some_and(|record| !allows_replica(record, node))
    }

    /// Returns the state of the repair, if the tables of the node's replica have failed.
    pub fn repair(&self, shard: ShardId, node: NodeId) -> Option<&ReplicaRepair> {
        let mut repairs = self.reports.get(&node)?.repairs.iter();
        repairs.find(|repair| repair.shard == shard)
    }

    /// True if the node has reported, and its replica of the group is stopped or missing.
    fn has_no_running_replica(&self, shard: ShardId, node: NodeId) -> bool {
        self.reports.get(&node).is_some_and(|report| {
            let replica = report.groups.iter().find(|replica| replica.shard == shard);
            replica.is_none_or(|replica| matches!(replica.role, RaftRole::Stopped { .. }))
        })
    }

    /// True if the node's log is far behind another voter's, according to their own reports.
    fn has_short_log(&self, shard: ShardId, node: NodeId, voters: &[NodeId]) -> bool {
        let last_index = |node: &NodeId| {
            let mut replicas = self.reports.get(node)?.groups.iter();
            Some(replicas.find(|replica| replica.shard == shard)?.last_index)
        };
        let longest = voters.iter().filter_map(last_index).max().unwrap_or(0);
        last_index(&node).is_some_and(|own| own + CAUGHT_UP_ENTRIES < longest)
    }

    /// Builds the planner's input. `absent` returns the time since a node last reported. Nodes
    /// without a store are omitted, because they hold no replicas.
    pub fn to_planner_view(&self, absent: impl Fn(NodeId) -> Duration) -> PlacementInput {
        let node = |record: &NodeRecord| {
            let state = match record.state {
                NodeState::Active => PlanState::Active,
                NodeState::Draining => PlanState::Draining,
                NodeState::Removed { .. } => PlanState::Removed,
                NodeState::Storeless(_) => return None,
            };
            let report = self.reports.get(&record.id);
            let health = report.and_then(|report| report.health.as_ref());
            let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            Some(PlacementNode {
                id: record.id,
                name: record.name.clone(),
                zone: record.zone.clone(),
                state,
                unreachable_for_ms: report.is_none().then(|| ms(absent(record.id))),
                disk_full: report.is_some_and(|report| report.disk_full),
                degraded: report.and_then(NodeReport::degraded),
                fsync_ms: health.map_or(0, |health| health.latencies.fsync_ms),
                is_in_leader_backoff: health.is_some_and(|health| health.is_in_leader_backoff),
            })
        };
        let disk = |record: &NodeRecord| {
            let usage = self.reports.get(&record.id)?.disk_usage.as_ref()?;
            let disk = NodeDisk {
                total_bytes: usage.total_bytes,
                used_bytes: usage.used_bytes,
                replica_bytes: usage.replica_bytes.clone(),
                is_freeing: usage.is_freeing,
                given_up: usage.given_up.clone(),
            };
            record.has_store().then_some((record.id, disk))
        };
        PlacementInput {
            disks: self.nodes.iter().filter_map(disk).collect(),
            replicas_wanted: self.settings.copies,
            heal_after_ms: self.settings.heal_after_ms,
            groups_per_node_max: SHARDS_MAX + 1,
            masked_faults: MaskedFaults::default(),
            leader_preference: LeaderPreference::default(),
            nodes: self.nodes.iter().filter_map(node).collect(),
            groups: self.groups.iter().filter_map(|group| self.planner_group(group)).collect(),
        }
    }

    /// Converts a group's state for the planner. Returns `None` for a group that predates placement
    /// records and that no node reports. Such a group is not new, and must not be created.
    fn planner_group(&self, group: &ReportedGroup) -> Option<PlacementGroup> {
        let recorded = group.record.as_ref().map_or(&[][..], |record| &record.replicas);
        let is_old =
            self.shards_with_accounts.contains(&group.shard) || group.shard == ShardId::META;
        if recorded.is_empty() && group.status.is_none() && is_old {
            return None;
        }
        let caught_up = group.caught_up_learners();
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let status = group.status.as_ref();
        let voters = status.map_or(Vec::new(), |status| ids(&status.voters));
        let learners = status.map_or(Vec::new(), |status| ids(&status.learners));
        let lagging = voters.iter().copied().filter(|node| match group.leader {
            Some(leader) => *node != leader && !caught_up.contains(node),
            None => self.has_short_log(group.shard, *node, &voters),
        });
        let mut stopped_replicas = match voters.is_empty() {
            // A replica that could not be opened does not know its group's members.
            true => recorded.to_vec(),
            false => [&voters[..], &learners[..]].concat(),
        };
        stopped_replicas.retain(|node| self.has_no_running_replica(group.shard, *node));
        Some(PlacementGroup {
            shard: group.shard,
            leader: group.leader,
            led_for_ms: status.and_then(|status| status.led_for_ms).unwrap_or(0),
            lagging_voters: lagging.collect(),
            stopped_replicas,
            repairing_replicas: (voters.iter().chain(&learners).copied())
                .filter(|node| self.repair(group.shard, *node).is_some())
                .collect(),
            log_only_replicas: (voters.iter().chain(&learners).copied())
                .filter(|node| {
                    (self.repair(group.shard, *node)).is_some_and(|repair| repair.is_log_only)
                })
                .collect(),
            overdue_repairs: Vec::new(),
            learners: (learners.into_iter())
                .map(|node| PlacementLearner { node, caught_up: caught_up.contains(&node) })
                .collect(),
            voters,
            in_joint_config: status.is_some_and(|status| status.changing),
            assigned_nodes: recorded.to_vec(),
        })
    }
}

/// Fetches the directory's records and the nodes' reports.
///
/// # Errors
/// Fails if the meta group is unreachable.
pub fn fetch_cluster_state<'a>(
    directory: &'a dyn AccountDirectory,
    node: &'a Arc<Node>,
    network: &'a Arc<dyn ClusterNetwork>,
) -> BoxFuture<'a, Result<ClusterState, StoreError>> {
    Box::pin(collect_cluster_state(directory, node, network, false))
}

/// Like [`fetch_cluster_state`], but also announces the member list to all nodes. Used by the
/// controller.
pub(crate) async fn fetch_as_controller(
    directory: &dyn AccountDirectory,
    node: &Arc<Node>,
    network: &Arc<dyn ClusterNetwork>,
) -> Result<ClusterState, StoreError> {
    collect_cluster_state(directory, node, network, true).await
}

async fn collect_cluster_state(
    directory: &dyn AccountDirectory,
    node: &Arc<Node>,
    network: &Arc<dyn ClusterNetwork>,
    announces_members: bool,
) -> Result<ClusterState, StoreError> {
    let nodes = node_records(directory).await?;
    let settings = cluster_settings(directory).await?;
    let records = directory.read(meta_query::placement(None)).await?;
    let shards = directory.read(meta_query::shards()).await?;
    let announced = shards.into_iter().map(|(shard, _)| shard).collect();
    let present = nodes.iter().filter(|record| record.is_member());
    let members = announces_members.then(|| MemberListDigest::new(settings.feature_level, &nodes));
    let fetched = present.map(|record| report(record, node, network, members));
    let reports: BTreeMap<NodeId, NodeReport> =
        join_all(fetched).await.into_iter().flatten().collect();
    Ok(ClusterState::new(settings, nodes, reports, records, announced))
}

pub(crate) async fn cluster_settings(
    directory: &dyn AccountDirectory,
) -> Result<ClusterSettings, StoreError> {
    directory.read(meta_query::cluster_settings()).await
}

/// True if the group is assigned to the node, or is not assigned to any node yet.
fn allows_replica(record: &ShardPlacement, node: NodeId) -> bool {
    record.epoch == 0 || record.replicas.contains(&node)
}

/// Returns the records of all nodes, including removed ones, ordered by ID.
pub async fn node_records(directory: &dyn AccountDirectory) -> Result<Vec<NodeRecord>, StoreError> {
    let (mut pages, mut records) = (directory.list(meta_list::nodes()), Vec::new());
    while let Some(page) = pages.next_page().await? {
        // Pages of nodes are limited only by count. Stopping here saves the controller a read
        // barrier in every pass.
        let is_last = page.len() < LIST_MAX as usize;
        records.extend(page);
        if is_last {
            break;
        }
    }
    Ok(records)
}

async fn report(
    record: &NodeRecord,
    node: &Arc<Node>,
    network: &Arc<dyn ClusterNetwork>,
    members: Option<MemberListDigest>,
) -> Option<(NodeId, NodeReport)> {
    let id = record.id;
    if id == node.node_id() {
        return Some((id, NodeReport::from_node(node)));
    }
    let deadline = Instant::now() + REPORT_MAX;
    let ((report, health, repairs, is_in_leader_backoff), disk_usage) =
        control_call::report_with_usage(members).send(&**network, id, deadline).await.ok()?;
    let health = health.map(|health| NodeHealth { is_in_leader_backoff, ..health });
    Some((id, NodeReport { health, repairs, disk_usage, ..report }))
}

fn groups(
    records: &[ShardPlacement],
    reports: &BTreeMap<NodeId, NodeReport>,
) -> Vec<ReportedGroup> {
    // A large cluster has thousands of groups.
    let records: BTreeMap<ShardId, &ShardPlacement> =
        records.iter().map(|record| (record.shard, record)).collect();
    let mut best: BTreeMap<ShardId, (bool, u64, NodeId, &GroupStatus)> = BTreeMap::new();
    for (node, report) in reports {
        let named = |status: &&GroupStatus| {
            let record = records.get(&status.shard);
            record.is_none_or(|record| allows_replica(record, *node))
        };
        for status in report.groups.iter().filter(named) {
            // A deposed leader may still claim leadership. The highest term wins, and within a term
            // the highest node ID, as with votes.
            let leads = status.role == RaftRole::Leader;
            let rank = (leads, status.term, *node, status);
            let known = best.entry(status.shard).or_insert(rank);
            if (known.0, known.1, known.2) < (rank.0, rank.1, rank.2) {
                *known = rank;
            }
        }
    }
    let shards: BTreeSet<ShardId> = records.keys().chain(best.keys()).copied().collect();
    let state = |shard: ShardId| {
        let known = best.get(&shard);
        ReportedGroup {
            shard,
            leader: known.and_then(|(leads, _, node, _)| leads.then_some(*node)),
            status: known.map(|(_, _, _, status)| (*status).clone()),
            record: records.get(&shard).copied().cloned(),
        }
    };
    shards.into_iter().map(state).collect()
}

#[cfg(test)]
mod tests {
    use mailrook_meta::StorelessNodeRoles;
    use mailrook_placement::{PlacementAction, node_loss_impacts, plan, under_replicated_groups};
    use mailrook_types::Timestamp;

    use super::*;

    fn leads(term: u64) -> NodeReport {
        let status = GroupStatus {
            shard: ShardId(1),
            role: RaftRole::Leader,
            leader: None,
            term,
            led_for_ms: None,
            voters: Vec::new(),
            learners: Vec::new(),
            changing: false,
            progress: Vec::new(),
            last_index: 1,
            committed_index: 1,
            applied_index: 1,
            flushed_index: 0,
            purged_index: 0,
            log_time_ms: 0,
            in_flight_bytes: 0,
        };
        NodeReport {
            disk_full: false,
            disk_free_bytes: 0,
            disk_usage: None,
            groups: vec![status],
            health: None,
            repairs: Vec::new(),
        }
    }

    /// Nodes 1 to 3 have a store, 1 leads shard 1 as its only voter, and two nodes have none.
    fn with_fronts() -> ClusterState {
        let levels = crate::FEATURE_LEVELS;
        let roles = StorelessNodeRoles { front: true, proxy: true };
        let node = |id: u64| NodeRecord {
            id: NodeId(id),
            name: format!("node{id}"),
            address: String::new(),
            zone: format!("zone{id}"),
            state: match id {
                ..=3 => NodeState::Active,
                _ => NodeState::Storeless(roles),
            },
            joined: Timestamp(0),
            levels,
        };
        let idle = NodeReport {
            disk_full: false,
            disk_free_bytes: 1 << 40,
            disk_usage: None,
            groups: Vec::new(),
            health: None,
            repairs: Vec::new(),
        };
        let mut leader = leads(1);
        leader.groups[0].voters = vec![1];
        let mut reports: BTreeMap<NodeId, NodeReport> =
            (1..=5).map(|id| (NodeId(id), idle.clone())).collect();
        reports.insert(NodeId(1), leader);
        let records =
            vec![ShardPlacement { shard: ShardId(1), epoch: 1, replicas: vec![NodeId(1)] }];
        ClusterState {
            settings: ClusterSettings { copies: 5, ..ClusterSettings::default() },
            nodes: (1..=5).map(node).collect(),
            groups: groups(&records, &reports),
            reports,
            records,
            shards_with_accounts: [ShardId(1)].into(),
        }
    }

    #[test]
    fn no_copy_is_planned_for_a_node_without_a_store() {
        let mut view = with_fronts();
        let chosen = |view: &ClusterState| -> BTreeSet<u64> {
            let steps = plan(&view.to_planner_view(|_| Duration::ZERO)).into_iter();
            let nodes = steps.filter_map(|step| match step.action {
                PlacementAction::AddLearner { node, .. }
                | PlacementAction::CreateGroup { node, .. } => Some(node.0),
                _ => None,
            });
            nodes.collect()
        };
        assert!(chosen(&view).iter().all(|node| (2..=3).contains(node)));
        assert!(!chosen(&view).is_empty(), "two more copies are to be had");
        // With only nodes without a store left, no replica is made.
        for id in [2, 3] {
            view.nodes[id - 1].state = NodeState::Draining;
        }
        assert_eq!(chosen(&view), BTreeSet::new());
        // A cluster with three stores and five wanted replicas lacks none.
        let mut whole = with_fronts();
        for report in whole.reports.values_mut() {
            for group in &mut report.groups {
                group.voters = vec![1, 2, 3];
            }
        }
        whole.records[0].replicas = [1, 2, 3].map(NodeId).to_vec();
        whole.groups = groups(&whole.records, &whole.reports);
        assert_eq!(chosen(&whole), BTreeSet::new());
    }

    #[test]
    fn stopped_and_missing_replicas_are_named_to_the_planner() {
        let mut view = with_fronts();
        view.groups[0].status.as_mut().unwrap().voters = vec![1, 2, 3];
        let mut damaged = leads(1);
        damaged.groups[0].role = RaftRole::Stopped { cause: "a table is damaged".to_owned() };
        view.reports.insert(NodeId(2), damaged);
        let input = view.to_planner_view(|_| Duration::ZERO);
        assert_eq!(input.groups[0].stopped_replicas, [NodeId(2), NodeId(3)]);
    }

    #[test]
    fn last_running_replica_of_a_leaderless_group_counts_as_its_only_copy() {
        let mut view = with_fronts();
        view.records[0].replicas = [1, 2, 3].map(NodeId).to_vec();
        for id in 1..=3 {
            let mut report = leads(1);
            report.groups[0].voters = vec![1, 2, 3];
            let cause = "a table is damaged".to_owned();
            report.groups[0].role = match id {
                2 => RaftRole::Candidate,
                _ => RaftRole::Stopped { cause },
            };
            view.reports.insert(NodeId(id), report);
        }
        view.groups = groups(&view.records, &view.reports);
        let input = view.to_planner_view(|_| Duration::ZERO);
        let missing = &under_replicated_groups(&input)[0];
        assert_eq!(missing.reason, "quorum is lost; stopped or missing on node1, node3");
        assert!(missing.advice.contains("run `mailrook recover --key"), "{missing:?}");
        assert_eq!(node_loss_impacts(&input)[&NodeId(2)].without_copy, [ShardId(1)]);
    }

    #[test]
    fn unrestored_shard_is_named_and_never_created() {
        let mut view = with_fronts();
        view.reports.get_mut(&NodeId(1)).unwrap().groups.clear();
        view.groups = groups(&view.records, &view.reports);
        assert!(crate::replica_repair::uncreated_groups(&view).is_empty());
        view.records[0].epoch = 0;
        view.records[0].replicas.clear();
        view.groups = groups(&view.records, &view.reports);
        assert_eq!(view.unrestored_shards(), [ShardId(1)]);
        assert!(plan(&view.to_planner_view(|_| Duration::ZERO)).is_empty());
    }

    #[test]
    fn the_leader_with_the_higher_term_wins() {
        for (terms, expected) in [([3, 2, 2], 1), ([2, 2, 1], 2)] {
            let reports = (1..).map(NodeId).zip(terms.map(leads)).collect();
            let groups = groups(&[], &reports);
            assert_eq!(groups[0].leader, Some(NodeId(expected)), "{terms:?}");
        }
    }
}
