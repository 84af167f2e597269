//! Linearizable read barriers. Concurrent callers share one round of Raft's ReadIndex protocol
//! (Ongaro's dissertation, §6.4).
//!
//! openraft supplies the read index, and [`TermCheck`] confirms the leadership. openraft's own
//! ReadIndex would confirm it with heartbeats, which wait for each follower's Raft task.

use std::{
    future::Future,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, TryFutureExt, future::join};
use mailrook_types::ShardId;
use openraft::{
    async_runtime::watch::WatchReceiver,
    error::{Fatal, LinearizableReadError, RaftError},
    raft::linearizable_read::{Linearizer, LinearizerOption},
};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

use super::{
    applied_leader::membership_if_applied,
    group_log::GroupLog,
    raft_group::RaftGroupOptions,
    replica_state::ReplicaState,
    term_check::{HEDGE_DELAY, TermCheck, TermConfirmation},
    types::{Raft, RaftTypes, StoredMembership, Vote},
};
use crate::{
    FaultInjection, GroupError,
    group::apply_progress::ApplyProgress,
    health::{InFlight, ProgressTimer},
};

/// Timeout for a caller, short enough for a front end to reply "try again later" before its client
/// gives up. It does not run while the barrier waits for a large command that makes progress.
pub(super) const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between heartbeats while a barrier waits for openraft's leader lease to be renewed.
const LEASE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a waiting barrier checks for progress, below that of the health samples.
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_millis(100);

type ResultSender = oneshot::Sender<Result<(), GroupError>>;

#[derive(Default)]
struct RoundQueue {
    /// Callers waiting for the next round. They cannot use the current round, which may have
    /// started before they arrived.
    waiting: Vec<ResultSender>,
    running: bool,
}

/// Batches concurrent callers into shared ReadIndex rounds.
#[derive(Default)]
struct SharedRounds {
    queue: Mutex<RoundQueue>,
}

/// Guard for the task that runs the rounds. If it is dropped early, waiting callers fail and the
/// next caller starts a new task.
struct RunningRounds<'a> {
    rounds: &'a SharedRounds,
    ended: bool,
}

impl Drop for RunningRounds<'_> {
    fn drop(&mut self) {
        if !self.ended {
            // Callers treat a dropped sender as a timeout.
            *self.rounds.queue.lock() = RoundQueue::default();
        }
    }
}

impl SharedRounds {
    /// Adds a caller to the next round. Returns true if the caller must start [`run`](SharedRounds::run).
    fn join(&self, result_sender: ResultSender) -> bool {
        let mut queue = self.queue.lock();
        queue.waiting.push(result_sender);
        !std::mem::replace(&mut queue.running, true)
    }

    /// Runs rounds until no callers are waiting.
    async fn run<F>(&self, round: impl Fn() -> F)
    where
        F: Future<Output = Result<(), GroupError>>,
    {
        let mut running = RunningRounds { rounds: self, ended: false };
        loop {
            let waiting = {
                let mut queue = self.queue.lock();
                queue.running = !queue.waiting.is_empty();
                running.ended = !queue.running;
                std::mem::take(&mut queue.waiting)
            };
            if waiting.is_empty() {
                return;
            }
            let result = round().await;
            for result_sender in waiting {
                // An error means that the caller has given up.
                let _ = result_sender.send(result.clone());
            }
        }
    }
}

/// A leader's state after a barrier began.
struct ReadIndex {
    vote: Vote,
    members: Arc<StoredMembership>,
    /// `None` if the index is known to be applied.
    linearizer: Option<Linearizer<RaftTypes>>,
}

/// Read barriers of one group.
pub(super) struct ReadBarrier {
    raft: Raft,
    log: GroupLog,
    replica_state: Arc<ReplicaState>,
    shard: ShardId,
    term_check: Arc<TermCheck>,
    shared_rounds: SharedRounds,
    timer: ProgressTimer,
    progress: Arc<ApplyProgress>,
    runtime: tokio::runtime::Handle,
    fault_injection: Option<FaultInjection>,
}

impl ReadBarrier {
    pub(super) fn new(
        raft: Raft,
        log: GroupLog,
        replica_state: Arc<ReplicaState>,
        timer: ProgressTimer,
        progress: Arc<ApplyProgress>,
        options: &RaftGroupOptions,
    ) -> ReadBarrier {
        ReadBarrier {
            raft,
            log,
            replica_state,
            shard: options.shard,
            term_check: Arc::clone(&options.term_check),
            shared_rounds: SharedRounds::default(),
            timer,
            progress,
            runtime: tokio::runtime::Handle::current(),
            fault_injection: options.fault_injection,
        }
    }

