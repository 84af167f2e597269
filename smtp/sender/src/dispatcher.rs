//! Assigns jobs to connections. Messages for one destination share its connections, and each
//! connection sends them sequentially. Each route has its own connections.

mod limits;
mod relay;

use std::{
    collections::HashMap,
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use mailrook_types::{Domain, Timestamp};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use crate::{
    AttemptResults, DeliveryDiagnostic, DeliveryResult, OutboundRoute, QueueRunnerMetrics,
    TransportConnection, UnreachableDestination,
    active_job::ActiveJob,
    admission,
    fairness::SenderQueue,
    metrics::add,
    runner::RunnerState,
    sender_policies::Disposition,
    settings::IDLE_CONNECTION_TIMEOUT,
    shaping::{Lane, PauseScope, Slot, replies},
    transport::has_local_target,
};

/// Number of messages after which a connection yields a shared slot to another domain.
const MESSAGES_BEFORE_YIELD: usize = 20;

/// Time after which it does so even if it has sent fewer.
const TIME_BEFORE_YIELD: Duration = Duration::from_secs(10);

/// Recipient domain, with its route unless that is the default one.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Destination {
    domain: Domain,
    route: Option<Arc<OutboundRoute>>,
    /// True for jobs with a local target, which must never take a remote connection.
    is_local: bool,
}

/// Jobs and connections of one destination.
#[derive(Default)]
struct DestinationQueue {
    waiting: SenderQueue<ActiveJob>,
    /// Number of connections, including those that are being opened.
    connections: usize,
    /// Connections that are being opened.
    connecting: usize,
    /// Number of idle connections waiting for a job.
    idle: usize,
    /// End of the backoff for new connections, which starts when the destination refuses an
    /// additional connection.
    no_new_connections_until: Option<Instant>,
    work_added: Arc<Notify>,
}

impl DestinationQueue {
    /// True if there are more jobs than the connections can start immediately, and the limit allows
    /// another connection.
    fn wants_connection(&self, connections_max: usize) -> bool {
        let is_enough = self.no_new_connections_until.is_some_and(|end| Instant::now() < end);
        // Slow start: begin with one connection and double, so that an unresponsive host ties up
        // only one.
        let answered = self.connections - self.connecting;
        self.waiting.len() > self.idle + self.connecting
            && !(is_enough && self.connections > 0)
            && self.connecting < answered.max(1)
            && self.connections < connections_max
    }

    /// Takes the next job, and wakes another connection if more jobs are waiting.
    fn next(&mut self) -> Option<ActiveJob> {
        let active_job = self.waiting.pop();
        if !self.waiting.is_empty() {
            self.work_added.notify_one();
        }
        active_job
    }
}

/// Dispatcher that assigns jobs to connections by destination.
pub(crate) struct Dispatcher {
    shared: Arc<RunnerState>,
    queues: Mutex<HashMap<Destination, DestinationQueue>>,
    connections: Arc<Semaphore>,
}

impl Dispatcher {
    pub(crate) fn new(shared: Arc<RunnerState>) -> Dispatcher {
        let connections =
            Arc::new(Semaphore::new(shared.settings.outgoing.connections_max as usize));
        Dispatcher { shared, queues: Mutex::default(), connections }
    }

    /// Accepts a job. If the runner is stopping, the job is released, because no connection would
    /// pick it up.
    pub(crate) fn accept(
        self: &Arc<Self>,
        active_job: ActiveJob,
        route: Option<Arc<OutboundRoute>>,
    ) {
        let domain = active_job.attempt.job.destination.clone();
        let is_local = has_local_target(&active_job.attempt.job);
        let destination = Destination { domain, route, is_local };
        {
            let mut queues = self.queues.lock();
            // Checked under the same lock that is held when waiting jobs are released at shutdown.
            if *self.shared.stopping.borrow() {
                return;
            }
            let queue = queues.entry(destination.clone()).or_default();
            queue.waiting.push(active_job.sender(), active_job);
            queue.work_added.notify_one();
        }
        self.open_connections(&destination);
    }

    /// Opens connections while there are jobs and free connection slots.
    fn open_connections(self: &Arc<Self>, destination: &Destination) {
        while self.open_connection(destination) {}
    }

    /// Releases all jobs that are still waiting for a connection back to the queue.
    pub(crate) fn release_waiting(&self) {
        let waiting: Vec<ActiveJob> = {
            let mut queues = self.queues.lock();
            queues.values_mut().flat_map(|queue| queue.waiting.take_all()).collect()
        };
        drop(waiting);
    }

