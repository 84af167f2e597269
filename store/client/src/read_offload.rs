//! Offloading of reads from the runtime's workers, which sessions and Raft share.
//!
//! Most reads concern one message or mailbox, hit the caches, and take less time than a thread
//! switch. Others scan a whole index or need the disk, which often becomes apparent only during the
//! read. A read therefore starts inline, and restarts on another thread once it exceeds
//! [`COST_MAX`] or misses the caches. The abandoned attempt has no effect, as each attempt works on
//! one snapshot.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError, RaftRole, simulation};
use mailrook_kv::{CostLimitedView, ReadView};
use mailrook_mailbox::ShardQuery;
use tokio::{sync::Semaphore, time::timeout};

/// Maximum cost of a read on a thread that serves sockets, in scanned records. `examples/reads.rs`
/// measures, unoptimised and on two busy cores: 17 µs for a read of one message, 1.1 µs for each
/// further record, and 40 to 100 µs for a thread switch and back. 512 records block the thread for
/// at most half a millisecond, and the switch adds at most a fifth to longer reads; for a single
/// message it would add four times the cost of the read.
const COST_MAX: u32 = 512;

/// Cost per message of a read that needs more than the index: the message's index record and its
/// parsed details.
const DETAIL_COST: u64 = 8;

/// Cost per email of a read by ID: the email's record, and the records of one of its copies.
const EMAIL_COST: u64 = 16;

/// Minimum number of concurrent long reads, so that a few searches do not delay all others.
const CONCURRENT_READS_MIN: usize = 4;

/// Maximum number of reads that wait for the disk: twice the queue depth of a SATA disk, and an
/// eighth of tokio's blocking pool.
const DISK_READS_MAX: usize = 64;

/// Time after which a replica that is not the leader gives up a read.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Bounded sets of threads for reads. A read keeps its thread even if its future is dropped.
pub(crate) struct ReadPool {
    /// Threads for long reads from the caches. A hung disk cannot block them.
    cpu: Arc<Semaphore>,
    disk: Arc<Semaphore>,
}

impl Default for ReadPool {
    fn default() -> ReadPool {
        let cores = std::thread::available_parallelism().map_or(CONCURRENT_READS_MIN, usize::from);
        let threads = cores.clamp(CONCURRENT_READS_MIN, DISK_READS_MAX);
        ReadPool {
            cpu: Arc::new(Semaphore::new(threads)),
            disk: Arc::new(Semaphore::new(DISK_READS_MAX)),
        }
    }
}

impl ReadPool {
    /// Runs `answer` on a replica's current state and log time, up to three times. With `is_long`,
    /// it skips the inline attempt. Fails with [`GroupError::NotLeader`] if a follower is too slow.
    pub(crate) async fn query<Q, A>(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        query: &Q,
        is_long: bool,
        answer: impl Fn(&dyn ReadView, i64, &Q) -> A + Copy + Send + Sync + 'static,
    ) -> Result<A, GroupError>
    where
        Q: Clone + Send + Sync + 'static,
        A: Send + 'static,
    {
        let mut has_missed = false;
        if !is_long {
            let read = group.try_read(|state, time_ms| {
                read_within_cost(state, |state| answer(state, time_ms, query))
            });
            match read? {
                Some(Some(answer)) => return Ok(answer),
                abandoned => has_missed = abandoned.is_none(),
            }
        }
        let query = Arc::new(query.clone());
        let read = move |state: &dyn ReadView, time_ms: i64| answer(state, time_ms, &query);
        let offloaded = async move {
            if !has_missed {
                let (group, read) = (Arc::clone(group), read.clone());
                if let Some(answer) = run(&self.cpu, move || group.try_read(read)).await? {
                    return Ok(answer);
                }
            }
            self.read_from_disk(group, read).await
        };
        // Boxed, so that a cache hit does not carry this state.
        with_follower_timeout(Arc::clone(group), offloaded).boxed().await
    }

    /// Like [`ReadPool::query`], for a short read without a query.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        read: impl Fn(&dyn ReadView, i64) -> T + Copy + Send + Sync + 'static,
    ) -> Result<T, GroupError> {
        self.query(group, &(), false, move |state, time_ms, ()| read(state, time_ms)).await
    }

    /// Runs `read` once, on a thread that may wait for the disk, without a timeout.
    pub(crate) async fn read_from_disk<T: Send + 'static>(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        read: impl FnOnce(&dyn ReadView, i64) -> T + Send + 'static,
    ) -> Result<T, GroupError> {
        let group = Arc::clone(group);
        run(&self.disk, move || group.read_with_time(read)).await
    }
}

/// Waits for a read, but not for long once another node could serve it. A leader keeps waiting,
/// because a retry would only add to the load on its disk.
pub(crate) async fn with_follower_timeout<T>(
    group: Arc<dyn ConsensusGroup>,
    reading: impl Future<Output = Result<T, GroupError>>,
) -> Result<T, GroupError> {
    tokio::pin!(reading);
    loop {
        if let Ok(result) = timeout(FOLLOWER_TIMEOUT, &mut reading).await {
            return result;
        }
        let status = group.status();
        if status.role != RaftRole::Leader {
            return Err(GroupError::NotLeader { leader: status.leader });
        }
    }
}

