//! Prefetching from a local replica: other threads read and decompress the next bodies while a
//! command sends the current ones.

use std::{collections::VecDeque, ops::Range};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_budget::Reservation;
use mailrook_store_api::{BodyPrefetcher, Mailstore};
use mailrook_types::{AccountId, BlobHash};

use super::{Piece, Plan, PlanPosition, Window};

/// Amount that a command must have read in plan order before prefetching starts. Shorter reads take
/// less time than a few thread switches.
const SEQUENTIAL_KIB_MIN: u32 = 128;

/// Maximum total size of the chunks in a batch: about a millisecond of work.
const BATCH_KIB_MAX: u32 = 512;

/// Maximum number of batches that a command has requested but not reached: enough to keep one thread
/// busy.
const BATCHES_MAX: usize = 3;

/// Replaces [`BATCHES_MAX`] while reads wait for a slow disk or the cold tier: at least 48 reads of
/// whole chunks.
const DISK_BOUND_BATCHES_MAX: usize = 24;

/// Maximum number of further reads in a short plan, such as one conversation. A short plan
/// is read by a window, which costs a thread switch per read but never queues behind bulk work.
const SHORT_PLAN_READS_MAX: usize = 16;

/// Maximum total size of those reads.
const SHORT_PLAN_KIB_MAX: u32 = 1 << 10;

/// Batches that a command has requested, in plan order.
#[derive(Default)]
pub(super) struct Prefetcher {
    /// Opened once the plan has proved long.
    source: Option<Box<dyn BodyPrefetcher>>,
    batches: VecDeque<Batch>,
    /// End of the last batch that was requested.
    requested_to: PlanPosition,
    /// Amount read since the command last skipped a planned range.
    sequential_kib: u32,
}

/// Ranges that are decoded together.
pub(super) struct Batch {
    ranges: Vec<(BlobHash, Range<u32>)>,
    end: PlanPosition,
    bytes: BoxFuture<'static, Vec<Bytes>>,
    memory: Reservation,
}

impl Prefetcher {
    /// Suspends prefetching until the command reads sequentially again. Its caller may have the
    /// skipped ranges in a cache.
    pub(super) fn record_skip(&mut self) {
        self.sequential_kib = 0;
    }

    /// Leaves the ranges before `end` to a window that is already reading them.
    pub(super) fn skip_to(&mut self, end: PlanPosition) {
        self.requested_to = self.requested_to.max(end);
    }

    /// Removes the batch that has a range of the current planned range, and all earlier ones.
    pub(super) fn take(
        &mut self,
        plan: &Plan,
        hash: BlobHash,
        range: &Range<u32>,
    ) -> Option<Batch> {
        let position = plan.position(range.start);
        self.batches.retain(|batch| batch.end > position);
        let covers = |(of, read): &(BlobHash, Range<u32>)| {
            *of == hash && read.start <= range.start && range.end <= read.end
        };
        self.batches.pop_front_if(|batch| batch.ranges.iter().any(covers))
    }

    /// Starts prefetching a long plan after byte `after` of the current range. Returns false if a
    /// window must read ahead instead, as it must once a batch has failed.
    pub(super) fn start_early(
        &mut self,
        store: &dyn Mailstore,
        account: AccountId,
        plan: &Plan,
        after: u32,
    ) -> bool {
        if self.requested_to != PlanPosition::default() {
            return false;
        }
        self.sequential_kib = SEQUENTIAL_KIB_MIN;
        self.advance(store, account, plan, after);
        !self.batches.is_empty()
    }

    /// Records a read of the current planned range up to byte `after`, and requests further batches.
    pub(super) fn advance(
        &mut self,
        store: &dyn Mailstore,
        account: AccountId,
        plan: &Plan,
        after: u32,
    ) {
        let read_kib = plan.ranges.front().map_or(0, |planned| planned.chunk_kib);
        self.sequential_kib = self.sequential_kib.saturating_add(read_kib);
        if self.sequential_kib < SEQUENTIAL_KIB_MIN {
            return;
        }
        if self.source.is_none() && is_long(plan, after) {
            self.source = store.body_prefetcher(account);
        }
        let Some(source) = &mut self.source else {
            self.sequential_kib = 0;
            return;
        };
        let batches_max = match source.is_disk_bound() {
            true => DISK_BOUND_BATCHES_MAX,
            false => BATCHES_MAX,
        };
        while self.sequential_kib >= SEQUENTIAL_KIB_MIN && self.batches.len() < batches_max {
            let start = self.requested_to.max(plan.position(after));
            // Prefetching resumes as soon as the plan grows.
            if plan.next_reads(start, 1, u32::MAX).ranges.is_empty() {
                break;
            }
            match Batch::request(&mut **source, store, account, plan, start) {
                Some(batch) => {
                    self.requested_to = batch.end;
                    self.batches.push_back(batch);
                }
                // The next attempt is made after as many reads as the first.
                None => self.sequential_kib = 0,
            }
        }
    }
}

/// True if the plan is long after byte `after` of its current range.
fn is_long(plan: &Plan, after: u32) -> bool {
    let next = plan.next_reads(plan.position(after), SHORT_PLAN_READS_MAX + 1, u32::MAX);
    let len: usize = next.ranges.iter().map(|(_, range)| range.len()).sum();
    next.ranges.len() > SHORT_PLAN_READS_MAX || len > (SHORT_PLAN_KIB_MAX as usize) << 10
}

