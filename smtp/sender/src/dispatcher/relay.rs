//! Reacts to a relay host that refuses a connection or the login.
//!
//! A refusal beside other connections lowers the node's limit, and costs no job an attempt. If the
//! node has no other, the host's connections are probably taken by other nodes, which it asks for one.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::DestinationConnection;
use crate::{
    AttemptResults, DeliveryDiagnostic, DeliveryResult, UnreachableDestination,
    active_job::ActiveJob, shaping::replies, smtp_connection::LOGIN_REFUSED_STATUS,
};

/// Time for which a node stays away after it has lost or given up its only connection. Other nodes
/// see a request within a second.
const REST: Duration = Duration::from_secs(3);

/// Number of refusals of a node's only connection, or of one job, after which jobs are deferred.
const REFUSALS_MAX: u32 = 10;

/// Time within which a failure without a reply counts as a refusal, unlike a timeout.
const REFUSED_WITHIN: Duration = Duration::from_secs(5);

impl DestinationConnection {
    /// Records whether a relay host has accepted the login, for `status`.
    pub(super) async fn record_login(&self, failure: Option<&UnreachableDestination>) {
        let refusal = match failure {
            None => None,
            Some(UnreachableDestination::Temporary(status)) if refuses_login(status) => {
                Some(status)
            }
            Some(_) => return,
        };
        if let Some(lane) = &self.lane {
            lane.record_login(refusal).await;
        }
    }

    /// True if the failure concerns only this node's number of connections, and has been dealt with.
    pub(super) async fn absorb_failure_to_connect(
        &mut self,
        failure: &UnreachableDestination,
        began: Instant,
    ) -> bool {
        let UnreachableDestination::Temporary(status) = failure else {
            return false;
        };
        // RFC 3463 §3.5: no answer from the host, or a bad connection.
        let is_dropped = matches!(status.status.as_str(), "4.4.1" | "4.4.2");
        let is_refusal = status.reply.is_some() || (is_dropped && began.elapsed() < REFUSED_WITHIN);
        if is_refusal && !refuses_login(status) && self.lower_relay_limit(status).await {
            return true;
        }
        let is_crowded = self.relay_slot.is_some() && replies::is_connection_limit(status);
        if is_crowded {
            let shared = Arc::clone(&self.dispatcher.shared);
            for job in self.take_waiting(|_| true).0 {
                job.defer(&shared, status.clone()).await;
            }
        }
        is_crowded
    }

    /// True if a connection has timed out while the relay host answered no other. Each domain would
    /// then hold a slot for a timeout of its own.
    pub(super) fn is_relay_silent(&self, began: Instant) -> bool {
        let limit = self.lane.as_ref().and_then(|lane| lane.relay.as_ref());
        began.elapsed() >= REFUSED_WITHIN && limit.is_some_and(|own| !own.has_accepted_since(began))
    }

    /// True if the host has refused the connection in reply to a job, which must then wait for
    /// another. No recipient has received it.
    pub(super) async fn absorb_refused_transaction(
        &mut self,
        job: &mut ActiveJob,
        results: &AttemptResults,
    ) -> bool {
        let Some(limit) = self.lane.as_ref().and_then(|lane| lane.relay.as_ref()) else {
            return false;
        };
        let deferrals = results.results.iter().map(|result| match result {
            DeliveryResult::Deferred(status) => Some(status),
            _ => None,
        });
        let deferrals = deferrals.collect::<Option<Vec<_>>>().unwrap_or_default();
        let Some(status) = deferrals.into_iter().find(|one| replies::is_connection_limit(one))
        else {
            limit.record_acceptance();
            return false;
        };
        job.refused_connections += 1;
        job.refused_connections <= REFUSALS_MAX && self.lower_relay_limit(status).await
    }

    /// True if this connection must close, because another node has asked for one.
    pub(super) fn yield_to_other_node(&mut self) -> bool {
        let is_requested = self.lane.as_ref().is_some_and(|lane| lane.is_connection_requested());
        if let Some(slot) = self.relay_slot.as_mut().filter(|_| is_requested) {
            self.must_rest = !slot.give_up(true);
        }
        is_requested
    }

    /// Keeps the node's only slot for a while after its connection has closed, if it must.
    pub(super) async fn keep_relay_slot_unused(&self) {
        if self.must_rest {
            sleep(REST).await;
        }
    }

    /// Returns false if the refusal cannot be explained by other connections.
    async fn lower_relay_limit(&mut self, status: &DeliveryDiagnostic) -> bool {
        let (Some(slot), Some(lane)) = (&mut self.relay_slot, &self.lane) else {
            return false;
        };
        let is_connection_limit = replies::is_connection_limit(status);
        if slot.is_sole() && !is_connection_limit {
            return false;
        }
        if slot.give_up(status.reply.is_some()) {
            let (host, reply) = (status.remote.as_deref(), status.reply.as_deref());
            tracing::info!(host, reply, "the relay host refused a connection: using fewer");
            return true;
        }
        self.must_rest = is_connection_limit
            && lane.relay.as_ref().is_some_and(|limit| limit.count_sole_refusal() <= REFUSALS_MAX);
        if self.must_rest {
            lane.request_connection().await;
        }
        self.must_rest
    }
}

fn refuses_login(status: &DeliveryDiagnostic) -> bool {
    status.status == LOGIN_REFUSED_STATUS && !replies::is_connection_limit(status)
}
