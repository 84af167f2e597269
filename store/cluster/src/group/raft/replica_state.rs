//! State of this replica that its log, state machine and callers need at once, without asking the consensus
//! engine's task.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    sender_check::recovery_count,
    types::{LogId, StoredMembership, Vote},
};
use crate::GroupError;

#[derive(Default)]
struct ReplicaStateInner {
    /// Last vote.
    vote: Option<Vote>,
    /// Last durable vote. The consensus engine continues only once a vote is durable.
    durable_vote: Option<Vote>,
    /// Vote of an observed leader, if it is later than the last durable vote.
    observed_vote: Option<Vote>,
    /// True if the last membership in the log has this node as its only voter.
    is_sole_voter: bool,
    /// Index of the membership since which this is the only replica. No other replica knows the entries after
    /// it.
    only_replica_since: Option<u64>,
    /// True while another replica is being added.
    expects_replica: bool,
    /// True once an entry of this node's present leadership is applied, and with it every entry committed
    /// before.
    is_caught_up: bool,
    stop_cause: Option<String>,
    /// True if the group was recovered from another replica.
    is_stale: bool,
    /// Beginning of this replica's present leadership.
    leader_since: Option<tokio::time::Instant>,
}

impl ReplicaStateInner {
    fn is_only_holder(&self, index: u64) -> bool {
        !self.expects_replica && self.only_replica_since.is_some_and(|since| index > since)
    }
}

/// Guard of [`ReplicaState::expect_replica`].
pub(super) struct ExpectedReplicaGuard<'a>(&'a ReplicaState);

impl Drop for ExpectedReplicaGuard<'_> {
    fn drop(&mut self) {
        self.0.inner.lock().expects_replica = false;
    }
}

/// State of a replica, shared by its parts.
pub(crate) struct ReplicaState {
    node_id: u64,
    inner: Mutex<ReplicaStateInner>,
    can_read_locally: AtomicBool,
    /// Number of the group's recoveries that this replica knows. See [`sender_check`](super::sender_check).
    recovery_count: AtomicU64,
    changed: Notify,
}

impl ReplicaState {
    pub(super) fn new(node_id: u64) -> ReplicaState {
        ReplicaState {
            node_id,
            inner: Mutex::default(),
            can_read_locally: AtomicBool::new(false),
            recovery_count: AtomicU64::new(0),
            changed: Notify::new(),
        }
    }

    /// True if reads need no barrier: no other replica can lead, and every acknowledged command is applied. A
    /// second voter is recorded when it enters the log, and therefore before it can vote.
    pub(super) fn can_read_locally(&self) -> bool {
        self.can_read_locally.load(Ordering::Acquire)
    }

    /// True if this node leads and has applied all entries that were committed before.
    pub(super) fn is_caught_up(&self) -> bool {
        self.inner.lock().is_caught_up
    }

    /// Duration of the present leadership; `None` if this replica does not lead.
    pub(super) fn led_for_ms(&self) -> Option<u64> {
        let since = self.inner.lock().leader_since?;
        Some(u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// Reason why the replica is stopped, if it is.
    pub(super) fn stop_cause(&self) -> Option<String> {
        self.inner.lock().stop_cause.clone()
    }

    /// Fails if the replica is stopped.
    pub(super) fn check_running(&self) -> Result<(), GroupError> {
        match self.stop_cause() {
            Some(cause) => Err(GroupError::Stopped { cause }),
            None => Ok(()),
        }
    }

    /// Stops the replica. The first reason stays.
    pub(super) fn stop(&self, cause: &str) {
        self.update(|inner| {
            inner.stop_cause.get_or_insert_with(|| cause.to_owned());
        });
    }

    /// Stops the replica for good, because the group was recovered from another one.
    pub(super) fn stop_stale(&self, cause: &str) {
        self.inner.lock().is_stale = true;
        self.stop(cause);
    }

    /// True if the group was recovered from another replica. This one must not be served.
    pub(super) fn is_stale(&self) -> bool {
        self.inner.lock().is_stale
    }

    /// True if no other replica can lead.
    pub(super) fn is_sole_voter(&self) -> bool {
        self.inner.lock().is_sole_voter
    }

    /// True if there is no other replica, not even one that is being filled.
    pub(super) fn is_only_replica(&self) -> bool {
        self.inner.lock().only_replica_since.is_some()
    }

    /// Marks that another replica is being added, until the guard is dropped.
    pub(super) fn expect_replica(&self) -> ExpectedReplicaGuard<'_> {
        self.inner.lock().expects_replica = true;
        ExpectedReplicaGuard(self)
    }

    /// True if no other replica knows the entry at `index`, or will learn it.
    pub(super) fn is_only_holder(&self, index: u64) -> bool {
        self.inner.lock().is_only_holder(index)
    }

    /// Runs `work` if no other replica knows the entry at `index`; else returns `None`. The membership cannot
    /// change meanwhile, so `work` must be short.
    pub(super) fn run_as_only_holder<T>(&self, index: u64, work: impl FnOnce() -> T) -> Option<T> {
        let inner = self.inner.lock();
        inner.is_only_holder(index).then(work)
    }

    /// Number of the group's recoveries that this replica knows.
    pub(super) fn recovery_count(&self) -> u64 {
        self.recovery_count.load(Ordering::Acquire)
    }

    /// Updates the recovery count from a term that the group has reached.
    pub(super) fn observe_term(&self, term: u64) {
        self.recovery_count
            .fetch_max(recovery_count(term), Ordering::AcqRel);
    }

    /// Records a vote that is about to be saved. No other node learns it before it is durable.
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

    /// Records the vote of a leader that sent a request. The consensus engine reacts only after saving that
    /// vote; callers must not wait for a disk that hangs.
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

    /// Observed leader that replaces the one that the consensus engine knows.
    pub(super) fn newer_leader(&self) -> Option<u64> {
        self.observed_leader_vote()
            .map(|vote| vote.leader_id.node_id)
    }

    /// Fails with the new leader if there is one.
    pub(super) fn check_no_newer_leader(&self) -> Result<(), GroupError> {
        match self.newer_leader() {
            Some(leader) => Err(GroupError::NotLeader {
                leader: Some(leader),
            }),
            None => Ok(()),
        }
    }

    /// Waits for a new leader. Never returns if the replica stops first; callers then end in other ways.
    pub(super) async fn wait_newer_leader(&self) {
        self.wait_for(|state| state.newer_leader().map(drop)).await;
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
        // Locked without `update`, because usually nothing changes.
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
        self.can_read_locally
            .store(can_read_locally, Ordering::Release);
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
        let vote = |term, node_id| Vote {
            leader_id: LeaderId { term, node_id },
            committed: true,
        };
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
}
