//! Handles leadership during partial network partitions that relaying through a third node cannot
//! bridge.
//!
//! A leader that cannot reach a quorum stops its heartbeats and notifies the voters that it can
//! still reach, which then help to elect a new leader (CheckQuorum, Ongaro's thesis §6.2).
//! openraft's `quorum_loss_probe_interval` would take at least six seconds to do this, and would
//! keep the leader silent for twelve even if the quorum returned.
//!
//! A leader that cannot reach some running nodes transfers leadership to a voter that reaches more
//! of them. Leader balancing never transfers in the opposite direction, so leadership converges.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_transport::NodeName;
use mailrook_types::{NodeId, ShardId};
use tokio::{task::JoinHandle, time::Instant};

use super::{NodeInner, report_lost_leadership};
use crate::group::raft::{RaftGroup, Vote};

/// Time without a quorum after which a leader steps down. If a relay is available, it is found
/// sooner than this.
const STEP_DOWN_AFTER: Duration = Duration::from_secs(1);

/// Time for which running nodes must be unreachable before the leader transfers leadership. Voters
/// report their links every 500 ms.
const HAND_OVER_AFTER: Duration = Duration::from_millis(700);

/// Tracks this node's connectivity for the groups that it leads.
#[derive(Default)]
pub(super) struct LeaderReach {
    without_quorum_since: BTreeMap<ShardId, Instant>,
    /// This node's vote in each group that it leads, or that it led and whose successor is not yet
    /// known.
    led: BTreeMap<ShardId, Vote>,
    out_of_range_since: Option<Instant>,
    hand_over: Option<JoinHandle<()>>,
}

impl LeaderReach {
    /// Checks all groups that the node leads. Called several times a second.
    pub(super) fn check(&mut self, node: &Arc<NodeInner>) {
        self.check_quorums(node);
        self.check_range(node);
        self.release_followers_if_deposed(node);
    }

    fn release_followers_if_deposed(&mut self, node: &NodeInner) {
        let before = std::mem::take(&mut self.led);
        for group in node.groups() {
            let shard = group.shard();
            match (group.last_vote(), before.get(&shard)) {
                (Some(vote), _) if vote.committed && group.is_leader() => {
                    self.led.insert(shard, vote);
                }
                (Some(vote), Some(&led)) if !vote.committed => {
                    group.release_followers(led);
                    self.led.insert(shard, led);
                }
                _ => {}
            }
        }
    }

    fn check_quorums(&mut self, node: &NodeInner) {
        let before = std::mem::take(&mut self.without_quorum_since);
        for group in node.groups() {
            let shard = group.shard();
            // The quorum of a joint configuration is not a majority of all its voters.
            let lacks_quorum =
                group.is_leader() && !group.is_in_joint_config() && !node.reaches_majority(&group);
            let since =
                lacks_quorum.then(|| before.get(&shard).copied().unwrap_or_else(Instant::now));
            self.without_quorum_since.extend(since.map(|since| (shard, since)));
            let steps_down = since.is_some_and(|since| since.elapsed() >= STEP_DOWN_AFTER);
            group.set_heartbeats(!steps_down);
            if steps_down {
                report_lost_leadership(&group, &node.network);
            }
        }
    }

    fn check_range(&mut self, node: &Arc<NodeInner>) {
        if node.own_out_of_range_count() == 0 {
            self.out_of_range_since = None;
            return;
        }
        let since = *self.out_of_range_since.get_or_insert_with(Instant::now);
        let is_idle = self.hand_over.as_ref().is_none_or(JoinHandle::is_finished);
        if since.elapsed() < HAND_OVER_AFTER || !is_idle {
            return;
        }
        let weak = Arc::downgrade(node);
        self.hand_over = Some(node.runtime.spawn(async move {
            let Some(node) = weak.upgrade() else { return };
            let mut led = node.groups();
            led.retain(|group| group.is_leader());
            join_all(led.iter().map(|group| node.hand_over_for_reach(group))).await;
        }));
    }
}

impl NodeInner {
    /// True if this node can reach more of the running nodes than `other` can.
    pub(super) fn reaches_more_than(&self, other: NodeId) -> bool {
        let theirs = self.network.out_of_range_count(other);
        theirs.is_some_and(|theirs| theirs > self.own_out_of_range_count())
    }

    fn own_out_of_range_count(&self) -> usize {
        let own = self.network.node_id();
        self.network.out_of_range_count(own).unwrap_or(0)
    }

    /// Transfers leadership to the best-connected voter that accepts it, if that voter reaches more
    /// nodes than this node does.
    async fn hand_over_for_reach(&self, group: &RaftGroup) {
        let own = self.own_out_of_range_count();
        let mut better: Vec<(usize, NodeId)> = (group.leadership_candidates().into_iter())
            .filter_map(|voter| Some((self.network.out_of_range_count(voter)?, voter)))
            .filter(|(count, _)| *count < own)
            .collect();
        // The sort is stable, so ties stay ordered by log length.
        better.sort_by_key(|(count, _)| *count);
        let better = better.into_iter().map(|(_, voter)| voter).collect();
        let shard = group.shard();
        let Some(&to) = self.willing_leaders(shard, better).await.first() else {
            return;
        };
        tracing::info!(%shard, to = %NodeName(to), "transferring leadership to a node that more peers can reach");
        if let Err(error) = group.transfer_leader(to).await {
            tracing::warn!(%shard, %error, "leadership transfer failed");
        }
    }
}
