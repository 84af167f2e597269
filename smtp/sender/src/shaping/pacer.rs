//! Pacing of the mail that shares a provider, a source address and its configured limits.
//!
//! A job reserves its time in the cluster-wide table. Occasional senders may reserve further ahead
//! than senders with a backlog, so they get the next free time on any node.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use mailrook_config::MessageRate;
use mailrook_types::{DeliveryJobId, ShardId, Timestamp, millis};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::{Instant, sleep, timeout_at},
};

use super::{
    Clock, ConnectionLimit, ProviderRow, TrafficShaper,
    backlog::{Backlog, Schedule},
    provider::{Epoch, ProviderState, Throttle},
    replies,
    shared_row::SharedRow,
    window::TransmissionWindow,
};
use crate::{AttemptResults, DeliveryDiagnostic, DeliveryResult, fairness::SenderKey};

/// Status of a postponed job (RFC 3463 §3.5: mail system congestion).
pub(crate) const POSTPONED_STATUS: &str = "4.4.5";

/// Longest expected wait for which a job stays claimed, and an occasional sender reserves ahead.
const HORIZON: Duration = Duration::from_secs(5);

/// Time for which a sender with a backlog reserves ahead.
const BULK_HORIZON: Duration = Duration::from_secs(1);

/// Time by which a postponed job is due before its turn. It covers the poll of its shard.
const DUE_AHEAD: Duration = Duration::from_secs(3);

/// Time after which a job that has not got its turn is postponed.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// Number of jobs from which a sender has a backlog.
const BACKLOG_MIN: usize = 3;

/// Maximum number of a sender's jobs that wait in memory: half of a shard's claims per destination.
const WAITING_MAX: u32 = 50;

/// Limits of a route's mail to a provider.
pub(crate) struct Lane {
    pub(crate) connections: Option<Arc<ConnectionLimit>>,
    clock: Clock,
    first_pause: Duration,
    provider: Arc<ProviderRow>,
    rate: Option<(MessageRate, SharedRow<Timestamp>)>,
    /// Admits one unused turn per node, so that turns do not pile up behind a slow connection.
    turns: Arc<Semaphore>,
    backlogs: Mutex<HashMap<SenderKey, Backlog>>,
    window: OnceLock<TransmissionWindow>,
}

/// Permission to send one message. Drop it when the transmission begins.
pub(crate) struct Turn {
    epoch: Epoch,
    _permit: OwnedSemaphorePermit,
}

/// Decision to return a job to the queue without an attempt.
pub(crate) struct Postponement {
    pub(crate) until: Timestamp,
    pub(crate) status: DeliveryDiagnostic,
}

/// State of a lane before an attempt.
#[derive(Clone, Copy, Default)]
pub(crate) struct Clearance {
    epoch: Epoch,
    is_limited: bool,
    is_paused: bool,
}

impl Clearance {
    /// True if jobs need a turn.
    pub(crate) fn is_limited(self) -> bool {
        self.is_limited
    }

    /// True if a job with this turn may be sent. A pause invalidates earlier turns.
    pub(crate) fn admits(self, turn: Option<&Turn>) -> bool {
        !self.is_limited || turn.is_some_and(|turn| turn.epoch == self.epoch)
    }
}

impl Lane {
    pub(super) fn new(
        shaper: &TrafficShaper,
        provider: Arc<ProviderRow>,
        rate: Option<(MessageRate, SharedRow<Timestamp>)>,
        connections: Option<Arc<ConnectionLimit>>,
    ) -> Lane {
        Lane {
            connections,
            clock: Arc::clone(&shaper.clock),
            first_pause: shaper.first_pause,
            provider,
            rate,
            turns: Arc::new(Semaphore::new(1)),
            backlogs: Mutex::default(),
            window: OnceLock::new(),
        }
    }

