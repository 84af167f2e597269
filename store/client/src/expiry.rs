//! Removal of expired data on shards without traffic.

use mailrook_cluster::RaftRole;
use mailrook_mailbox::{
    LEVEL_SHARING, ShardCommand, ShardReply, has_bodies_to_free, has_overdue_cleanup,
};
use mailrook_meta::{MetaAnswer, MetaQuery};
use mailrook_store_api::StoreError;
use mailrook_types::{ShardId, Timestamp};

use crate::{ShardClient, StoreClient, client::unexpected_reply, group_client::internal};

/// Commands per shard and call; the next call continues.
const TICKS_MAX: u32 = 100;

impl StoreClient {
    /// Removes expired data on the shards that this process leads, and returns the number of commands. Every command to
    /// a shard removes some of it; this is for idle shards, and for mail removed by the thousand. Every process should
    /// call it regularly.
    ///
    /// # Errors
    /// A shard cannot be reached. All others have had their turn.
    pub async fn remove_expired(&self) -> Result<u32, StoreError> {
        self.for_each_shard(|shard| self.remove_expired_of(shard))
            .await
    }

    /// Removes the bodies of removed mail before their time on all shards with a replica in this process, and returns
    /// the number of commands. Call it regularly while the disk is short of space. It does not depend on the leader, as
    /// a full node hands its leaderships over.
    ///
    /// # Errors
    /// A shard cannot be reached. All others have had their turn.
    pub async fn remove_unused_bodies(&self) -> Result<u32, StoreError> {
        self.for_each_shard(|shard| self.remove_unused_bodies_of(shard))
            .await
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
        match self.inner.groups.meta_query(&MetaQuery::Shards).await? {
            MetaAnswer::Shards(shards) => {
                Ok(shards.into_iter().map(|(shard, _accounts)| shard).collect())
            }
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn remove_unused_bodies_of(&self, shard: ShardId) -> Result<u32, StoreError> {
        let Some(copy) = self.inner.groups.local_replica(shard) else {
            return Ok(0);
        };
        let beside = &self.inner.groups.slow_reads;
        let found = beside.read(&copy, has_bodies_to_free).await;
        let found = found.map_err(|error| internal(&error))?;
        if !found.map_err(|error| internal(&error))? || !self.is_at_level(LEVEL_SHARING).await? {
            return Ok(0);
        }
        let mut from: Option<Timestamp> = None;
        for commands in 1..=TICKS_MAX {
            let command = ShardCommand::FreeBodies(from);
            from = match self.shard_command(shard, command).await? {
                ShardReply::BodiesFreed(next) => next,
                other => return Err(unexpected_reply(&other)),
            };
            if from.is_none() {
                return Ok(commands);
            }
        }
        Ok(TICKS_MAX)
    }

    async fn remove_expired_of(&self, shard: ShardId) -> Result<u32, StoreError> {
        for ticks in 0..TICKS_MAX {
            let led = (self.inner.groups.local_replica(shard))
                .filter(|group| group.status().role == RaftRole::Leader);
            let Some(group) = led else {
                return Ok(ticks);
            };
            // The replica may lag a little: then one command too many is sent.
            let overdue = group
                .read_with_time(has_overdue_cleanup)
                .map_err(|error| internal(&error))?;
            if !overdue.map_err(|error| internal(&error))? {
                return Ok(ticks);
            }
            self.shard_command(shard, ShardCommand::Tick).await?;
        }
        Ok(TICKS_MAX)
    }
}
