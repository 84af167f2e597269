//! Prefetching from a local replica: other threads read and decompress the next bodies while a
//! command sends the current ones.

use std::{collections::VecDeque, ops::Range};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_budget::Reservation;
use mailrook_types::{AccountId, BlobHash};

use super::{Piece, Plan, PlanPosition, Window};
use crate::Mailstore;

/// Amount that a command must have read in plan order before prefetching starts. Shorter reads take
/// less time than a few thread switches.
const SEQUENTIAL_KIB_MIN: u32 = 128;

/// Maximum total size of the chunks in a batch: about a millisecond of work.
const BATCH_KIB_MAX: u32 = 512;

/// Maximum number of batches that a command has requested but not reached. Reading a batch takes
/// two to three times as long as sending it.
const BATCHES_MAX: usize = 3;

/// Number of planned ranges from which prefetching replaces the first window. A window costs a
/// thread switch per read, but on a slow disk its concurrency matters to a shorter plan.
const LONG_PLAN_RANGES_MIN: usize = 3 * super::WINDOW_READS_MAX;

/// Batches that a command has requested, in plan order.
#[derive(Default)]
pub(super) struct Prefetcher {
    batches: VecDeque<Batch>,
    /// End of the last batch that was requested.
    requested_to: PlanPosition,
    /// Amount read since the command last skipped a planned range.
    sequential_kib: u32,
}

/// Ranges that one thread reads.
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
        self.batches
            .pop_front_if(|batch| batch.ranges.iter().any(covers))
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
        if plan.ranges.len() < LONG_PLAN_RANGES_MIN || self.requested_to != PlanPosition::default()
        {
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
        while self.sequential_kib >= SEQUENTIAL_KIB_MIN && self.batches.len() < BATCHES_MAX {
            let start = self.requested_to.max(plan.position(after));
            match Batch::request(store, account, plan, start) {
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

impl Batch {
    /// Starts reading the plan at `start`. Returns `None` at the end of the plan, and if there is no
    /// memory, thread or local replica for it.
    fn request(
        store: &dyn Mailstore,
        account: AccountId,
        plan: &Plan,
        start: PlanPosition,
    ) -> Option<Batch> {
        let next = plan.next_reads(start, super::WINDOW_READS_MAX, BATCH_KIB_MAX);
        if next.ranges.is_empty() {
            return None;
        }
        let memory = next.try_reserve(store.memory_pool(), account)?;
        Some(Batch {
            bytes: store.prefetch_bodies(account, next.ranges.clone())?,
            ranges: next.ranges,
            end: next.end,
            memory,
        })
    }

    /// Waits for the ranges. The window lacks those that the replica could not read.
    pub(super) async fn into_window(self) -> Window {
        let read = self.ranges.into_iter().zip(self.bytes.await);
        let pieces = read.map(|((hash, range), bytes)| Piece {
            hash,
            start: range.start,
            bytes,
        });
        Window {
            pieces: pieces.collect(),
            _memory: Some(self.memory),
        }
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
    use mailrook_types::Feature;

    use super::*;
    use crate::{
        AccountWatch, AppendRequest, BodyReadAhead, DeliveryRequest, MaildropLockOutcome,
        MessageLocation, OperationTracker, PreparedActions, RestoreRequest, SearchIndex,
        StoreError, StoreFuture,
    };

    /// Store that only starts prefetches.
    struct PrefetchStore {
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

    impl Mailstore for PrefetchStore {
        fn prefetch_bodies(
            &self,
            _account: AccountId,
            _ranges: Vec<(BlobHash, Range<u32>)>,
        ) -> Option<BoxFuture<'static, Vec<Bytes>>> {
            let bodies = std::future::pending::<Vec<Bytes>>().boxed();
            self.has_replica.then_some(bodies)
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
            has_feature(Feature) -> bool;
        }
    }

    #[test]
    fn only_a_long_plan_starts_early_and_only_once() {
        for (ranges, has_replica, batches) in [
            (LONG_PLAN_RANGES_MIN, true, BATCHES_MAX),
            (LONG_PLAN_RANGES_MIN - 1, true, 0),
            (LONG_PLAN_RANGES_MIN, false, 0),
        ] {
            let reader = BodyReadAhead::default();
            for _ in 0..ranges {
                reader.plan(BlobHash([1; 32]), 10, 0..10);
            }
            let plan = reader.state.into_inner().plan;
            let store = PrefetchStore {
                has_replica,
                pool: MemoryPool::default(),
            };
            let mut prefetcher = Prefetcher::default();
            for expected in [batches > 0, false] {
                let has_started = prefetcher.start_early(&store, AccountId(1), &plan, 10);
                assert_eq!(has_started, expected, "{ranges} ranges");
                assert_eq!(prefetcher.batches.len(), batches, "{ranges} ranges");
            }
        }
    }
}
