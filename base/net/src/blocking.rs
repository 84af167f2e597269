//! Pool for CPU-heavy work outside the async threads, with bounded concurrency and a bounded queue.
//!
//! An argon2 hash takes 19 MiB and tens of milliseconds. Tokio's own pool would run 512 of them at once.
//! While all threads are busy, accounts and client addresses take turns.

use std::{net::IpAddr, time::Duration};

use mailrook_pacing::{FairQueue, ResourceOwner};
use mailrook_types::AccountId;
use thiserror::Error;
use tokio::task;

use crate::client_prefix_of;

/// Estimated duration of a task without input. Estimates only order the queue.
const TASK_ESTIMATE: Duration = Duration::from_millis(1);

/// Estimated time to process a byte of input.
const BYTE_ESTIMATE: Duration = Duration::from_nanos(20);

/// Pool that runs a bounded number of computations, with a bounded number waiting.
#[derive(Clone, Debug)]
pub struct BlockingPool {
    threads: FairQueue<ResourceOwner>,
    waiting_max: usize,
    owner: ResourceOwner,
}

/// The task was not run because the queue is full or the process is shutting down. The client may
/// retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("too many CPU-bound tasks are queued")]
pub struct PoolOverloaded;

impl BlockingPool {
    /// Creates a pool that runs `running_max` tasks concurrently (usually the number of cores). One
    /// account or address can queue `waiting_max`, and all together twice as many.
    pub fn new(running_max: usize, waiting_max: usize) -> BlockingPool {
        BlockingPool {
            threads: FairQueue::new(running_max),
            waiting_max,
            owner: ResourceOwner::Server,
        }
    }

    /// Returns a handle to this pool that charges tasks to `account`.
    #[must_use]
    pub fn for_account(&self, account: AccountId) -> BlockingPool {
        BlockingPool { owner: ResourceOwner::Account(account.0), ..self.clone() }
    }

    /// Returns a handle to this pool that charges tasks to a client that has not logged in.
    #[must_use]
    pub fn for_client(&self, address: Option<IpAddr>) -> BlockingPool {
        let network = address.map(client_prefix_of);
        BlockingPool {
            owner: network.map_or(ResourceOwner::Server, ResourceOwner::Network),
            ..self.clone()
        }
    }

    /// True if a new task would have to wait.
    pub fn is_busy(&self) -> bool {
        self.threads.is_busy()
    }

    /// Runs `work` when a slot is free. Once started, it keeps the slot and runs to completion even
    /// if the caller is cancelled.
    pub async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, PoolOverloaded> {
        self.run_sized(0, work).await
    }

    /// Like [`BlockingPool::run`], for work on `len` bytes. Smaller tasks pass it in the queue.
    pub async fn run_sized<R: Send + 'static>(
        &self,
        len: usize,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, PoolOverloaded> {
        // Counting the owner's tasks twice leaves half of the remaining places to others.
        let queued = self.threads.waiting() + self.threads.waiting_of(&self.owner);
        if queued / 2 >= self.waiting_max && self.is_busy() {
            return Err(PoolOverloaded);
        }
        let estimate = TASK_ESTIMATE + BYTE_ESTIMATE * u32::try_from(len).unwrap_or(u32::MAX);
        let turn = self.threads.turn(self.owner, estimate).await;
        let job = task::spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        job.await.map_err(|_| PoolOverloaded)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Keeps the only thread busy until the result is dropped.
    async fn occupy(pool: &BlockingPool) -> mpsc::Sender<()> {
        let (release, blocked) = mpsc::channel();
        let occupied = pool.clone();
        tokio::spawn(async move { occupied.run(move || blocked.recv()).await });
        while !pool.is_busy() {
            task::yield_now().await;
        }
        release
    }

    #[tokio::test]
    async fn refuses_when_too_many_wait() {
        let pool = BlockingPool::new(1, 1);
        let occupied = occupy(&pool).await;
        let second = tokio::spawn({
            let pool = pool.clone();
            async move { pool.run(|| 2).await }
        });
        while pool.threads.waiting() == 0 {
            task::yield_now().await;
        }
        assert_eq!(pool.run(|| 3).await, Err(PoolOverloaded));
        drop(occupied);
        assert_eq!(second.await.unwrap(), Ok(2));
        assert_eq!(pool.run(|| 4).await, Ok(4));
    }

    #[tokio::test(start_paused = true)]
    async fn one_network_neither_fills_the_queue_nor_delays_another() {
        let pool = BlockingPool::new(1, 10);
        let client = |address: &str| pool.for_client(address.parse().ok());
        let occupied = occupy(&client("2001:db8::1")).await;
        let (ran, order) = mpsc::channel();
        let mut tasks = task::JoinSet::new();
        let storm = (0..30).map(|host| format!("2001:db8::{host}"));
        for address in storm.chain(["192.0.2.1".to_owned()]) {
            let (pool, ran) = (client(&address), ran.clone());
            tasks.spawn(async move { pool.run(move || ran.send(address).unwrap()).await });
            task::yield_now().await;
        }
        drop(occupied);
        tasks.join_all().await;
        let order: Vec<String> = order.try_iter().collect();
        assert_eq!((order.len(), &*order[0]), (11, "192.0.2.1"));
    }
}
