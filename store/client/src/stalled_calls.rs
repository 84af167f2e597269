//! Tracking of delayed calls, to report them to their sessions ([`mailrook_store_api::call_context::with_stall_observer`]).
//!
//! A tracker is created only when a call must be retried. It reports the delay when dropped,
//! however the call ends.

use std::time::Duration;

use mailrook_store_api::call_context::{StallObserver, current_stall_observer};
use mailrook_types::{AccountId, NodeId, ShardId, StalledCall, StalledCallCause};
use tokio::time::Instant;

use crate::StoreClient;

/// Tracks the delay of one call.
pub(crate) struct StallTracker {
    observer: StallObserver,
    begun: Instant,
    stall: StalledCall,
    /// True if the delay should be reported. A redirect from the first node contacted is not
    /// reported.
    is_worth_reporting: bool,
}

impl StallTracker {
    /// Starts tracking a call that began at `begun`; `None` if no session observes it.
    pub(crate) fn new(
        cause: StalledCallCause,
        begun: Instant,
        shard: ShardId,
        leader_before: Option<NodeId>,
    ) -> Option<StallTracker> {
        let stall = StalledCall {
            cause,
            shard,
            leader_before,
            leader_after: None,
            duration: Duration::ZERO,
            retries: 0,
            is_answered: false,
        };
        Some(StallTracker {
            observer: current_stall_observer()?,
            begun,
            stall,
            is_worth_reporting: false,
        })
    }

    pub(crate) fn record_retry(&mut self) {
        self.stall.retries = self.stall.retries.saturating_add(1);
    }

    /// Notes a pause before a retry.
    pub(crate) fn record_wait(&mut self) {
        self.is_worth_reporting = true;
    }

    pub(crate) fn record_answer(&mut self, by: NodeId) {
        let before = self.stall.leader_before;
        self.is_worth_reporting |= before.is_some_and(|before| before != by);
        self.stall.leader_after = Some(by);
        self.stall.is_answered = true;
    }
}

impl Drop for StallTracker {
    fn drop(&mut self) {
        if self.is_worth_reporting {
            self.stall.duration = self.begun.elapsed();
            self.observer.report_stall(self.stall.clone());
        }
    }
}

/// Tracks the delay of a call whose account has moved.
pub(crate) struct MovedAccountStallTracker {
    call: StallTracker,
    client: StoreClient,
    account: AccountId,
}

impl MovedAccountStallTracker {
    /// Starts tracking the delay; `None` if no session observes the call.
    pub(crate) fn new(
        client: &StoreClient,
        account: AccountId,
        begun: Instant,
    ) -> Option<MovedAccountStallTracker> {
        let shard = client.inner.placement.get(account)?;
        Some(MovedAccountStallTracker {
            call: StallTracker::new(StalledCallCause::Move, begun, shard, None)?,
            client: client.clone(),
            account,
        })
    }

    /// Notes a retry; `waited` is true if there was a pause before it.
    pub(crate) fn record_retry(&mut self, waited: bool) {
        self.call.record_retry();
        self.call.is_worth_reporting |= waited;
    }
}

impl Drop for MovedAccountStallTracker {
    fn drop(&mut self) {
        // The individual calls report their own failures.
        self.call.stall.is_answered = true;
        let now = self.client.inner.placement.get(self.account);
        self.call.is_worth_reporting |= now.is_some_and(|now| now != self.call.stall.shard);
    }
}
