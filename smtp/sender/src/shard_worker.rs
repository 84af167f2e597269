//! Worker for one shard of the queue: it claims due jobs, renews the claims, and stores the results.
//!
//! The three tasks run concurrently: results that wait for an election must not delay the renewal of leases.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_pacing::Backoff;
use mailrook_store_api::{
    JobReportWithDsn, PreparedMessage, StoreError,
    shard::{ClaimedJobBatch, JobClaimId, limits::CLAIMS_MAX},
};
use mailrook_supervisor::supervise;
use mailrook_types::{ShardId, Timestamp};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep},
};

use crate::{
    DeliveryAttempt, JobLease, QueuedBodyReader,
    active_job::ActiveJob,
    commit::commit_reports,
    dispatcher::Dispatcher,
    lease::renew_until_answered,
    message_jobs::MessageJobs,
    metrics::add,
    queue_journal,
    runner::RunnerState,
    settings::{POLL_INTERVAL, RENEWAL_INTERVAL, REPORT_BATCH_MAX, STORE_RETRY_DELAY},
};

/// Backoff after a claim that returned no jobs. If the Raft log's time lags behind the
/// local clock, the shard has no due job yet and is polled less and less often.
const EMPTY_CLAIM_BACKOFF: Backoff = Backoff::new(POLL_INTERVAL, Duration::from_secs(5));

/// Jobs that the store granted to a claim request.
pub(crate) struct GrantedJobs {
    pub(crate) claimed: ClaimedJobBatch,
    /// Time just before the request was sent.
    pub(crate) requested_at: Instant,
    /// The message, if it was queued together with the request.
    pub(crate) message: Option<Arc<PreparedMessage>>,
}

/// Delivery job whose processing has ended, as reported to its shard's worker.
pub(crate) struct FinishedJob {
    pub(crate) claim: JobClaimId,
    /// Result of the delivery attempt; `None` if the job is unchanged and must be released.
    pub(crate) report: Option<JobReportWithDsn>,
}

struct HeldClaim {
    lease: Arc<JobLease>,
    /// Number of jobs whose results have not been stored yet.
    jobs_left: usize,
    /// True if some of the jobs must be released.
    must_release: bool,
}

struct ShardQueueWorker {
    shard: ShardId,
    shared: Arc<RunnerState>,
    dispatcher: Arc<Dispatcher>,
    claims: Mutex<HashMap<JobClaimId, HeldClaim>>,
    claimed: Notify,
    finished: mpsc::UnboundedSender<FinishedJob>,
}

/// Guard for finished jobs, which no [`HeldClaim`] counts. They stay active until their claims are
/// released, so that a stopping runner waits for the release.
struct ActiveJobsGuard<'a> {
    shared: &'a RunnerState,
    jobs: usize,
}

impl Drop for ActiveJobsGuard<'_> {
    fn drop(&mut self) {
        self.shared.remove_active_jobs(self.jobs);
    }
}

/// Serves a shard until the task is cancelled.
pub(crate) async fn run(
    shard: ShardId,
    shared: Arc<RunnerState>,
    dispatcher: Arc<Dispatcher>,
    granted: mpsc::UnboundedReceiver<GrantedJobs>,
) {
    let granted = tokio::sync::Mutex::new(granted);
    // A restart drops all claims. Otherwise, those whose results were lost in the panic would be
    // renewed forever.
    supervise("queue-shard-worker", || async {
        let mut granted = granted.lock().await;
        // The limit on active jobs bounds this channel.
        let (finished, receiver) = mpsc::unbounded_channel();
        let worker = ShardQueueWorker {
            shard,
            shared: Arc::clone(&shared),
            dispatcher: Arc::clone(&dispatcher),
            claims: Mutex::default(),
            claimed: Notify::new(),
            finished,
        };
        tokio::join!(
            worker.accept_granted(&mut granted),
            worker.run_claims(),
            worker.run_renewals(),
            worker.run_reports(receiver)
        );
    })
    .await;
}

