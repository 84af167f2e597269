//! Raft groups of the cluster, and the replicas that a backup can be taken from.

use std::sync::Arc;

use mailrook_backup::timeline_of;
use mailrook_cluster::{GroupStatus, Node, RaftRole};
use mailrook_control::{ClusterState, fetch_cluster_state};
use mailrook_store_client::StoreClient;
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId};

use crate::error::{ServiceError, TaskError};

/// A Raft group to back up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackedUpGroup {
    pub shard: ShardId,
    /// Index of the last log entry that the group's leader has committed.
    pub committed_index: u64,
    /// Timeline of the group's leader.
    pub timeline: u64,
    /// Node that last reported itself as the leader.
    pub leader: NodeId,
    /// Nodes with a running replica. Followers come first, because leaders are busier.
    pub nodes: Vec<NodeId>,
    /// Learners that have data on the leader's timeline. They only fill gaps in the archived log.
    pub learners: Vec<NodeId>,
    /// All voters and learners.
    pub members: Vec<NodeId>,
}

/// Access to the replicas of all nodes.
pub struct Replicas {
    /// Back end of this node.
    pub node: Arc<Node>,
    /// Client for the account directory, with a short timeout.
    pub directory: StoreClient,
    /// Network to the other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// True on a standalone node.
    pub is_alone: bool,
}

impl Replicas {
    /// Lists all current groups, starting with the meta group.
    ///
    /// # Errors
    /// Fails if a group has no leader.
    pub(crate) async fn groups(&self) -> Result<Vec<BackedUpGroup>, TaskError> {
        self.each_group().await?.into_iter().collect()
    }

    /// Lists all current groups, with an error in place of each leaderless one.
    ///
    /// # Errors
    /// Fails if the cluster state is unavailable.
    pub(crate) async fn each_group(
        &self,
    ) -> Result<Vec<Result<BackedUpGroup, TaskError>>, TaskError> {
        if self.is_alone {
            let status = self.node.status();
            let id = self.node.node_id();
            let own = |group: &GroupStatus| seen(group.shard, Some((id, group)), vec![id]);
            return Ok(status.groups.iter().map(own).collect());
        }
        let seen = fetch_cluster_state(&self.directory, &self.node, &self.network).await;
        Ok(of_cluster(&seen.map_err(ServiceError::from)?))
    }

    /// Finds the leader of a group, even if this node has no replica of it.
    ///
    /// # Errors
    /// Fails if the account directory is unreachable, or the group has no leader.
    pub(crate) async fn leader(&self, shard: ShardId) -> Result<NodeId, ServiceError> {
        let seen = fetch_cluster_state(&self.directory, &self.node, &self.network).await;
        let groups = seen?.groups;
        let group = groups.into_iter().find(|group| group.shard == shard);
        let leader = group.and_then(|group| group.leader);
        Ok(leader.ok_or(TaskError::NoLeader(shard))?)
    }
}

fn of_cluster(cluster: &ClusterState) -> Vec<Result<BackedUpGroup, TaskError>> {
    let groups = cluster.groups.iter().filter(|group| {
        // A group that has not been created yet holds no data.
        group.status.is_some() || group.record.as_ref().is_some_and(|record| record.epoch > 0)
    });
    let of_group = |group: &mailrook_control::ReportedGroup| {
        let leader = group.status.as_ref().filter(|_| group.leader.is_some());
        let committed = leader.map_or(0, |leader| leader.committed_index);
        let mut learners = Vec::new();
        let replicas = cluster.reports.iter().filter_map(|(node, report)| {
            let replica = (report.groups.iter()).find(|replica| replica.shard == group.shard)?;
            // A replica that predates a recovery runs until it is quarantined.
            if timeline_of(replica.term) != timeline_of(leader?.term) {
                return None;
            }
            let lag = committed.saturating_sub(replica.applied_index);
            let rank = match replica.role {
                RaftRole::Follower => (0, lag),
                RaftRole::Leader => (1, 0),
                // A learner may be catching up or about to be removed. But after a switch-over, the
                // former primary is one, and may have the only copy of some entries.
                RaftRole::Learner if replica.applied_index > 0 => {
                    learners.push(*node);
                    return None;
                }
                RaftRole::Learner | RaftRole::Candidate | RaftRole::Stopped { .. } => return None,
            };
            Some((rank, *node))
        });
        let mut replicas: Vec<_> = replicas.collect();
        replicas.sort();
        let nodes = replicas.into_iter().map(|(_, node)| node).collect();
        let group = seen(group.shard, group.leader.zip(leader), nodes);
        group.map(|group| BackedUpGroup { learners, ..group })
    };
    groups.map(of_group).collect()
}

fn seen(
    shard: ShardId,
    leader: Option<(NodeId, &GroupStatus)>,
    nodes: Vec<NodeId>,
) -> Result<BackedUpGroup, TaskError> {
    let stopped = leader.and_then(|(_, leader)| match &leader.role {
        RaftRole::Stopped { cause } => Some(cause),
        _ => None,
    });
    match (leader, stopped) {
        (_, Some(cause)) => Err(TaskError::GroupStopped { shard, cause: cause.clone() }),
        (None, None) => Err(TaskError::NoLeader(shard)),
        (Some((id, leader)), None) => Ok(BackedUpGroup {
            shard,
            committed_index: leader.committed_index,
            timeline: timeline_of(leader.term),
            leader: id,
            nodes,
            learners: Vec::new(),
            members: leader.voters.iter().chain(&leader.learners).copied().map(NodeId).collect(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use mailrook_backup::first_term;

    use super::*;

    fn report(role: RaftRole, timeline: u64, applied_index: u64) -> mailrook_control::NodeReport {
        let status = GroupStatus {
            shard: ShardId(1),
            role,
            leader: Some(1),
            term: first_term(timeline),
            led_for_ms: None,
            voters: vec![1],
            learners: vec![2, 3, 4],
            changing: false,
            progress: Vec::new(),
            last_index: applied_index,
            committed_index: applied_index,
            applied_index,
            flushed_index: 0,
            purged_index: 0,
            log_time_ms: 0,
            in_flight_bytes: 0,
        };
        mailrook_control::NodeReport {
            disk_full: false,
            disk_free_bytes: 0,
            groups: vec![status],
            health: None,
            repairs: Vec::new(),
            disk_usage: None,
        }
    }

    #[test]
    fn only_learners_with_data_on_the_timeline_may_fill_gaps() {
        let reports = [
            (NodeId(1), report(RaftRole::Leader, 1, 80)),
            (NodeId(2), report(RaftRole::Learner, 1, 80)),
            (NodeId(3), report(RaftRole::Learner, 0, 80)),
            (NodeId(4), report(RaftRole::Learner, 1, 0)),
        ];
        let cluster =
            ClusterState::new(<_>::default(), vec![], reports.into(), vec![], BTreeSet::new());
        let group = of_cluster(&cluster).remove(0).unwrap();
        assert_eq!((group.nodes, group.learners), (vec![NodeId(1)], vec![NodeId(2)]));
    }
}
