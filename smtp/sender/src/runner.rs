//! Queue runner: one worker per shard, and one dispatcher that all workers share.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_store_api::{
    MailQueue, OutgoingMessage, PreparedMessage,
    shard::{ClaimedJobBatch, JobClaimRequest, limits::JOBS_CLAIMED_MAX},
};
use mailrook_supervisor::supervise;
use mailrook_types::{BatchSize, ShardId, StoreClientId};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinHandle,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    MailTransport, QueueRunnerMetrics, QueueRunnerSettings,
    dispatcher::Dispatcher,
    fairness::{RecentSenders, SenderKey},
    final_replies::FinalReplies,
    outbound_route::RouteSelector,
    recovery::{self, DestinationRecovery},
    settings::{ACTIVE_JOBS_MAX, LEASE_DURATION, POLL_INTERVAL, remote_poll_interval},
    shard_worker::{self, GrantedJobs},
};

/// Interval between checks for new shards, and for the mark of a clone.
const SHARD_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout for pending final replies, measured from the start of shutdown. The systemd unit and the
/// Compose file allow two minutes for the entire shutdown, which also transfers leadership and
/// closes the store.
const STOP_FINAL_REPLY_TIMEOUT: Duration = Duration::from_secs(80);

/// Shutdown timeout for storing the results of final replies; it allows for a leader election.
const STOP_RESULT_TIMEOUT: Duration = Duration::from_secs(5);

/// State that all parts of a runner share.
pub(crate) struct RunnerState {
    pub(crate) queue: Arc<dyn MailQueue>,
    pub(crate) transport: Arc<dyn MailTransport>,
    pub(crate) settings: QueueRunnerSettings,
    pub(crate) routes: RouteSelector,
    recent_senders: Mutex<RecentSenders>,
    pub(crate) client: StoreClientId,
    pub(crate) metrics: QueueRunnerMetrics,
    /// Tracks which hosts and destinations accept mail again after an outage.
    pub(crate) recovery: DestinationRecovery,
    pub(crate) final_replies: FinalReplies,
    /// Number of claimed jobs whose results have not been stored yet.
    active_jobs: AtomicUsize,
    /// Notified when there are no active jobs left.
    became_idle: Notify,
    /// True while the cluster is marked as a clone.
    is_clone: AtomicBool,
    /// Becomes `true` when the runner stops.
    pub(crate) stopping: watch::Sender<bool>,
    shard_workers: Mutex<HashMap<ShardId, mpsc::UnboundedSender<GrantedJobs>>>,
    /// Mean interval between polls for due jobs on shards that have no local replica.
    remote_poll_interval: Mutex<Duration>,
}

impl RunnerState {
    /// Random jitter before the next claim on a shard, so that front ends do not poll in lockstep.
    /// Zero for a shard with a local replica.
    pub(crate) fn poll_spread(&self, shard: ShardId) -> Duration {
        let extra = self.remote_poll_interval.lock().saturating_sub(POLL_INTERVAL);
        if extra.is_zero() || self.queue.has_replica(shard) {
            return Duration::ZERO;
        }
        let mut random = [0; 2];
        if getrandom::fill(&mut random).is_err() {
            return extra;
        }
        2 * extra * u32::from(u16::from_le_bytes(random)) / u32::from(u16::MAX)
    }

    /// Recomputes the poll interval for the current set of shards.
    fn update_poll_interval(&self, shards: &[ShardId]) {
        let remote = shards.iter().filter(|shard| !self.queue.has_replica(**shard));
        let remote = remote.count();
        *self.remote_poll_interval.lock() = remote_poll_interval(remote, remote < shards.len());
    }

    /// Builds a claim request for the remaining job capacity. Returns `None` if the runner is at
    /// capacity.
    pub(crate) fn claim_request(&self) -> Option<JobClaimRequest> {
        self.scaled_claim_request(1)
    }