    /// Implementation of [`ConsensusGroup::read_barrier`](crate::ConsensusGroup::read_barrier).
    pub(super) async fn wait(self: &Arc<Self>) -> Result<(), GroupError> {
        if self.replica_state.can_read_locally() {
            return Ok(());
        }
        self.replica_state.check_running()?;
        if self.fault_injection == Some(FaultInjection::ReadWithoutBarrier)
            && self.replica_state.led_for_ms().is_some()
        {
            return Ok(());
        }
        let mut direct = pin!(self.confirm_directly().fuse());
        match tokio::time::timeout(HEDGE_DELAY, &mut direct).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(_) => *self.term_check.fastest.lock() = None,
        }
        let (result_sender, result) = oneshot::channel();
        if self.shared_rounds.join(result_sender) {
            let barrier = Arc::clone(self);
            // Spawn a separate task, because this caller may give up while others are still
            // waiting.
            self.runtime.spawn(async move {
                barrier.shared_rounds.run(|| barrier.confirm_leadership(None).map_ok(drop)).await
            });
        }
        tokio::select! {
            biased;
            result = result => result.unwrap_or(Err(GroupError::Timeout)),
            true = direct => Ok(()),
        }
    }

    /// Passes the barrier without a round and its task, if the whole log is applied and the fastest
    /// quorum confirms the term. No other caller depends on this future being polled.
    async fn confirm_directly(&self) -> bool {
        let Some(ReadIndex { vote, members, .. }) = self.applied_read_index() else {
            return false;
        };
        let configs = members.membership().get_joint_config();
        self.term_check.try_confirm(self.shard, vote, configs).await
            && self.replica_state.leader_vote() == Some(vote)
            && self.replica_state.check_running().is_ok()
    }

    /// Like [`ReadBarrier::wait`], but joins a round only if the confirmation is not enough.
    pub(super) async fn wait_confirmed(
        self: &Arc<Self>,
        confirmation: TermConfirmation,
    ) -> Result<(), GroupError> {
        if self.confirm_leadership(Some(confirmation)).await? {
            return Ok(());
        }
        self.wait().await
    }

    /// Repeats ReadIndex until it passes. With a confirmation, it tries once, and may return false.
    async fn confirm_leadership(
        &self,
        confirmation: Option<TermConfirmation>,
    ) -> Result<bool, GroupError> {
        let mut deadline = Instant::now() + BARRIER_TIMEOUT;
        let in_flight = self.timer.start();
        loop {
            self.replica_state.check_running()?;
            self.replica_state.check_no_newer_leader()?;
            let is_confirmed = AtomicBool::new(false);
            let has_passed = tokio::select! {
                biased;
                passed = self.attempt(confirmation, &is_confirmed) => passed?,
                () = self.replica_state.wait_newer_leader() => false,
                () = self.expire(&mut deadline, &is_confirmed, &in_flight) => {
                    return Err(GroupError::Timeout);
                }
            };
            if has_passed || confirmation.is_some() {
                return Ok(has_passed);
            }
        }
    }

    /// Waits for the deadline. Once a quorum has confirmed the term, apply progress postpones it.
    async fn expire(&self, deadline: &mut Instant, is_confirmed: &AtomicBool, barrier: &InFlight) {
        let has_progress = || {
            let is_applying = is_confirmed.load(Ordering::Relaxed) && self.progress.is_applying();
            if is_applying {
                barrier.progress();
            }
            is_applying
        };
        expire_without_progress(deadline, has_progress).await;
    }

    /// Runs ReadIndex in the current term. Returns false if it must be repeated.
    async fn attempt(
        &self,
        confirmation: Option<TermConfirmation>,
        is_confirmed: &AtomicBool,
    ) -> Result<bool, GroupError> {
        let index = match self.applied_read_index() {
            // Boxed, so that the shortcut does not carry this state.
            None => Box::pin(self.request_read_index()).await?,
            applied => applied,
        };
        let Some(ReadIndex { vote, members, linearizer }) = index else {
            return Ok(false);
        };
        let configs = members.membership().get_joint_config();
        if confirmation.is_some_and(|given| !given.completes_quorum(vote, configs)) {
            return Ok(false);
        }
        let confirmed = async {
            let is_reused = self.fault_injection == Some(FaultInjection::ReuseTermCheck)
                && self.term_check.fastest.lock().is_some();
            if confirmation.is_none() && !is_reused {
                let heartbeat = || self.send_heartbeat();
                self.term_check.confirm(self.shard, vote, configs, heartbeat).await;
            }
            is_confirmed.store(true, Ordering::Relaxed);
            match linearizer {
                Some(linearizer) => linearizer.await_ready(&self.raft).await.map(drop),
                None => Ok(()),
            }
        };
        let term_ended = self.replica_state.wait_until(|state| !state.is_in_term(&vote));
        tokio::select! {
            biased;
            ended = term_ended => ended.map(|()| false),
            applied = confirmed => applied.map(|()| true).map_err(stopped),
        }
    }

    /// Returns the read index without asking openraft's task, if the whole log is applied.
    fn applied_read_index(&self) -> Option<ReadIndex> {
        let (vote, log_end) = (self.replica_state.leader_vote()?, self.log.last()?);
        let metrics = self.raft.metrics();
        let members = membership_if_applied(&metrics.borrow_watched(), vote, log_end)?;
        Some(ReadIndex { vote, members, linearizer: None })
    }

    /// Asks openraft's task for the read index. Returns `None` if the attempt must be repeated.
    async fn request_read_index(&self) -> Result<Option<ReadIndex>, GroupError> {
        // Under a valid lease, openraft returns the read index without sending anything. It is the
        // commit index, or a new leader's first entry. Safety does not depend on the lease.
        let option = LinearizerOption::new(None, true).with_wait_timeout(LEASE_RETRY_INTERVAL);
        // Not from the metrics, which lag: a quorum of an outdated membership proves nothing.
        let state = self.raft.with_raft_state(|state| {
            let members = Arc::clone(state.membership_state.effective());
            (*state.vote_ref(), members)
        });
        let (linearizer, state) = join(self.raft.get_read_linearizer(option), state).await;
        let (vote, members) = state.map_err(stopped)?;
        let linearizer = match linearizer {
            Ok(linearizer) => linearizer,
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                return Err(GroupError::NotLeader { leader: to.leader_id });
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                return Ok(None);
            }
            Err(RaftError::Fatal(fatal)) => return Err(stopped(fatal)),
        };
        if !vote.committed || linearizer.read_log_id().log_id().leader_id != vote.leader_id {
            return Ok(None);
        }
        Ok(Some(ReadIndex { vote, members, linearizer: Some(linearizer) }))
    }

    async fn send_heartbeat(&self) {
        // An error means that openraft has stopped, which stops the replica.
        let _ = self.raft.trigger().heartbeat().await;
    }
}

