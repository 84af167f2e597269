//! Pool for CPU-heavy work outside the async threads, with bounded concurrency and a bounded queue.
//!
//! An argon2 hash takes 19 MiB and tens of milliseconds. Tokio's own pool would run 512 of them at once.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use thiserror::Error;
use tokio::{sync::Semaphore, task};

/// Pool that runs a bounded number of computations, with a bounded number waiting.
#[derive(Clone, Debug)]
pub struct BlockingPool {
    running: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
    waiting_max: usize,
}

/// The task was not run because the queue is full or the process is shutting down. The client may
/// retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("too many CPU-bound tasks are queued")]
pub struct PoolOverloaded;

/// Guard that counts one queued task until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl BlockingPool {
    /// Creates a pool that runs `running_max` tasks concurrently (usually the number of cores) and
    /// queues up to `waiting_max`.
    pub fn new(running_max: usize, waiting_max: usize) -> BlockingPool {
        let running = Arc::new(Semaphore::new(running_max.max(1)));
        BlockingPool {
            running,
            waiting: Arc::default(),
            waiting_max,
        }
    }

    /// Runs `work` when a slot is free. Once started, it keeps the slot and runs to completion even
    /// if the caller is cancelled.
    pub async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, PoolOverloaded> {
        let permit = {
            let before = self.waiting.fetch_add(1, Ordering::Relaxed);
            let _waiting = Waiting(&self.waiting);
            if before >= self.waiting_max && self.running.available_permits() == 0 {
                return Err(PoolOverloaded);
            }
            Arc::clone(&self.running)
                .acquire_owned()
                .await
                .map_err(|_| PoolOverloaded)?
        };
        let job = task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        job.await.map_err(|_| PoolOverloaded)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::*;

    #[tokio::test]
    async fn refuses_when_too_many_wait() {
        let pool = BlockingPool::new(1, 1);
        let (release, blocked) = mpsc::channel::<()>();
        let first = tokio::spawn({
            let pool = pool.clone();
            async move { pool.run(move || blocked.recv()).await }
        });
        while pool.running.available_permits() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let second = tokio::spawn({
            let pool = pool.clone();
            async move { pool.run(|| 2).await }
        });
        while pool.waiting.load(Ordering::Relaxed) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(pool.run(|| 3).await, Err(PoolOverloaded));
        release.send(()).unwrap();
        assert!(first.await.unwrap().is_ok());
        assert_eq!(second.await.unwrap(), Ok(2));
        assert_eq!(pool.run(|| 4).await, Ok(4));
    }
}
