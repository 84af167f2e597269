//! Queue runner metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::DeliveryResult;

/// Counters since the start of the process.
#[derive(Debug, Default)]
pub struct QueueRunnerMetrics {
    /// Recipients accepted by a remote host.
    pub delivered: AtomicU64,
    /// Recipients that were deferred, counted at each attempt.
    pub deferred: AtomicU64,
    /// Recipients with a permanent failure.
    pub failed: AtomicU64,
    /// DSNs generated.
    pub notices: AtomicU64,
    /// DSNs that could not be generated because of an internal error.
    pub notice_faults: AtomicU64,
    /// Claims that were lost to another front end.
    pub claims_lost: AtomicU64,
    /// Open connections.
    pub connections: AtomicU64,
    /// Connections that could not be opened.
    pub unreachable: AtomicU64,
}

impl QueueRunnerMetrics {
    pub(crate) fn count_results(&self, results: &[DeliveryResult]) {
        for outcome in results {
            match outcome {
                DeliveryResult::Delivered { .. } => add(&self.delivered),
                DeliveryResult::Refused(_) => add(&self.failed),
                DeliveryResult::Deferred(_) => add(&self.deferred),
                DeliveryResult::NotAttempted => {}
            }
        }
    }
}

pub(crate) fn add(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
