//! Holds back a leader's committed entries until the other node of a pair has fsynced them.
//!
//! A sole voter commits by itself, so the wait comes between commit and apply. Nothing sees an entry
//! before it is applied. openraft answers an AppendEntries request only once the log is durable up to
//! the position in the response.

use std::{sync::Arc, time::Duration};

use futures::{Stream, StreamExt, stream::BoxStream};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::{
    group_log::GroupLog,
    raft_group::RaftGroup,
    replica_state::ReplicaState,
    standby_mode::{PROBATION_MIN, StandbyMode},
    types::{LogId, RaftTypes},
};
use crate::GroupError;

/// Time for which one batch waits, before the node goes on alone.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(5);

/// Time within which a standby that keeps up has an entry. It is below [`PROBATION_MIN`].
const LAG_MAX: Duration = Duration::from_secs(1);

/// Progress of the other replica, as its leader knows it.
#[derive(Default)]
pub(super) struct StandbyProgress {
    state: Mutex<ProgressState>,
    advanced: Notify,
}

#[derive(Default)]
struct ProgressState {
    /// Last entry that is durable on another replica.
    acknowledged: Option<LogId>,
    /// Last entry that was applied without waiting for that.
    released: Option<LogId>,
    /// True while the group has no other replica, or that replica gets its first copy. The copy is
    /// taken from the applied state, so it cannot be waited for.
    is_seeding: bool,
    /// An entry that the standby lacks, and the time at which that was noticed.
    sample: Option<(LogId, Instant)>,
    /// Last time at which the standby was more than [`LAG_MAX`] behind.
    behind_at: Option<Instant>,
}

impl StandbyProgress {
    /// Records the position in another replica's successful response.
    pub(super) fn acknowledge(&self, position: Option<LogId>) {
        let mut state = self.state.lock();
        if position > state.acknowledged {
            state.acknowledged = position;
            state.is_seeding &= position < state.released;
            self.advanced.notify_waiters();
        }
    }

    /// True if a leader may apply the entries up to `last` now.
    fn admit(&self, last: LogId, is_only_replica: bool, mode: &StandbyMode) -> bool {
        let mut state = self.state.lock();
        if is_only_replica {
            (state.is_seeding, state.behind_at) = (true, None);
        }
        if state.is_seeding || !mode.is_waiting() {
            state.released = Some(last);
        }
        state.acknowledged.max(state.released) >= Some(last)
    }

    /// Returns the time for which the standby has kept up with a log that now ends at `last`, or
    /// `None` during its first copy. It must be called several times per [`LAG_MAX`].
    fn observe(&self, last: Option<LogId>) -> Option<Duration> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        if state.sample.is_some_and(|(_, at)| now - at > LAG_MAX) {
            state.behind_at = Some(now);
        }
        let is_missing = |(id, _): &(LogId, Instant)| state.acknowledged < Some(*id);
        state.sample =
            state.sample.filter(is_missing).or(last.map(|id| (id, now)).filter(is_missing));
        let kept_up = now - *state.behind_at.get_or_insert(now);
        state.is_seeding &= kept_up < PROBATION_MIN;
        (!state.is_seeding).then_some(kept_up)
    }
}

/// Waits until the committed entries up to `last` may be applied. Fails if the replica stops.
pub(super) async fn wait_for_standby(
    replica: &ReplicaState,
    mode: &StandbyMode,
    last: LogId,
) -> Result<(), GroupError> {
    let deadline = Instant::now() + STANDBY_TIMEOUT;
    // Another leader has all committed entries.
    let follows = |replica: &ReplicaState| !replica.has_own_vote();
    loop {
        let (advanced, changed) = (replica.standby.advanced.notified(), mode.changed.notified());
        if follows(replica) || replica.standby.admit(last, replica.is_only_replica(), mode) {
            return Ok(());
        }
        tokio::select! {
            biased;
            ended = replica.wait_until(|now| follows(now) || now.is_only_replica()) => ended?,
            () = advanced => {}
            () = changed => {}
            () = sleep_until(deadline) => mode.time_out(),
        }
    }
}

