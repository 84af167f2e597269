//! Membership changes and leadership transfer.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mailrook_transport::LinkState;
use mailrook_types::NodeId;
use openraft::{
    ChangeMembers, RaftMetrics, ServerState,
    async_runtime::watch::WatchReceiver,
    error::{ClientWriteError, RaftError},
    impls::EmptyNode,
};

use super::{raft_group::RaftGroup, state_verification::StateVerification};
use crate::{ConsensusGroup, GroupError, simulation::run_blocking};

/// Timeout for a leadership transfer: long enough for two elections.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// Retry interval for a leadership transfer, because openraft tries only once.
const TRANSFER_RETRY: Duration = Duration::from_millis(500);

/// Time for which a membership change waits for a new leader's first commit.
const FIRST_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for compacting the log.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Retry interval for the compaction request, because openraft ignores requests while a compaction
/// is running.
const COMPACTION_RETRY: Duration = Duration::from_millis(100);

impl RaftGroup {
    /// Adds `node` as a learner. Does nothing if it is a member already.
    ///
    /// The group's second replica is always initialized from a snapshot, because the log may
    /// contain commands that this replica skipped
    /// ([`GroupStateMachine::apply_skipping_damaged`](super::state_machine::GroupStateMachine::apply_skipping_damaged)).
    /// The state is verified first, because a snapshot would propagate any damage
    /// ([`state_verification`](super::state_verification)).
    pub(crate) async fn add_learner(&self, node: NodeId) -> Result<(), GroupError> {
        let verification = Arc::clone(&self.state_verification).lock_owned().await;
        if !self.replica_state.is_only_replica() {
            drop(verification);
            return self.add_learner_unchecked(node).await;
        }
        let mut verification = self.verify_state(verification).await?;
        let _one = self.membership_change.lock().await;
        // The backup may not have archived the entries yet, and no other replica will have them.
        let _retained = self.log().defer_deletion();
        // This preliminary compaction writes most of the data. No command may be skipped after the
        // final compaction.
        self.compact_applied_log().await?;
        // Hold the guard until the new membership is in the log.
        let _expected = self.replica_state.expect_replica();
        self.compact_applied_log().await?;
        self.add_learner_unchecked(node).await?;
        // Reset the progress: if the group shrinks to a single replica again, the state must be
        // verified again.
        *verification = StateVerification::default();
        Ok(())
    }

    async fn add_learner_unchecked(&self, node: NodeId) -> Result<(), GroupError> {
        self.wait_for_first_commit().await;
        let added = self.raft.add_learner(node.0, EmptyNode {}, false).await;
        self.membership_result(added.map(drop))
    }

    /// Waits briefly if this is a new leader. openraft refuses membership changes until the leader
    /// has committed an entry of its own, because single-step changes are unsafe before that.
    async fn wait_for_first_commit(&self) {
        let mut metrics = self.raft.metrics();
        let is_new_leader = |metrics: &RaftMetrics<super::types::RaftTypes>| {
            metrics.state == ServerState::Leader
                && metrics.local_committed.is_none_or(|id| id.leader_id != metrics.vote.leader_id)
        };
        let committed = async {
            while is_new_leader(&metrics.borrow_watched()) && metrics.changed().await.is_ok() {}
        };
        // After a timeout, the change fails with openraft's reason.
        let _ = tokio::time::timeout(FIRST_COMMIT_TIMEOUT, committed).await;
    }

    /// Compacts the log up to the applied entries.
    async fn compact_applied_log(&self) -> Result<(), GroupError> {
        let refused = |cause: String| GroupError::Refused { cause };
        let state = Arc::clone(&self.state);
        let flushed = run_blocking(move || state.flush()).await;
        flushed
            .map_err(|error| refused(error.to_string()))?
            .map_err(|error| refused(error.to_string()))?;
        let upto = self.state.flushed().log_id;
        self.log().compaction_limit.raise(self.state.flushed());
        let mut metrics = self.raft.metrics();
        let end = tokio::time::Instant::now() + COMPACTION_TIMEOUT;
        while metrics.borrow_watched().purged < upto {
            if tokio::time::Instant::now() > end {
                return Err(GroupError::Timeout);
            }
            let triggered = self.raft.trigger().snapshot().await;
            triggered.map_err(|fatal| self.stopped_error(&fatal))?;
            // Ignore a timeout, because the loop checks the condition again.
            let _ = tokio::time::timeout(COMPACTION_RETRY, metrics.changed()).await;
        }
        Ok(())
    }

