//! Rate limit and counter of all catch-ups of a node.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Bytes that may be read and compared for the cost of one that is transferred, which is also encrypted, and
/// written.
const READ_BYTES_PER_SENT: usize = 4;

/// Traffic of a node's catch-ups, in both directions.
pub(crate) struct CatchUpTraffic {
    bytes_per_second: u64,
    /// Time at which the work so far is within the limit.
    paid_at: Mutex<Instant>,
    received_bytes: AtomicU64,
}

impl CatchUpTraffic {
    pub(crate) fn new(bytes_per_second: u64) -> CatchUpTraffic {
        CatchUpTraffic {
            bytes_per_second: bytes_per_second.max(1),
            paid_at: Mutex::new(Instant::now()),
            received_bytes: AtomicU64::new(0),
        }
    }

    /// Charges work, and waits until the work before it is within the limit. Waiting for this work too would
    /// add up the delays of sender and receiver.
    pub(crate) async fn pace(&self, transferred_bytes: usize, read_bytes: usize) {
        let bytes = transferred_bytes + read_bytes / READ_BYTES_PER_SENT;
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let now = Instant::now();
        let start = {
            let mut paid_at = self.paid_at.lock();
            let start = now.max(*paid_at);
            *paid_at = start + cost;
            start
        };
        if start > now {
            tokio::time::sleep_until(start).await;
        }
    }

    /// Counts and charges received bytes.
    pub(crate) async fn pace_received(&self, bytes: usize) {
        self.received_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
        self.pace(bytes, 0).await;
    }

    /// Bytes received since the start.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transfers_share_the_limit_and_save_up_nothing() {
        let traffic = CatchUpTraffic::new(1_000);
        tokio::time::sleep(Duration::from_secs(60)).await;
        let begun = Instant::now();
        for _ in 0..5 {
            tokio::join!(traffic.pace(500, 2_000), traffic.pace_received(1_000));
        }
        assert_eq!(begun.elapsed().as_secs(), 9);
        assert_eq!(traffic.received_bytes(), 5_000);
    }
}
