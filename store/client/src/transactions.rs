//! Follow-up updates on the shards after directory transactions.

use futures::{FutureExt, StreamExt, stream};
use mailrook_limits::retention::apply_retention;
use mailrook_meta::{MetaRefusal, TransactionEffects};
use mailrook_store_api::StoreError;
use mailrook_types::AccountId;

use crate::StoreClient;

/// Number of concurrent shard commands: enough to batch log writes, and few enough to leave room
/// for deliveries.
const CONCURRENCY: usize = 32;

impl StoreClient {
    /// Creates new accounts on their shards, and sets changed quotas there. The transactions have
    /// already taken effect, so a failure is not returned: each account's first use, or the quota
    /// sweep, repairs it later.
    pub(crate) async fn follow_transactions(
        &self,
        outcomes: &[Result<TransactionEffects, MetaRefusal>],
    ) {
        let mut updates = Vec::new();
        for effects in outcomes.iter().flatten() {
            for record in &effects.added {
                let update = async move { self.create_on_shard(record).await.map(drop) };
                updates.push(update.boxed());
            }
            for record in &effects.quota_changed {
                updates.push(self.set_quota_on_shard(record).boxed());
                updates.push(self.follow_retention(record.id).boxed());
            }
        }
        let mut results = stream::iter(updates).buffer_unordered(CONCURRENCY);
        while let Some(result) = results.next().await {
            if let Err(error) = result {
                tracing::warn!(%error, "cannot apply new accounts and quotas to shards, will retry");
                return;
            }
        }
    }

    /// Applies the retention of an account whose domain may have changed.
    async fn follow_retention(&self, account: AccountId) -> Result<(), StoreError> {
        apply_retention(self, self, account).await.map(drop)
    }
}
