//! Commands that a restore applies directly to a shard's state, bypassing the Raft log.

use mailrook_admin_cli::CliError;
use mailrook_kv::{
    ApplyError, KvWriteBatch, ReadView, StateMachine, StateView, WriteOp, WriteOverlay,
};
use mailrook_mailbox::ShardStateMachine;
use mailrook_store_api::shard::{AccountCommand, AccountOperation, ShardCommand, ShardReply};
use mailrook_types::{AccountId, OperationId, StoreClientId};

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
        OfflineOperations {
            sequence: time_ms.cast_unsigned(),
            count: 0,
        }
    }

    pub(super) fn command(
        &mut self,
        account: AccountId,
        operation: AccountOperation,
    ) -> ShardCommand {
        self.count += 1;
        let op = OperationId {
            client: CLIENT,
            sequence: self.sequence,
            number: self.count,
            lowest_unanswered: self.count,
        };
        ShardCommand::Account(AccountCommand {
            account,
            op,
            operation,
        })
    }
}

/// Executes an encoded command, and returns its writes without applying them.
pub(super) fn execute(
    view: &dyn ReadView,
    time_ms: i64,
    command: &[u8],
) -> Result<(ShardReply, KvWriteBatch), ApplyError> {
    let mut writes = WriteOverlay::new(view);
    let applied = ShardStateMachine.apply(&mut writes, time_ms, command)?;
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
) -> Result<(ShardReply, bool), CliError> {
    let executed = execute(&*view, time_ms, &command.encode());
    let (reply, writes) = executed.map_err(|error| CliError::Refused(error.to_string()))?;
    let has_written = !writes.is_empty();
    commit(view, writes);
    Ok((reply, has_written))
}