    /// Like [`Self::claim_request`], with all limits multiplied by `factor`.
    fn scaled_claim_request(&self, factor: u32) -> Option<JobClaimRequest> {
        let is_set = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        if *self.stopping.borrow() || is_set(&self.settings.standby) || is_set(&self.is_clone) {
            return None;
        }
        let room = (ACTIVE_JOBS_MAX * factor as usize)
            .saturating_sub(self.active_jobs.load(Ordering::Relaxed));
        let batch = BatchSize::new(JOBS_CLAIMED_MAX as usize);
        let limit = u32::try_from(room).unwrap_or(u32::MAX).min(batch.get_u32());
        (limit > 0).then_some(JobClaimRequest {
            runner: self.client,
            lease_ms: LEASE_DURATION.as_millis() as u32,
            limit,
            per_destination_max: self.settings.jobs_per_destination_max.saturating_mul(factor),
        })
    }

    pub(crate) fn add_active_jobs(&self, jobs: usize) {
        self.active_jobs.fetch_add(jobs, Ordering::Relaxed);
    }

    pub(crate) fn remove_active_jobs(&self, jobs: usize) {
        if self.active_jobs.fetch_sub(jobs, Ordering::Relaxed) == jobs {
            self.became_idle.notify_waiters();
        }
    }

    async fn wait_until_idle(&self) {
        loop {
            let notified = self.became_idle.notified();
            if self.active_jobs.load(Ordering::Relaxed) == 0 {
                return;
            }
            notified.await;
        }
    }

    /// Waits until the runner stops.
    pub(crate) async fn wait_until_stopping(&self) {
        let mut stopping = self.stopping.subscribe();
        // The sender lives as long as `self`.
        let _ = stopping.wait_for(|stopping| *stopping).await;
    }
}

/// Running queue runner. If it is dropped without [`QueueRunner::stop`], other runners take its jobs after their leases
/// have expired.
pub struct QueueRunner {
    shared: Arc<RunnerState>,
    dispatcher: Arc<Dispatcher>,
    task: JoinHandle<()>,
}

/// Handle for the parts of a front end that enqueue mail.
#[derive(Clone)]
pub struct QueueRunnerHandle(Arc<RunnerState>);

impl QueueRunner {
    /// Starts to claim and send jobs. `client` identifies this process in the cluster.
    pub fn start(
        queue: Arc<dyn MailQueue>,
        transport: Arc<dyn MailTransport>,
        client: StoreClientId,
        settings: QueueRunnerSettings,
    ) -> QueueRunner {
        if let Some(policies) = &settings.sender_policies {
            policies.trace_to(&settings.tracer);
        }
        let shared = Arc::new(RunnerState {
            queue,
            transport,
            routes: RouteSelector::new(&settings.outgoing.route),
            recent_senders: Mutex::default(),
            settings,
            client,
            metrics: QueueRunnerMetrics::default(),
            recovery: DestinationRecovery::default(),
            final_replies: FinalReplies::default(),
            active_jobs: AtomicUsize::new(0),
            became_idle: Notify::new(),
            is_clone: AtomicBool::new(false),
            stopping: watch::Sender::new(false),
            shard_workers: Mutex::default(),
            remote_poll_interval: Mutex::new(POLL_INTERVAL),
        });
        let dispatcher = Arc::new(Dispatcher::new(Arc::clone(&shared)));
        let task = tokio::spawn(supervise("queue-runner", {
            let (shared, dispatcher) = (Arc::clone(&shared), Arc::clone(&dispatcher));
            move || run_shard_workers(Arc::clone(&shared), Arc::clone(&dispatcher))
        }));
        QueueRunner { shared, dispatcher, task }
    }

    /// Returns a handle for the components that enqueue mail.
    pub fn handle(&self) -> QueueRunnerHandle {
        QueueRunnerHandle(Arc::clone(&self.shared))
    }