    /// Opens a connection if one is needed and a slot is free. Returns true if it did.
    fn open_connection(self: &Arc<Self>, destination: &Destination) -> bool {
        let mut queues = self.queues.lock();
        let Some(queue) = queues.get_mut(destination) else {
            return false;
        };
        if !queue.wants_connection(self.connections_max(destination)) {
            return false;
        }
        let Ok(permit) = Arc::clone(&self.connections).try_acquire_owned() else {
            return false;
        };
        queue.connections += 1;
        queue.connecting += 1;
        drop(queues);
        let connection = DestinationConnection {
            dispatcher: Arc::clone(self),
            destination: destination.clone(),
            permit: Some(permit),
            route_slot: None,
            relay_slot: None,
            must_rest: false,
            lane: None,
            next_hop: String::new(),
        };
        tokio::spawn(connection.run());
        true
    }

    /// Assigns free connection slots to the destinations with the fewest connections. Several
    /// closing connections may pick the same destination, so this loops until no destination needs
    /// a connection or no slot is free.
    fn assign_free_connections(self: &Arc<Self>) {
        while self.connections.available_permits() > 0 {
            let next = {
                let queues = self.queues.lock();
                let wanting = queues
                    .iter()
                    .filter(|(to, one)| one.wants_connection(self.connections_max(to)));
                let fewest = wanting.min_by_key(|(_, queue)| queue.connections);
                fewest.map(|(destination, _)| destination.clone())
            };
            match next {
                Some(destination) => _ = self.open_connection(&destination),
                None => return,
            }
        }
    }

    fn connections_max(&self, destination: &Destination) -> usize {
        let of_route = destination.route.as_ref().and_then(|route| route.connections.as_ref());
        let default = self.shared.settings.outgoing.connections_per_destination;
        of_route.map_or(default, |(limit, _)| *limit) as usize
    }

    fn next(&self, destination: &Destination) -> Option<ActiveJob> {
        self.queues.lock().get_mut(destination)?.next()
    }

    /// Waits for the destination's next job. Returns `None` after the idle timeout, or if the
    /// runner is stopping, or if another connection waits for one of the `slots`.
    async fn next_job(&self, destination: &Destination, slots: &[&Slot]) -> Option<ActiveJob> {
        if *self.shared.stopping.borrow() {
            return None;
        }
        if let Some(active_job) = self.next(destination) {
            return Some(active_job);
        }
        let more = {
            let mut queues = self.queues.lock();
            let queue = queues.get_mut(destination)?;
            queue.idle += 1;
            Arc::clone(&queue.work_added)
        };
        let wait = timeout(IDLE_CONNECTION_TIMEOUT, async {
            loop {
                if let Some(active_job) = self.next(destination) {
                    return active_job;
                }
                more.notified().await;
            }
        });
        let mut contended = FuturesUnordered::new();
        for slot in slots {
            contended.push(slot.wait_until_contended());
        }
        let active_job = tokio::select! {
            Some(()) = contended.next() => None,
            active_job = wait => active_job.ok(),
            () = self.shared.wait_until_stopping() => None,
        };
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(destination)?;
        queue.idle -= 1;
        // A job that arrived just as the timeout fired was left for this connection, and no other
        // was opened for it.
        active_job.or_else(|| queue.next())
    }
}

/// Connection slot for a destination, held from before the connection is opened.
struct DestinationConnection {
    dispatcher: Arc<Dispatcher>,
    destination: Destination,
    permit: Option<OwnedSemaphorePermit>,
    /// Slot of the route's own connection limit.
    route_slot: Option<Slot>,
    /// Slot of the relay host's connection limit.
    relay_slot: Option<Slot>,
    /// True if the last slot for the relay host must stay unused for a while.
    must_rest: bool,
    /// Limits of a remote destination.
    lane: Option<Arc<Lane>>,
    /// [`Provider::next_hop`](crate::Provider::next_hop) of a remote destination.
    next_hop: String,
}

