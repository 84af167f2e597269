//! Progress of reading a Raft group for a backup, shared between the reader thread and the task
//! that polls it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::error::TaskError;

/// A read is cancelled if it is not polled for this long, because the coordinator is presumed gone.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// Bytes read between two timeout checks.
const CHECK_EVERY_BYTES: u64 = 1 << 20;

/// Progress of one reading thread.
#[derive(Debug)]
pub struct ReadProgress {
    bytes: AtomicU64,
    /// Byte count at which the reader next checks for cancellation.
    next_check: AtomicU64,
    is_cancelled: AtomicBool,
    last_polled: Mutex<Instant>,
}

/// The read was cancelled, or is no longer polled.
#[derive(Debug)]
pub struct Cancelled;

impl From<Cancelled> for TaskError {
    fn from(_: Cancelled) -> TaskError {
        TaskError::Cancelled
    }
}

impl ReadProgress {
    /// Creates the progress of a new read.
    pub fn new() -> Arc<ReadProgress> {
        Arc::new(ReadProgress {
            bytes: AtomicU64::new(0),
            next_check: AtomicU64::new(0),
            is_cancelled: AtomicBool::new(false),
            last_polled: Mutex::new(Instant::now()),
        })
    }

    /// Returns the bytes read so far. Polling keeps the read alive.
    pub fn poll(&self) -> u64 {
        *self.last_polled.lock() = Instant::now();
        self.bytes.load(Ordering::Relaxed)
    }

    /// Requests cancellation of the read.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Counts bytes read. Fails if the read has been cancelled, or is no longer polled.
    pub fn count(&self, bytes: usize) -> Result<(), Cancelled> {
        let bytes = bytes as u64;
        let read = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if self.is_cancelled.load(Ordering::Relaxed) {
            return Err(Cancelled);
        }
        if read >= self.next_check.load(Ordering::Relaxed) {
            self.next_check.store(read + CHECK_EVERY_BYTES, Ordering::Relaxed);
            if self.last_polled.lock().elapsed() >= POLL_TIMEOUT {
                return Err(Cancelled);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_ends_when_nobody_wants_it() {
        let progress = ReadProgress::new();
        progress.count(CHECK_EVERY_BYTES as usize).unwrap();
        progress.count(1).unwrap();
        assert_eq!(progress.poll(), CHECK_EVERY_BYTES + 1);
        progress.cancel();
        assert!(progress.count(1).is_err());
    }
}
