//! Free disk space monitoring, and the reserve below which new data is refused.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_budget::sizing::MemoryShare;
use mailrook_pacing::Backoff;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{CHECKED_ELSEWHERE, GroupError, unfreed_ledger::UnfreedLedger};

/// Provider of free disk space measurements.
pub trait FreeSpaceSource: Send + Sync + 'static {
    /// Free space for an unprivileged user, in bytes.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Used space in bytes, if it is known. As in `df`, used and free space make up the disk's size.
    fn used_bytes(&self) -> Option<u64> {
        None
    }
}

/// Free space of the file system that contains a path.
#[derive(Clone, Debug)]
pub struct FileSystemFreeSpace {
    /// Path on the file system.
    pub path: PathBuf,
}

impl FreeSpaceSource for FileSystemFreeSpace {
    fn free_bytes(&self) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.path)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn used_bytes(&self) -> Option<u64> {
        let stat = rustix::fs::statvfs(&self.path).ok()?;
        Some(stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize))
    }
}

/// True if the error means that the disk or the user's quota is full.
pub(crate) fn is_disk_full(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Initial delay before retrying a write that failed on a full disk. It backs off up to the
/// maximum.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// Minimum free space for retrying a write. With less, the largest write would only partly fit, and
/// each failed attempt wastes a log file.
const RETRY_FREE_BYTES_MIN: u64 = 16 << 20;

/// Maximum size of a "small" command. This covers deleting mail and the directory commands that a
/// server needs at startup. Small commands are accepted until only an eighth of the reserve is
/// free.
const SMALL_COMMAND_BYTES: usize = 4 << 10;

/// Cap on the reserve when computing the limits for small commands. Without it, a large reserve
/// would prevent startup and mail deletion on a node with plenty of free space.
const SMALL_COMMAND_RESERVE_BYTES_MAX: u64 = 512 << 20;

/// Minimum free space at which a standalone node still accepts small directory commands: twice the
/// preallocation of a log file. The server needs such a command to start, and only a running server
/// can free space.
const STARTUP_FREE_BYTES_MIN: u64 = 4 << 20;

/// Tracks the most recently sampled free disk space, and the writes that are blocked on a full
/// disk.
///
/// Sampling misses quotas and concurrent writes by other processes, so a write that runs out of
/// space also reports that through [`DiskReserve::wait_for_space`].
pub(crate) struct DiskReserve {
    pub(crate) space: Box<dyn FreeSpaceSource>,
    reserve_bytes: AtomicU64,
    free_bytes: AtomicU64,
    is_below_reserve: AtomicBool,
    /// Number of writes that are blocked on disk space.
    waiting_writes: AtomicUsize,
    /// Total size of all [`SpaceClaim`]s.
    claimed_bytes: Mutex<u64>,
    stopped: Mutex<bool>,
    stopping: Condvar,
    /// Memory budget for replicated entries, with one permit per KiB. A rejoining node receives
    /// entries as fast as its peers can read them.
    incoming_entries: Arc<Semaphore>,
    pub(crate) unfreed: UnfreedLedger,
}

/// Disk space that is promised to the copy of a replica until this is dropped.
pub(crate) struct SpaceClaim<'a> {
    reserve: &'a DiskReserve,
    bytes: u64,
}

impl Drop for SpaceClaim<'_> {
    fn drop(&mut self) {
        *self.reserve.claimed_bytes.lock() -= self.bytes;
    }
}

/// Marks a write as blocked on disk space until it is dropped.
pub(crate) struct DiskSpaceWait {
    reserve: Arc<DiskReserve>,
    blocked_write: String,
    backoff: Backoff,
}

impl DiskSpaceWait {
    /// Returns the next backoff delay.
    pub(crate) fn next_retry_delay(&mut self) -> Duration {
        self.backoff.next_delay()
    }
}

impl Drop for DiskSpaceWait {
    fn drop(&mut self) {
        self.reserve.waiting_writes.fetch_sub(1, Ordering::Relaxed);
        tracing::info!(what = self.blocked_write, "the write is no longer waiting for disk space");
    }
}

