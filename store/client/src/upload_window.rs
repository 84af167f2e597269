//! Flow control for uploads: all uploads of a process to one node share a window of bytes in flight.
//!
//! A chunk queues behind all chunks sent before it while its timeout runs. On a slow link, a fixed
//! window would make the last chunks time out, and their retries would saturate the link. The
//! window is therefore the amount that the link has been observed to carry in [`LATENCY_TARGET`].

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_types::NodeId;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// Time in which a chunk should be committed, well below the timeout of an attempt.
const LATENCY_TARGET: Duration = Duration::from_secs(2);

/// Window size before the first measurement. A 2 Mbit/s link carries it within the timeout of one
/// attempt.
const INITIAL_BYTES: usize = 1 << 20;

/// Maximum window size: four uploads at full speed, so that an upload to a shard without quorum
/// does not block the others.
const BYTES_MAX: usize = 16 << 20;

/// Upload windows, keyed by the leader's node ID, or by `None` while the leader is unknown.
#[derive(Default)]
pub(crate) struct UploadWindows(Mutex<HashMap<Option<NodeId>, Arc<UploadWindow>>>);

impl UploadWindows {
    pub(crate) fn for_leader(&self, leader: Option<NodeId>) -> Arc<UploadWindow> {
        let mut windows = self.0.lock();
        Arc::clone(windows.entry(leader).or_default())
    }
}

/// Limit of the bytes in flight to one node.
#[derive(Default)]
pub(crate) struct UploadWindow {
    /// Held by the first waiter, so that chunks are admitted in order.
    queue: tokio::sync::Mutex<()>,
    state: Mutex<WindowState>,
    released: Notify,
}

struct WindowState {
    in_flight: usize,
    limit: usize,
}

impl Default for WindowState {
    fn default() -> WindowState {
        WindowState { in_flight: 0, limit: INITIAL_BYTES }
    }
}

/// Permit for one chunk in a window, released on drop.
pub(crate) struct UploadPermit<'a> {
    window: &'a UploadWindow,
    bytes: usize,
    /// Bytes in flight when this chunk was admitted, including the chunk itself.
    backlog: usize,
    admitted: Instant,
    is_committed: bool,
}

impl UploadWindow {
    /// Waits for room. An empty window admits a chunk of any size.
    pub(crate) async fn acquire(&self, bytes: usize) -> UploadPermit<'_> {
        let _first = self.queue.lock().await;
        loop {
            if let Some(permit) = self.try_acquire(bytes) {
                return permit;
            }
            self.released.notified().await;
        }
    }

    fn try_acquire(&self, bytes: usize) -> Option<UploadPermit<'_>> {
        let mut state = self.state.lock();
        if state.in_flight > 0 && state.in_flight + bytes > state.limit {
            return None;
        }
        state.in_flight += bytes;
        Some(UploadPermit {
            window: self,
            bytes,
            backlog: state.in_flight,
            admitted: Instant::now(),
            is_committed: false,
        })
    }
}

impl UploadPermit<'_> {
    /// Releases the permit of a committed chunk, which may widen the window.
    pub(crate) fn complete(mut self) {
        self.is_committed = true;
    }
}

impl Drop for UploadPermit<'_> {
    fn drop(&mut self) {
        let elapsed = self.admitted.elapsed().max(Duration::from_millis(1));
        let carried = (self.backlog as f64 * LATENCY_TARGET.div_duration_f64(elapsed)) as usize;
        let mut state = self.window.state.lock();
        state.in_flight -= self.bytes;
        if elapsed > LATENCY_TARGET {
            state.limit = state.limit.min(carried);
        } else if self.is_committed {
            // The backlog may have been small, so this is only a lower bound on the link's
            // capacity.
            state.limit = state.limit.max(carried).min(BYTES_MAX);
        }
        self.window.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const CHUNK: usize = 256 << 10;

    fn fill(window: &UploadWindow) -> Vec<UploadPermit<'_>> {
        std::iter::from_fn(|| window.try_acquire(CHUNK)).collect()
    }

    /// Fills the window, commits all chunks after this time, and returns their number.
    async fn send_window(window: &UploadWindow, millis: u64) -> usize {
        let permits = fill(window);
        let count = permits.len();
        sleep(Duration::from_millis(millis)).await;
        permits.into_iter().for_each(UploadPermit::complete);
        count
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_follows_the_link_within_its_bounds() {
        let window = UploadWindow::default();
        assert_eq!(send_window(&window, 1000).await, 4);
        assert_eq!(send_window(&window, 1).await, 8);
        assert_eq!(send_window(&window, 10_000).await, 64);
        assert_eq!(send_window(&window, 100).await, 1);
        assert_eq!(send_window(&window, 100).await, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_node_does_not_hold_up_another() {
        let windows = UploadWindows::default();
        let stalled = windows.for_leader(Some(NodeId(1)));
        let _permits = fill(&stalled);
        assert!(fill(&windows.for_leader(Some(NodeId(1)))).is_empty());
        assert_eq!(fill(&windows.for_leader(Some(NodeId(2)))).len(), 4);
    }
}