/// In a pair, holds back each request until the leader has fsynced its entries. A standby that takes
/// over keeps its whole log, while a primary that crashes would give the same UIDs to other mail.
pub(super) fn once_durable(
    requests: impl Stream<Item = AppendEntriesRequest<RaftTypes>> + Send + 'static,
    log: GroupLog,
    mode: Arc<StandbyMode>,
) -> BoxStream<'static, AppendEntriesRequest<RaftTypes>> {
    let hold = move |request: AppendEntriesRequest<RaftTypes>| {
        let last = request.entries.last().filter(|_| mode.is_paired());
        let awaited = last.map(|last| (log.clone(), last.log_id));
        async move {
            if let Some((log, last)) = awaited {
                log.wait_durable(&last).await;
            }
            request
        }
    };
    requests.then(hold).boxed()
}

impl RaftGroup {
    /// See [`StandbyProgress::observe`].
    pub(crate) fn observe_standby(&self) -> Option<Duration> {
        self.replica_state.standby.observe(self.log.last())
    }

    /// True if the standby may lack applied entries, even while the node waits for it.
    pub(crate) fn is_ahead_of_standby(&self) -> bool {
        let state = self.replica_state.standby.state.lock();
        state.is_seeding || state.released > state.acknowledged
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::{super::types::Vote, *};
    use crate::log::log_id;

    const TICK: Duration = Duration::from_millis(250);

    fn primary() -> (ReplicaState, StandbyMode) {
        let (replica, mode) = (ReplicaState::new(1), StandbyMode::default());
        replica.record_vote(&Vote::new_committed(1, 1));
        mode.set_paired(true);
        (replica, mode)
    }

    fn entry(index: u64) -> LogId {
        log_id(1, 1, index)
    }

    #[tokio::test(start_paused = true)]
    async fn entry_waits_for_its_acknowledgement_or_a_stop() {
        let (replica, mode) = primary();
        let mut waiting = Box::pin(wait_for_standby(&replica, &mode, entry(2)));
        replica.standby.acknowledge(Some(entry(1)));
        assert!((&mut waiting).now_or_never().is_none());
        replica.standby.acknowledge(Some(entry(2)));
        assert!(matches!(waiting.now_or_never(), Some(Ok(()))));
        let mut waiting = Box::pin(wait_for_standby(&replica, &mode, entry(3)));
        assert!((&mut waiting).now_or_never().is_none());
        replica.stop("shutdown");
        assert!(matches!(waiting.now_or_never(), Some(Err(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn one_timeout_releases_all_groups() {
        let ((first, mode), (second, _)) = (primary(), primary());
        let begun = Instant::now();
        let later = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            wait_for_standby(&second, &mode, entry(1)).await
        };
        futures::future::try_join(wait_for_standby(&first, &mode, entry(1)), later).await.unwrap();
        assert_eq!(begun.elapsed().as_secs(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn first_copy_is_not_waited_for() {
        let (ReplicaState { standby, .. }, mode) = primary();
        assert!(standby.admit(entry(1), true, &mode) && standby.admit(entry(2), false, &mode));
        standby.acknowledge(Some(entry(1)));
        assert!(standby.admit(entry(3), false, &mode));
        standby.acknowledge(Some(entry(3)));
        assert!(!standby.admit(entry(4), false, &mode));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_standby_that_keeps_up_is_waited_for_again() {
        for (lag_ticks, resumes) in [(2, true), (6, false)] {
            let (ReplicaState { standby, .. }, mode) = primary();
            mode.time_out();
            for index in 10..100 {
                standby.acknowledge(Some(entry(index - lag_ticks)));
                mode.resume_if_due(standby.observe(Some(entry(index))).unwrap());
                tokio::time::advance(TICK).await;
            }
            assert_eq!(mode.is_waiting(), resumes, "{lag_ticks}");
        }
    }
}
