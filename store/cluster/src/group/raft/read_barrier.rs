//! Linearizable read barriers. Concurrent callers share one round of Raft's ReadIndex protocol.

use std::{future::Future, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use openraft::{
    ReadPolicy,
    error::{LinearizableReadError, RaftError},
};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

use super::{replica_state::ReplicaState, types::Raft};
use crate::{FaultInjection, GroupError, health::ProgressTimer};

/// Timeout for a caller, short enough for a front end to reply "try again later" before its client
/// gives up.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// Time after which another ReadIndex request is sent, because a heartbeat may have been lost. The
/// earlier requests stay valid: on a slow link, theirs is the first response.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// Retry delay while there is no leader or no quorum.
const RETRY_DELAY: Duration = Duration::from_millis(20);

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
        let mut running = RunningRounds {
            rounds: self,
            ended: false,
        };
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

/// Read barriers of one group.
pub(super) struct ReadBarrier {
    raft: Raft,
    replica_state: Arc<ReplicaState>,
    shared_rounds: SharedRounds,
    timer: ProgressTimer,
    runtime: tokio::runtime::Handle,
    fault_injection: Option<FaultInjection>,
}

impl ReadBarrier {
    pub(super) fn new(
        raft: Raft,
        replica_state: Arc<ReplicaState>,
        timer: ProgressTimer,
        runtime: tokio::runtime::Handle,
        fault_injection: Option<FaultInjection>,
    ) -> ReadBarrier {
        ReadBarrier {
            raft,
            replica_state,
            shared_rounds: SharedRounds::default(),
            timer,
            runtime,
            fault_injection,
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
        let (result_sender, result) = oneshot::channel();
        if self.shared_rounds.join(result_sender) {
            let barrier = Arc::clone(self);
            // Spawn a separate task, because this caller may give up while others are still
            // waiting.
            self.runtime.spawn(async move {
                barrier
                    .shared_rounds
                    .run(|| barrier.confirm_leadership())
                    .await
            });
        }
        result.await.unwrap_or(Err(GroupError::Timeout))
    }

    async fn confirm_leadership(&self) -> Result<(), GroupError> {
        let end = Instant::now() + BARRIER_TIMEOUT;
        let _in_flight = self.timer.start();
        let mut requests = FuturesUnordered::new();
        while Instant::now() < end {
            self.replica_state.check_running()?;
            self.replica_state.check_no_newer_leader()?;
            requests.push(self.raft.ensure_linearizable(ReadPolicy::ReadIndex));
            let ended = tokio::select! {
                biased;
                ended = tokio::time::timeout(RESEND_INTERVAL, requests.select_next_some()) => ended,
                () = self.replica_state.wait_newer_leader() => continue,
            };
            match ended {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                    return Err(GroupError::NotLeader {
                        leader: to.leader_id,
                    });
                }
                Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Ok(Err(RaftError::Fatal(fatal))) => {
                    return Err(GroupError::Stopped {
                        cause: fatal.to_string(),
                    });
                }
                Err(_) => {}
            }
        }
        Err(GroupError::Timeout)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    use tokio::sync::oneshot;

    use super::SharedRounds;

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
