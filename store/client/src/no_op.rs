//! Operations that change nothing, answered by a linearizable read instead of a log entry.

use std::time::Duration;

use mailrook_mailbox::{AccountOperation, AccountOperationReply, NoOpCheck};
use mailrook_store_api::OperationTracker;
use mailrook_types::AccountId;

use crate::StoreClient;

/// Timeout of the read barrier. After a timeout the operation is proposed normally, which handles
/// failover and reports the delay.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(250);

impl StoreClient {
    /// Returns the operation's reply if this node leads the shard and the operation would change
    /// nothing. Otherwise it must be proposed.
    pub(crate) async fn reply_if_no_op(
        &self,
        sequence: &OperationTracker,
        account: AccountId,
        operation: &AccountOperation,
    ) -> Option<AccountOperationReply> {
        let check = NoOpCheck::new(operation)?;
        let shard = self.inner.placement.get(account)?;
        // An unanswered operation may be in the log, and must not be overtaken.
        if sequence.has_unanswered() || self.inner.groups.remote_leader(shard).is_some() {
            return None;
        }
        let replica = self.inner.groups.local_replica(shard)?;
        // After a cache miss, the operation is proposed.
        let read = || replica.try_read(|state, _| check.reply(state, account)).ok()??;
        // Check before the barrier too, so that real changes do not wait for one.
        read()?;
        let barrier = tokio::time::timeout(BARRIER_TIMEOUT, replica.read_barrier());
        barrier.await.ok()?.ok()?;
        let reply = read()?;
        self.inner.loads.record_request(account, shard, 0);
        Some(reply)
    }
}