    /// Stops claiming jobs, waits up to `grace` for active ones, and releases the rest. Messages whose final dot
    /// was sent get extra time for the remote host's reply, as they would otherwise be sent twice.
    pub async fn stop(self, grace: Duration) {
        let shared = &self.shared;
        let deadline = Instant::now() + STOP_FINAL_REPLY_TIMEOUT;
        shared.stopping.send_replace(true);
        self.dispatcher.release_waiting();
        if timeout(grace, shared.wait_until_idle()).await.is_ok() {
            return;
        }
        let replies = shared.final_replies.close();
        if replies > 0 {
            tracing::info!(replies, "waiting for the final replies of remote hosts");
            let replied = timeout_at(deadline, shared.final_replies.wait_for_all()).await;
            if replied.is_err() {
                tracing::warn!("stopping without a final reply: a message may arrive twice");
            }
        }
        if timeout(STOP_RESULT_TIMEOUT, shared.wait_until_idle()).await.is_err() {
            let left = shared.active_jobs.load(Ordering::Relaxed);
            tracing::warn!(
                left,
                "stopped with outbound deliveries pending: other front ends will take them over"
            );
        }
    }
}

impl Drop for QueueRunner {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl QueueRunnerHandle {
    /// Builds a claim request to send along with a message that is about to be queued. Returns
    /// `None` if this runner is at capacity; another runner then claims the jobs.
    pub fn claim_request(&self) -> Option<JobClaimRequest> {
        self.0.claim_request()
    }

    /// Like [`Self::claim_request`], for a known message. An occasional sender gets twice the limits,
    /// so that its mail overtakes a backlog that has reached them.
    pub fn claim_request_for(&self, mail: &OutgoingMessage) -> Option<JobClaimRequest> {
        let sender = SenderKey::of(&mail.envelope);
        let is_occasional = self.0.recent_senders.lock().add(sender, mail.jobs.len());
        self.0.scaled_claim_request(1 + u32::from(is_occasional))
    }

    /// Accepts jobs that the store granted for a [request](QueueRunnerHandle::claim_request) sent
    /// no earlier than `asked`. Returns false for an unknown shard or during shutdown; the lease
    /// then expires and another runner claims the jobs. Without `message`, it is read from the store.
    pub fn accept_jobs(
        &self,
        shard: ShardId,
        claimed: ClaimedJobBatch,
        asked: Instant,
        message: Option<Arc<PreparedMessage>>,
    ) -> bool {
        let granted = GrantedJobs { claimed, requested_at: asked, message };
        let keepers = self.0.shard_workers.lock();
        keepers.get(&shard).is_some_and(|worker| worker.send(granted).is_ok())
    }

    /// Counters since the start of the process.
    pub fn metrics(&self) -> &QueueRunnerMetrics {
        &self.0.metrics
    }

    /// Number of next hops that this node knows to be in backoff, apart from the queue's destinations.
    pub fn next_hops_in_backoff(&self) -> usize {
        let shaper = self.0.settings.shaper.as_ref();
        shaper.map_or(0, |shaper| shaper.next_hops_in_backoff())
    }

    /// Number of claimed jobs whose results have not been stored yet.
    pub fn active_jobs(&self) -> usize {
        self.0.active_jobs.load(Ordering::Relaxed)
    }
}

/// Runs a worker for each shard.
async fn run_shard_workers(shared: Arc<RunnerState>, dispatcher: Arc<Dispatcher>) {
    // The workers of a run that panicked have been aborted.
    shared.shard_workers.lock().clear();
    let mut keepers = tokio::task::JoinSet::new();
    keepers.spawn(supervise("queue-recovery", {
        let shared = Arc::clone(&shared);
        move || recovery::run(Arc::clone(&shared))
    }));
    loop {
        if let Some(mark) = &shared.settings.clone_mark
            && let Ok(is_set) = mark.is_set().await
        {
            shared.is_clone.store(is_set, Ordering::Relaxed);
        }
        match shared.queue.shards().await {
            Ok(shards) => {
                shared.update_poll_interval(&shards);
                for shard in shards {
                    let mut known = shared.shard_workers.lock();
                    if known.contains_key(&shard) {
                        continue;
                    }
                    let (granted, receiver) = mpsc::unbounded_channel();
                    known.insert(shard, granted);
                    keepers.spawn(shard_worker::run(
                        shard,
                        Arc::clone(&shared),
                        Arc::clone(&dispatcher),
                        receiver,
                    ));
                }
            }
            Err(error) => tracing::debug!(%error, "cannot list the shards of the queue"),
        }
        tokio::time::sleep(SHARD_CHECK_INTERVAL).await;
    }
}
