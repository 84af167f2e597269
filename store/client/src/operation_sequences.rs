//! Pool of operation sequences for calls that belong to no session: changes to the directory and to
//! the cluster-wide tables.

use std::{
    mem,
    ops::{Deref, DerefMut},
};

use mailrook_store_api::{OperationTracker, StoreError};
use mailrook_types::StoreClientId;
use parking_lot::Mutex;

use crate::StoreClient;

/// Pool of idle sequences. Each concurrent call needs its own sequence: on a shared sequence, a
/// later operation could make a group treat an earlier one as abandoned.
#[derive(Default)]
pub(crate) struct OperationSequencePool(Mutex<Vec<OperationTracker>>);

/// Maximum number of idle operation sequences in the pool. More concurrent calls are rare, and Raft
/// groups discard an unused sequence after a day.
const POOLED_SEQUENCES_MAX: usize = 64;

/// Sequence that returns to the pool when dropped, even during a call. An unanswered operation is
/// then never retried.
pub(crate) struct PooledOperationSequence<'a> {
    sequence: OperationTracker,
    pool: &'a OperationSequencePool,
}

impl StoreClient {
    /// Takes an idle sequence, or starts a new one.
    pub(crate) async fn borrow_operation_sequence(
        &self,
    ) -> Result<PooledOperationSequence<'_>, StoreError> {
        let pool = &self.inner.operation_sequences;
        let idle = pool.0.lock().pop();
        let sequence = match idle {
            Some(sequence) => sequence,
            None => self.new_operation_sequence().await?,
        };
        Ok(PooledOperationSequence { sequence, pool })
    }
}

impl Deref for PooledOperationSequence<'_> {
    type Target = OperationTracker;

    fn deref(&self) -> &OperationTracker {
        &self.sequence
    }
}

impl DerefMut for PooledOperationSequence<'_> {
    fn deref_mut(&mut self) -> &mut OperationTracker {
        &mut self.sequence
    }
}

impl Drop for PooledOperationSequence<'_> {
    fn drop(&mut self) {
        let mut idle = self.pool.0.lock();
        if idle.len() < POOLED_SEQUENCES_MAX {
            idle.push(mem::replace(&mut self.sequence, OperationTracker::new(StoreClientId(0), 0)));
        }
    }
}
