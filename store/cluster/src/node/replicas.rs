//! Adding and removing replicas on a running node, and changing a group's membership.

use std::{
    collections::BTreeSet,
    future::Future,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use mailrook_transport::NodeName;
use mailrook_types::{NodeId, SHARDS_MAX, ShardId};
use serde::{Deserialize, Serialize};

use super::{Node, NodeInner};
use crate::{
    ConsensusGroup, FaultInjection, GroupError, GroupStatus, RaftRole,
    data_dir::{LogPosition, SavedVote},
    group::raft::{RaftGroup, RaftGroupOptions, ReplicaOrigin, from_saved_vote},
    log::{RaftLogRecordKey, RaftLogWrite, encode_vote},
    simulation::run_blocking,
    startup_check::log_group_id,
    state::{GroupStateStore, OpenMode},
};

/// Timeout for a leadership transfer when a node gives up its leaderships.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Commit position of a group: the leader's term and the last committed entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitPosition {
    /// Term of the leader.
    pub term: u64,
    /// Index of the last committed entry.
    pub index: u64,
}

impl From<&GroupStatus> for CommitPosition {
    fn from(of_the_leader: &GroupStatus) -> CommitPosition {
        CommitPosition { term: of_the_leader.term, index: of_the_leader.committed_index }
    }
}

impl Node {
    /// Adds an empty replica to this node, which then waits to hear from the group's leader. Does
    /// nothing if the replica already exists.
    ///
    /// `reached` is the last known commit position of the group. The replica does not become leader
    /// until its log has reached that position, even if the entries replayed so far would allow it.
    ///
    /// # Errors
    /// Fails with [`GroupError::Refused`] and the reason.
    pub async fn add_replica(
        &self,
        shard: ShardId,
        reached: CommitPosition,
    ) -> Result<(), GroupError> {
        let CommitPosition { term, index } = reached;
        let floor = LogPosition { term, index };
        self.add_replica_from(shard, ReplicaOrigin::AddedReplica(Some(floor))).await
    }

    /// Creates a new group with this node as its only voter. Does nothing if there is a replica already.
    ///
    /// # Errors
    /// Fails with [`GroupError::Refused`] and the reason.
    pub async fn create_group(&self, shard: ShardId) -> Result<(), GroupError> {
        let dropped = self.inner.hard_state.content().dropped_votes;
        if dropped.get(&shard).is_some_and(Option::is_some) {
            return Err(refusal(
                "cannot create the group: this node previously had a replica of it, so other \
                 replicas may exist"
                    .into(),
            ));
        }
        self.add_replica_from(shard, ReplicaOrigin::FirstReplica).await
    }

    async fn add_replica_from(
        &self,
        shard: ShardId,
        origin: ReplicaOrigin,
    ) -> Result<(), GroupError> {
        let inner = Arc::clone(&self.inner);
        self.run_to_completion(async move { inner.ensure_replica(shard, origin).await }).await
    }

    /// Removes this node's replica of a group and moves its data to the quarantine. Does nothing if there is
    /// no replica. The caller must know that the group does not need it.
    ///
    /// # Errors
    /// Fails with [`GroupError::Refused`] and the reason, in which case the call must be retried.
    pub async fn quarantine_replica(&self, shard: ShardId) -> Result<(), GroupError> {
        let inner = Arc::clone(&self.inner);
        self.run_to_completion(async move { inner.drop_replica(shard, None).await }).await
    }

    /// Like [`Node::quarantine_replica`], but deletes the data if the group still has all of it.
    ///
    /// The data can be deleted if the group has a leader, at position `reached`, and has not since
    /// been recovered from another replica. Failed tables are quarantined, unless the replica
    /// stopped to free disk space.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Node::quarantine_replica`].
    pub async fn remove_replica(
        &self,
        shard: ShardId,
        reached: CommitPosition,
    ) -> Result<(), GroupError> {
        let inner = Arc::clone(&self.inner);
        self.run_to_completion(async move { inner.drop_replica(shard, Some(reached)).await }).await
    }

