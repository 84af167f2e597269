//! Pacing of the mail that shares a provider, a source address and its configured limits.
//!
//! A job reserves its time in the cluster-wide table. Occasional senders may reserve further ahead
//! than senders with a backlog, so they get the next free time on any node.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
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
    Clock, ConnectionLimit, MailTraits, Provider, ProviderRow, ProviderRows, TrafficShaper,
    backlog::{Backlog, Schedule},
    provider::{Epoch, ProviderState, Throttle},
    shared_row::SharedRow,
    window::TransmissionWindow,
};
use crate::{DeliveryDiagnostic, fairness::SenderKey};

/// Status of a postponed job (RFC 3463 §3.5: mail system congestion).
pub(crate) const POSTPONED_STATUS: &str = "4.4.5";

/// Longest expected wait for which a job stays claimed, and an occasional sender reserves ahead.
const HORIZON: Duration = Duration::from_secs(5);

/// Time for which a sender with a backlog reserves ahead.
const BULK_HORIZON: Duration = Duration::from_secs(1);

/// Divisor of both horizons under a narrow pause, whose jobs must not reserve the time of others.
const NARROW_HORIZON_DIVISOR: u32 = 5;

/// Time by which a postponed job is due before its turn. It covers the poll of its shard.
const DUE_AHEAD: Duration = Duration::from_secs(3);

/// Time after which a job that has not got its turn is postponed.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// Number of jobs from which a sender has a backlog.
const BACKLOG_MIN: usize = 3;

/// Maximum number of a sender's jobs that wait in memory: half of a shard's claims per destination.
const WAITING_MAX: u32 = 50;

/// Sender and [`Schedule::group`].
type BacklogKey = (SenderKey, u64);

/// Limits of a route's mail to a provider.
pub(crate) struct Lane {
    /// Connection limit of the route.
    pub(crate) connections: Option<Arc<ConnectionLimit>>,
    /// Connection limit of the relay host.
    pub(crate) relay: Option<Arc<ConnectionLimit>>,
    clock: Clock,
    pub(super) first_pause: Duration,
    pub(super) provider: Arc<ProviderRow>,
    pub(super) providers: Arc<ProviderRows>,
    /// [`Provider::is_by_mx`].
    pub(super) is_by_mx: bool,
    rate: Option<(MessageRate, SharedRow<Timestamp>)>,
    /// Admits one unused turn per node, so that turns do not pile up behind a slow connection.
    turns: Arc<Semaphore>,
    backlogs: Mutex<HashMap<BacklogKey, Backlog>>,
    window: OnceLock<TransmissionWindow>,
}

/// Permission to send one message. Drop it when the transmission begins.
pub(crate) struct Turn {
    pub(crate) epoch: Epoch,
    _permit: OwnedSemaphorePermit,
}

/// Decision to return a job to the queue without an attempt.
pub(crate) struct Postponement {
    pub(crate) until: Timestamp,
    pub(crate) status: DeliveryDiagnostic,
}

/// State of a lane before an attempt.
pub(crate) struct Clearance {
    state: ProviderState,
    now: Timestamp,
    has_rate: bool,
}

impl Clearance {
    /// True if no job needs a turn.
    pub(crate) fn is_healthy(&self) -> bool {
        !self.has_rate && self.state.live(self.now).next().is_none()
    }

    /// True if the job's header must be read to tell whether a pause applies.
    pub(crate) fn needs_header(&self, mail: &MailTraits) -> bool {
        mail.origin.is_none() && self.state.live(self.now).any(|one| one.scope.needs_header())
    }

    /// True if a job with this turn may be sent. A pause invalidates earlier turns.
    pub(crate) fn admits(&self, mail: &MailTraits, turn: Option<&Turn>) -> bool {
        let epoch = self.epoch(mail);
        let is_free = epoch.is_none() && !self.has_rate;
        !self.needs_header(mail) && (is_free || turn.is_some_and(|turn| turn.epoch == epoch))
    }

    pub(crate) fn epoch(&self, mail: &MailTraits) -> Epoch {
        self.state.epoch(mail, self.now)
    }
}

impl Lane {
    pub(super) fn new(
        shaper: &TrafficShaper,
        provider: &Provider,
        rate: Option<(MessageRate, SharedRow<Timestamp>)>,
        connections: Option<Arc<ConnectionLimit>>,
        relay: Option<Arc<ConnectionLimit>>,
    ) -> Lane {
        Lane {
            connections,
            relay,
            clock: Arc::clone(&shaper.clock),
            first_pause: shaper.first_pause,
            provider: shaper.providers.get(&provider.name, provider.source),
            providers: Arc::clone(&shaper.providers),
            is_by_mx: provider.is_by_mx,
            rate,
            turns: Arc::new(Semaphore::new(1)),
            backlogs: Mutex::default(),
            window: OnceLock::new(),
        }
    }

