//! Messages in which voters tell each other that a leader has failed.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use mailrook_kv::{decode, encode};
use mailrook_transport::NodeRequestError;
use mailrook_types::{NodeId, ShardId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::group::raft::wire::{self, WireLogId, WireVote};

/// Reserved shard ID for reports, which are addressed to a node rather than a group.
const NO_SHARD: ShardId = ShardId(u32::MAX);

/// Lifetime of a report. The sender resends it before it expires.
const REPORT_VALIDITY: Duration = Duration::from_secs(1);

/// Message to another voter.
#[derive(Serialize, Deserialize)]
pub(super) enum LeaderReport {
    /// The reported node is no longer the leader of these Raft groups.
    Gone { node: u64, groups: Vec<LeaderlessGroup> },
}

impl LeaderReport {
    pub(super) fn encode(&self) -> Bytes {
        wire::encode_body(NO_SHARD, &encode(self))
    }

    pub(super) fn decode(request: &Bytes) -> Result<LeaderReport, NodeRequestError> {
        let (_, body) = wire::split_shard(request.clone())?;
        decode(&body).map_err(NodeRequestError::invalid)
    }
}

/// True if the request is a leader failure report.
pub(super) fn is_leader_report(request: &Bytes) -> bool {
    wire::split_shard(request.clone()).is_ok_and(|(shard, _)| shard == NO_SHARD)
}

/// A group that has lost its leader.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct LeaderlessGroup {
    pub(super) shard: ShardId,
    /// Vote of the failed leader.
    pub(super) vote: WireVote,
    /// The reporter's last log ID; `None` if the reporter should not become leader.
    pub(super) last: Option<WireLogId>,
}

/// Last log ID of each node; `None` for a node that should not become leader.
type LogEnds = BTreeMap<NodeId, Option<WireLogId>>;

/// Reports about the leader of one group.
struct GroupLeaderReports {
    /// Vote of the leader.
    vote: WireVote,
    /// Reporting nodes, with their last log entry and the time of the report.
    by: BTreeMap<NodeId, (Option<WireLogId>, Instant)>,
}

/// Reports of failed leaders.
#[derive(Default)]
pub(super) struct LeaderReports {
    /// Reports about groups with a replica on this node. Only reports from a group's voters or from
    /// the leader itself are kept.
    groups: Mutex<BTreeMap<ShardId, GroupLeaderReports>>,
}

impl LeaderReports {
    pub(super) fn add(&self, from: NodeId, leaderless: &LeaderlessGroup) {
        let mut groups = self.groups.lock();
        let new = || GroupLeaderReports { vote: leaderless.vote, by: BTreeMap::new() };
        let reports = groups.entry(leaderless.shard).or_insert_with(new);
        reports.by.retain(|_, (_, at)| at.elapsed() <= REPORT_VALIDITY);
        let is_later =
            (reports.vote.term, reports.vote.node) < (leaderless.vote.term, leaderless.vote.node);
        if is_later || reports.by.is_empty() {
            *reports = new();
        }
        if reports.vote == leaderless.vote {
            reports.by.insert(from, (leaderless.last, Instant::now()));
        }
    }

    /// Returns the last log ID of each node that has an unexpired report about this leader.
    pub(super) fn log_ends_of_reporters(&self, shard: ShardId, vote: WireVote) -> LogEnds {
        let groups = self.groups.lock();
        let Some(reports) = groups.get(&shard).filter(|reports| reports.vote == vote) else {
            return LogEnds::new();
        };
        let valid = reports.by.iter();
        let valid = valid.filter(|(_, (_, at))| at.elapsed() <= REPORT_VALIDITY);
        valid.map(|(node, (last, _))| (*node, *last)).collect()
    }

    /// Removes the reports that `node` made about `leader`.
    pub(super) fn withdraw(&self, node: NodeId, leader: NodeId) {
        for reports in self.groups.lock().values_mut() {
            if reports.vote.node == leader.0 {
                reports.by.remove(&node);
            }
        }
    }

    /// Removes all reports about a group whose replica is dropped.
    pub(super) fn forget(&self, shard: ShardId) {
        self.groups.lock().remove(&shard);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::start;

    const ONE: ShardId = ShardId(1);
    const VOTE: WireVote = WireVote { term: 4, node: 9, committed: true };

    fn leaderless(shard: ShardId, vote: WireVote) -> LeaderlessGroup {
        LeaderlessGroup { shard, vote, last: None }
    }

    #[tokio::test(start_paused = true)]
    async fn reports_expire_after_a_second() {
        let reports = LeaderReports::default();
        let reporters =
            |vote| reports.log_ends_of_reporters(ONE, vote).into_keys().collect::<Vec<_>>();
        reports.add(NodeId(1), &leaderless(ONE, VOTE));
        tokio::time::advance(REPORT_VALIDITY * 3 / 4).await;
        reports.add(NodeId(2), &leaderless(ONE, VOTE));
        assert_eq!(reporters(VOTE), [NodeId(1), NodeId(2)]);
        // The link of one reporter recovered, which is not announced.
        tokio::time::advance(REPORT_VALIDITY / 2).await;
        assert_eq!(reporters(VOTE), [NodeId(2)]);
        reports.add(NodeId(1), &leaderless(ONE, VOTE));
        assert_eq!(reporters(VOTE), [NodeId(1), NodeId(2)]);
        // A report about an earlier leader does not count while there are reports about the later one.
        let before = WireVote { term: 3, ..VOTE };
        reports.add(NodeId(3), &leaderless(ONE, before));
        assert_eq!(reporters(before), []);
        tokio::time::advance(REPORT_VALIDITY * 2).await;
        reports.add(NodeId(3), &leaderless(ONE, before));
        assert_eq!(reporters(before), [NodeId(3)]);
        assert_eq!(reporters(VOTE), []);
    }

    #[tokio::test]
    async fn reports_of_strangers_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path()).await;
        let report = |node: u64, shards: &[u32]| {
            let groups = shards.iter().map(|shard| leaderless(ShardId(*shard), VOTE)).collect();
            LeaderReport::decode(&LeaderReport::Gone { node, groups }.encode()).unwrap()
        };
        let known = || {
            let groups = node.inner.leader_reports.groups.lock();
            groups.keys().copied().collect::<Vec<_>>()
        };
        let unknown_shards: Vec<u32> = (100..10_000).collect();
        for leader in [5, 9] {
            node.inner.receive_leader_report(NodeId(5), report(leader, &unknown_shards));
        }
        assert_eq!(known(), []);
        node.inner.receive_leader_report(NodeId(5), report(9, &[1]));
        assert_eq!(known(), [], "it does not vote in the group");
        node.inner.receive_leader_report(NodeId(9), report(9, &[1]));
        assert_eq!(known(), [ONE]);
        node.inner.leader_reports.forget(ONE);
        assert_eq!(known(), []);
        node.shutdown().await;
    }
}
