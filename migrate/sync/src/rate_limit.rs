//! Bandwidth limit for message bodies.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// Maximum idle time whose unused budget may be spent in a burst.
const BURST: Duration = Duration::from_secs(1);

/// Limit in bytes per second. Clones share one budget. The default is unlimited.
#[derive(Clone, Debug, Default)]
pub struct RateLimit(Arc<Mutex<Budget>>);

#[derive(Debug, Default)]
struct Budget {
    bytes_per_second: Option<u64>,
    /// Time at which the bytes transferred so far are within the rate limit again.
    paid_at: Option<Instant>,
    /// Notifies waiting tasks of a new limit.
    changes: watch::Sender<()>,
}

impl RateLimit {
    /// Creates a limit; `None` is unlimited.
    pub fn new(bytes_per_second: Option<u64>) -> RateLimit {
        let limit = RateLimit::default();
        limit.set(bytes_per_second);
        limit
    }

    /// Changes the limit for all clones. A different limit wakes the tasks that are waiting under
    /// the old limit.
    pub fn set(&self, bytes_per_second: Option<u64>) {
        let mut budget = self.0.lock();
        if budget.bytes_per_second != bytes_per_second {
            (budget.bytes_per_second, budget.paid_at) = (bytes_per_second, None);
            budget.changes.send_replace(());
        }
    }

    /// Accounts for transferred bytes, and waits until the rate is back within the limit.
    pub async fn consume(&self, bytes: u64) {
        let (until, mut changes) = {
            let mut budget = self.0.lock();
            let Some(rate) = budget.bytes_per_second else {
                return;
            };
            let now = Instant::now();
            let earliest = now.checked_sub(BURST).unwrap_or(now);
            let from = budget.paid_at.map_or(now, |paid_at| paid_at.max(earliest));
            let cost = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            budget.paid_at = Some(from + cost);
            (from + cost, budget.changes.subscribe())
        };
        let _ = timeout_at(until, changes.changed()).await;
    }
}