impl Batch {
    /// Starts reading the plan at `start`. Returns `None` without memory or a local replica.
    fn request(
        source: &mut dyn BodyPrefetcher,
        store: &dyn Mailstore,
        account: AccountId,
        plan: &Plan,
        start: PlanPosition,
    ) -> Option<Batch> {
        let next = plan.next_reads(start, super::WINDOW_READS_MAX, BATCH_KIB_MAX);
        let memory = next.try_reserve(store.memory_pool(), account)?;
        Some(Batch {
            bytes: source.start(next.ranges.clone())?,
            ranges: next.ranges,
            end: next.end,
            memory,
        })
    }

    /// Waits for the ranges. The window lacks those that the replica could not read.
    pub(super) async fn into_window(self) -> Window {
        let read = self.ranges.into_iter().zip(self.bytes.await);
        let pieces = read.map(|((hash, range), bytes)| Piece { hash, start: range.start, bytes });
        Window { pieces: pieces.collect(), _memory: Some(self.memory) }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use mailrook_budget::MemoryPool;
    use mailrook_shard::{
        AccountOperation, AccountOperationReply, AppendResult, CommandRefusal,
        DeliveryAckConfirmation, DeliveryOutcome, MaildropLockCommand, ShardAnswer, ShardQuery,
    };
    use mailrook_store_api::{
        AccountWatch, AppendRequest, DeliveryRequest, MaildropLockOutcome, MessageLocation,
        OperationTracker, PreparedActions, RestoreRequest, SearchIndex, StoreError, StoreFuture,
    };

    use super::*;
    use crate::BodyReadAhead;

    /// Store that only starts prefetches.
    #[derive(Clone)]
    struct PrefetchStore {
        is_disk_bound: bool,
        has_replica: bool,
        pool: MemoryPool,
    }

    macro_rules! unused_calls {
        ($($name:ident($($argument:ty),*) -> $reply:ty;)*) => {$(
            fn $name(&self, $(_: $argument),*) -> StoreFuture<'_, $reply> {
                unreachable!()
            }
        )*};
    }

    impl BodyPrefetcher for PrefetchStore {
        fn start(
            &mut self,
            _ranges: Vec<(BlobHash, Range<u32>)>,
        ) -> Option<BoxFuture<'static, Vec<Bytes>>> {
            let bodies = std::future::pending::<Vec<Bytes>>().boxed();
            self.has_replica.then_some(bodies)
        }

        fn is_disk_bound(&self) -> bool {
            self.is_disk_bound
        }
    }

    impl Mailstore for PrefetchStore {
        fn body_prefetcher(&self, _account: AccountId) -> Option<Box<dyn BodyPrefetcher>> {
            Some(Box::new(self.clone()))
        }

        fn memory_pool(&self) -> &MemoryPool {
            &self.pool
        }

        fn search_index(&self) -> &SearchIndex {
            unreachable!()
        }

        unused_calls! {
            open_operation_sequence() -> OperationTracker;
            execute_operation(&mut OperationTracker, AccountId, AccountOperation)
                -> Result<AccountOperationReply, CommandRefusal>;
            append(&mut OperationTracker, AccountId, AppendRequest)
                -> Result<AppendResult, CommandRefusal>;
            replace(&mut OperationTracker, AccountId, MessageLocation, AppendRequest)
                -> Result<AppendResult, CommandRefusal>;
            restore(&mut OperationTracker, AccountId, RestoreRequest)
                -> Result<AppendResult, CommandRefusal>;
            deliver(&mut OperationTracker, DeliveryRequest)
                -> Vec<Result<DeliveryOutcome, StoreError>>;
            deliver_with_sieve(&mut OperationTracker, DeliveryRequest, Vec<Option<PreparedActions>>)
                -> Vec<Result<DeliveryOutcome, StoreError>>;
            confirm_delivery_acks(Vec<DeliveryAckConfirmation>) -> ();
            flush_confirmations(Vec<DeliveryAckConfirmation>) -> ();
            update_maildrop_lock(MaildropLockCommand) -> Result<MaildropLockOutcome, CommandRefusal>;
            query(AccountId, ShardQuery) -> ShardAnswer;
            read_body(AccountId, BlobHash, u32, u32) -> Bytes;
            watch_account(AccountId) -> AccountWatch;
        }
    }

    #[test]
    fn only_a_long_plan_starts_early_and_only_once() {
        for (ranges, has_replica, is_disk_bound, batches) in [
            (4_000, true, false, BATCHES_MAX),
            (4_000, true, true, DISK_BOUND_BATCHES_MAX),
            (SHORT_PLAN_READS_MAX + 2, true, false, 1),
            (SHORT_PLAN_READS_MAX + 1, true, true, 0),
            (4_000, false, false, 0),
        ] {
            let reader = BodyReadAhead::default();
            for _ in 0..ranges {
                reader.plan(BlobHash([1; 32]), 10, 0..10);
            }
            let plan = reader.state.into_inner().plan;
            let store = PrefetchStore { is_disk_bound, has_replica, pool: MemoryPool::default() };
            let mut prefetcher = Prefetcher::default();
            for expected in [batches > 0, false] {
                let has_started = prefetcher.start_early(&store, AccountId(1), &plan, 10);
                assert_eq!(has_started, expected, "{ranges} ranges");
                assert_eq!(prefetcher.batches.len(), batches, "{ranges} ranges");
            }
        }
    }
}