impl DestinationConnection {
    async fn run(mut self) {
        let shared = Arc::clone(&self.dispatcher.shared);
        let connecting = ConnectingGuard(Arc::clone(&self.dispatcher), self.destination.clone());
        if !self.apply_limits(&shared).await {
            return;
        }
        let (Destination { domain, route, .. }, began) = (&self.destination, Instant::now());
        let opened = match route {
            Some(route) => shared.transport.open_route(domain, route).await,
            None if self.destination.is_local => shared.transport.open_local(domain).await,
            None => shared.transport.open(domain).await,
        };
        drop(connecting);
        self.record_login(opened.as_ref().err()).await;
        match opened {
            Ok(connection) => {
                let _open = OpenConnectionGuard::new(&shared.metrics);
                self.serve(&shared, connection).await;
            }
            Err(unreachable) => {
                if !self.absorb_failure_to_connect(&unreachable, began).await {
                    self.defer_waiting(&shared, &unreachable, self.is_relay_silent(began)).await;
                }
            }
        }
        self.keep_relay_slot_unused().await;
    }

    async fn serve(
        &mut self,
        shared: &Arc<RunnerState>,
        mut connection: Box<dyn TransportConnection>,
    ) {
        let (lane, opened) = (self.lane.clone(), Instant::now());
        let mut messages = 0;
        while connection.is_open() {
            let next = self.dispatcher.next_job(&self.destination, &self.slots()).await;
            let Some(mut active_job) = next else {
                break;
            };
            let (mut window_slot, mut epoch, mut withheld) = (None, None, Vec::new());
            if let Some(lane) = &lane {
                let initial = self.dispatcher.connections_max(&self.destination);
                window_slot = lane.enter_window(initial).await;
                let (clearance, mail) = (lane.clearance().await, &active_job.traits);
                if !clearance.admits(mail, active_job.turn.as_ref()) {
                    self.pace(lane, active_job);
                    continue;
                }
                (epoch, withheld) = (clearance.epoch(mail), lane.withheld(&clearance, mail));
            }
            active_job.turn = None;
            // This connection works and is now busy, so more may be opened.
            self.dispatcher.open_connections(&self.destination);
            if active_job.attempt.lease.is_lost() {
                continue;
            }
            if !self.is_still_for_here(shared, &active_job).await {
                admission::admit_again(shared, &self.dispatcher, active_job);
                continue;
            }
            let Some(results) = send(shared, &mut *connection, &mut active_job, withheld).await
            else {
                // Releasing the job unchanged would repeat the same failure in a tight loop. The
                // state of the connection is unknown.
                let reason = "delivery failed because of an internal error";
                return active_job.defer(shared, DeliveryDiagnostic::local("4.3.0", reason)).await;
            };
            if self.absorb_refused_transaction(&mut active_job, &results).await {
                self.dispatcher.accept(active_job, self.destination.route.clone());
                break;
            }
            let is_throttled = self.record_attempt(shared, epoch, &mut active_job, &results).await;
            drop(window_slot);
            active_job.finish(shared, &results, None).await;
            messages += 1;
            let is_due = messages >= MESSAGES_BEFORE_YIELD || opened.elapsed() >= TIME_BEFORE_YIELD;
            let must_yield = is_due && self.slots().into_iter().any(Slot::is_contended);
            if self.yield_to_other_node() || is_throttled || must_yield {
                break;
            }
        }
        connection.close().await;
    }

    fn slots(&self) -> Vec<&Slot> {
        self.route_slot.iter().chain(&self.relay_slot).collect()
    }

    /// True if the job may still use this connection. False if its sender has been put on hold or
    /// given another relay host since the job was accepted, or if that cannot be ruled out.
    async fn is_still_for_here(&self, shared: &RunnerState, active_job: &ActiveJob) -> bool {
        let Some(policies) = &shared.settings.sender_policies else {
            return true;
        };
        let disposition =
            policies.disposition(&active_job.attempt.job, &*shared.transport, &shared.routes);
        matches!(disposition.await, Ok(Disposition::Send(route)) if route == self.destination.route)
    }

    /// True if all mail for the domain takes this route. Only then may its failure start the
    /// domain's backoff, which delays every job. Otherwise only the next hop backs off.
    fn is_only_route(&self, shared: &RunnerState) -> bool {
        let domain = &self.destination.domain;
        let policies = shared.settings.sender_policies.as_ref();
        let has_relays = policies.is_some_and(|policies| policies.has_relays());
        let may_be_relayed = has_relays && shared.transport.allows_sender_relay(domain);
        !may_be_relayed && !shared.routes.depends_on_sender()
    }