    /// Replaces the set of voters with `voters`, using joint consensus unless the old and new
    /// majorities always intersect. Removed voters become learners.
    pub(crate) async fn change_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), GroupError> {
        let _one = self.membership_change.lock().await;
        // The voter to be removed may have the only intact tables.
        self.check_not_log_only()?;
        let voters: BTreeSet<u64> = voters.into_iter().map(|node| node.0).collect();
        self.wait_for_first_commit().await;
        let changed = self.raft.change_membership(voters, true).await;
        self.membership_result(changed.map(drop))
    }

    /// True if this replica is the leader and the group is in a joint configuration.
    pub(crate) fn is_in_joint_config(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.committed_membership_config.membership();
        metrics.state == ServerState::Leader && membership.get_joint_config().len() > 1
    }

    /// Completes a membership change that was left in its joint configuration because the leader
    /// failed or the caller gave up. openraft leaves the second phase of a membership change to the
    /// caller.
    pub(crate) async fn finish_joint_config(&self) {
        let Ok(_one) = self.membership_change.try_lock() else {
            return;
        };
        if !self.is_in_joint_config() {
            return;
        }
        tracing::info!(shard = %self.shard(), "completing an interrupted membership change");
        // In a joint configuration, adding an empty set of voters triggers the second phase.
        let no_voters = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.wait_for_first_commit().await;
        if let Err(error) = self.raft.change_membership(no_voters, true).await {
            tracing::warn!(shard = %self.shard(), %error, "cannot complete the interrupted membership change yet");
        }
    }

    /// Removes a learner from the group.
    pub(crate) async fn remove_learner(&self, node: NodeId) -> Result<(), GroupError> {
        self.check_not_log_only()?;
        let removal = ChangeMembers::RemoveNodes(BTreeSet::from([node.0]));
        self.wait_for_first_commit().await;
        let changed = self.raft.change_membership(removal, false).await;
        self.membership_result(changed.map(drop))
    }

    fn membership_result<E>(
        &self,
        result: Result<(), RaftError<super::types::RaftTypes, E>>,
    ) -> Result<(), GroupError>
    where
        E: Into<ClientWriteError<super::types::RaftTypes>>,
    {
        match result {
            Ok(()) => Ok(()),
            Err(RaftError::Fatal(fatal)) => Err(self.stopped_error(&fatal)),
            Err(RaftError::APIError(error)) => match error.into() {
                ClientWriteError::ForwardToLeader(to) => {
                    Err(GroupError::NotLeader { leader: to.leader_id })
                }
                other => Err(GroupError::Refused { cause: other.to_string() }),
            },
        }
    }

    /// Transfers leadership to `to`, and returns once this replica has stepped down. The new leader
    /// completes in-flight commands.
    pub(crate) async fn transfer_leader(&self, to: NodeId) -> Result<(), GroupError> {
        let mut metrics = self.raft.metrics();
        let end = tokio::time::Instant::now() + TRANSFER_TIMEOUT;
        while self.is_leader() {
            if tokio::time::Instant::now() > end {
                return Err(GroupError::Timeout);
            }
            self.raft
                .trigger()
                .transfer_leader(to.0)
                .await
                .map_err(|fatal| self.stopped_error(&fatal))?;
            let leader_change =
                async { while self.is_leader() && metrics.changed().await.is_ok() {} };
            // Ignore a timeout, because the loop checks the condition again.
            let _ = tokio::time::timeout(TRANSFER_RETRY, leader_change).await;
        }
        Ok(())
    }

    /// Returns the reachable voters that have all committed entries.
    pub(crate) fn caught_up_candidates(&self) -> Vec<NodeId> {
        let status = self.status();
        let mut candidates = self.leadership_candidates();
        candidates.retain(|node| {
            let mut progress = status.progress.iter();
            progress
                .any(|voter| voter.node == node.0 && voter.matched_index >= status.committed_index)
        });
        candidates
    }

    /// Returns the reachable voters, most up-to-date log first.
    pub(crate) fn leadership_candidates(&self) -> Vec<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(replication) = metrics.replication.as_ref() else {
            return Vec::new();
        };
        let own = self.network.node_id();
        let membership = metrics.membership_config.membership();
        let mut candidates: Vec<_> = (membership.voter_ids().map(NodeId))
            .filter(|node| *node != own && self.network.link_state(*node) == LinkState::Up)
            .collect();
        candidates.sort_by_key(|node| {
            let matched = replication.get(&node.0).copied().flatten();
            std::cmp::Reverse(matched.map(|id| id.index))
        });
        candidates
    }
}
