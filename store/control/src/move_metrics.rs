//! Metrics for the account moves that this node has executed.

use std::sync::atomic::{AtomicU64, Ordering};

use mailrook_meta::{AccountMove, AccountMoveState};

/// Bucket bounds of the histogram of account downtime during moves, in milliseconds. An account is
/// fenced for at most five seconds.
pub const PAUSE_BUCKETS_MS: [u32; 9] = [5, 10, 25, 50, 100, 250, 500, 1_000, 5_000];

/// Account move counters since the process started.
#[derive(Debug, Default)]
pub struct AccountMoveMetrics {
    under_way: AtomicU64,
    moved: AtomicU64,
    abandoned: AtomicU64,
    pause_sum_ms: AtomicU64,
    /// Histogram of account downtime during moves. The last bucket counts pauses above the highest
    /// bound.
    pauses: [AtomicU64; PAUSE_BUCKETS_MS.len() + 1],
}

/// Guard that counts an account move as active until the guard is dropped.
pub(crate) struct ActiveMoveGuard<'f>(&'f AccountMoveMetrics);

impl AccountMoveMetrics {
    /// Number of moves in flight.
    pub fn active_moves(&self) -> u64 {
        self.under_way.load(Ordering::Relaxed)
    }

    /// Number of completed moves.
    pub fn completed_moves(&self) -> u64 {
        self.moved.load(Ordering::Relaxed)
    }

    /// Number of moves that were abandoned after they had started.
    pub fn abandoned_moves(&self) -> u64 {
        self.abandoned.load(Ordering::Relaxed)
    }

    /// Total time for which accounts were unavailable during moves.
    pub fn pause_sum_ms(&self) -> u64 {
        self.pause_sum_ms.load(Ordering::Relaxed)
    }

    /// Returns the non-cumulative pause counts for each bucket of [`PAUSE_BUCKETS_MS`], followed by
    /// the count of longer pauses.
    pub fn pause_buckets(&self) -> Vec<u64> {
        let counts = self.pauses.iter();
        counts.map(|count| count.load(Ordering::Relaxed)).collect()
    }

    pub(crate) fn track_move(&self) -> ActiveMoveGuard<'_> {
        self.under_way.fetch_add(1, Ordering::Relaxed);
        ActiveMoveGuard(self)
    }

    /// Counts a completed or abandoned move, given its states before and after a mover's run.
    pub(crate) fn record_outcome(&self, before: &AccountMove, now: &AccountMove) {
        if now.copy_progress.is_open_at_target && !before.copy_progress.is_open_at_target {
            self.moved.fetch_add(1, Ordering::Relaxed);
            let pause_ms = now.copy_progress.pause_ms;
            // The pause is zero if the mover failed midway, because only that mover knew its
            // duration.
            if pause_ms > 0 {
                let at = PAUSE_BUCKETS_MS.partition_point(|bound| *bound < pause_ms);
                self.pauses[at].fetch_add(1, Ordering::Relaxed);
                let pause_ms = u64::from(pause_ms);
                self.pause_sum_ms.fetch_add(pause_ms, Ordering::Relaxed);
            }
        }
        let failed = |of: &AccountMove| matches!(of.state, AccountMoveState::Failed(_));
        if failed(now) && !failed(before) {
            self.abandoned.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for ActiveMoveGuard<'_> {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use mailrook_meta::AccountCopyProgress;
    use mailrook_types::{AccountId, ShardId, Timestamp};

    use super::*;

    fn at(state: AccountMoveState, opened: bool, pause_ms: u32) -> AccountMove {
        AccountMove {
            id: 1,
            account: AccountId(1),
            from: ShardId(1),
            to: ShardId(2),
            takeover: 1,
            state,
            requested_at: Timestamp::default(),
            state_changed_at: Timestamp::default(),
            copy_progress: AccountCopyProgress {
                is_open_at_target: opened,
                pause_ms,
                ..AccountCopyProgress::default()
            },
            previous_move: None,
            is_urgent: false,
            paused: false,
            doubtful: false,
        }
    }

    #[test]
    fn each_move_counts_once() {
        let metrics = AccountMoveMetrics::default();
        let waiting = at(AccountMoveState::Waiting, false, 0);
        let moved = at(AccountMoveState::Moved, true, 25);
        metrics.record_outcome(&waiting, &moved);
        // An hour later the remains on the old shard are dropped.
        metrics.record_outcome(&moved, &at(AccountMoveState::Done, true, 25));
        let abandoned = at(AccountMoveState::Abandoned("full".to_owned()), false, 0);
        let failed = at(AccountMoveState::Failed("full".to_owned()), false, 0);
        metrics.record_outcome(&waiting, &abandoned);
        metrics.record_outcome(&abandoned, &failed);
        metrics.record_outcome(&waiting, &at(AccountMoveState::Moved, true, 9_000));
        assert_eq!((metrics.completed_moves(), metrics.abandoned_moves()), (2, 1));
        assert_eq!(metrics.pause_buckets(), [0, 0, 1, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(metrics.pause_sum_ms(), 9_025);
        let under_way = metrics.track_move();
        assert_eq!(metrics.active_moves(), 1);
        drop(under_way);
        assert_eq!(metrics.active_moves(), 0);
    }
}