    /// Runs `work` to completion even if the caller gives up, so that no replica is left partially
    /// created or removed.
    async fn run_to_completion(
        &self,
        work: impl Future<Output = Result<(), GroupError>> + Send + 'static,
    ) -> Result<(), GroupError> {
        let ended = self.inner.runtime.spawn(work).await;
        ended.map_err(|error| refusal(error.to_string()))?
    }

    /// Adds `node` as a learner to a group that this node leads.
    ///
    /// # Errors
    /// Fails with a [`GroupError`], like any call to a group.
    pub async fn add_learner(&self, shard: ShardId, node: NodeId) -> Result<(), GroupError> {
        self.replica(shard)?.add_learner(node).await
    }

    /// Replaces the voters of a group that this node leads with `voters`. Removed voters become
    /// learners.
    ///
    /// # Errors
    /// Fails with a [`GroupError`], like any call to a group.
    pub async fn change_voters(
        &self,
        shard: ShardId,
        voters: BTreeSet<NodeId>,
    ) -> Result<(), GroupError> {
        self.replica(shard)?.change_voters(voters).await
    }

    /// Removes a learner from a group that this node leads.
    ///
    /// # Errors
    /// Fails with a [`GroupError`], like any call to a group.
    pub async fn remove_learner(&self, shard: ShardId, node: NodeId) -> Result<(), GroupError> {
        self.replica(shard)?.remove_learner(node).await
    }

    /// Transfers leadership of a group to `to`, and returns once this node has stepped down.
    ///
    /// # Errors
    /// Fails like any call to a group, or with [`GroupError::Refused`] if `to` would not accept
    /// leadership now. The target is queried first, because the group accepts no commands between
    /// the transfer and the target's election.
    pub async fn transfer_leader(&self, shard: ShardId, to: NodeId) -> Result<(), GroupError> {
        let group = self.replica(shard)?;
        if self.inner.reaches_more_than(to) {
            let cause =
                format!("some nodes that can reach the leader cannot reach {}", NodeName(to));
            return Err(refusal(cause));
        }
        if self.inner.willing_leaders(shard, vec![to]).await.is_empty() {
            return Err(refusal(format!("{} cannot become leader now", NodeName(to))));
        }
        self.inner.hand_over(&group, to).await
    }

    /// Transfers all leaderships and refuses new ones, so that a subsequent shutdown or repair does
    /// not disrupt the groups. Returns the groups that this node still leads because no other node
    /// can take over.
    pub async fn relinquish_leaderships(&self) -> Vec<ShardId> {
        self.inner.is_leaving.store(true, Ordering::Release);
        self.inner.transfer_leaderships("the node is leaving", |_| true).await
    }

    fn replica(&self, shard: ShardId) -> Result<Arc<RaftGroup>, GroupError> {
        let missing =
            || GroupError::Stopped { cause: "this node has no replica of the group".into() };
        self.inner.group(shard).ok_or_else(missing)
    }
}

fn refusal(cause: String) -> GroupError {
    GroupError::Refused { cause }
}

impl NodeInner {
    async fn ensure_replica(
        self: &Arc<Self>,
        shard: ShardId,
        origin: ReplicaOrigin,
    ) -> Result<(), GroupError> {
        let _one = self.replica_changes.lock().await;
        self.check_fence()?;
        if self.dir.has_unmerged_tables() {
            return Err(refusal("this node's former history is not merged yet".into()));
        }
        match self.group(shard) {
            Some(group) if group.is_running() => return Ok(()),
            None if !self.damaged.lock().contains_key(&shard) => {}
            // The damaged replica's votes may still be binding.
            _ => {
                return Err(refusal(
                    "this node's replica is damaged and must be dropped first".into(),
                ));
            }
        }
        let count = self.groups.read().len();
        if count > SHARDS_MAX as usize {
            return Err(refusal(format!(
                "this node already has {count} replicas, which is the maximum"
            )));
        }
        let group = self.create_replica(shard, origin).await?;
        let replica = Arc::clone(&group);
        self.groups.write().insert(shard, group);
        // The node may have been fenced meanwhile.
        self.check_fence().inspect_err(|error| replica.stop(&error.to_string()))?;
        tracing::info!(%shard, "created a replica of the group");
        Ok(())
    }

