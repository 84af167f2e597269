//! Tracks the commit index that leaders announce, which tells a replica that it is lagging.
//!
//! Heartbeats carry that index whatever the replica's log holds, so this covers a state transfer,
//! the wait for one, a long replay and a full or hung disk alike.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Time within which a current replica applies a committed entry. It allows for a large command.
const LAG_MAX: Duration = Duration::from_secs(2);

/// Samples of the leader's commit index, at least [`LAG_MAX`] apart.
#[derive(Default)]
pub(super) struct LeaderCommits(Mutex<Option<Sample>>);

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    index: u64,
    previous_index: u64,
}

impl LeaderCommits {
    /// Records an announced index. The first is due at once, because it may be old.
    pub(super) fn record(&self, index: u64) {
        let (mut sample, at) = (self.0.lock(), Instant::now());
        let last = *sample;
        if last.is_none_or(|last| at >= last.at + LAG_MAX) {
            let previous_index = last.map_or(index, |last| last.index);
            *sample = Some(Sample { at, index, previous_index });
        }
    }

    /// Index that a current replica has applied by now.
    pub(super) fn due_index(&self) -> u64 {
        match *self.0.lock() {
            Some(last) if last.at.elapsed() >= LAG_MAX => last.index,
            Some(last) => last.previous_index,
            None => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn later_commits_are_due_after_a_delay() {
        let commits = LeaderCommits::default();
        commits.record(5);
        assert_eq!(commits.due_index(), 5);
        tokio::time::advance(LAG_MAX).await;
        commits.record(8);
        commits.record(9);
        assert_eq!(commits.due_index(), 5);
        tokio::time::advance(LAG_MAX).await;
        assert_eq!(commits.due_index(), 8);
    }
}
