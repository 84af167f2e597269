//! Detects that a group's quorum is waiting for a catch-up, which is then *urgent* and exempt from
//! rate limits.
//!
//! The signal is the commit index, so it does not matter why the other voters cannot form a quorum.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use mailrook_types::NodeId;
use openraft::{
    RaftMetrics, async_runtime::watch::WatchReceiver, type_config::alias::WatchReceiverOf,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    group::raft::types::{Raft, RaftTypes},
    log::SharedLog,
};

/// Time for which an entry must remain uncommitted.
const STALL_MIN: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Observes a group's commit index on behalf of its outbound transfers.
#[derive(Default)]
pub(in crate::group::raft) struct CommitMonitor {
    metrics: OnceLock<WatchReceiverOf<RaftTypes, RaftMetrics<RaftTypes>>>,
    log: Option<Arc<SharedLog>>,
    /// An uncommitted index, and the time at which it was first seen.
    pending: Mutex<Option<(u64, Instant)>>,
}

impl CommitMonitor {
    pub(in crate::group::raft) fn new(log: Arc<SharedLog>) -> CommitMonitor {
        CommitMonitor { log: Some(log), ..CommitMonitor::default() }
    }

    /// Returns the group's voters, and its number of learners.
    pub(super) fn members(&self) -> (Vec<NodeId>, usize) {
        self.metrics.get().map_or((Vec::new(), 0), |metrics| {
            let metrics = metrics.borrow_watched();
            let members = metrics.membership_config.membership();
            (members.voter_ids().map(NodeId).collect(), members.non_write_voter_ids().count())
        })
    }

    /// Starts to observe `raft`, which is created after its network layer.
    pub(in crate::group::raft) fn observe(&self, raft: &Raft) {
        self.metrics.get_or_init(|| raft.metrics());
    }

    /// Returns the urgency of a transfer to the given replica.
    pub(in crate::group::raft) fn urgency(&self, to: NodeId) -> Urgency<'_> {
        Urgency { monitor: self, to }
    }

    fn is_stalled(&self, committed: u64, last: u64) -> bool {
        let mut pending = self.pending.lock();
        *pending = pending
            .filter(|(index, _)| committed < *index && *index <= last)
            .or_else(|| (committed < last).then(|| (committed + 1, Instant::now())));
        pending.is_some_and(|(_, since)| since.elapsed() >= STALL_MIN)
    }
}

/// Urgency of a transfer to one replica. It can change at any time.
#[derive(Clone, Copy)]
pub(in crate::group::raft) struct Urgency<'a> {
    monitor: &'a CommitMonitor,
    to: NodeId,
}

impl Urgency<'_> {
    /// True if the replica is a voter, and the other voters have stopped committing entries, or if
    /// it is the leader, whose tables a learner rebuilds.
    pub(in crate::group::raft) fn is_urgent(self) -> bool {
        self.monitor.metrics.get().is_some_and(|metrics| {
            let metrics = metrics.borrow_watched();
            let committed = metrics.local_committed.map_or(0, |id| id.index);
            let last = metrics.last_log_index.unwrap_or(0);
            let is_voter = (metrics.membership_config.voter_ids()).any(|id| id == self.to.0);
            self.monitor.is_stalled(committed, last) && is_voter
                || metrics.current_leader == Some(self.to.0)
        })
    }

    /// Counter that increases while this node is storing mail.
    pub(super) fn log_appends(self) -> u64 {
        self.monitor.log.as_ref().map_or(0, |log| log.appends())
    }

    /// Waits for `limit`, unless the transfer is or becomes urgent.
    pub(in crate::group::raft) async fn unless_urgent(self, limit: impl Future) {
        let urgent = async {
            while !self.is_urgent() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = urgent => {}
            _ = limit => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_commit_index_that_stays_behind_is_stalled() {
        let monitor = CommitMonitor::default();
        let idle = [(5, 5, false), (5, 5, false)];
        let busy = [(5, 9, false), (6, 12, false)];
        let stalled = [(6, 12, true), (6, 14, true)];
        let truncated = [(6, 6, false), (6, 7, false)];
        for (committed, last, expected) in [idle, busy, stalled, truncated].concat() {
            assert_eq!(monitor.is_stalled(committed, last), expected);
            tokio::time::advance(STALL_MIN).await;
        }
    }
}