    pub(super) fn check_fence(&self) -> Result<(), GroupError> {
        match &*self.fence_cause.lock() {
            Some(cause) => Err(refusal(cause.clone())),
            None => Ok(()),
        }
    }

    async fn drop_replica(
        self: &Arc<Self>,
        shard: ShardId,
        reached: Option<CommitPosition>,
    ) -> Result<(), GroupError> {
        let _one = self.replica_changes.lock().await;
        if self.protected.lock().contains(&shard) {
            return Err(refusal("a recovery of the group is under way".to_owned()));
        }
        let group = self.groups.write().remove(&shard);
        self.leader_reports.forget(shard);
        let is_spare = reached.is_some_and(|reached| {
            let replica = group.as_ref();
            replica.is_some_and(|group| {
                (group.capabilities().can_supply_tables() || group.is_given_up())
                    && group.is_same_recovery(reached.term)
            })
        });
        if let Some(group) = group {
            group.shutdown().await;
        } else if !self.hard_state.content().groups.contains_key(&shard)
            && !self.has_leftovers(shard)
        {
            return Ok(());
        }
        // Update the hard state file first: a listed replica must have all of its data, whereas an
        // unlisted one may leave files behind.
        let inner = Arc::clone(self);
        let dropped = run_blocking(move || {
            if !is_spare && let Ok(log) = inner.log.store() {
                match inner.dir.save_log(shard, &*log) {
                    // A replica that a recovery has passed over may be the only copy of its history.
                    Err(error) if inner.dir.is_set_aside(shard) => {
                        return Err(std::io::Error::other(error));
                    }
                    Err(error) => tracing::warn!(%shard, %error, "cannot quarantine the Raft log"),
                    Ok(()) => {}
                }
            }
            inner.hard_state.drop_replica(shard)?;
            let removed = match is_spare {
                true => inner.dir.remove_group(shard),
                false => inner.dir.quarantine_group(shard),
            };
            removed.map_err(std::io::Error::other)
        });
        let dropped = dropped.await.map_err(|error| refusal(error.to_string()))?;
        dropped.map_err(|error| refusal(error.to_string()))?;
        self.delete_group_log(shard, None).await?;
        self.damaged.lock().remove(&shard);
        tracing::info!(%shard, removed = is_spare, "dropped this node's replica of the group");
        Ok(())
    }

    /// True if an earlier removal of the replica was not completed, for example for lack of disk space.
    fn has_leftovers(&self, shard: ShardId) -> bool {
        let log = self.log.store();
        let in_log = log.is_ok_and(|log| log.entry_bounds(log_group_id(shard)).is_some());
        in_log || self.damaged.lock().contains_key(&shard)
    }

    async fn create_replica(
        self: &Arc<Self>,
        shard: ShardId,
        origin: ReplicaOrigin,
    ) -> Result<Arc<RaftGroup>, GroupError> {
        let mut vote = self.hard_state.content().dropped_votes.get(&shard).copied();
        if self.fault_injection == Some(FaultInjection::ForgetVote) {
            vote = None;
        }
        self.delete_group_log(shard, vote.flatten()).await?;
        let inner = Arc::clone(self);
        let opened = run_blocking(move || {
            inner.dir.quarantine_group(shard)?;
            let path = inner.dir.group_path(shard);
            GroupStateStore::open(&inner.state_engine, &path, shard, OpenMode::CreateIfMissing)
                .inspect(|state| inner.dir.seed_catch_up(shard, state))
        });
        let state = opened.await.map_err(|error| refusal(error.to_string()))?;
        let state = state.map_err(|error| refusal(error.to_string()))?;
        let inner = Arc::clone(self);
        let (joined_later, floor) = match origin {
            ReplicaOrigin::FirstReplica => (false, None),
            ReplicaOrigin::AddedReplica(floor) => (true, floor),
        };
        let saved = run_blocking(move || inner.hard_state.add_replica(shard, joined_later, floor));
        let saved = saved.await.map_err(|error| refusal(error.to_string()))?;
        saved.map_err(|error| refusal(error.to_string()))?;
        let count = self.groups.read().len() + 1;
        let options = self.raft_group_options(shard, origin, state, count);
        // Spawn on the groups' runtime, regardless of the caller's runtime.
        let started = self.runtime.spawn(RaftGroup::start(options)).await;
        started.map_err(|error| refusal(error.to_string()))?
    }

