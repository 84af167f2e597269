//! Requests between replicas for rebuilding damaged tables from intact ones.
//!
//! The damaged replica asks the leader for its state, or a learner if it leads. The state arrives as a
//! [`catch_up`](super::catch_up) into an empty staging store. The replica's log and vote are not
//! touched, so it counts towards the quorum throughout.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_transport::NodeName;
use mailrook_types::{Call, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};
use tokio::{sync::MutexGuard, time::Instant};

use super::{
    peer_calls,
    raft_group::RaftGroup,
    snapshot::{SnapshotOffer, SnapshotSource},
    types::{LogId, Vote},
    wire::{RaftResponse, WireVote},
};
use crate::{ConsensusGroup, GroupError, simulation::run_blocking};

/// Timeout for a request that needs no work from the peer.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Time without progress after which a replica is not following the log: more than a heartbeat.
const REPLICATION_IDLE: Duration = Duration::from_secs(2);

const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Condition of a replica's tables, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum TableCondition {
    /// The replica serves nothing.
    Unusable,
    /// The replica serves all but the damaged data, and needs a rebuild.
    Damaged,
    /// The replica can be the source of a rebuild.
    Intact,
}

impl RaftGroup {
    /// True if the replica is neither stopped nor log-only.
    pub(crate) fn is_serving(&self) -> bool {
        self.is_running() && !self.state.is_suspended()
    }

    /// Fails if the replica is log-only, and sends the caller to another one.
    pub(crate) fn check_not_log_only(&self) -> Result<(), GroupError> {
        if !self.state.is_suspended() {
            return Ok(());
        }
        self.replica_state.check_running()?;
        let leader = self.other_leader().map(|leader| leader.0);
        Err(GroupError::NotLeader { leader })
    }

    pub(crate) fn table_condition(&self) -> TableCondition {
        match (self.is_serving(), self.state.damage.table_damage()) {
            (false, _) => TableCondition::Unusable,
            (true, Some(_)) => TableCondition::Damaged,
            (true, None) => TableCondition::Intact,
        }
    }

    /// Asks a voter in which condition it could lead; `None` if it does not say.
    pub(crate) async fn table_condition_of(&self, node: NodeId) -> Option<TableCondition> {
        self.call_peer(node, peer_calls::table_condition(self.shard)).await
    }

