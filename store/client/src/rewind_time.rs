//! Rewinding of the log time after a clock ran ahead.

use futures::future::BoxFuture;
use mailrook_cluster::CLOCK_JUMP_MIN;
use mailrook_mailbox::shard_command;
use mailrook_meta::meta_command;
use mailrook_store_api::StoreError;
use mailrook_types::{ShardId, Timestamp};

use crate::{ShardCalls, ShardClient, StoreClient};

impl StoreClient {
    /// For each group whose log time is more than [`CLOCK_JUMP_MIN`] ahead of this node's clock,
    /// rewinds the log time to the leader's clock. Returns the number of such groups.
    /// [`StoreClient::remove_expired`] finishes adjusting their deadlines.
    ///
    /// # Errors
    /// A group is unreachable or is still ahead. All other groups have been processed.
    pub fn rewind_time(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        Box::pin(async move {
            let shards = self.for_each_shard(|shard| self.rewind_time_of(shard)).await;
            let directory = self.rewind_time_of(ShardId::META).await;
            // Announce after a failure too: a retry may no longer find any shard that is ahead.
            let announced = match shards {
                Ok(0) => Ok(0),
                _ => self.for_each_shard(|shard| self.announce_rewind(shard)).await,
            };
            let rewound = shards? + directory?;
            announced.map(|_| rewound)
        })
    }

    /// Tells a shard to distrust future timestamps, which may arrive with accounts and table slots
    /// that move from a rewound shard. Does not adjust any deadlines.
    async fn announce_rewind(&self, shard: ShardId) -> Result<u32, StoreError> {
        let rewind = shard_command::rewind_time(Timestamp(0));
        self.write_shard(shard, rewind).await.map(|()| 0)
    }

    async fn rewind_time_of(&self, group: ShardId) -> Result<u32, StoreError> {
        let is_ahead = |time: Timestamp| time.saturating_since(Timestamp::now()) > CLOCK_JUMP_MIN;
        let from = self.log_time(group).await?;
        if !is_ahead(from) {
            return Ok(0);
        }
        if group == ShardId::META {
            self.inner.groups.write_meta(&meta_command::rewind_time()).await?;
        } else {
            self.write_shard(group, shard_command::rewind_time(from)).await?;
        }
        if is_ahead(self.log_time(group).await?) {
            return Err(StoreError::Unacceptable(format!(
                "the clock of the leader of group {group} is ahead of this node's: correct the \
                 clocks of all nodes first"
            )));
        }
        Ok(1)
    }
}
