//! Tracks the time up to which a follower has everything that its leader committed.

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{raft_group::RaftGroup, types::LogId};

/// A commit position usually arrives before its entry is durable, so it counts only later.
#[derive(Default)]
pub(super) struct SyncClock(Mutex<ClockState>);

#[derive(Default)]
struct ClockState {
    /// A commit position that has not been reached yet, and the time at which it was announced.
    pending: Option<(LogId, Instant)>,
    synced_at: Option<Instant>,
}

impl SyncClock {
    /// Records an `announced` position, and returns when the last reached one was announced.
    fn update(&self, announced: Option<LogId>, has: impl Fn(LogId) -> bool) -> Option<Instant> {
        let mut state = self.0.lock();
        if let Some((_, at)) = state.pending.take_if(|(position, _)| has(*position)) {
            state.synced_at = Some(at);
        }
        state.pending = state.pending.or_else(|| Some((announced?, Instant::now())));
        state.synced_at
    }
}

impl RaftGroup {
    /// Records a leader's commit position.
    pub(super) fn record_leader_commit(&self, committed: LogId) {
        self.leader_commits.record(committed.index);
        self.sync_clock.update(Some(committed), |position| self.has_durably(position));
    }

    /// Last time at which a leader announced a commit position that this replica has reached since.
    pub(crate) fn synced_at(&self) -> Option<Instant> {
        self.sync_clock.update(None, |position| self.has_durably(position))
    }

    fn has_durably(&self, committed: LogId) -> bool {
        self.durable_last() >= Some(committed) || self.state.applied_index() >= committed.index
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::log::log_id;

    #[tokio::test(start_paused = true)]
    async fn announcement_counts_once_its_entry_is_durable() {
        let (clock, first) = (SyncClock::default(), Instant::now());
        let durable = |index| move |position: LogId| position.index <= index;
        clock.update(Some(log_id(1, 1, 5)), durable(4));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(clock.update(Some(log_id(1, 1, 7)), durable(4)), None);
        assert_eq!(clock.update(Some(log_id(1, 1, 9)), durable(6)), Some(first));
        assert_eq!(clock.update(None, durable(8)), Some(first));
        assert_eq!(clock.update(None, durable(9)), Some(Instant::now()));
    }
}
