//! Leaders in a partial partition that relaying does not bridge.
//!
//! A leader that reaches no quorum stops its heartbeats and tells the voters that still hear it, which then help to
//! elect another (CheckQuorum, Ongaro's thesis §6.2). openraft's `quorum_loss_probe_interval` would do so after six
//! seconds at the earliest, and keep the leader quiet for twelve even if the quorum is back.
//!
//! A leader with running nodes out of range hands over to a voter that has fewer. No transfer for balance goes the
//! other way, so leaderships come to rest.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_transport::NodeName;
use mailrook_types::{NodeId, ShardId};
use tokio::{task::JoinHandle, time::Instant};

use super::{NodeInner, report_lost_leadership};
use crate::group::raft::{RaftGroup, Vote};

/// Time without a quorum after which a leader steps down. A relay is found sooner, if there is one.
const STEP_DOWN_AFTER: Duration = Duration::from_secs(1);

/// Time with nodes out of range after which a leader hands over: the voters report their links every 500 ms.
const HAND_OVER_AFTER: Duration = Duration::from_millis(700);

/// Observations of this node's reach as a leader.
#[derive(Default)]
pub(super) struct LeaderReach {
    without_quorum_since: BTreeMap<ShardId, Instant>,
    /// Votes with which this node leads, or led if no successor is known yet.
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
            self.without_quorum_since
                .extend(since.map(|since| (shard, since)));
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
    /// True if more running nodes are out of range for `other` than for this node.
    pub(super) fn reaches_more_than(&self, other: NodeId) -> bool {
        let theirs = self.network.out_of_range_count(other);
        theirs.is_some_and(|theirs| theirs > self.own_out_of_range_count())
    }

    fn own_out_of_range_count(&self) -> usize {
        let own = self.network.node_id();
        self.network.out_of_range_count(own).unwrap_or(0)
    }

    /// Transfers a group to the willing voter with the fewest nodes out of range, if it has fewer than this node.
    async fn hand_over_for_reach(&self, group: &RaftGroup) {
        let own = self.own_out_of_range_count();
        let mut better: Vec<(usize, NodeId)> = (group.leadership_candidates().into_iter())
            .filter_map(|voter| Some((self.network.out_of_range_count(voter)?, voter)))
            .filter(|(count, _)| *count < own)
            .collect();
        // Stable: among equals, the longest log stays first.
        better.sort_by_key(|(count, _)| *count);
        let better = better.into_iter().map(|(_, voter)| voter).collect();
        let shard = group.shard();
        let Some(&to) = self.willing_leaders(shard, better).await.first() else {
            return;
        };
        tracing::info!(%shard, to = %NodeName(to), "transferring the leadership to a node that more others reach");
        if let Err(error) = group.transfer_leader(to).await {
            tracing::warn!(%shard, %error, "the leadership was not transferred");
        }
    }
}