    /// Waits for a slot in the provider's window, which begins with `initial` slots. Take it before
    /// the clearance, and keep it until the attempt is recorded.
    pub(crate) async fn enter_window(&self, initial: usize) -> Option<SemaphorePermit<'_>> {
        if self.connections.is_some() {
            return None;
        }
        let window = self.window.get_or_init(|| TransmissionWindow::new(initial));
        window.enter().await
    }

    pub(crate) async fn clearance(&self) -> Clearance {
        let (state, now) = (self.provider.row.get().await, self.now());
        let epoch = state.epoch(now);
        Clearance {
            epoch,
            is_limited: epoch.is_some() || self.rate.is_some(),
            is_paused: state.throttle(now).is_some_and(Throttle::is_paused),
        }
    }

    /// Waits for a job's turn, unless that is more than a few seconds away. Cancel it only at shutdown.
    pub(crate) async fn wait_for_turn(
        &self,
        sender: SenderKey,
        job: (ShardId, DeliveryJobId),
    ) -> Result<Turn, Postponement> {
        if self.clearance().await.is_paused {
            // An administrator may just have made a probe due, and retried this job.
            self.provider.row.read().await;
        }
        let schedule = self.schedule().await;
        if let Some(horizon) = self.begin_waiting(sender, schedule) {
            let turn = self.compete(horizon).await;
            self.with_backlog(sender, |backlog| backlog.waiting -= 1);
            if let Some(turn) = turn {
                return Ok(turn);
            }
        }
        let mut schedule = self.schedule().await;
        schedule.next = schedule.next.max(self.now().saturating_add(HORIZON));
        let at = self.with_backlog(sender, |backlog| backlog.postpone(job, schedule));
        Err(Postponement {
            until: Timestamp(at.0 - millis(DUE_AHEAD)),
            status: DeliveryDiagnostic::local(POSTPONED_STATUS, self.reason()),
        })
    }

    /// Pauses or resumes the provider after an attempt. Returns true if the attempt was throttled.
    pub(crate) async fn record(&self, before: Clearance, results: &AttemptResults) -> bool {
        if let Some(status) = replies::find_throttling(results) {
            self.pause(before, status).await;
            return true;
        }
        if before.is_paused && has_delivered(results) {
            let resume = |state: &mut ProviderState| state.resume(before.epoch, self.now());
            self.provider.row.update(resume).await;
            tracing::info!(provider = self.provider.name, "probe accepted: resuming delivery");
        }
        false
    }

    /// Pauses the provider because of a throttling reply.
    pub(crate) async fn pause(&self, before: Clearance, status: &DeliveryDiagnostic) {
        let reply = status.reply.as_deref().unwrap_or_default();
        let pause = |state: &mut ProviderState| {
            state.pause(before.epoch, reply, self.first_pause, self.now())
        };
        if self.provider.row.update(pause).await {
            tracing::warn!(provider = self.provider.name, reply, "throttled: pausing delivery");
        }
    }

    /// Returns the cause of a next hop's backoff.
    pub(crate) async fn backoff(&self, next_hop: &str) -> Option<DeliveryDiagnostic> {
        self.provider.row.get().await.backoff(next_hop, self.now())?;
        // An administrator may just have ended it.
        let cause = self.provider.row.read().await.backoff(next_hop, self.now())?;
        Some(DeliveryDiagnostic::parse(&cause))
    }

    /// Starts the backoff of an unreachable next hop.
    pub(crate) async fn back_off(&self, next_hop: &str, status: &DeliveryDiagnostic) {
        // It ends before the first retry, which jitter moves forward.
        let (cause, delay) = (status.to_string(), self.first_pause * 4 / 5);
        let start = |state: &mut ProviderState| state.back_off(next_hop, &cause, delay, self.now());
        self.provider.row.update(start).await;
    }

    fn now(&self) -> Timestamp {
        (self.clock)()
    }

    async fn schedule(&self) -> Schedule {
        let mut schedule = Schedule::default();
        if let Some((rate, row)) = &self.rate {
            (schedule.next, schedule.rate_interval) = (row.get().await, rate.interval());
        }
        let (state, now) = (self.provider.row.get().await, self.now());
        if let Some(throttle) = state.throttle(now) {
            schedule.epoch = state.epoch(now);
            schedule.next = schedule.next.max(throttle.next);
            schedule.level = Some(throttle.level);
        }
        schedule
    }

    fn with_backlog<R>(&self, sender: SenderKey, change: impl FnOnce(&mut Backlog) -> R) -> R {
        let (mut backlogs, now) = (self.backlogs.lock(), self.now());
        if backlogs.len() == backlogs.capacity() {
            backlogs.retain(|_, backlog| backlog.size(now) > 0);
        }
        change(backlogs.entry(sender).or_default())
    }

    /// Counts a job as waiting if its turn is near, and returns how far ahead it may reserve.
    fn begin_waiting(&self, sender: SenderKey, schedule: Schedule) -> Option<Duration> {
        let now = self.now();
        self.with_backlog(sender, |backlog| {
            let wait = schedule.next.saturating_since(now) + schedule.interval() * backlog.waiting;
            if wait > HORIZON || backlog.waiting >= WAITING_MAX {
                return None;
            }
            let is_bulk = backlog.size(now) >= BACKLOG_MIN;
            backlog.waiting += 1;
            Some(if is_bulk { BULK_HORIZON } else { HORIZON })
        })
    }

    /// Competes with the jobs of all nodes for a time within `horizon`, and waits until then.
    async fn compete(&self, horizon: Duration) -> Option<Turn> {
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            let permit = timeout_at(deadline, Arc::clone(&self.turns).acquire_owned());
            let permit = permit.await.ok()?.ok()?;
            let wait = self.schedule().await.next.saturating_since(self.now());
            if wait > HORIZON {
                return None;
            }
            if wait > horizon {
                drop(permit);
                sleep(wait.saturating_sub(horizon)).await;
            } else if let Some((at, epoch)) = self.reserve(horizon).await {
                let wait = at.saturating_since(self.now());
                sleep(wait).await;
                if epoch.is_some() && !wait.is_zero() {
                    // Another node may have been throttled meanwhile.
                    self.provider.row.read().await;
                }
                return Some(Turn { epoch, _permit: permit });
            }
        }
        None
    }

    async fn reserve(&self, horizon: Duration) -> Option<(Timestamp, Epoch)> {
        let now = self.now();
        let latest = now.saturating_add(horizon);
        let resumes_at = self.provider.row.cached().throttle(now).map(|known| known.next);
        let mut earliest = now;
        if let Some((rate, row)) = &self.rate {
            let take = |next: &mut Timestamp| {
                let at = now.max(*next).max(resumes_at.unwrap_or(now));
                if at > latest {
                    return None;
                }
                *next = at.saturating_add(rate.interval());
                Some(at)
            };
            earliest = row.update(take).await?;
        }
        if resumes_at.is_none() {
            return Some((earliest, None));
        }
        let take = |state: &mut ProviderState| state.reserve(earliest, latest);
        self.provider.row.update(take).await
    }

    fn reason(&self) -> String {
        let (name, state) = (&self.provider.name, self.provider.row.cached());
        match (state.throttle(self.now()), &self.rate) {
            (Some(throttle), _) => format!("{name} is throttling delivery: {}", throttle.reply),
            (None, Some((rate, _))) => format!("delivery to {name} is limited to a rate of {rate}"),
            (None, None) => format!("delivery to {name} is resuming"),
        }
    }
}

fn has_delivered(results: &AttemptResults) -> bool {
    results.results.iter().any(|result| matches!(result, DeliveryResult::Delivered { .. }))
}
