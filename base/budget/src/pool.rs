//! The pool, and reservations in it.

use std::{fmt, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use crate::{
    MemoryUse, PoolUsage, ResourceOwner,
    ledger::{Demand, Ledger, RequestId},
};

/// Size of a pool until it is configured.
const TOTAL_DEFAULT: u64 = 2 << 30;

/// Time without any progress in the pool after which a waiting request is refused: longer than a
/// failover, and shorter than clients' timeouts. An upload makes progress with each MiB, because a
/// slower one would outlast those timeouts.
pub(crate) const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval at which a waiting request looks for uploads to evict.
const EVICTION_INTERVAL: Duration = Duration::from_millis(500);

/// Memory for the messages in flight on one node. Clones share it.
#[derive(Clone)]
pub struct MemoryPool {
    ledger: Arc<Mutex<Ledger>>,
    /// See [`MemoryPool::stage`].
    staging: Arc<Mutex<Ledger>>,
}

/// Memory that is reserved until this is dropped.
pub struct Reservation {
    pool: MemoryPool,
    pub(crate) id: RequestId,
    /// Total time spent waiting for memory.
    pub(crate) waited: Duration,
}

/// Temporary failure of a request that got no memory, or was evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfMemory;

impl MemoryPool {
    /// Creates a pool of `total` bytes, with a staging area of the same size.
    pub fn new(total: u64) -> MemoryPool {
        let pool = MemoryPool { ledger: Arc::default(), staging: Arc::default() };
        for memory_use in MemoryUse::ALL {
            pool.set_cap(memory_use, u64::MAX);
            pool.staging.lock().set_cap(memory_use, u64::MAX);
        }
        pool.set_total(total);
        pool.set_staging(total);
        pool
    }

    /// Sets the size in bytes, at startup.
    pub fn set_total(&self, total: u64) {
        self.ledger.lock().total.limit = total;
        // These may keep their memory for long, and cannot be evicted.
        self.set_cap(MemoryUse::Search, total / 2);
        self.set_cap(MemoryUse::ReadAhead, total / 2);
    }

    /// Sets the size of the staging area in bytes, at startup.
    pub fn set_staging(&self, bytes: u64) {
        self.staging.lock().total.limit = bytes;
    }

    /// Limits one use to `bytes`, at startup. A cap is partitioned like the pool.
    pub fn set_cap(&self, memory_use: MemoryUse, bytes: u64) {
        self.ledger.lock().set_cap(memory_use, bytes);
    }

    /// Waits for `bytes`. A request that is too large for the pool runs alone. While it holds the
    /// result, the caller must wait neither for more memory nor for a client.
    ///
    /// # Errors
    /// Fails if the pool makes no progress for 30 seconds.
    pub async fn reserve(
        &self,
        memory_use: MemoryUse,
        owner: ResourceOwner,
        bytes: u64,
    ) -> Result<Reservation, OutOfMemory> {
        let mut reservation = self.open(memory_use, owner);
        let demand = Demand::exactly(bytes);
        reservation.grow(demand, PROGRESS_TIMEOUT).await?;
        Ok(reservation)
    }

    /// Waits for `bytes` in the staging area, which has its own limit. The caller must hold no bulk
    /// or staging memory, but may then wait for the pool. That order excludes a deadlock.
    ///
    /// # Errors
    /// Fails if the staging area makes no progress for 30 seconds.
    pub async fn stage(
        &self,
        memory_use: MemoryUse,
        owner: ResourceOwner,
        bytes: u64,
    ) -> Result<Reservation, OutOfMemory> {
        let area =
            MemoryPool { ledger: Arc::clone(&self.staging), staging: Arc::clone(&self.staging) };
        area.reserve(memory_use, owner, bytes).await
    }

    /// Like [`MemoryPool::reserve`], but returns `None` instead of waiting.
    pub fn try_reserve(
        &self,
        memory_use: MemoryUse,
        owner: ResourceOwner,
        bytes: u64,
    ) -> Option<Reservation> {
        self.open(memory_use, owner).try_with(Demand::exactly(bytes))
    }

    /// Reserves memory that the caller can do without. It may be held during any wait.
    pub fn try_reserve_optional(
        &self,
        memory_use: MemoryUse,
        owner: ResourceOwner,
        bytes: u64,
    ) -> Option<Reservation> {
        self.open(memory_use, owner).try_with(Demand::headroom(bytes))
    }

    /// Charges memory that is already allocated. It may be held during any wait. Bytes beyond the
    /// owner's share count only against that owner's further requests.
    pub fn charge(&self, memory_use: MemoryUse, owner: ResourceOwner, bytes: u64) -> Reservation {
        let reservation = self.open(memory_use, owner);
        self.ledger.lock().charge_allocated(reservation.id, bytes);
        reservation
    }

    /// Returns a snapshot of the pool's use. Its refusals include those of the staging area.
    pub fn usage(&self) -> PoolUsage {
        let mut usage = self.ledger.lock().usage();
        let staging = self.staging.lock().usage();
        for (of_use, staged) in usage.uses.iter_mut().zip(staging.uses) {
            of_use.refusals += staged.refusals;
            let ages = [of_use.since_refusal, staged.since_refusal];
            of_use.since_refusal = ages.into_iter().flatten().min();
        }
        usage
    }

    pub(crate) fn open(&self, memory_use: MemoryUse, owner: ResourceOwner) -> Reservation {
        Reservation {
            pool: self.clone(),
            id: self.ledger.lock().open(memory_use, owner),
            waited: Duration::ZERO,
        }
    }
}

impl Default for MemoryPool {
    fn default() -> MemoryPool {
        MemoryPool::new(TOTAL_DEFAULT)
    }
}

impl Reservation {
    /// Releases all but `bytes`.
    pub fn shrink_to(&mut self, bytes: u64) {
        self.ledger().shrink(self.id, bytes);
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.pool.ledger.lock()
    }

    pub(crate) async fn grow(
        &mut self,
        demand: Demand,
        progress_timeout: Duration,
    ) -> Result<(), OutOfMemory> {
        let wake = self.ledger().grow(self.id, demand);
        if let Some(wake) = wake {
            // Boxed, so that sessions have no room for a timer that they rarely need.
            Box::pin(self.wait(wake, progress_timeout)).await;
        }
        match self.ledger().request_mut(self.id).is_refused {
            true => Err(OutOfMemory),
            false => Ok(()),
        }
    }

    async fn wait(&mut self, mut wake: oneshot::Receiver<()>, progress_timeout: Duration) {
        let (mut progress, mut progress_at) = (self.ledger().progress, Instant::now());
        loop {
            let now = Instant::now();
            {
                let mut ledger = self.ledger();
                ledger.expire_priority(now);
                while ledger.is_waiting(self.id) && ledger.evict_for(self.id, self.waited) {}
                if !ledger.is_waiting(self.id) {
                    return;
                }
                if ledger.progress != progress {
                    (progress, progress_at) = (ledger.progress, now);
                } else if now - progress_at >= progress_timeout {
                    return ledger.refuse(self.id);
                }
            }
            // The ledger has the outcome.
            let _ = timeout(EVICTION_INTERVAL.min(progress_timeout), &mut wake).await;
            self.waited += now.elapsed();
        }
    }

    fn try_with(self, demand: Demand) -> Option<Reservation> {
        let is_granted = self.ledger().try_grow(self.id, demand);
        is_granted.then_some(self)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.ledger().close(self.id);
    }
}

impl fmt::Display for OutOfMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the server is short of memory for messages")
    }
}

impl std::error::Error for OutOfMemory {}
