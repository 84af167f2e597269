//! Waiting for a leader that is busy with large commands.
//!
//! A command that times out may still take effect. A slow call therefore probes the leader, and its
//! timeouts restart while the leader reports progress. A dead or hung leader reports none.

#[cfg(test)]
mod tests;

use std::{pin::Pin, time::Duration};

use mailrook_pacing::Backoff;
use mailrook_store_api::call_context::clamp_busy_wait;
use mailrook_transport::NodeCallError;
use mailrook_types::ShardId;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{AttemptError, GroupClient, TRY_MAX};
use crate::{
    group_routes::CallTarget,
    wire::{self, BUSY_PROBE, GroupFailure, StoreRequestKind},
};

/// Longest call to a busy shard, unless the caller has set a lower limit.
pub(super) const BUSY_WAIT_MAX: Duration = Duration::from_secs(4 * 60);

/// Interval between probes: three fit into the timeout of an attempt.
const PROBE_INTERVAL: Duration = Duration::from_millis(1500);

/// Backoff while the leader's queue is full. The command waits here, without a request slot.
const OVERLOAD_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Deadline of a call, across its attempts.
pub(super) struct CallDeadline {
    begun: Instant,
    timeout: Duration,
    at: Instant,
    refusals: u32,
    /// True if an earlier attempt may have reached the log.
    is_in_doubt: bool,
}

impl CallDeadline {
    pub(super) fn new(begun: Instant, timeout: Duration) -> CallDeadline {
        CallDeadline { begun, timeout, at: begun + timeout, refusals: 0, is_in_doubt: false }
    }

    pub(super) fn at(&self) -> Instant {
        self.at
    }

    pub(super) fn record_failure(&mut self, failed: &AttemptError) {
        self.is_in_doubt |= !matches!(
            failed,
            AttemptError::NoTarget | AttemptError::Group(GroupFailure::NotLeader { .. })
        );
    }

    /// Returns the delay before a refused command is retried; `None` if the refusal stands. It says
    /// nothing about an earlier attempt that is in doubt.
    pub(super) fn backoff_after_overload(&mut self) -> Option<Duration> {
        let backoff = OVERLOAD_BACKOFF.delay(self.refusals);
        self.refusals += 1;
        // A retry that is admitted needs time to finish.
        self.restart();
        let end = match self.is_in_doubt {
            true => self.at,
            false => self.begun + self.timeout,
        };
        (Instant::now() + backoff < end).then_some(backoff)
    }

    /// Restarts the timeout, unless it is a short one, as for a health check.
    fn restart(&mut self) {
        if self.timeout > TRY_MAX {
            let restarted = (Instant::now() + self.timeout).min(self.begun + BUSY_WAIT_MAX);
            self.at = self.at.max(clamp_busy_wait(restarted));
        }
    }
}

impl GroupClient {
    /// Waits for an attempt until it times out.
    pub(super) async fn await_attempt<T>(
        &self,
        shard: ShardId,
        target: &CallTarget,
        deadline: &mut CallDeadline,
        mut attempt: Pin<&mut impl Future<Output = Result<T, AttemptError>>>,
    ) -> Result<T, AttemptError> {
        let sent = Instant::now();
        if let Ok(result) = timeout_at(deadline.at.min(sent + PROBE_INTERVAL), &mut attempt).await {
            return result;
        }
        // Boxed, because few calls need it.
        let expired = Box::pin(self.probe_until_timeout(shard, target, sent, deadline));
        tokio::select! {
            biased;
            result = attempt => result,
            failed = expired => Err(failed),
        }
    }

    async fn probe_until_timeout(
        &self,
        shard: ShardId,
        target: &CallTarget,
        mut last_progress: Instant,
        deadline: &mut CallDeadline,
    ) -> AttemptError {
        let mut next_probe = Instant::now();
        while Instant::now() < deadline.at {
            let mut end = deadline.at;
            if let CallTarget::Remote(node) = target {
                end = end.min(last_progress + TRY_MAX);
                if Instant::now() >= end {
                    return AttemptError::Node(NodeCallError::OutcomeUnknown {
                        to: *node,
                        cause: "the request timed out".to_owned(),
                    });
                }
            }
            let probe = async {
                sleep_until(next_probe).await;
                self.is_leader_busy(shard, target).await
            };
            if timeout_at(end, probe).await == Ok(true) {
                last_progress = Instant::now();
                deadline.restart();
            }
            next_probe = Instant::now() + PROBE_INTERVAL;
        }
        AttemptError::Group(GroupFailure::Timeout)
    }

    async fn is_leader_busy(&self, shard: ShardId, target: &CallTarget) -> bool {
        match target {
            CallTarget::Local(group) => group.is_busy(),
            CallTarget::Remote(node) => {
                let probe = wire::encode_request(shard, StoreRequestKind::Time, BUSY_PROBE);
                self.call(*node, probe).await.is_ok_and(|answer| answer == BUSY_PROBE)
            }
        }
    }
}
