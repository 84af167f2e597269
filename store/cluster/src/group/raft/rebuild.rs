//! Requests between replicas for rebuilding damaged tables from the leader's.
//!
//! The damaged replica asks the leader for its state, which arrives as a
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
    peer_calls, raft_group::RaftGroup, snapshot::SnapshotSource, types::LogId, wire::RaftResponse,
};
use crate::{GroupError, simulation::run_blocking};

/// Timeout for a request that needs no work from the peer.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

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
        self.call_peer(node, peer_calls::table_condition(self.shard))
            .await
    }

    /// Refuses state transfers while the guard is held; `None` if one is running.
    pub(crate) fn block_transfers(&self) -> Option<MutexGuard<'_, Option<Option<LogId>>>> {
        self.receiving.try_lock().ok()
    }

    /// Asks the leader to send its state. Returns true if it agreed.
    pub(crate) async fn request_state(&self) -> bool {
        let Some(leader) = self.other_leader() else {
            return false;
        };
        let call = peer_calls::send_state(self.shard);
        self.call_peer(leader, call).await == Some(true)
    }

    /// Starts sending the state to a member, unless that is under way. Returns false if this
    /// replica is not an intact leader.
    pub(crate) fn send_state(self: &Arc<Self>, to: NodeId) -> bool {
        let (vote, is_member) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            (metrics.vote, membership.get_node(&to.0).is_some())
        };
        if !is_member || !self.is_leader() || self.table_condition() != TableCondition::Intact {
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

    /// Installs rebuilt tables that end at `last`. openraft installs a snapshot only if it is ahead
    /// of the committed entries, but this replica has kept up with the log.
    pub(super) async fn install_rebuilt(&self, last: LogId) -> io::Result<()> {
        let committed = self
            .raft
            .with_raft_state(|state| state.local_committed().copied());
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
        leader
            .map(NodeId)
            .filter(|leader| *leader != self.network.node_id())
    }

    async fn call_peer<T>(&self, node: NodeId, call: Call<Bytes, RaftResponse, T>) -> Option<T> {
        peer_calls::send(&*self.network, node, call, Instant::now() + CALL_TIMEOUT).await
    }
}