impl DiskReserve {
    /// Creates the reserve and takes the first sample.
    pub(crate) fn new(
        space: Box<dyn FreeSpaceSource>,
        reserve_bytes: u64,
    ) -> io::Result<DiskReserve> {
        let reserve = DiskReserve {
            space,
            reserve_bytes: AtomicU64::new(reserve_bytes),
            free_bytes: AtomicU64::new(0),
            is_below_reserve: AtomicBool::new(false),
            waiting_writes: AtomicUsize::new(0),
            claimed_bytes: Mutex::new(0),
            stopped: Mutex::new(false),
            stopping: Condvar::new(),
            unfreed: UnfreedLedger::default(),
            incoming_entries: Arc::new(Semaphore::new(MemoryShare::RaftReplication.kib() as usize)),
        };
        reserve.sample_free_space()?;
        Ok(reserve)
    }

    /// Free space at which a full disk accepts new data again: an eighth above the reserve, for
    /// hysteresis.
    pub(crate) fn resume_bytes(&self) -> u64 {
        self.reserve_bytes().saturating_add(self.reserve_bytes() / 8)
    }

    /// Measures the free disk space again.
    pub(crate) fn sample_free_space(&self) -> io::Result<()> {
        let free = self.space.free_bytes()?;
        self.free_bytes.store(free, Ordering::Relaxed);
        let limit = if self.is_below_reserve.load(Ordering::Relaxed) {
            self.resume_bytes()
        } else {
            self.reserve_bytes()
        };
        let full = free < limit;
        if self.is_below_reserve.swap(full, Ordering::Relaxed) != full {
            if full {
                tracing::error!(
                    target: CHECKED_ELSEWHERE,
                    free,
                    reserve = self.reserve_bytes(),
                    "the disk is nearly full: refusing new data"
                );
            } else {
                tracing::info!(free, "the disk has enough free space again");
            }
        }
        Ok(())
    }

    /// Refuses a command if the disk is nearly full. Commands that free space may use half of the
    /// reserve, and small commands may use more.
    pub(crate) fn check_command(
        &self,
        bytes: usize,
        frees_space: impl FnOnce() -> bool,
    ) -> Result<(), GroupError> {
        if !self.is_full() {
            return Ok(());
        }
        let free_bytes = self.free_bytes();
        let has_waiting_writes = self.waiting_writes.load(Ordering::Relaxed) > 0;
        if !has_waiting_writes && free_bytes >= self.free_bytes_min(bytes) && frees_space() {
            return Ok(());
        }
        Err(self.disk_full_error(free_bytes))
    }

    /// True if there is space for a command of this size that a standalone node may need at
    /// startup.
    pub(crate) fn allows_startup_command(&self, bytes: usize) -> bool {
        bytes <= SMALL_COMMAND_BYTES
            && self.free_bytes() >= STARTUP_FREE_BYTES_MIN
            && self.waiting_writes.load(Ordering::Relaxed) == 0
    }

    /// Minimum free space at which a leader accepts a space-freeing command of this size.
    fn free_bytes_min(&self, bytes: usize) -> u64 {
        match bytes <= SMALL_COMMAND_BYTES {
            true => self.reserve_bytes().min(SMALL_COMMAND_RESERVE_BYTES_MAX) / 8,
            false => self.reserve_bytes() / 2,
        }
    }

    /// Refuses replicated entries once only a quarter of the reserve is free. The remainder is
    /// needed to reclaim space: on a completely full disk, the log cannot even be compacted.
    ///
    /// `longest` is the size of the largest command. For small commands, a follower's threshold is
    /// half of the leader's, so that nodes that fill up together can still commit commands that
    /// free space.
    pub(crate) fn check_replicated_entries(&self, longest: usize) -> Result<(), GroupError> {
        let free_bytes = self.free_bytes();
        if free_bytes < self.free_bytes_min(longest) / 2 {
            return Err(self.disk_full_error(free_bytes));
        }
        Ok(())
    }

