//! Replica state that the log, the state machine and callers can read synchronously, without a
//! round trip to openraft's task.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::Notify;

use super::{
    sender_check::recovery_count,
    standby_wait::StandbyProgress,
    types::{LogId, StoredMembership, Vote},
};
use crate::GroupError;

/// Reason why a replica has stopped.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum StopCause {
    /// Any cause but a planned replacement.
    #[error("{0}")]
    Other(String),
    #[error(
        "the disk is too full to reclaim the space of deleted mail, so the replica will be deleted and rebuilt"
    )]
    DiskFull,
    #[error(
        "the tables cannot be rebuilt and the Raft log has reached store.log_max, so the replica will be deleted and created again"
    )]
    LogFull,
    #[error(
        "the tables cannot be rebuilt and the Raft log has reached store.log_max, so the replica will be quarantined and created again"
    )]
    LogFullWithQuarantine,
}

#[derive(Default)]
struct ReplicaStateInner {
    /// The replica's latest Raft vote, which may not be durable yet.
    vote: Option<Vote>,
    /// Last durable vote. openraft does not proceed until a vote is durable.
    durable_vote: Option<Vote>,
    /// Vote of an observed leader, if it is later than the last durable vote.
    observed_vote: Option<Vote>,
    /// True if the last membership in the log has this node as its only voter.
    is_sole_voter: bool,
    /// Index of the membership entry that made this the only replica. No other replica has any
    /// later entry.
    only_replica_since: Option<u64>,
    /// True while another replica is being added.
    expects_replica: bool,
    /// True once an entry from this node's current term as leader has been applied, and with it all
    /// previously committed entries.
    is_caught_up: bool,
    stop_cause: Option<StopCause>,
    stopped_at: Option<tokio::time::Instant>,
    /// True if the replica must be replaced instead of restarted.
    is_stale: bool,
    /// Time at which this replica became leader.
    leader_since: Option<tokio::time::Instant>,
}

impl ReplicaStateInner {
    fn is_only_holder(&self, index: u64) -> bool {
        !self.expects_replica && self.only_replica_since.is_some_and(|since| index > since)
    }
}

/// Guard returned by [`ReplicaState::expect_replica`].
pub(super) struct ExpectedReplicaGuard<'a>(&'a ReplicaState);

impl Drop for ExpectedReplicaGuard<'_> {
    fn drop(&mut self) {
        self.0.inner.lock().expects_replica = false;
    }
}

/// State shared by the components of a replica.
pub(crate) struct ReplicaState {
    node_id: u64,
    inner: Mutex<ReplicaStateInner>,
    can_read_locally: AtomicBool,
    /// Number of quorum recoveries of the group that this replica knows of. See
    /// [`sender_check`](super::sender_check).
    recovery_count: AtomicU64,
    changed: Notify,
    pub(super) standby: StandbyProgress,
}

impl ReplicaState {
    pub(super) fn new(node_id: u64) -> ReplicaState {
        ReplicaState {
            node_id,
            inner: Mutex::default(),
            can_read_locally: AtomicBool::new(false),
            recovery_count: AtomicU64::new(0),
            changed: Notify::new(),
            standby: StandbyProgress::default(),
        }
    }

    /// True if reads need no barrier, because no other replica can become leader and every
    /// acknowledged command has been applied. A second voter is recorded as soon as it enters the
    /// log, and therefore before it can vote.
    pub(super) fn can_read_locally(&self) -> bool {
        self.can_read_locally.load(Ordering::Acquire)
    }

    /// True if this node is the leader and has applied all previously committed entries.
    pub(super) fn is_caught_up(&self) -> bool {
        self.inner.lock().is_caught_up
    }

    /// True if this replica's latest vote is for the same leader and term. A vote is recorded before
    /// any peer sees it, so the replica has not helped to elect a later leader.
    pub(super) fn is_in_term(&self, vote: &Vote) -> bool {
        let own = self.inner.lock().vote;
        own.is_some_and(|own| own.leader_id == vote.leader_id)
    }

    /// The replica's latest vote, which may not be durable yet.
    pub(super) fn vote(&self) -> Option<Vote> {
        self.inner.lock().vote
    }

    /// True if this node is the last leader or candidate that this replica knows of.
    pub(super) fn has_own_vote(&self) -> bool {
        self.vote().is_some_and(|vote| vote.leader_id.node_id == self.node_id)
    }

    /// True if this node created the entry, as leader.
    pub(super) fn is_own_entry(&self, id: &LogId) -> bool {
        id.leader_id.node_id == self.node_id
    }

    /// Vote of the current leader, if one is known. This node counts only once it has caught up,
    /// because its vote may date from before a restart.
    pub(super) fn leader_vote(&self) -> Option<Vote> {
        let inner = self.inner.lock();
        let vote = inner.vote?;
        let is_ready = inner.is_caught_up || vote.leader_id.node_id != self.node_id;
        (vote.committed && is_ready && inner.observed_vote.is_none()).then_some(vote)
    }