    /// Refuses state transfers while the guard is held; `None` if one is running.
    pub(crate) fn block_transfers(&self) -> Option<MutexGuard<'_, Option<Option<LogId>>>> {
        self.receiving.try_lock().ok()
    }

    /// Asks another replica to send its state. Returns true if one agreed.
    pub(crate) async fn request_state(&self) -> bool {
        let sources = match self.other_leader() {
            Some(leader) => vec![leader],
            None => self.following_learners(),
        };
        for source in sources {
            let call = peer_calls::send_state(self.shard);
            if self.call_peer(source, call).await == Some(true) {
                return true;
            }
        }
        false
    }

    /// Returns the learners that this leader can bring up to date from its log alone.
    fn following_learners(&self) -> Vec<NodeId> {
        let status = self.status();
        let following = status.progress.iter().filter(|peer| {
            status.learners.contains(&peer.node) && peer.matched_index >= status.purged_index
        });
        following.map(|peer| NodeId(peer.node)).collect()
    }

    /// True if `node`, which has this vote, follows this leader's log as a learner.
    pub(super) fn is_own_learner(&self, node: NodeId, vote: WireVote) -> bool {
        self.replica_state.is_in_term(&Vote::from(vote))
            && self.following_learners().contains(&node)
    }

    /// Starts sending the state to a member, unless that is under way. Returns false unless this
    /// replica is intact, and one of the two is the leader.
    pub(crate) fn send_state(self: &Arc<Self>, to: NodeId) -> bool {
        let (vote, is_member) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            (metrics.vote, membership.get_node(&to.0).is_some())
        };
        let involves_leader = self.is_leader() || self.other_leader() == Some(to);
        if !is_member || !involves_leader || self.table_condition() != TableCondition::Intact {
            return false;
        }
        let mut senders = self.state_senders.lock();
        senders.retain(|_, sender| !sender.is_finished());
        if senders.contains_key(&to) {
            return true;
        }
        let group = Arc::clone(self);
        let sender = self.runtime.spawn(async move {
            let source = SnapshotSource::CurrentState(Arc::clone(&group.state));
            let sent = group.unless_stopped(async {
                let clients = &group.clients;
                let sent = clients.snapshots.send_snapshot(clients, to, vote, source);
                sent.await.map_err(io::Error::other)
            });
            // The replica reports its own failures, and asks again.
            if let Err(error) = sent.await {
                tracing::debug!(shard = %group.shard, to = %NodeName(to), %error, "cannot send the state to a damaged replica");
            }
        });
        senders.insert(to, sender);
        true
    }

    /// Installs rebuilt tables, and returns this replica's vote.
    ///
    /// They go through openraft only if the log cannot reach them, so that no snapshot overtakes
    /// committed entries that it has yet to pass to the state machine.
    pub(super) async fn install_rebuilt(
        &self,
        from: NodeId,
        offer: &SnapshotOffer,
    ) -> io::Result<WireVote> {
        let last = LogId::from(offer.last);
        let positions = || {
            let committed = self.raft.metrics().borrow_watched().local_committed;
            (self.log.last(), committed)
        };
        if !log_reaches(last, positions).await {
            let vote = self.install_folder(from, offer, self.state.rebuild_folder()).await?;
            if self.state.is_rebuilt() {
                return Ok(vote);
            }
        }
        self.install_committed(last).await?;
        let vote = self.raft.metrics().borrow_watched().vote;
        Ok(WireVote::from(&vote))
    }

    /// Installs rebuilt tables that end at `last`, which this replica must have committed.
    async fn install_committed(&self, last: LogId) -> io::Result<()> {
        let committed = self.raft.with_raft_state(|state| state.local_committed().copied());
        if committed.await.map_err(io::Error::other)? < Some(last) {
            return Err(io::Error::other("the sender is no longer the leader"));
        }
        // The state must never be ahead of the log after a crash.
        if last.index > self.log.purged_index() {
            let durable = async {
                self.log.wait_durable(&last).await;
                Ok(())
            };
            self.unless_stopped(durable).await?;
        }
        let state = Arc::clone(&self.state);
        let installed = run_blocking(move || state.install_rebuilt(last)).await?;
        installed.map(drop).map_err(io::Error::other)
    }

    /// Returns the leader, if it is known and is another replica.
    fn other_leader(&self) -> Option<NodeId> {
        let leader = self.raft.metrics().borrow_watched().current_leader;
        leader.map(NodeId).filter(|leader| *leader != self.network.node_id())
    }

    async fn call_peer<T>(&self, node: NodeId, call: Call<Bytes, RaftResponse, T>) -> Option<T> {
        peer_calls::send(&*self.network, node, call, Instant::now() + CALL_TIMEOUT).await
    }
}

/// Waits for the commit of `last` for as long as replication makes progress, and returns true if
/// the log has that entry. `positions` returns the log's last entry and its last committed one.
async fn log_reaches(last: LogId, positions: impl Fn() -> (Option<LogId>, Option<LogId>)) -> bool {
    let ((mut end, mut committed), mut advanced_at) = (positions(), Instant::now());
    while committed < Some(last) {
        if advanced_at.elapsed() >= REPLICATION_IDLE {
            return end.is_some_and(|end| end.leader_id == last.leader_id && end >= last);
        }
        tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
        let latest = positions();
        if latest != (end, committed) {
            (end, committed) = latest;
            advanced_at = Instant::now();
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::log_id;

    #[tokio::test(start_paused = true)]
    async fn rebuilt_tables_are_no_snapshot_for_a_replica_that_follows_the_log() {
        // The log grows by an entry a second up to `end`, and the commit index is one behind.
        for (term, end, expected) in [(2, 20, true), (2, 10, true), (2, 9, false), (1, 10, false)] {
            let start = Instant::now();
            let positions = || {
                let index = (start.elapsed().as_secs() + 1).min(end);
                (Some(log_id(term, 1, index)), Some(log_id(term, 1, index - 1)))
            };
            let reaches = log_reaches(log_id(2, 1, 10), positions).await;
            assert_eq!(reaches, expected, "term {term}, end {end}");
        }
    }
}
