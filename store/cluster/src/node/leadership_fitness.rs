//! Decides whether a node is fit to be leader, and transfers leadership away from one that is not.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use mailrook_types::{NodeId, ShardId};
use tokio::{task::JoinHandle, time::Instant};

use super::{NodeInner, report_lost_leadership};
use crate::{
    ConsensusGroup, GroupError,
    group::raft::{RaftGroup, peer_calls},
};

/// Time that a degraded leader allows for an orderly transfer, which takes two round trips.
const RESIGN_AFTER: Duration = Duration::from_millis(1500);

/// Upper bound of that time on slow disks. It is below the timeout of a transfer.
const RESIGN_AFTER_MAX: Duration = Duration::from_secs(4);

/// Timeout for asking a node whether it would accept leadership, on top of the link's latency.
const CAN_LEAD_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of uncommitted entries that a voter may lack and still take over leadership from
/// a witness. This allows for writes in flight.
const SUCCESSOR_LAG_MAX: u64 = 1000;

impl NodeInner {
    /// Transfers all of this node's leaderships if its disk is full, or if it is degraded or a
    /// witness. Otherwise transfers only those of damaged replicas.
    pub(super) fn hand_over_if_unfit(
        self: &Arc<Self>,
        weak: &Weak<NodeInner>,
    ) -> Option<JoinHandle<()>> {
        let is_damaged: fn(&RaftGroup) -> bool = |group| group.state().damage.needs_repair();
        let all: fn(&RaftGroup) -> bool = |_| true;
        let (cause, is_affected) = match (self.reserve.is_full(), self.is_degraded()) {
            (true, _) => ("the disk is nearly full", all),
            (false, true) => ("this node is degraded", all),
            (false, false) if self.is_witness => ("this node is a witness", all),
            (false, false) if self.groups().iter().any(|group| is_damaged(group)) => {
                ("the replica is damaged", is_damaged)
            }
            (false, false) => return None,
        };
        let weak = weak.clone();
        Some(self.runtime.spawn(async move {
            if let Some(inner) = weak.upgrade() {
                inner.transfer_leaderships(cause, is_affected).await;
            }
        }))
    }

    /// Returns the voters that may succeed this node as leader, best first. A group accepts no
    /// commands during a transfer, so a witness or a damaged replica, which can still act as
    /// leader, waits for a voter that has caught up and is equally well connected.
    pub(super) fn successors(&self, group: &RaftGroup) -> Vec<NodeId> {
        let mut candidates = group.leadership_candidates();
        if (self.is_witness || group.state().damage.needs_repair())
            && self.can_lead()
            && !self.is_degraded()
        {
            let status = group.status();
            let needed = status.last_index.saturating_sub(SUCCESSOR_LAG_MAX);
            let needed = needed.max(status.committed_index).max(1);
            candidates.retain(|node| !self.reaches_more_than(*node));
            candidates.retain(|node| {
                let mut progress = status.progress.iter();
                progress.any(|voter| voter.node == node.0 && voter.matched_index >= needed)
            });
        }
        candidates
    }

    /// Returns the candidates that would accept leadership, in the given order.
    pub(super) async fn willing_leaders(
        &self,
        shard: ShardId,
        candidates: Vec<NodeId>,
    ) -> Vec<NodeId> {
        let round_trip_ms = self.health.lock().sample.round_trip_ms.unwrap_or(0);
        let round_trip = Duration::from_millis(round_trip_ms.into());
        let deadline = Instant::now() + CAN_LEAD_TIMEOUT + 2 * round_trip;
        let calls = candidates.into_iter().map(|node| async move {
            let call = peer_calls::can_lead(shard);
            let is_willing = peer_calls::send(&*self.network, node, call, deadline).await?;
            is_willing.then_some(node)
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// True if this node would accept a leadership transfer for the group.
    pub(super) fn can_take_over(&self, group: &RaftGroup) -> bool {
        self.can_lead()
            && !self.is_suspect()
            && !self.is_witness
            && !group.is_settling()
            && group.capabilities().is_intact()
    }

    /// True if this node can be leader, if only as a last resort.
    pub(super) fn can_lead(&self) -> bool {
        !self.is_leaving.load(Ordering::Acquire) && !self.reserve.is_full()
    }

    /// True if this node is slower than its peers, even briefly, and should gain no leadership.
    pub(super) fn is_suspect(&self) -> bool {
        self.health.lock().is_suspect
    }

    fn is_degraded(&self) -> bool {
        self.health.lock().report.degraded.is_some()
    }

    /// Transfers leadership to a willing voter. A transfer needs the group's Raft task and its log,
    /// which may be hung on a degraded node. That node then reports itself as failed, and the other
    /// voters elect a leader without it. Any leader does so if the successor hangs, because openraft
    /// abandons a transfer only after an election timeout, and accepts no commands meanwhile.
    pub(super) async fn hand_over(&self, group: &RaftGroup, to: NodeId) -> Result<(), GroupError> {
        let begun = Instant::now();
        let is_overdue = || begun.elapsed() >= self.election_duration().max(2 * RESIGN_AFTER);
        let mut transfer = std::pin::pin!(group.transfer_leader(to));
        // On slow disks, an earlier resignation would start a second election while the successor
        // is still saving its vote.
        let fsync = Duration::from_millis(self.health.lock().quorum_fsync_ms.into());
        let interval = (3 * fsync).clamp(RESIGN_AFTER, RESIGN_AFTER_MAX);
        loop {
            match tokio::time::timeout(interval, &mut transfer).await {
                Ok(result) => return result,
                Err(_) if self.is_degraded() || is_overdue() => {
                    report_lost_leadership(group, &self.network);
                }
                Err(_) => {}
            }
        }
    }
}