    /// Time since this replica became leader; `None` if it is not the leader.
    pub(super) fn led_for_ms(&self) -> Option<u64> {
        let since = self.inner.lock().leader_since?;
        Some(u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// Reason why the replica is stopped, if it is.
    pub(super) fn stop_cause(&self) -> Option<String> {
        self.inner.lock().stop_cause.as_ref().map(ToString::to_string)
    }

    /// True if the replica stopped so that its tables are deleted. This follows from the first stop
    /// cause, so it never holds for a replica that had stopped for damage.
    pub(super) fn awaits_deletion(&self) -> bool {
        matches!(self.inner.lock().stop_cause, Some(StopCause::DiskFull | StopCause::LogFull))
    }

    /// Fails if the replica is stopped.
    pub(super) fn check_running(&self) -> Result<(), GroupError> {
        match self.stop_cause() {
            Some(cause) => Err(GroupError::Stopped { cause }),
            None => Ok(()),
        }
    }

    /// Stops the replica. Only the first cause is kept.
    pub(super) fn stop(&self, cause: &str) {
        self.stop_with(StopCause::Other(cause.to_owned()), false);
    }

    /// Stops the replica, and permanently so if it `is_stale`.
    pub(super) fn stop_with(&self, cause: StopCause, is_stale: bool) {
        self.update(|inner| {
            inner.is_stale |= is_stale;
            inner.stop_cause.get_or_insert(cause);
            inner.stopped_at.get_or_insert_with(tokio::time::Instant::now);
        });
    }

    /// Stops the replica permanently, as when the group was recovered from another replica.
    pub(super) fn stop_stale(&self, cause: &str) {
        self.stop_with(StopCause::Other(cause.to_owned()), true);
    }

    /// True if the replica is stopped permanently, and must not serve requests again.
    pub(super) fn is_stale(&self) -> bool {
        self.inner.lock().is_stale
    }

    /// True if the last membership in the log has this node as its only voter.
    pub(super) fn is_sole_voter(&self) -> bool {
        self.inner.lock().is_sole_voter
    }

    /// Time since the replica stopped, if it has.
    pub(super) fn stopped_for(&self) -> Option<std::time::Duration> {
        self.inner.lock().stopped_at.map(|at| at.elapsed())
    }

    /// True if there is no other replica, not even one that is still catching up.
    pub(super) fn is_only_replica(&self) -> bool {
        self.inner.lock().only_replica_since.is_some()
    }

    /// Records that another replica is being added, until the guard is dropped.
    pub(super) fn expect_replica(&self) -> ExpectedReplicaGuard<'_> {
        self.inner.lock().expects_replica = true;
        ExpectedReplicaGuard(self)
    }

    /// True if no other replica has the entry at `index` or will ever receive it.
    pub(super) fn is_only_holder(&self, index: u64) -> bool {
        self.inner.lock().is_only_holder(index)
    }

    /// Runs `work` if no other replica has the entry at `index`, and otherwise returns `None`.
    /// Membership changes are blocked meanwhile, so `work` must be short.
    pub(super) fn run_as_only_holder<T>(&self, index: u64, work: impl FnOnce() -> T) -> Option<T> {
        let inner = self.inner.lock();
        inner.is_only_holder(index).then(work)
    }

    /// Number of quorum recoveries of the group that this replica knows of.
    pub(super) fn recovery_count(&self) -> u64 {
        self.recovery_count.load(Ordering::Acquire)
    }

    /// Updates the number of quorum recoveries, which is encoded in the upper half of `term`.
    pub(super) fn observe_term(&self, term: u64) {
        self.recovery_count.fetch_max(recovery_count(term), Ordering::AcqRel);
    }

    /// Records a vote that is about to be persisted. No peer sees it until it is durable.
    pub(super) fn record_vote(&self, vote: &Vote) {
        self.observe_term(vote.leader_id.term);
        self.update(|inner| {
            inner.is_caught_up &= inner.vote.as_ref() == Some(vote);
            inner.vote = Some(*vote);
            let leads = vote.committed && vote.leader_id.node_id == self.node_id;
            match (leads, inner.leader_since) {
                (true, None) => inner.leader_since = Some(tokio::time::Instant::now()),
                (true, Some(_)) => {}
                (false, _) => inner.leader_since = None,
            }
        });
    }

    /// Records that a vote is durable.
    pub(super) fn record_durable_vote(&self, vote: &Vote) {
        self.update(|inner| {
            inner.durable_vote = Some(*vote);
            inner.observed_vote = inner.observed_vote.filter(|observed| observed > vote);
        });
    }

    /// Records the vote of a leader that sent a request. openraft reacts only after persisting that
    /// vote, but callers must not be blocked by a hung disk.
    pub(super) fn observe_leader(&self, vote: &Vote) {
        let mut inner = self.inner.lock();
        let later = Some(*vote);
        if inner.durable_vote < later
            && inner.observed_vote < later
            && vote.leader_id.node_id != self.node_id
        {
            inner.observed_vote = later;
            self.publish_update(&inner);
        }
    }

    /// Vote of an observed leader, if it is later than the last durable vote.
    pub(super) fn observed_leader_vote(&self) -> Option<Vote> {
        self.inner.lock().observed_vote
    }

    /// Returns the leader that sent a request to this replica, if it is newer than the leader known
    /// to openraft.
    pub(super) fn newer_leader(&self) -> Option<u64> {
        self.observed_leader_vote().map(|vote| vote.leader_id.node_id)
    }

    /// Returns an error that names the newer leader, if there is one.
    pub(super) fn check_no_newer_leader(&self) -> Result<(), GroupError> {
        match self.newer_leader() {
            Some(leader) => Err(GroupError::NotLeader { leader: Some(leader) }),
            None => Ok(()),
        }
    }

    /// Waits for a newer leader. Never returns if the replica stops first; callers detect that
    /// separately.
    pub(super) async fn wait_newer_leader(&self) {
        self.wait_for(|state| state.newer_leader().map(drop)).await;
    }

    /// Waits until this replica is not the leader, or has seen a newer one.
    pub(super) async fn wait_not_leading(&self) {
        self.wait_for(|state| {
            let inner = state.inner.lock();
            (inner.leader_since.is_none() || inner.observed_vote.is_some()).then_some(())
        })
        .await;
    }

    /// Records the last membership in the log; `None` if it is unknown.
    pub(super) fn record_membership(&self, membership: Option<&StoredMembership>) {
        self.update(|inner| {
            inner.is_sole_voter =
                membership.is_some_and(|members| members.voter_ids().eq([self.node_id]));
            let only_member = membership
                .filter(|members| inner.is_sole_voter && members.membership().nodes().count() == 1);
            let index = |members: &StoredMembership| members.log_id().map_or(0, |id| id.index);
            inner.only_replica_since =
                only_member.map(|members| inner.only_replica_since.unwrap_or(index(members)));
        });
    }

    pub(super) fn record_applied(&self, last: &LogId) {
        // Lock directly instead of calling `update`, because usually nothing changes.
        let mut inner = self.inner.lock();
        let own = inner.vote.is_some_and(|vote| {
            vote.committed
                && vote.leader_id == last.leader_id
                && vote.leader_id.node_id == self.node_id
        });
        if own && !inner.is_caught_up {
            inner.is_caught_up = true;
            self.publish_update(&inner);
        }
    }

    fn update(&self, change: impl FnOnce(&mut ReplicaStateInner)) {
        let mut inner = self.inner.lock();
        change(&mut inner);
        self.publish_update(&inner);
    }

    fn publish_update(&self, inner: &ReplicaStateInner) {
        let can_read_locally =
            inner.is_sole_voter && inner.is_caught_up && inner.stop_cause.is_none();
        self.can_read_locally.store(can_read_locally, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Waits until `condition` holds. Fails if the replica is stopped.
    pub(super) async fn wait_until(
        &self,
        condition: impl Fn(&ReplicaState) -> bool,
    ) -> Result<(), GroupError> {
        self.wait_for(|state| match state.check_running() {
            Ok(()) => condition(state).then_some(Ok(())),
            stopped => Some(stopped),
        })
        .await
    }

    /// Waits until `check` returns a value. It is called after each change.
    async fn wait_for<T>(&self, check: impl Fn(&ReplicaState) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(value) = check(self) {
                return value;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::leader_id_adv::LeaderId;

    use super::*;

    #[test]
    fn observed_leader_counts_until_its_vote_is_durable() {
        let vote = |term, node_id| Vote { leader_id: LeaderId { term, node_id }, committed: true };
        let state = ReplicaState::new(1);
        let own = vote(1, 1);
        state.record_vote(&own);
        state.record_durable_vote(&own);
        state.observe_leader(&vote(2, 2));
        assert_eq!(state.newer_leader(), Some(2));
        // The consensus engine starts to save the vote, and hangs.
        state.record_vote(&vote(2, 2));
        assert_eq!(state.newer_leader(), Some(2));
        state.record_durable_vote(&vote(2, 2));
        assert_eq!(state.newer_leader(), None);
        state.observe_leader(&own);
        state.observe_leader(&vote(1, 3));
        assert_eq!(state.newer_leader(), None, "it was before");
        // Another replica reported the leader first.
        state.record_vote(&vote(3, 3));
        state.observe_leader(&vote(3, 3));
        assert_eq!(state.newer_leader(), Some(3));
        state.record_durable_vote(&vote(4, 1));
        assert!(state.check_no_newer_leader().is_ok(), "this node leads");
    }

    #[tokio::test]
    async fn only_the_first_stop_cause_permits_deletion() {
        let same_words = StopCause::Other(StopCause::DiskFull.to_string());
        for (first, expected) in [
            (StopCause::DiskFull, true),
            (StopCause::LogFull, true),
            (StopCause::LogFullWithQuarantine, false),
            (same_words, false),
        ] {
            let state = ReplicaState::new(1);
            state.stop_with(first.clone(), false);
            state.stop_with(StopCause::LogFull, true);
            assert_eq!(state.awaits_deletion(), expected, "{first:?}");
        }
    }
}
