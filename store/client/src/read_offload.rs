//! Offloading of long reads from the threads that serve sockets. Short reads run on the calling
//! thread.
//!
//! Most reads concern one message or mailbox and take microseconds, less than a thread switch.
//! Others scan a whole index, and would block the thread's other tasks for milliseconds. The cost
//! often becomes apparent only during the read, as with changes since a MODSEQ. A read therefore
//! starts inline, and restarts on another thread once it exceeds [`COST_MAX`]. The abandoned
//! attempt has no effect, as each attempt works on one snapshot.

use std::{cell::Cell, ops::ControlFlow, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError, simulation};
use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, ScanStep, SkipVisitor};
use mailrook_mailbox::ShardQuery;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task,
};

/// Maximum cost of a read on a thread that serves sockets, in scanned records. `examples/reads.rs`
/// measures, unoptimised and on two busy cores: 17 µs for a read of one message, 1.1 µs for each
/// further record, and 40 to 100 µs for a thread switch and back. 512 records block the thread for
/// at most half a millisecond, and the switch adds at most a fifth to longer reads; for a single
/// message it would add four times the cost of the read.
const COST_MAX: u32 = 512;

/// Cost of looking up one record by its key.
const LOOK_UP_COST: u32 = 4;

/// Cost per message of a read that needs more than the index: the message's index record and its
/// parsed details.
const DETAIL_COST: u64 = 8;

/// Cost per email of a read by ID: the email's record, and the records of one of its copies.
const EMAIL_COST: u64 = 16;

/// Minimum number of concurrent long reads, as some wait for the disk while others compute.
const CONCURRENT_READS_MIN: usize = 4;

/// Bounded pool of threads for long reads. Additional reads wait for a free thread.
#[derive(Clone)]
pub(crate) struct SlowReadPool(Arc<Semaphore>);

impl Default for SlowReadPool {
    fn default() -> SlowReadPool {
        let cores = std::thread::available_parallelism().map_or(CONCURRENT_READS_MIN, usize::from);
        SlowReadPool(Arc::new(Semaphore::new(cores.max(CONCURRENT_READS_MIN))))
    }
}

impl SlowReadPool {
    /// Runs `read` on the group's state. The read runs to completion even if the caller's future is
    /// dropped.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        read: impl FnOnce(&dyn ReadView, i64) -> T + Send + 'static,
    ) -> Result<T, GroupError> {
        let Ok(permit) = Arc::clone(&self.0).acquire_owned().await else {
            // Cannot occur, as the semaphore is never closed.
            return Err(GroupError::Timeout);
        };
        start_read(permit, Arc::clone(group), read).await
    }

    /// Starts `read` at once, without waiting for the future to be polled; `None` if all threads
    /// are busy.
    pub(crate) fn try_start<T: Send + 'static>(
        &self,
        group: Arc<dyn ConsensusGroup>,
        read: impl FnOnce(&dyn ReadView, i64) -> T + Send + 'static,
    ) -> Option<BoxFuture<'static, Result<T, GroupError>>> {
        let permit = Arc::clone(&self.0).try_acquire_owned().ok()?;
        Some(start_read(permit, group, read))
    }
}

fn start_read<T: Send + 'static>(
    permit: OwnedSemaphorePermit,
    group: Arc<dyn ConsensusGroup>,
    read: impl FnOnce(&dyn ReadView, i64) -> T + Send + 'static,
) -> BoxFuture<'static, Result<T, GroupError>> {
    let reading = move || {
        let _permit = permit;
        group.read_with_time(read)
    };
    if simulation::is_active() {
        return std::future::ready(reading()).boxed();
    }
    let joined = task::spawn_blocking(reading).map(|joined| match joined {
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
pub(crate) fn read_within_cost<T>(
    state: &dyn ReadView,
    read: impl FnOnce(&dyn ReadView) -> T,
) -> Option<T> {
    let counting = CostLimitedRead {
        state,
        left: Cell::new(Some(COST_MAX)),
    };
    let result = read(&counting);
    counting.left.get().is_some().then_some(result)
}

/// Read view that fails once its reads exceed the cost budget.
struct CostLimitedRead<'a> {
    state: &'a dyn ReadView,
    /// Remaining cost budget; `None` once it is exhausted.
    left: Cell<Option<u32>>,
}

impl CostLimitedRead<'_> {
    fn charge(&self, cost: u32) -> Result<(), KvError> {
        let left = self.left.get().and_then(|left| left.checked_sub(cost));
        self.left.set(left);
        left.map(drop)
            .ok_or_else(|| KvError::Engine("the read was offloaded".to_owned()))
    }
}

impl ReadView for CostLimitedRead<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.charge(LOOK_UP_COST)?;
        self.state.get(space, key)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.charge(LOOK_UP_COST)?;
        let mut paid = Ok(());
        self.state
            .scan(space, start, end, direction, &mut |key, value| {
                paid = self.charge(1);
                match paid {
                    Ok(()) => visit(key, value),
                    Err(_) => ControlFlow::Break(()),
                }
            })?;
        paid
    }

    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        self.charge(LOOK_UP_COST)?;
        let mut paid = Ok(());
        let mut visit_within_cost = |key: &[u8], value: &[u8]| {
            let step = self.charge(1).and_then(|()| match visit(key, value) {
                seek @ ScanStep::Seek(_) => self.charge(LOOK_UP_COST).map(|()| seek),
                step => Ok(step),
            });
            step.unwrap_or_else(|error| {
                paid = Err(error);
                ScanStep::Stop
            })
        };
        self.state
            .skip_scan(space, start, end, direction, &mut visit_within_cost)?;
        paid
    }
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{KvStore, KvWriteBatch, MemoryStore};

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
                state.scan(
                    KeySpace::Index,
                    &[],
                    &end,
                    ScanDirection::Forward,
                    &mut |_, _| {
                        seen += 1;
                        ControlFlow::Continue(())
                    },
                )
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