    /// Defers the jobs that wait for the destination, unless it has another open connection.
    async fn defer_waiting(
        &self,
        shared: &Arc<RunnerState>,
        unreachable: &UnreachableDestination,
        is_relay_silent: bool,
    ) {
        add(&shared.metrics.unreachable);
        let (outcome, rest) = match unreachable {
            UnreachableDestination::Temporary(status) => {
                let rest = Timestamp::now().saturating_add(shared.settings.unreachable_retry_delay);
                let rest = self.is_only_route(shared).then_some(rest);
                (DeliveryResult::Deferred(status.clone()), rest)
            }
            UnreachableDestination::Permanent(status) => {
                (DeliveryResult::Refused(status.clone()), None)
            }
        };
        let waiting = {
            let mut queues = self.dispatcher.queues.lock();
            match queues.get_mut(&self.destination) {
                // The other connections are still being opened, and would fail as well.
                Some(queue) if queue.connections == queue.connecting + 1 => {
                    queue.waiting.take_all()
                }
                Some(queue) => {
                    queue.no_new_connections_until =
                        Some(Instant::now() + shared.settings.unreachable_retry_delay);
                    Vec::new()
                }
                None => Vec::new(),
            }
        };
        if let (Some(lane), DeliveryResult::Deferred(status)) = (&self.lane, &outcome)
            && let Some(first) = waiting.first()
        {
            if replies::is_limit(status) {
                // The host has seen no message yet, so it can only mean this client.
                let epoch = waiting.iter().filter_map(|job| job.turn.as_ref()?.epoch).max();
                lane.pause(epoch, PauseScope::default(), &first.traits, status).await;
                for active_job in waiting {
                    self.pace(lane, active_job);
                }
                return;
            }
            if rest.is_none() || is_relay_silent {
                lane.back_off(&self.next_hop, status).await;
            }
        }
        for active_job in waiting {
            let results = AttemptResults::all(active_job.attempt.job.recipients.len(), &outcome);
            active_job.finish(shared, &results, rest).await;
        }
    }
}

/// Sends a job to all but the `withheld` recipients, which get their status as a deferral. Returns
/// `None` after a panic.
async fn send(
    shared: &RunnerState,
    connection: &mut dyn TransportConnection,
    job: &mut ActiveJob,
    withheld: Vec<(usize, DeliveryDiagnostic)>,
) -> Option<AttemptResults> {
    let attempt = &mut job.attempt;
    let mut removed = Vec::new();
    for (at, status) in withheld.into_iter().rev() {
        removed.push((at, attempt.job.recipients.remove(at), status));
    }
    let id = &attempt.job.envelope.log_id;
    let sent = shared.settings.tracer.record_notes(id, connection.send(attempt));
    let mut results = AssertUnwindSafe(sent).catch_unwind().await.ok();
    for (at, recipient, status) in removed.into_iter().rev() {
        attempt.job.recipients.insert(at, recipient);
        if let Some(results) = &mut results {
            results.results.insert(at, DeliveryResult::Deferred(status));
        }
    }
    results
}

/// Guard that counts an open connection in the metrics.
struct OpenConnectionGuard<'a>(&'a QueueRunnerMetrics);

impl OpenConnectionGuard<'_> {
    fn new(metrics: &QueueRunnerMetrics) -> OpenConnectionGuard<'_> {
        add(&metrics.connections);
        OpenConnectionGuard(metrics)
    }
}

impl Drop for OpenConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Guard that counts a connection while it is being opened.
struct ConnectingGuard(Arc<Dispatcher>, Destination);

impl Drop for ConnectingGuard {
    fn drop(&mut self) {
        let ConnectingGuard(dispatcher, destination) = &*self;
        if let Some(queue) = dispatcher.queues.lock().get_mut(destination) {
            queue.connecting -= 1;
        }
    }
}

impl Drop for DestinationConnection {
    fn drop(&mut self) {
        {
            let mut queues = self.dispatcher.queues.lock();
            if let Some(queue) = queues.get_mut(&self.destination) {
                queue.connections -= 1;
                if queue.connections == 0 {
                    queue.no_new_connections_until = None;
                }
                if queue.connections == 0 && queue.waiting.is_empty() {
                    queues.remove(&self.destination);
                }
            }
        }
        drop(self.route_slot.take());
        drop(self.relay_slot.take());
        drop(self.permit.take());
        if !*self.dispatcher.shared.stopping.borrow() {
            self.dispatcher.assign_free_connections();
        }
    }
}
