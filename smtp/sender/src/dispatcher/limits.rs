//! Applies [traffic shaping](crate::shaping) to a connection and to the jobs that wait for it.

use std::sync::Arc;

use mailrook_supervisor::catch_panic;

use super::DestinationConnection;
use crate::{
    active_job::ActiveJob,
    runner::RunnerState,
    shaping::{Clearance, ConnectionLimit, Lane},
};

impl DestinationConnection {
    /// Finds the destination's limits. Returns `None` if they leave no job to connect for.
    pub(super) async fn apply_limits(&mut self, shared: &Arc<RunnerState>) -> Option<Clearance> {
        let Some(lane) = self.find_lane(shared).await else {
            return Some(Clearance::default());
        };
        if let Some(limit) = &lane.connections {
            self.acquire_route_slot(limit).await;
        }
        if let Some(backoff) = lane.backoff(&self.next_hop).await {
            // The retry schedule still applies, or each job would return with every backoff.
            for job in self.take_waiting(|_| true).0 {
                job.defer(shared, backoff.clone()).await;
            }
            return None;
        }
        let clearance = lane.clearance().await;
        if !clearance.is_limited() && lane.connections.is_none() {
            return Some(clearance);
        }
        let (jobs, has_more) = self.take_waiting(|job| !clearance.admits(job.turn.as_ref()));
        for job in jobs {
            self.pace(&lane, job);
        }
        has_more.then_some(clearance)
    }

    /// Returns a job to the dispatcher when it has its turn, or postpones it.
    pub(super) fn pace(&self, lane: &Arc<Lane>, mut job: ActiveJob) {
        let (lane, dispatcher) = (Arc::clone(lane), Arc::clone(&self.dispatcher));
        let route = self.destination.route.clone();
        job.turn = None;
        tokio::spawn(catch_panic("queue-pacing", async move {
            let (sender, id) = (job.sender(), (job.attempt.shard, job.attempt.job.id));
            let turn = tokio::select! {
                turn = lane.wait_for_turn(sender, id) => turn,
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
        self.lane = Some(shaper.lane(&provider, &route));
        self.next_hop = provider.next_hop;
        self.lane.clone()
    }

    /// Waits for a slot of the route, without occupying one of the node's meanwhile.
    async fn acquire_route_slot(&mut self, limit: &ConnectionLimit) {
        self.route_slot = limit.try_acquire();
        if self.route_slot.is_none() {
            self.permit = None;
            self.dispatcher.assign_free_connections();
            self.route_slot = limit.acquire().await;
            self.permit = Arc::clone(&self.dispatcher.connections).acquire_owned().await.ok();
        }
    }

    /// Removes the matching jobs from the destination's queue. Also returns true if others remain.
    fn take_waiting(&self, matches: impl Fn(&ActiveJob) -> bool) -> (Vec<ActiveJob>, bool) {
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