impl Drop for ShardQueueWorker {
    /// Frees the runner's capacity for the jobs whose results this worker will not store.
    fn drop(&mut self) {
        let claims = self.claims.get_mut();
        // The restarted worker claims these jobs again. Until then, each would occupy a connection
        // while it waits for a renewal that never comes.
        if std::thread::panicking() {
            claims.values().for_each(|claim| claim.lease.mark_lost());
        }
        let jobs = claims.values().map(|claim| claim.jobs_left).sum();
        self.shared.remove_active_jobs(jobs);
    }
}

impl ShardQueueWorker {
    /// Accepts jobs that were claimed when their message was queued.
    async fn accept_granted(&self, granted: &mut mpsc::UnboundedReceiver<GrantedJobs>) {
        while let Some(granted) = granted.recv().await {
            self.start_jobs(granted.claimed, granted.requested_at, granted.message.as_ref());
        }
    }

    /// Claims due jobs while there is capacity.
    async fn run_claims(&self) {
        let mut pause = Duration::ZERO;
        let mut backoff = EMPTY_CLAIM_BACKOFF;
        loop {
            tokio::select! {
                () = sleep(pause) => {}
                () = self.shared.wait_until_stopping() => return,
            }
            let outcome = self.claim_once().await;
            if !matches!(outcome, Ok(None)) {
                backoff.reset();
            }
            pause = match outcome {
                Ok(Some(next)) => match next.saturating_since(Timestamp::now()) {
                    Duration::ZERO => Duration::ZERO,
                    left => left.min(POLL_INTERVAL) + self.shared.poll_spread(self.shard),
                },
                Ok(None) => backoff.next_delay(),
                Err(error) => {
                    tracing::debug!(shard = %self.shard, %error, "cannot claim jobs from the queue");
                    STORE_RETRY_DELAY
                }
            };
        }
    }

    /// Claims due delivery jobs once, and returns when to claim again. `None` if the shard has due
    /// jobs, but granted none.
    async fn claim_once(&self) -> Result<Option<Timestamp>, StoreError> {
        let queue = &self.shared.queue;
        let later = Timestamp::now().saturating_add(POLL_INTERVAL);
        let Some(request) = self.shared.claim_request() else {
            return Ok(Some(later));
        };
        let next = queue.next_claim_time(self.shard).await?;
        match next {
            None => return Ok(Some(later)),
            Some(next) if next > Timestamp::now() => return Ok(Some(next)),
            Some(_) => {}
        }
        let asked = Instant::now();
        let claimed = queue.claim_jobs(self.shard, request).await?;
        let (fruitful, next) = (!claimed.jobs.is_empty(), claimed.next);
        self.start_jobs(claimed, asked, None);
        let now = Timestamp::now();
        match next {
            None => Ok(Some(later)),
            Some(next) if fruitful || next > now => Ok(Some(next)),
            Some(_) => Ok(None),
        }
    }

    fn start_jobs(
        &self,
        claimed: ClaimedJobBatch,
        asked: Instant,
        message: Option<&Arc<PreparedMessage>>,
    ) {
        let Some(claim) = claimed.claim else { return };
        if claimed.jobs.is_empty() {
            return;
        }
        let final_replies = self.shared.final_replies.clone();
        let lease = Arc::new(JobLease::new(asked).with_final_replies(final_replies));
        let held = HeldClaim {
            lease: Arc::clone(&lease),
            jobs_left: claimed.jobs.len(),
            must_release: false,
        };
        self.claims.lock().insert(claim, held);
        self.shared.add_active_jobs(claimed.jobs.len());
        self.claimed.notify_one();
        let message_jobs = MessageJobs::group_by_message(&claimed.jobs);
        let mut jobs = Vec::with_capacity(claimed.jobs.len());
        for job in claimed.jobs {
            let message_jobs = message_jobs.get(&job.id.message).cloned().unwrap_or_default();
            let body = QueuedBodyReader::new(Arc::clone(&self.shared.queue), self.shard, &job);
            let body = body.with_cached(message);
            let attempt =
                DeliveryAttempt { shard: self.shard, job, lease: Arc::clone(&lease), body };
            jobs.push(ActiveJob::new(attempt, claim, self.finished.clone(), message_jobs));
        }
        queue_journal::admit_claimed(&self.shared, &self.dispatcher, jobs);
    }

