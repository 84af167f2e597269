//! Rate limiter and byte counter shared by all catch-ups on a node.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mailrook_pacing::BytePacer;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::duty_cycle;

/// Number of bytes read and compared that count as one byte transferred. A transfer costs more,
/// because the data is also encrypted and written.
const READ_BYTES_PER_SENT: usize = 4;

/// Inbound and outbound catch-up traffic of a node.
pub(crate) struct CatchUpTraffic {
    rate: BytePacer,
    /// Time at which catch-ups resume after pausing in favor of mail traffic.
    resume_at: Mutex<Instant>,
    received_bytes: AtomicU64,
}

impl CatchUpTraffic {
    pub(crate) fn new(bytes_per_second: u64) -> CatchUpTraffic {
        CatchUpTraffic {
            rate: BytePacer::new(Some(bytes_per_second.max(1))),
            resume_at: Mutex::new(Instant::now()),
            received_bytes: AtomicU64::new(0),
        }
    }

    /// Charges this work to the rate limit, and waits until the limit allows all earlier work.
    /// Waiting for this work as well would make the sender's and receiver's delays add up.
    pub(crate) async fn pace(&self, transferred_bytes: usize, read_bytes: usize) {
        let bytes = transferred_bytes + read_bytes / READ_BYTES_PER_SENT;
        self.rate.admit(bytes as u64).await;
    }

    /// Pauses after work that competed with mail traffic. The pauses of concurrent transfers are
    /// serialized.
    pub(crate) async fn yield_after(&self, work: Duration) {
        self.yield_beyond(work, Duration::ZERO).await;
    }

    /// Like [`Self::yield_after`], less the time for which the transfer has been `idle` anyway.
    pub(super) async fn yield_beyond(&self, work: Duration, idle: Duration) {
        let pause = duty_cycle::pause_after(work).saturating_sub(idle);
        let end = {
            let mut resume_at = self.resume_at.lock();
            *resume_at = Instant::now().max(*resume_at) + pause;
            *resume_at
        };
        tokio::time::sleep_until(end).await;
    }

    /// Counts received bytes, without charging them to the rate limit.
    pub(super) fn count_received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Bytes received since startup.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transfers_share_the_duty_cycle() {
        let (traffic, begun) = (CatchUpTraffic::new(u64::MAX), Instant::now());
        let work = Duration::from_secs(1);
        tokio::join!(traffic.yield_after(work), traffic.yield_after(work));
        assert_eq!(begun.elapsed().as_secs(), 8);
    }

    #[tokio::test(start_paused = true)]
    async fn transfers_share_the_limit_and_save_up_nothing() {
        let traffic = CatchUpTraffic::new(1_000);
        tokio::time::sleep(Duration::from_secs(60)).await;
        let begun = Instant::now();
        for _ in 0..5 {
            tokio::join!(traffic.pace(500, 2_000), traffic.pace(1_000, 0));
        }
        assert_eq!(begun.elapsed().as_secs(), 9);
    }
}
