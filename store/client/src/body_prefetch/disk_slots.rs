//! Threads for prefetching, which accounts share fairly, and the decision to use many of them.
//!
//! RocksDB cannot tell whether bytes are in the page cache. An account is therefore *disk-bound* while
//! the threads of its recent reads have slept. The disk's latency is estimated mainly from the short
//! waits: the others include queueing for the disk or a core, which more threads would make worse.

use std::{
    collections::HashMap,
    ffi::c_long,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use mailrook_cluster::simulation;
use mailrook_pacing::{FairQueue, Turn};
use mailrook_types::AccountId;
use nix::sys::resource::{UsageWho, getrusage};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of threads. Other reads have as many of their own.
const THREADS_MAX: usize = 64;

/// Maximum number of threads of one account, so that its hung reads leave some to others.
const ACCOUNT_THREADS_MAX: usize = 48;

/// Number of known accounts at which those without a download are forgotten.
const ACCOUNTS_MAX: usize = 1024;

/// Cost of giving a read its own thread, and the unit of an account's score.
const THREAD_SWITCH: Duration = Duration::from_micros(50);

/// Score from which an account is disk-bound. One read adds less, as it may have waited for a lock.
const DISK_BOUND_SCORE: u32 = 16;

/// Highest score. Each cached read subtracts one.
const SCORE_MAX: u32 = 48;

/// Time for which a thread should wait for its ranges, in microseconds: twenty thread switches.
const THREAD_WAIT_US: u32 = 1_000;

/// A wait above the estimated latency raises it by this fraction of the difference. Four waits of
/// 20 ms make a disk slow again.
const LATENCY_RISE_DIVISOR: u32 = 128;

/// The same for a wait below it. A slow disk stays slow through a few short waits, such as for a lock.
const LATENCY_FALL_DIVISOR: u32 = 8;

/// Prefetching threads of a process.
pub(crate) struct DiskSlots {
    threads: FairQueue<AccountId>,
    /// Kept between downloads, because each page of a FETCH is one.
    accounts: Mutex<HashMap<AccountId, Arc<AccountSlots>>>,
}

/// One account's share of the threads.
pub(super) struct AccountSlots {
    account: AccountId,
    threads: FairQueue<AccountId>,
    own: Arc<Semaphore>,
    score: AtomicU32,
    /// Estimated latency of the disk, from [`THREAD_SWITCH`] to [`THREAD_WAIT_US`].
    latency_us: AtomicU32,
}

/// Times consecutive reads of the current thread.
pub(super) struct ReadTimer {
    since: Instant,
    sleeps: c_long,
}

impl Default for DiskSlots {
    fn default() -> DiskSlots {
        DiskSlots { threads: FairQueue::new(THREADS_MAX), accounts: Mutex::default() }
    }
}

impl DiskSlots {
    pub(super) fn of(&self, account: AccountId) -> Arc<AccountSlots> {
        let mut accounts = self.accounts.lock();
        if accounts.len() >= ACCOUNTS_MAX {
            accounts.retain(|_, slots| Arc::strong_count(slots) > 1);
        }
        Arc::clone(accounts.entry(account).or_insert_with(|| {
            Arc::new(AccountSlots {
                account,
                threads: self.threads.clone(),
                own: Arc::new(Semaphore::new(ACCOUNT_THREADS_MAX)),
                score: AtomicU32::new(0),
                latency_us: AtomicU32::new(THREAD_WAIT_US),
            })
        }))
    }
}

impl AccountSlots {
    /// Waits for the right to use a thread.
    pub(super) async fn acquire(&self) -> (OwnedSemaphorePermit, Turn<AccountId>) {
        let own = Arc::clone(&self.own).acquire_owned().await;
        let own = own.expect("the semaphore is never closed");
        (own, self.threads.turn(self.account, THREAD_SWITCH).await)
    }

    pub(super) fn is_disk_bound(&self) -> bool {
        self.score.load(Relaxed) >= DISK_BOUND_SCORE
    }

    /// Number of ranges for one thread of a disk-bound account; at least one.
    pub(super) fn ranges_per_thread(&self) -> usize {
        (THREAD_WAIT_US / self.latency_us.load(Relaxed)) as usize
    }

    /// True if the disk is so slow that each range needs its own thread.
    pub(super) fn is_disk_slow(&self) -> bool {
        self.is_disk_bound() && self.ranges_per_thread() == 1
    }

    /// Records a read, with its duration if it has waited.
    pub(super) fn record_read(&self, waited: Option<Duration>) {
        // An update that a concurrent one overwrites only delays the decision.
        let score = self.score.load(Relaxed);
        let score = match waited {
            Some(waited) => {
                self.record_latency(waited);
                let switches = waited.div_duration_f32(THREAD_SWITCH) as u32;
                SCORE_MAX.min(score + switches.min(DISK_BOUND_SCORE - 1))
            }
            None => score.saturating_sub(1),
        };
        self.score.store(score, Relaxed);
    }

    fn record_latency(&self, waited: Duration) {
        let waited_us = u32::try_from(waited.max(THREAD_SWITCH).as_micros()).unwrap_or(u32::MAX);
        let before = self.latency_us.load(Relaxed);
        let rise = waited_us.saturating_sub(before).div_ceil(LATENCY_RISE_DIVISOR);
        let fall = before.saturating_sub(waited_us).div_ceil(LATENCY_FALL_DIVISOR);
        self.latency_us.store((before + rise - fall).min(THREAD_WAIT_US), Relaxed);
    }
}

impl ReadTimer {
    pub(super) fn start() -> ReadTimer {
        let usage = getrusage(UsageWho::RUSAGE_THREAD);
        ReadTimer {
            since: Instant::now(),
            sleeps: usage.map_or(0, |usage| usage.voluntary_context_switches()),
        }
    }

    /// Ends a read, and returns its duration if the thread has slept. Preemption does not count,
    /// because more threads would make it worse.
    pub(super) fn lap(&mut self) -> Option<Duration> {
        let elapsed = self.since.elapsed();
        self.since += elapsed;
        if elapsed < THREAD_SWITCH || simulation::is_active() {
            return None;
        }
        let before = std::mem::replace(self, ReadTimer::start());
        (self.sleeps > before.sleeps).then_some(elapsed)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn account_is_disk_bound_from_its_second_wait_until_reads_are_cached() {
        let slots = DiskSlots::default();
        for expected in [false, true, true, true, true] {
            slots.of(AccountId(1)).record_read(Some(Duration::MAX));
            assert_eq!(slots.of(AccountId(1)).is_disk_bound(), expected);
        }
        assert!(!slots.of(AccountId(2)).is_disk_bound());
        (0..40).for_each(|_| slots.of(AccountId(1)).record_read(None));
        assert!(!slots.of(AccountId(1)).is_disk_bound());
    }

    #[test]
    fn threads_share_ranges_only_while_the_disk_is_fast() {
        let slots = DiskSlots::default().of(AccountId(1));
        let after = |waits_us: &[u64]| {
            for wait_us in waits_us {
                slots.record_read(Some(Duration::from_micros(*wait_us)));
            }
            assert!(slots.is_disk_bound());
            (slots.ranges_per_thread(), slots.is_disk_slow())
        };
        assert_eq!(after(&[20_000; 2]), (1, true));
        assert_eq!(after(&[100; 4]), (1, true));
        assert_eq!(after(&[100; 64]), (10, false));
        // Waits for a busy core do not make the disk slow.
        assert_eq!(after(&[2_000; 8]), (4, false));
        assert_eq!(after(&[0; 64]), (20, false));
        assert_eq!(after(&[20_000; 4]), (1, true));
    }

    #[test]
    fn one_account_leaves_threads_to_others() {
        let slots = DiskSlots::default();
        let [first, second] = [1, 2].map(|id| slots.of(AccountId(id)));
        let held: Vec<_> = std::iter::from_fn(|| first.acquire().now_or_never()).collect();
        let left: Vec<_> = std::iter::from_fn(|| second.acquire().now_or_never()).collect();
        assert_eq!((held.len(), left.len()), (48, 16));
    }
}
