//! Commands and queries that a restore runs directly on a shard's state, bypassing the Raft log.

use mailrook_kv::{
    ApplyError, KvError, KvWriteBatch, ReadView, StateMachine, StateView, WriteOp, WriteOverlay,
};
use mailrook_mailbox::{cold::RestoredShardStateMachine, execute_query};
use mailrook_store_api::shard::{
    AccountCommand, AccountOperation, AccountOperationReply, CommandRefusal, DeliveryJobInfo,
    QueueQueryCall, ShardCommand, ShardCommandCall, ShardQueryCall, ShardReply,
    limits::JOBS_LISTED_MAX, queue_query, shard_command, shard_query,
};
use mailrook_types::{AccountId, BatchSize, OperationId, StoreClientId, UnexpectedReply};

use super::error::RestoreError;

/// Store client ID reserved for restores. The directory allocates IDs from 1 upward, and never
/// reaches it.
const CLIENT: StoreClientId = StoreClientId(u64::MAX);

/// Source of operation ids.
pub(super) struct OfflineOperations {
    sequence: u64,
    count: u64,
}

impl OfflineOperations {
    /// Starts a sequence of operation IDs. The log time distinguishes it from an earlier restore's
    /// sequence, whose replies may be cached.
    pub(super) fn new(time_ms: i64) -> OfflineOperations {
        OfflineOperations { sequence: time_ms.cast_unsigned(), count: 0 }
    }

    pub(super) fn command(
        &mut self,
        account: AccountId,
        operation: AccountOperation,
    ) -> ShardCommandCall<Result<AccountOperationReply, CommandRefusal>> {
        self.count += 1;
        let op = OperationId {
            client: CLIENT,
            sequence: self.sequence,
            number: self.count,
            lowest_unanswered: self.count,
        };
        shard_command::account(AccountCommand { account, op, operation })
    }
}

/// Executes an encoded command, and returns its writes without applying them.
pub(super) fn execute(
    view: &dyn ReadView,
    time_ms: i64,
    command: &[u8],
) -> Result<(ShardReply, KvWriteBatch), ApplyError> {
    let mut writes = WriteOverlay::new(view);
    let applied = RestoredShardStateMachine.apply(&mut writes, time_ms, command)?;
    Ok((ShardReply::decode(&applied.reply)?, writes.into_batch()))
}

/// Applies the writes of [`execute`].
pub(super) fn commit(view: &mut StateView<'_>, writes: KvWriteBatch) {
    for (space, key, write) in writes.into_writes() {
        match write {
            WriteOp::Put(value) => view.put(space, key, value),
            WriteOp::Delete => view.delete(space, key),
        }
    }
}

/// Executes a command and applies its writes. Returns its reply, and true if it wrote anything.
pub(super) fn apply(
    view: &mut StateView<'_>,
    time_ms: i64,
    command: &ShardCommand,
) -> Result<(ShardReply, bool), RestoreError> {
    let executed = execute(&*view, time_ms, &command.encode());
    let (reply, writes) = executed.map_err(|error| RestoreError::Damaged(error.to_string()))?;
    let has_written = !writes.is_empty();
    commit(view, writes);
    Ok((reply, has_written))
}

/// Like [`apply`], but returns the result of a typed call.
pub(super) fn run<T>(
    view: &mut StateView<'_>,
    time_ms: i64,
    call: ShardCommandCall<T>,
) -> Result<T, RestoreError> {
    let (reply, _) = apply(view, time_ms, &call.request)?;
    Ok(call.decoder.decode(reply)?)
}

/// Runs a query on a shard's state.
pub(super) fn read_shard<T>(
    view: &dyn ReadView,
    time_ms: i64,
    call: ShardQueryCall<T>,
) -> Result<T, KvError> {
    let answer = execute_query(view, time_ms, &call.request)?;
    call.decoder.decode(answer).map_err(damaged)
}

/// Runs a query on a shard's queue.
pub(super) fn read_queue<T>(
    view: &dyn ReadView,
    time_ms: i64,
    call: QueueQueryCall<T>,
) -> Result<T, KvError> {
    let answer = read_shard(view, time_ms, shard_query::queue(call.request))?;
    call.decoder.decode(answer).map_err(damaged)
}

/// Lists a shard's queue, ascending by ID.
pub(super) fn list_jobs(
    view: &dyn ReadView,
    time_ms: i64,
) -> Result<Vec<DeliveryJobInfo>, KvError> {
    let limit = BatchSize::new(JOBS_LISTED_MAX as usize).get_u32();
    let (mut jobs, mut after) = (Vec::new(), None);
    loop {
        let (page, next) = read_queue(view, time_ms, queue_query::list(after, None, limit))?;
        jobs.extend(page);
        after = next;
        if after.is_none() {
            return Ok(jobs);
        }
    }
}

/// Converts a mismatched answer for the callers of a state machine, which expect its errors.
pub fn damaged(error: UnexpectedReply) -> KvError {
    KvError::Damaged(error.to_string())
}