    /// Waits for a slot in the provider's window, which begins with `initial` slots. Take it before
    /// the clearance, and keep it until the attempt is recorded.
    pub(crate) async fn enter_window(&self, initial: usize) -> Option<SemaphorePermit<'_>> {
        if self.connections.is_some() || self.relay.is_some() {
            return None;
        }
        let window = self.window.get_or_init(|| TransmissionWindow::new(initial));
        window.enter().await
    }

    pub(crate) async fn clearance(&self) -> Clearance {
        let state = self.provider.row.get().await;
        Clearance { state, now: self.now(), has_rate: self.rate.is_some() }
    }

    /// Lists the recipients that must be left out of an attempt, by index, with their status.
    pub(crate) fn withheld(
        &self,
        clearance: &Clearance,
        mail: &MailTraits,
    ) -> Vec<(usize, DeliveryDiagnostic)> {
        let withheld = clearance.state.withheld(mail, clearance.now).into_iter();
        withheld.map(|(at, pause)| (at, self.status(Some(pause)))).collect()
    }

    /// Waits for a job's turn, unless that is more than a few seconds away. Cancel it only at shutdown.
    pub(crate) async fn wait_for_turn(
        &self,
        sender: SenderKey,
        job: (ShardId, DeliveryJobId),
        mail: &MailTraits,
    ) -> Result<Turn, Postponement> {
        let state = self.provider.row.get().await;
        if state.throttles(mail, self.now()).into_iter().any(Throttle::is_paused) {
            // An administrator may just have made a probe due, and retried this job.
            self.provider.row.read().await;
        }
        let schedule = self.schedule(mail).await;
        let key = (sender, schedule.group);
        if let Some(horizon) = self.begin_waiting(key, schedule) {
            let turn = self.compete(mail, horizon).await;
            self.with_backlog(key, |backlog| backlog.waiting -= 1);
            if let Some(turn) = turn {
                return Ok(turn);
            }
        }
        let mut schedule = self.schedule(mail).await;
        schedule.next = schedule.next.max(self.now().saturating_add(HORIZON));
        let key = (sender, schedule.group);
        let at = self.with_backlog(key, |backlog| backlog.postpone(job, schedule));
        let state = self.provider.row.cached();
        let cause = state.throttles(mail, self.now()).into_iter().max_by_key(|one| one.next);
        Err(Postponement { until: Timestamp(at.0 - millis(DUE_AHEAD)), status: self.status(cause) })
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

    pub(super) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    async fn schedule(&self, mail: &MailTraits) -> Schedule {
        let mut schedule = Schedule::default();
        if let Some((rate, row)) = &self.rate {
            (schedule.next, schedule.rate_interval) = (row.get().await, rate.interval());
        }
        let (state, now) = (self.provider.row.get().await, self.now());
        let mut group = DefaultHasher::new();
        for throttle in state.throttles(mail, now) {
            (&throttle.scope, throttle.probe_delay(mail)).hash(&mut group);
            schedule.epoch = schedule.epoch.max(Some(throttle.since));
            schedule.next = schedule.next.max(throttle.next_for(mail));
            schedule.level = Some(throttle.level.min(schedule.level.unwrap_or(u64::MAX)));
        }
        Schedule { group: group.finish(), ..schedule }
    }

    fn with_backlog<R>(&self, key: BacklogKey, change: impl FnOnce(&mut Backlog) -> R) -> R {
        let (mut backlogs, now) = (self.backlogs.lock(), self.now());
        if backlogs.len() == backlogs.capacity() {
            backlogs.retain(|_, backlog| backlog.size(now) > 0);
        }
        change(backlogs.entry(key).or_default())
    }

    /// Counts a job as waiting if its turn is near, and returns how far ahead it may reserve.
    fn begin_waiting(&self, key: BacklogKey, schedule: Schedule) -> Option<Duration> {
        let now = self.now();
        self.with_backlog(key, |backlog| {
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
    async fn compete(&self, mail: &MailTraits, horizon: Duration) -> Option<Turn> {
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            let permit = timeout_at(deadline, Arc::clone(&self.turns).acquire_owned());
            let permit = permit.await.ok()?.ok()?;
            let wait = self.schedule(mail).await.next.saturating_since(self.now());
            if wait > HORIZON {
                return None;
            }
            let early = wait.saturating_sub(horizon).max(self.time_to_yield(mail, horizon));
            if !early.is_zero() {
                drop(permit);
                sleep(early).await;
            } else if let Some((at, epoch)) = self.reserve(mail, horizon).await {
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

    /// Time for which a job must still leave reservations to others: to domains that were probed
    /// less recently, and to mail outside its narrow pauses.
    fn time_to_yield(&self, mail: &MailTraits, horizon: Duration) -> Duration {
        let (state, now) = (self.provider.row.cached(), self.now());
        let time = |throttle: &Throttle| {
            let ahead = match (throttle.probe_delay(mail).is_zero(), throttle.scope.is_wide()) {
                (false, _) => Duration::ZERO,
                (true, false) => horizon / NARROW_HORIZON_DIVISOR,
                (true, true) => horizon,
            };
            throttle.next_for(mail).saturating_since(now).saturating_sub(ahead)
        };
        state.throttles(mail, now).into_iter().map(time).max().unwrap_or_default()
    }

    async fn reserve(&self, mail: &MailTraits, horizon: Duration) -> Option<(Timestamp, Epoch)> {
        let now = self.now();
        let latest = now.saturating_add(horizon);
        let state = self.provider.row.cached();
        let resumes_at = state.throttles(mail, now).iter().map(|one| one.next_for(mail)).max();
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
        let take = |state: &mut ProviderState| state.reserve(mail, earliest, latest);
        self.provider.row.update(take).await
    }

    /// Explains why a recipient waits.
    fn status(&self, cause: Option<&Throttle>) -> DeliveryDiagnostic {
        let name = &self.provider.name;
        let reason = match (cause, &self.rate) {
            (Some(Throttle { scope, reply, .. }), _) => scope.reason(name, reply),
            (None, Some((rate, _))) => format!("delivery to {name} is limited to a rate of {rate}"),
            (None, None) => format!("delivery to {name} is resuming"),
        };
        DeliveryDiagnostic::local(POSTPONED_STATUS, reason)
    }
}
