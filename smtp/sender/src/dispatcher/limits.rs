//! Applies [traffic shaping](crate::shaping) to a connection and to the jobs that wait for it.

use std::{sync::Arc, time::Duration};

use mailrook_supervisor::catch_panic;
use mailrook_types::Timestamp;

use super::{Destination, DestinationConnection};
use crate::{
    AttemptResults, NextHop,
    active_job::ActiveJob,
    runner::RunnerState,
    shaping::{ConnectionLimit, Epoch, Lane, Slot, replies},
};

/// Retry delay of the recipients that a limit on another mailbox has deferred. All nodes know of
/// that mailbox's pause by then.
const BYSTANDER_RETRY_DELAY: Duration = Duration::from_secs(5);

impl DestinationConnection {
    /// Finds the destination's limits. Returns false if they leave no job to connect for.
    pub(super) async fn apply_limits(&mut self, shared: &Arc<RunnerState>) -> bool {
        let Some(lane) = self.find_lane(shared).await else {
            return true;
        };
        if self.acquire_slots(&lane).await.is_none() {
            return false;
        }
        if let Some(backoff) = lane.backoff(&self.next_hop).await {
            // The retry schedule still applies, or each job would return with every backoff.
            for job in self.take_waiting(|_| true).0 {
                job.defer(shared, backoff.clone()).await;
            }
            return false;
        }
        let clearance = lane.clearance().await;
        if clearance.is_healthy() && self.slots().is_empty() {
            return true;
        }
        let (jobs, has_more) =
            self.take_waiting(|job| !clearance.admits(&job.traits, job.turn.as_ref()));
        for job in jobs {
            self.pace(&lane, job);
        }
        has_more
    }

    /// Records what an attempt says about the next hop. Returns true if it met a limit.
    pub(super) async fn record_attempt(
        &self,
        shared: &RunnerState,
        epoch: Epoch,
        job: &mut ActiveJob,
        results: &AttemptResults,
    ) -> bool {
        let Destination { domain, route, .. } = &self.destination;
        match route.as_ref().map(|route| &route.next_hop) {
            Some(NextHop::Relay(relay)) => shared.recovery.record_attempt(&relay.host, results),
            _ => shared.recovery.record_attempt(domain, results),
        }
        let Some(lane) = &self.lane else {
            return false;
        };
        let has_limit = replies::has_limit(results);
        if has_limit {
            job.traits.read_header(&job.attempt).await;
        }
        if lane.record(epoch, &job.traits, results).await {
            job.retry_by = Some(Timestamp::now().saturating_add(BYSTANDER_RETRY_DELAY));
        }
        has_limit
    }

    /// Returns a job to the dispatcher when it has its turn, or postpones it.
    pub(super) fn pace(&self, lane: &Arc<Lane>, mut job: ActiveJob) {
        let (lane, dispatcher) = (Arc::clone(lane), Arc::clone(&self.dispatcher));
        let route = self.destination.route.clone();
        job.turn = None;
        tokio::spawn(catch_panic("queue-pacing", async move {
            let clearance = lane.clearance().await;
            if clearance.needs_header(&job.traits) {
                job.traits.read_header(&job.attempt).await;
            }
            if clearance.admits(&job.traits, None) {
                return dispatcher.accept(job, route);
            }
            let (sender, id) = (job.sender(), (job.attempt.shard, job.attempt.job.id));
            let turn = tokio::select! {
                turn = lane.wait_for_turn(sender, id, &job.traits) => turn,
                () = dispatcher.shared.wait_until_stopping() => return,
            };
            match turn {
                Ok(turn) => {
                    job.turn = Some(turn);
                    dispatcher.accept(job, route);
                }
                Err(postponement) => job.postpone(&dispatcher.shared, postponement).await,
            }
        }));
    }

    async fn find_lane(&mut self, shared: &RunnerState) -> Option<Arc<Lane>> {
        if self.destination.is_local {
            return None;
        }
        let shaper = shared.settings.shaper.as_ref()?;
        let route = self.destination.route.clone().unwrap_or_default();
        let provider = shared.transport.provider(&self.destination.domain, &route).await?;
        let connections = self.dispatcher.connections_max(&self.destination);
        self.lane = Some(shaper.lane(&provider, &route, connections));
        self.next_hop = provider.next_hop;
        self.lane.clone()
    }

    /// Waits for the lane's slots, without occupying one of the node's meanwhile. Returns `None` if
    /// other connections have taken the jobs.
    async fn acquire_slots(&mut self, lane: &Lane) -> Option<()> {
        if let Some(limit) = &lane.connections {
            self.route_slot = Some(self.acquire_slot(limit).await?);
        }
        if let Some(limit) = &lane.relay {
            self.relay_slot = Some(self.acquire_slot(limit).await?);
        }
        if self.permit.is_none() {
            self.permit = Arc::clone(&self.dispatcher.connections).acquire_owned().await.ok();
        }
        Some(())
    }

    async fn acquire_slot(&mut self, limit: &Arc<ConnectionLimit>) -> Option<Slot> {
        if let Some(slot) = limit.try_acquire() {
            return Some(slot);
        }
        self.permit = None;
        self.dispatcher.assign_free_connections();
        let senders = || {
            let queues = self.dispatcher.queues.lock();
            queues.get(&self.destination).map(|queue| queue.waiting.senders()).unwrap_or_default()
        };
        limit.acquire(senders).await
    }

    /// Removes the matching jobs from the destination's queue. Also returns true if others remain.
    pub(super) fn take_waiting(
        &self,
        matches: impl Fn(&ActiveJob) -> bool,
    ) -> (Vec<ActiveJob>, bool) {
        let mut queues = self.dispatcher.queues.lock();
        let Some(queue) = queues.get_mut(&self.destination) else {
            return (Vec::new(), false);
        };
        let (taken, kept): (Vec<_>, Vec<_>) =
            queue.waiting.take_all().into_iter().partition(matches);
        for job in kept {
            queue.waiting.push(job.sender(), job);
        }
        (taken, !queue.waiting.is_empty())
    }
}