    /// Builds the options for a replica. `count` is the node's number of replicas, including the
    /// new one.
    pub(super) fn raft_group_options(
        &self,
        shard: ShardId,
        origin: ReplicaOrigin,
        state: GroupStateStore,
        count: usize,
    ) -> RaftGroupOptions {
        RaftGroupOptions {
            shard,
            network: Arc::clone(&self.network),
            term_check: Arc::clone(&self.term_check),
            snapshots: self.snapshots.clone(),
            origin,
            state_machine: (self.state_machines)(shard),
            state: Arc::new(state),
            log: Arc::clone(&self.log),
            log_cache_bytes: self.log_cache_bytes / count.max(1),
            group_count: count,
            reserve: Arc::clone(&self.reserve),
            clock_correction: self.clock_correction.clone(),
            wall_clock: {
                let clock = Arc::clone(&self.clock);
                Arc::new(move || clock.now_ms())
            },
            peer_contact: self.peer_contact.clone(),
            standby_mode: Arc::clone(&self.pairing.mode),
            fault_injection: self.fault_injection,
        }
    }

    /// Deletes a dropped replica's log, keeping only its vote.
    async fn delete_group_log(
        &self,
        shard: ShardId,
        vote: Option<SavedVote>,
    ) -> Result<(), GroupError> {
        let group = log_group_id(shard);
        let failed = |error: crate::log::RaftLogError| refusal(error.to_string());
        let deletion = RaftLogWrite::DeleteGroup { group };
        self.log.write_durably(deletion, None).await.map_err(failed)?;
        let Some(vote) = vote else {
            return Ok(());
        };
        let record = RaftLogWrite::PutRecord {
            group,
            key: RaftLogRecordKey::Vote,
            value: encode_vote(&from_saved_vote(vote)),
        };
        self.log.write_durably(record, None).await.map_err(failed)
    }

    /// Transfers the leaderships of the affected groups to nodes that accept them, and returns those groups
    /// that this node still leads.
    pub(super) async fn transfer_leaderships(
        &self,
        why: &str,
        is_affected: fn(&RaftGroup) -> bool,
    ) -> Vec<ShardId> {
        let is_led =
            |group: &Arc<RaftGroup>| is_affected(group) && group.status().role == RaftRole::Leader;
        let groups: Vec<_> = self.groups().into_iter().filter(is_led).collect();
        let transfers = groups.iter().map(|group| async move {
            let candidates = self.successors(group);
            let to = *self.willing_leaders(group.shard(), candidates).await.first()?;
            tracing::info!(shard = %group.shard(), to = %NodeName(to), why, "transferring leadership");
            let result = tokio::time::timeout(HAND_OVER_TIMEOUT, self.hand_over(group, to)).await;
            match result {
                Ok(Ok(())) => Some(()),
                Ok(Err(error)) => {
                    tracing::warn!(shard = %group.shard(), %error, "leadership transfer failed");
                    None
                }
                Err(_) => None,
            }
        });
        let transfers = join_all(transfers).await;
        let results = groups.iter().zip(transfers);
        results
            .filter(|(_, transferred)| transferred.is_none())
            .map(|(group, _)| group.shard())
            .collect()
    }
}
