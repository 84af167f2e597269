//! Removal of expired data on shards without traffic.

use futures::future::BoxFuture;
use mailrook_cluster::RaftRole;
use mailrook_mailbox::{has_bodies_to_free, has_overdue_cleanup, shard_command};
use mailrook_meta::meta_query;
use mailrook_store_api::StoreError;
use mailrook_types::{ShardId, Timestamp, feature::LEVEL_HIGHEST};

use crate::{ShardCalls, StoreClient, group_client::internal};

/// Maximum number of expiry commands per shard in one call. The next call continues the work.
const TICKS_MAX: u32 = 100;

impl StoreClient {
    /// Removes expired data on the shards that this process leads, and returns the number of
    /// commands sent. Every command to a shard removes some expired data; this call covers idle
    /// shards and bulk deletions. Every process should call it regularly.
    ///
    /// # Errors
    /// A shard is unreachable. All other shards have still been processed.
    pub fn remove_expired(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        self.tick_shards(false)
    }

    /// Like [`StoreClient::remove_expired`], but leaves a shard alone while accounts send it large
    /// commands. A MOVE would otherwise wait for the purge of its own earlier steps.
    ///
    /// # Errors
    /// A shard is unreachable. All other shards have still been processed.
    pub fn remove_expired_if_idle(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        self.tick_shards(true)
    }

    /// Removes the bodies of deleted mail ahead of their expiry on all shards with a local replica,
    /// and returns the number of commands sent. This node need not be the leader, because a node
    /// with a full disk transfers its leaderships.
    ///
    /// # Errors
    /// A shard is unreachable. All other shards have still been processed.
    pub async fn remove_unused_bodies(&self) -> Result<u32, StoreError> {
        self.for_each_shard(|shard| self.remove_unused_bodies_of(shard, true)).await
    }

    /// Like [`StoreClient::remove_unused_bodies`], but to be called regularly while this node's
    /// disk is full. Its follower replicas may then lag behind the deletions, so each shard gets a
    /// command regardless of the local state.
    ///
    /// # Errors
    /// A shard is unreachable. All other shards have still been processed.
    pub fn free_disk_space(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        Box::pin(self.for_each_shard(|shard| self.remove_unused_bodies_of(shard, false)))
    }

    /// Runs `work` for every shard, and returns the sum of the results, or the last error.
    pub(crate) async fn for_each_shard<F>(
        &self,
        work: impl Fn(ShardId) -> F,
    ) -> Result<u32, StoreError>
    where
        F: Future<Output = Result<u32, StoreError>>,
    {
        let mut sum = Ok(0);
        for shard in self.all_shards().await? {
            match work(shard).await {
                Ok(commands) => sum = sum.map(|sum| sum + commands),
                Err(error) => sum = Err(error),
            }
        }
        sum
    }

    async fn all_shards(&self) -> Result<Vec<ShardId>, StoreError> {
        let shards = self.inner.groups.read_meta(&meta_query::shards()).await?;
        Ok(shards.into_iter().map(|(shard, _accounts)| shard).collect())
    }

    async fn remove_unused_bodies_of(
        &self,
        shard: ShardId,
        is_erasure: bool,
    ) -> Result<u32, StoreError> {
        let Some(copy) = self.inner.groups.local_replica(shard) else {
            return Ok(0);
        };
        if is_erasure || copy.status().role == RaftRole::Leader {
            let reads = &self.inner.groups.reads;
            let found = reads.read_from_disk(&copy, has_bodies_to_free).await;
            let found = found.map_err(|error| internal(&error))?;
            if !found.map_err(|error| internal(&error))? {
                return Ok(0);
            }
        }
        let mut from: Option<Timestamp> = None;
        // An erasure rewrites the whole shard next, so it must leave no body for another call.
        let commands_max = if is_erasure { u32::MAX } else { TICKS_MAX };
        for commands in 1..=commands_max {
            from = self.write_shard(shard, shard_command::free_bodies(from)).await?;
            if from.is_none() {
                return Ok(commands);
            }
        }
        Ok(commands_max)
    }

    fn tick_shards(&self, only_if_idle: bool) -> BoxFuture<'_, Result<u32, StoreError>> {
        Box::pin(async move {
            // Refreshes the cached level, for the callers that cannot wait for the directory.
            self.inner.groups.feature_level_for(LEVEL_HIGHEST).await?;
            self.for_each_shard(|shard| self.tick_shard(shard, only_if_idle)).await
        })
    }

    async fn tick_shard(&self, shard: ShardId, only_if_idle: bool) -> Result<u32, StoreError> {
        for ticks in 0..TICKS_MAX {
            let led = (self.inner.groups.local_replica(shard))
                .filter(|group| group.status().role == RaftRole::Leader);
            let Some(group) = led else {
                return Ok(ticks);
            };
            if only_if_idle && group.has_bulk_commands() {
                return Ok(ticks);
            }
            // The replica may lag a little: then one command too many is sent.
            let overdue = self.inner.groups.reads.read(&group, has_overdue_cleanup).await;
            let overdue = overdue.map_err(|error| internal(&error))?;
            if !overdue.map_err(|error| internal(&error))? {
                return Ok(ticks);
            }
            self.write_shard(shard, shard_command::tick()).await?;
        }
        Ok(TICKS_MAX)
    }
}
