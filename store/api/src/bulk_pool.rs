//! Threads for bulk computation on stored mail: decoding downloads, searching and indexing.
//!
//! The pool has half of the cores, which leaves the others to interactive commands and Raft.

use std::{thread, time::Duration};

use mailrook_pacing::{FairQueue, Turn};
use mailrook_types::AccountId;
use tokio::task::{JoinSet, spawn_blocking};

use crate::StoreError;

/// Estimated time to process a byte. Estimates only order the queue.
const BYTE_ESTIMATE: Duration = Duration::from_nanos(4);

/// Threads whose time accounts share equally. A job must not wait for the disk or hold a store
/// lock. Clones share the threads.
#[derive(Clone, Debug)]
pub struct BulkPool(FairQueue<AccountId>);

impl Default for BulkPool {
    fn default() -> BulkPool {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        BulkPool(FairQueue::new(cores / 2))
    }
}

impl BulkPool {
    /// Runs a job on about `len` bytes. Dropping the future withdraws a job that has not started.
    ///
    /// # Errors
    /// [`StoreError::Internal`] if the job panics, or the runtime shuts down.
    pub async fn run<T: Send + 'static>(
        &self,
        account: AccountId,
        len: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        // A task of its own, so that a caller that stops polling cannot keep a turn.
        let (pool, mut task) = (self.clone(), JoinSet::new());
        task.spawn(async move {
            let turn = pool.turn(account, len).await;
            let running = spawn_blocking(move || {
                let _turn = turn;
                job()
            });
            running.await
        });
        match task.join_next().await.expect("a task was spawned") {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(error)) | Err(error) => {
                Err(StoreError::Internal(format!("bulk job failed: {error}")))
            }
        }
    }

    /// Waits for the right to compute on about `len` bytes, on a thread that the caller provides.
    /// The future must be polled until it completes, or dropped.
    pub async fn turn(&self, account: AccountId, len: usize) -> Turn<AccountId> {
        let estimate = BYTE_ESTIMATE * u32::try_from(len).unwrap_or(u32::MAX);
        self.0.turn(account, estimate).await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn pool_has_half_of_the_cores() {
        let pool = BulkPool::default();
        let next = || pool.turn(AccountId(1), 0).now_or_never();
        let turns: Vec<_> = std::iter::from_fn(next).collect();
        let cores = thread::available_parallelism().unwrap().get();
        assert_eq!(turns.len(), (cores / 2).max(1));
    }

    #[tokio::test]
    async fn job_that_is_no_longer_polled_blocks_nobody() {
        let pool = BulkPool(FairQueue::new(1));
        let busy = pool.turn(AccountId(1), 0).await;
        let mut neglected = Box::pin(pool.run(AccountId(2), 0, || 2));
        assert!(futures::poll!(&mut neglected).is_pending());
        tokio::task::yield_now().await;
        drop(busy);
        assert_eq!(pool.run(AccountId(3), 0, || 3).await.unwrap(), 3);
        assert_eq!(neglected.await.unwrap(), 2);
    }
}