    /// Refuses a snapshot if the disk has no space for the `missing_bytes` still to be received.
    ///
    /// A snapshot that is smaller than the state it replaces (`replaced_bytes`) may use half of the
    /// free space, because installing it may be the only way to free space.
    pub(crate) fn check_snapshot(
        &self,
        replaced_bytes: u64,
        snapshot_bytes: u64,
        missing_bytes: u64,
    ) -> Result<(), GroupError> {
        let fits = || snapshot_bytes < replaced_bytes && missing_bytes <= self.free_bytes() / 2;
        if self.is_full() && !fits() {
            return Err(self.disk_full_error(self.free_bytes()));
        }
        Ok(())
    }

    /// Claims space for the copy of a replica. Together, copies leave a quarter of the reserve for
    /// new mail, in addition to the reserve.
    pub(crate) fn claim_for_copy(&self, bytes: u64) -> io::Result<SpaceClaim<'_>> {
        let mut claimed = self.claimed_bytes.lock();
        let kept = self.reserve_bytes().saturating_add(self.reserve_bytes() / 4);
        let lacking = kept.saturating_add(*claimed + bytes).saturating_sub(self.free_bytes());
        if bytes > 0 && lacking > 0 {
            return Err(io::Error::other(format!(
                "the copy would fill the disk: add {} MiB of space, or drain this node",
                lacking.div_ceil(1 << 20)
            )));
        }
        *claimed += bytes;
        Ok(SpaceClaim { reserve: self, bytes })
    }

    /// Waits for a memory permit for `bytes` of log entries. The permit must be held for as long as
    /// the entries are in memory.
    pub(crate) async fn reserve_entry_memory(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.incoming_entries)
            .acquire_many_owned(kib.clamp(1, MemoryShare::RaftReplication.kib()));
        // The semaphore is never closed.
        permit.await.ok()
    }

    fn disk_full_error(&self, free_bytes: u64) -> GroupError {
        GroupError::DiskFull { free_bytes, reserve_bytes: self.reserve_bytes() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_below_reserve.load(Ordering::Relaxed)
            || self.waiting_writes.load(Ordering::Relaxed) > 0
    }

    /// Registers a write as blocked on disk space. `what` names its destination in the log message.
    pub(crate) fn wait_for_space(self: &Arc<Self>, what: String, cause: &str) -> DiskSpaceWait {
        tracing::error!(
            what,
            cause,
            "the disk is full: refusing new data, and a write is blocked until space is freed"
        );
        self.waiting_writes.fetch_add(1, Ordering::Relaxed);
        DiskSpaceWait {
            reserve: Arc::clone(self),
            blocked_write: what,
            backoff: Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX),
        }
    }

    /// Sleeps for `delay`, and then until there may be enough space. Returns false if the node is
    /// stopping.
    pub(crate) fn sleep_until_retry(&self, delay: Duration) -> bool {
        let mut stopped = self.stopped.lock();
        loop {
            if !*stopped {
                self.stopping.wait_for(&mut stopped, delay);
            }
            // No other task samples the free space during startup.
            if let Err(error) = self.sample_free_space() {
                tracing::warn!(%error, "cannot determine the free disk space");
            }
            if *stopped || self.free_bytes() >= RETRY_FREE_BYTES_MIN {
                return !*stopped;
            }
        }
    }

    /// True once the node is stopping, so that writes no longer wait for space.
    pub(crate) fn is_stopped(&self) -> bool {
        *self.stopped.lock()
    }

    /// Wakes all blocked writes because the node is stopping.
    pub(crate) fn stop_waiting(&self) {
        *self.stopped.lock() = true;
        self.stopping.notify_all();
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn resize(&self, reserve_bytes: u64) {
        self.reserve_bytes.store(reserve_bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        sync::{
            Arc,
            atomic::{AtomicU64, Ordering},
        },
    };

    use super::{DiskReserve, FreeSpaceSource, SMALL_COMMAND_BYTES};

    struct Fake(Arc<AtomicU64>);

    impl FreeSpaceSource for Fake {
        fn free_bytes(&self) -> io::Result<u64> {
            Ok(self.0.load(Ordering::Relaxed))
        }
    }

    #[test]
    fn disk_full_state_ends_with_free_space() {
        let free = Arc::new(AtomicU64::new(1000));
        let reserve = DiskReserve::new(Box::new(Fake(Arc::clone(&free))), 800).unwrap();
        for (free_bytes, full) in [
            (801, false),
            (799, true),
            (850, true),
            (900, false),
            (850, false),
            (399, true),
            (199, true),
            (99, true),
            (49, true),
        ] {
            free.store(free_bytes, Ordering::Relaxed);
            reserve.sample_free_space().unwrap();
            assert_eq!(reserve.check_command(1, || false).is_err(), full, "{free_bytes} free");
            for (bytes, ordered, taken) in
                [(SMALL_COMMAND_BYTES + 1, 400, 200), (SMALL_COMMAND_BYTES, 100, 50)]
            {
                let removal = reserve.check_command(bytes, || true);
                assert_eq!(removal.is_err(), free_bytes < ordered, "{free_bytes} free");
                let last = reserve.check_replicated_entries(bytes);
                assert_eq!(last.is_err(), free_bytes < taken, "{free_bytes} free");
            }
        }
    }

    #[test]
    fn small_commands_need_no_more_space_under_a_large_reserve() {
        for (free_mib, ordered, taken) in [(64, true, true), (32, false, true), (31, false, false)]
        {
            let free = Arc::new(AtomicU64::new(free_mib << 20));
            let reserve = DiskReserve::new(Box::new(Fake(free)), 100 << 40).unwrap();
            assert_eq!(reserve.check_command(1, || true).is_ok(), ordered);
            assert_eq!(reserve.check_replicated_entries(1).is_ok(), taken);
            assert!(reserve.check_command(1, || false).is_err());
        }
    }

    #[test]
    fn smaller_snapshot_is_accepted_on_a_full_disk() {
        let free = Arc::new(AtomicU64::new(1000));
        let reserve = DiskReserve::new(Box::new(Fake(Arc::clone(&free))), 800).unwrap();
        reserve.check_snapshot(0, 5000, 5000).unwrap();
        free.store(100, Ordering::Relaxed);
        reserve.sample_free_space().unwrap();
        for (old, whole, new, fits) in [
            (5000, 50, 50, true),
            (5000, 4000, 50, true),
            (5000, 60, 60, false),
            (50, 50, 50, false),
        ] {
            assert_eq!(reserve.check_snapshot(old, whole, new).is_ok(), fits);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn incoming_entries_wait_for_memory() {
        let reserve = DiskReserve::new(Box::new(Fake(Arc::default())), 0).unwrap();
        // More than the total limit is allowed for a single holder.
        let first = reserve.reserve_entry_memory(1 << 40).await.unwrap();
        let second = reserve.reserve_entry_memory(1);
        tokio::pin!(second);
        let soon = std::time::Duration::from_secs(1);
        assert!(tokio::time::timeout(soon, &mut second).await.is_err());
        drop(first);
        assert!(second.await.is_some());
    }

    #[test]
    fn waiting_write_overrides_the_sampled_free_space() {
        let free = Arc::new(AtomicU64::new(super::RETRY_FREE_BYTES_MIN));
        let reserve = Arc::new(DiskReserve::new(Box::new(Fake(free)), 800).unwrap());
        let mut short = reserve.wait_for_space("a test".into(), "a quota");
        reserve.sample_free_space().unwrap();
        assert!(reserve.is_full());
        let pauses: Vec<_> = (0..20).map(|_| short.next_retry_delay()).collect();
        assert_eq!((pauses[0], pauses[19]), (super::RETRY_DELAY_MIN, super::RETRY_DELAY_MAX));
        assert!(reserve.sleep_until_retry(std::time::Duration::ZERO));
        drop(short);
        reserve.check_command(1, || false).unwrap();
        reserve.stop_waiting();
        assert!(!reserve.sleep_until_retry(std::time::Duration::from_secs(60)));
    }

    #[test]
    fn concurrent_copies_share_the_spare_space() {
        let free = Arc::new(AtomicU64::new(2000));
        let reserve = DiskReserve::new(Box::new(Fake(free)), 800).unwrap();
        let first = reserve.claim_for_copy(600).unwrap();
        assert!(reserve.claim_for_copy(401).is_err());
        drop(first);
        assert!(reserve.claim_for_copy(1000).is_ok());
    }
}