    /// Periodically renews the leases on claimed delivery jobs.
    async fn run_renewals(&self) {
        loop {
            let mut claims: Vec<JobClaimId> = self.claims.lock().keys().copied().collect();
            if claims.is_empty() {
                self.claimed.notified().await;
                continue;
            }
            let begun = Instant::now();
            claims.sort_unstable();
            let mut renewals = Vec::new();
            for some in claims.chunks(CLAIMS_MAX) {
                let some = some.to_vec();
                let renew = move |lease: Duration| self.renew_claims(some.clone(), lease);
                renewals.push(renew_until_answered(renew));
            }
            join_all(renewals).await;
            tokio::time::sleep_until(begun + RENEWAL_INTERVAL).await;
        }
    }

    async fn renew_claims(&self, claims: Vec<JobClaimId>, lease: Duration) {
        let lease_ms = lease.as_millis() as u32;
        let (queue, client) = (&self.shared.queue, self.shared.client);
        let sent = Instant::now();
        let lost = match queue.renew_claims(self.shard, client, claims.clone(), lease_ms).await {
            Ok(lost) => lost,
            Err(error) => {
                tracing::debug!(shard = %self.shard, %error, "cannot renew the leases on claimed delivery jobs");
                return;
            }
        };
        let held = self.claims.lock();
        for claim in claims {
            let Some(held) = held.get(&claim) else {
                continue;
            };
            if !lost.contains(&claim) {
                held.lease.mark_renewed(sent);
            } else if held.jobs_left > 0 && !held.lease.is_lost() {
                add(&self.shared.metrics.claims_lost);
                held.lease.mark_lost();
            }
        }
    }

    /// Stores the results of jobs, in batches.
    async fn run_reports(&self, mut finished: mpsc::UnboundedReceiver<FinishedJob>) {
        let mut some = Vec::with_capacity(REPORT_BATCH_MAX);
        while finished.recv_many(&mut some, REPORT_BATCH_MAX).await > 0 {
            let mut claims = Vec::with_capacity(some.len());
            let mut reports = Vec::with_capacity(some.len());
            for FinishedJob { claim, report } in some.drain(..) {
                let others = report.as_ref().map_or(0, |report| report.other_reports.len());
                claims.extend(std::iter::repeat_n((claim, report.is_none()), 1 + others));
                reports.extend(report);
            }
            commit_reports(&*self.shared.queue, self.shard, reports).await;
            let _active = ActiveJobsGuard { shared: &self.shared, jobs: claims.len() };
            self.finish_claims(claims).await;
        }
    }

    /// Drops job claims that are complete, and returns jobs without a result to the queue.
    async fn finish_claims(&self, claims: Vec<(JobClaimId, bool)>) {
        let mut back = Vec::new();
        {
            let mut held = self.claims.lock();
            for (claim, unfinished) in claims {
                let Some(one) = held.get_mut(&claim) else {
                    continue;
                };
                one.jobs_left -= 1;
                one.must_release |= unfinished;
                if one.jobs_left > 0 {
                    continue;
                }
                if one.must_release && !one.lease.is_lost() {
                    back.push(claim);
                }
                one.lease.mark_finished();
                held.remove(&claim);
            }
        }
        if back.is_empty() {
            return;
        }
        if let Err(error) = self.shared.queue.release_claims(self.shard, back).await {
            tracing::debug!(shard = %self.shard, %error, "cannot release claimed delivery jobs; their leases will expire");
        }
    }
}
