//! A node's decision whether its groups [wait for the standby](super::standby_wait).

use std::time::Duration;

use mailrook_pacing::Backoff;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// Time for which the standby must keep up before it is waited for again.
pub(super) const PROBATION_MIN: Duration = Duration::from_secs(2);

/// Limit of the probation, which doubles with each relapse.
const PROBATION_MAX: Duration = Duration::from_secs(300);

/// Time after a probation within which another timeout is a relapse.
const RELAPSE_WITHIN: Duration = Duration::from_secs(600);

/// State shared by all groups of a node.
#[derive(Default)]
pub(crate) struct StandbyMode {
    state: Mutex<ModeState>,
    /// Notified when groups may have to stop waiting.
    pub(super) changed: Notify,
}

#[derive(Default)]
struct ModeState {
    is_paired: bool,
    alone_since: Option<Instant>,
    resumed_at: Option<Instant>,
    relapses: u32,
}

impl StandbyMode {
    /// Starts or ends the mode.
    pub(crate) fn set_paired(&self, is_paired: bool) {
        let mut state = self.state.lock();
        if state.is_paired != is_paired {
            *state = ModeState { is_paired, ..ModeState::default() };
            self.changed.notify_waiters();
        }
    }

    pub(super) fn is_paired(&self) -> bool {
        self.state.lock().is_paired
    }

    /// True if the node is one of a pair, and has not gone on alone.
    pub(crate) fn is_waiting(&self) -> bool {
        let state = self.state.lock();
        state.is_paired && state.alone_since.is_none()
    }

    /// Stops waiting for a standby that is known to be down. Returns false if nothing changed.
    pub(crate) fn go_alone(&self, cause: &str) -> bool {
        let mut state = self.state.lock();
        let was_waiting = state.is_paired && state.alone_since.is_none();
        if was_waiting {
            state.alone_since = Some(Instant::now());
            self.changed.notify_waiters();
            tracing::warn!(cause, "the primary goes on alone: new mail is on this node only");
        }
        was_waiting
    }

    /// Stops waiting for a standby that has stalled mail, and for longer if it has done so before.
    pub(super) fn time_out(&self) {
        if self.go_alone("the standby does not answer in time") {
            let mut state = self.state.lock();
            let is_relapse = state.resumed_at.is_some_and(|at| at.elapsed() < RELAPSE_WITHIN);
            state.relapses = if is_relapse { state.relapses.saturating_add(1) } else { 0 };
        }
    }

    /// Waits for the standby again if it has `kept_up` for its whole probation.
    pub(crate) fn resume_if_due(&self, kept_up: Duration) {
        let mut state = self.state.lock();
        let probation = Backoff::new(PROBATION_MIN, PROBATION_MAX).delay(state.relapses);
        if state.alone_since.take_if(|since| since.elapsed().min(kept_up) >= probation).is_some() {
            state.resumed_at = Some(Instant::now());
            tracing::info!("the standby has caught up, and the primary waits for it again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the standby time out and then keep up, and returns its probation in seconds.
    async fn probation(mode: &StandbyMode) -> u64 {
        mode.time_out();
        let begun = Instant::now();
        while !mode.is_waiting() {
            tokio::time::advance(Duration::from_secs(1)).await;
            mode.resume_if_due(Duration::MAX);
        }
        begun.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn probation_doubles_with_each_relapse() {
        let mode = StandbyMode::default();
        mode.set_paired(true);
        for expected in [2, 4, 8, 16] {
            assert_eq!(probation(&mode).await, expected);
        }
        tokio::time::advance(RELAPSE_WITHIN).await;
        assert_eq!(probation(&mode).await, 2);
    }
}