async fn expire_without_progress(deadline: &mut Instant, has_progress: impl Fn() -> bool) {
    while Instant::now() < *deadline {
        let next_check = Instant::now() + PROGRESS_CHECK_INTERVAL;
        tokio::time::sleep_until(next_check.min(*deadline)).await;
        if has_progress() {
            *deadline = Instant::now() + BARRIER_TIMEOUT;
        }
    }
}

fn stopped(fatal: Fatal<RaftTypes>) -> GroupError {
    GroupError::Stopped { cause: fatal.to_string() }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    use tokio::{sync::oneshot, time::Instant};

    use super::{BARRIER_TIMEOUT, SharedRounds, expire_without_progress};

    #[tokio::test(start_paused = true)]
    async fn barrier_timeout_counts_from_the_last_progress() {
        let start = Instant::now();
        let mut deadline = start + BARRIER_TIMEOUT;
        expire_without_progress(&mut deadline, || start.elapsed() < 3 * BARRIER_TIMEOUT).await;
        let error = start.elapsed().abs_diff(4 * BARRIER_TIMEOUT);
        assert!(error < BARRIER_TIMEOUT / 10, "{error:?}");
    }

    #[tokio::test]
    async fn rounds_continue_after_a_panic() {
        let rounds = Arc::new(SharedRounds::default());
        let panics = Arc::new(AtomicBool::new(true));
        let pass = || {
            let (result_sender, result) = oneshot::channel();
            if rounds.join(result_sender) {
                let (rounds, panics) = (Arc::clone(&rounds), Arc::clone(&panics));
                let round = move || {
                    let panics = panics.swap(false, Ordering::Relaxed);
                    async move {
                        tokio::task::yield_now().await;
                        assert!(!panics, "on purpose");
                        Ok(())
                    }
                };
                tokio::spawn(async move { rounds.run(round).await });
            }
            result
        };
        let first = pass();
        tokio::task::yield_now().await;
        // Waits for the round after the one that panics.
        let second = pass();
        assert!(first.await.is_err() && second.await.is_err());
        assert_eq!(pass().await, Ok(Ok(())));
    }
}