async fn run<T: Send + 'static>(
    threads: &Arc<Semaphore>,
    read: impl FnOnce() -> Result<T, GroupError> + Send + 'static,
) -> Result<T, GroupError> {
    // The semaphore is never closed.
    let permit = Arc::clone(threads).acquire_owned().await;
    start(permit.map_err(|_| GroupError::Timeout)?, read).await
}

/// Starts `read` on a thread that holds `permit`, without waiting for the future to be polled.
pub(crate) fn start<T: Send + 'static>(
    permit: impl Send + 'static,
    read: impl FnOnce() -> Result<T, GroupError> + Send + 'static,
) -> BoxFuture<'static, Result<T, GroupError>> {
    let reading = move || {
        let _permit = permit;
        read()
    };
    if simulation::is_active() {
        return std::future::ready(reading()).boxed();
    }
    let joined = mailrook_supervisor::spawn_blocking(reading).map(|joined| match joined {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => Err(GroupError::Timeout),
    });
    joined.boxed()
}

/// True if `query` is known to cost more than [`COST_MAX`].
pub(crate) fn is_long_query(query: &ShardQuery) -> bool {
    if let ShardQuery::Emails { messages, .. } = query {
        return messages.len() as u64 * EMAIL_COST > u64::from(COST_MAX);
    }
    let (uids, limit, cost) = match query {
        ShardQuery::Index { uids, limit, .. } => (uids, limit, 1),
        ShardQuery::Details { uids, limit, .. } | ShardQuery::Signatures { uids, limit, .. } => {
            (uids, limit, DETAIL_COST)
        }
        _ => return false,
    };
    uids.len().min(u64::from(*limit)) * cost > u64::from(COST_MAX)
}

/// Runs `read` on `state`; `None` if that costs more than [`COST_MAX`].
fn read_within_cost<T>(state: &dyn ReadView, read: impl FnOnce(&dyn ReadView) -> T) -> Option<T> {
    let limited = CostLimitedView::new(state, COST_MAX);
    let result = read(&limited);
    (!limited.is_exhausted()).then_some(result)
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use mailrook_kv::{
        KeySpace, KvStore, KvWriteBatch, LOOK_UP_COST, MemoryStore, ScanDirection, ScanStep,
    };

    use super::*;

    #[test]
    fn an_expensive_read_is_abandoned() {
        let store = MemoryStore::new();
        let mut batch = KvWriteBatch::default();
        for key in 0..1000u32 {
            batch.put(KeySpace::Index, key.to_be_bytes().to_vec(), vec![7]);
        }
        store.write(batch).unwrap();
        let state = store.snapshot();
        let walk = |len: u32| {
            let mut seen = 0;
            let result = read_within_cost(&state, |state| {
                let end = len.to_be_bytes();
                state.scan(KeySpace::Index, &[], &end, ScanDirection::Forward, &mut |_, _| {
                    seen += 1;
                    ControlFlow::Continue(())
                })
            });
            (seen, result.is_some())
        };
        let most = COST_MAX - LOOK_UP_COST;
        assert_eq!(walk(most), (most, true));
        assert_eq!(walk(most + 1), (most, false));
        assert_eq!(walk(1000), (most, false));
        let look_up = |times: u32| {
            read_within_cost(&state, |state| {
                // An error that the reader ignores counts nevertheless.
                (0..times).for_each(|_| drop(state.get(KeySpace::Index, &[1])));
            })
        };
        assert!(look_up(COST_MAX / LOOK_UP_COST).is_some());
        assert!(look_up(COST_MAX / LOOK_UP_COST + 1).is_none());
    }

    #[test]
    fn each_seek_of_a_skip_scan_costs_a_lookup() {
        let store = MemoryStore::new();
        let mut batch = KvWriteBatch::default();
        for key in 0..1000u32 {
            batch.put(KeySpace::Index, key.to_be_bytes().to_vec(), vec![7]);
        }
        store.write(batch).unwrap();
        let state = store.snapshot();
        let is_within_cost = |seeks: u32| {
            let mut bounds = (1..=seeks).map(|seek| (2 * seek).to_be_bytes().to_vec());
            let mut visit =
                |_: &[u8], _: &[u8]| bounds.next().map_or(ScanStep::Stop, ScanStep::Seek);
            let result = read_within_cost(&state, |state| {
                let forward = ScanDirection::Forward;
                state.skip_scan(KeySpace::Index, &[], &[1], forward, &mut visit)
            });
            result.is_some()
        };
        // The start of the scan costs as much as a seek, and each is followed by one record.
        let most = COST_MAX / (LOOK_UP_COST + 1) - 1;
        assert!(is_within_cost(most));
        assert!(!is_within_cost(most + 1));
    }
}
