//! A queue runner's local view of the lease on its claimed delivery jobs.
//!
//! This is no `mailrook_supervisor::lease::Lease`: the shard grants and expires claims in its state machine,
//! together with the jobs, and one command renews many of them.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use mailrook_store_api::shard::limits::CLAIM_LEASE_MAX;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use crate::{
    final_replies::{AwaitedReply, FinalReplies},
    settings::{LEASE_DURATION, LEASE_TRUST_DURATION},
};

/// Time to wait for a lease renewal before the final dot, in case the store is electing a leader.
/// After that, the attempt is aborted.
const RENEWAL_WAIT: Duration = Duration::from_secs(10);

/// The lease was lost: another runner may hold the claim, so nothing more may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the lease on this delivery job was lost or could not be renewed")]
pub struct LeaseLostError;

/// Lease on one batch of claimed delivery jobs, shared by those jobs and the task that renews it.
#[derive(Debug)]
pub struct JobLease {
    state: Mutex<State>,
    renewed: Notify,
    ended: watch::Sender<bool>,
    final_replies: FinalReplies,
}

#[derive(Debug)]
struct State {
    /// Time when the last successful renewal was sent.
    sent: Instant,
    lost: bool,
}

impl JobLease {
    /// Creates the lease for a job claim that was requested at the time `sent`.
    pub(crate) fn new(sent: Instant) -> JobLease {
        JobLease {
            state: Mutex::new(State { sent, lost: false }),
            renewed: Notify::new(),
            ended: watch::Sender::new(false),
            final_replies: FinalReplies::default(),
        }
    }

    /// Registers the claim's pending final replies with the runner's tracker.
    pub(crate) fn with_final_replies(self, final_replies: FinalReplies) -> JobLease {
        JobLease { final_replies, ..self }
    }

    /// Marks the results of all jobs as stored.
    pub(crate) fn mark_finished(&self) {
        self.ended.send_replace(true);
    }

    /// Waits until the results of all jobs are stored.
    pub(crate) async fn wait_until_finished(&self) {
        // The sender lives as long as `self`.
        let _ = self.ended.subscribe().wait_for(|ended| *ended).await;
    }

    /// Records the success of a renewal that was sent at `sent`.
    pub(crate) fn mark_renewed(&self, sent: Instant) {
        let mut state = self.state.lock();
        state.sent = state.sent.max(sent);
        drop(state);
        self.renewed.notify_waiters();
    }

    /// Marks the lease as lost, because another runner may now hold the jobs.
    pub(crate) fn mark_lost(&self) {
        self.state.lock().lost = true;
        self.renewed.notify_waiters();
    }

    /// True if nothing more may be started under this lease.
    pub fn is_lost(&self) -> bool {
        self.state.lock().lost
    }

    /// Like [`Self::ensure_valid`], for a message to a remote host. Hold the returned guard until
    /// the host has replied.
    ///
    /// # Errors
    /// Returns [`LeaseLostError`] if the lease is lost, or if the runner is about to exit.
    pub async fn begin_commit(&self) -> Result<AwaitedReply, LeaseLostError> {
        self.ensure_valid().await?;
        self.final_replies.expect_one().ok_or(LeaseLostError)
    }

    /// Checks the lease before the final dot. Returns once this runner is certain to hold the
    /// claim.
    ///
    /// # Errors
    /// [`LeaseLostError`] if the claim is lost, or cannot be renewed in time.
    pub async fn ensure_valid(&self) -> Result<(), LeaseLostError> {
        let deadline = Instant::now() + RENEWAL_WAIT;
        loop {
            let renewed = self.renewed.notified();
            tokio::pin!(renewed);
            // Subscribe before checking, so that a renewal between the check and the wait is not
            // missed.
            renewed.as_mut().enable();
            {
                let state = self.state.lock();
                if state.lost {
                    return Err(LeaseLostError);
                }
                if state.sent.elapsed() <= LEASE_TRUST_DURATION {
                    return Ok(());
                }
            }
            tokio::time::timeout_at(deadline, renewed).await.map_err(|_| LeaseLostError)?;
        }
    }
}

/// Calls `renew` with a lease's duration, and again halfway through that lease, until one call ends.
///
/// A shard that is busy with a long command answers nothing, but still logs other runners' claims,
/// which would find the lease expired. Each lease is twice as long, so that few calls are in flight.
pub(crate) async fn renew_until_answered<F: Future<Output = ()>>(renew: impl Fn(Duration) -> F) {
    let (mut calls, mut lease) = (FuturesUnordered::new(), LEASE_DURATION);
    loop {
        calls.push(renew(lease));
        if tokio::time::timeout(lease / 2, calls.next()).await.is_ok() {
            return;
        }
        lease = CLAIM_LEASE_MAX.min(lease * 2);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unanswered_renewals_leave_no_gap_between_leases() {
        for (busy_ms, calls) in [(10, 1), (240_000, 9)] {
            let answered_at = Instant::now() + Duration::from_millis(busy_ms);
            let expiries = Mutex::new(Vec::<Instant>::new());
            let is_leased = || expiries.lock().last().is_none_or(|at| Instant::now() < *at);
            renew_until_answered(|lease| {
                assert!(is_leased());
                expiries.lock().push(Instant::now() + lease);
                tokio::time::sleep_until(answered_at)
            })
            .await;
            assert!(is_leased());
            assert_eq!(expiries.lock().len(), calls);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fresh_lease_is_believed_and_an_old_one_waits_for_its_renewal() {
        let lease = Arc::new(JobLease::new(Instant::now()));
        assert_eq!(lease.ensure_valid().await, Ok(()));
        tokio::time::advance(LEASE_TRUST_DURATION + Duration::from_millis(1)).await;
        let looking = tokio::spawn({
            let lease = Arc::clone(&lease);
            async move { lease.ensure_valid().await }
        });
        tokio::task::yield_now().await;
        // A renewal that was sent long ago proves nothing about the present.
        lease.mark_renewed(Instant::now() - LEASE_TRUST_DURATION - Duration::from_millis(1));
        tokio::task::yield_now().await;
        assert!(!looking.is_finished());
        lease.mark_renewed(Instant::now());
        assert_eq!(looking.await.unwrap(), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_lost_or_not_renewed_is_not_sent() {
        let lost = JobLease::new(Instant::now());
        lost.mark_lost();
        lost.mark_renewed(Instant::now());
        assert_eq!(lost.ensure_valid().await, Err(LeaseLostError));
        let forgotten = JobLease::new(Instant::now());
        tokio::time::advance(LEASE_TRUST_DURATION + Duration::from_millis(1)).await;
        let begun = Instant::now();
        assert_eq!(forgotten.ensure_valid().await, Err(LeaseLostError));
        assert_eq!(begun.elapsed(), RENEWAL_WAIT);
    }
}
