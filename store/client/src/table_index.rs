//! Backfill of the shards' table indexes.

use futures::future::BoxFuture;
use mailrook_cluster::RaftRole;
use mailrook_mailbox::{has_table_index, shard_command};
use mailrook_store_api::StoreError;
use mailrook_types::ShardId;

use crate::{ShardCalls, StoreClient, group_client::internal};

/// Maximum number of commands per shard in one call. The next call continues the work.
const COMMANDS_MAX: u32 = 100;

impl StoreClient {
    /// Extends the incomplete table indexes of the shards that this process leads, and returns the
    /// number of commands sent. Every process should call it regularly.
    ///
    /// # Errors
    /// A shard is unreachable. All other shards have still been processed.
    pub fn index_tables(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        Box::pin(self.for_each_shard(|shard| self.index_tables_of(shard)))
    }

    async fn index_tables_of(&self, shard: ShardId) -> Result<u32, StoreError> {
        let groups = &self.inner.groups;
        for commands in 0..COMMANDS_MAX {
            let replica = groups.local_replica(shard);
            let Some(led) = replica.filter(|group| group.status().role == RaftRole::Leader) else {
                return Ok(commands);
            };
            let read = groups.reads.read(&led, |view, _| has_table_index(view));
            let is_complete = read.await.map_err(|error| internal(&error))?;
            if is_complete.map_err(|error| internal(&error))? {
                return Ok(commands);
            }
            match self.write_shard(shard, shard_command::index_tables()).await {
                // A full disk is reported elsewhere, and scans work without the index.
                Err(StoreError::Full(_)) => return Ok(commands),
                written => written?,
            }
        }
        Ok(COMMANDS_MAX)
    }
}
