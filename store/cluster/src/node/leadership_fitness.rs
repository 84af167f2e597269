//! Fitness of nodes for leading groups, and the transfer of leaderships from a node that is unfit.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use mailrook_transport::TrafficClass;
use mailrook_types::{NodeId, ShardId};
use tokio::{task::JoinHandle, time::Instant};

use super::NodeInner;
use crate::{
    ConsensusGroup,
    group::raft::{RaftGroup, wire},
};

/// Duration of a write from which on the disk is too slow for a leader. A busy ordinary disk takes 3 ms.
const SLOW_WRITE_MIN: Duration = Duration::from_millis(1500);

/// Time for asking a node whether it would lead.
const CAN_LEAD_TIMEOUT: Duration = Duration::from_secs(1);

/// Most uncommitted entries that the successor of a witness may lack: those that are being written.
const SUCCESSOR_LAG_MAX: u64 = 1000;

impl NodeInner {
    /// Transfers this node's leaderships while its disk is full or too slow, or if it is a witness.
    pub(super) fn hand_over_if_unfit(
        self: &Arc<Self>,
        weak: &Weak<NodeInner>,
    ) -> Option<JoinHandle<()>> {
        let cause = match (self.reserve.is_full(), self.is_slow()) {
            (true, _) => "the disk is nearly full",
            (false, true) => "the disk does not answer",
            (false, false) if self.is_witness => "this node is a witness",
            (false, false) => return None,
        };
        let weak = weak.clone();
        Some(self.runtime.spawn(async move {
            if let Some(inner) = weak.upgrade() {
                inner.transfer_leaderships(cause).await;
            }
        }))
    }

    /// Voters that may succeed this node as leader, the best first. A group accepts no commands during a
    /// transfer, so a witness, which is in no hurry, waits until a voter has caught up, and is reached by as
    /// many nodes.
    pub(super) fn successors(&self, group: &RaftGroup) -> Vec<NodeId> {
        let mut candidates = group.leadership_candidates();
        if self.is_witness && self.can_lead() {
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

    /// Candidates that would accept the leadership, in the given order.
    pub(super) async fn willing_leaders(
        &self,
        shard: ShardId,
        candidates: Vec<NodeId>,
    ) -> Vec<NodeId> {
        let request = wire::encode_request(shard, &wire::RaftRequest::CanLead);
        let deadline = Instant::now() + CAN_LEAD_TIMEOUT;
        let calls = candidates.iter().map(|node| {
            let call = self
                .network
                .call(*node, TrafficClass::Consensus, request.clone(), deadline);
            async move {
                let reply = call.await.ok()?;
                match wire::decode_response(&reply) {
                    Ok(wire::RaftResponse::CanLead(true)) => Some(*node),
                    _ => None,
                }
            }
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// True if this node would accept the leadership from a running leader.
    pub(super) fn can_take_over(&self) -> bool {
        self.can_lead() && !self.is_slow() && !self.is_witness
    }

    /// True if this node may lead.
    pub(super) fn can_lead(&self) -> bool {
        !self.is_leaving.load(Ordering::Acquire) && !self.reserve.is_full() && !self.is_stalled()
    }

    /// True if the present write takes too long.
    fn is_stalled(&self) -> bool {
        self.log.stalled_for() >= SLOW_WRITE_MIN
    }

    /// True if the present or a recent write took too long. Another node is then the better leader, unless it
    /// is slow too.
    fn is_slow(&self) -> bool {
        self.log.slowest_write() >= SLOW_WRITE_MIN
    }
}
