//! Rewinding of the log time after a clock ran ahead.

use mailrook_cluster::CLOCK_JUMP_MIN;
use mailrook_mailbox::{LEVEL_TIME_REWIND, ShardCommand};
use mailrook_meta::MetaCommand;
use mailrook_store_api::StoreError;
use mailrook_types::{ShardId, Timestamp};

use crate::{ShardClient, StoreClient};

impl StoreClient {
    /// Sets the time of each group that is more than [`CLOCK_JUMP_MIN`] ahead of this node's back to its leader's
    /// clock, and returns the number of these groups. [`StoreClient::remove_expired`] finishes moving their deadlines.
    ///
    /// # Errors
    /// A group cannot be reached, or stays ahead. All others have had their turn.
    pub async fn rewind_time(&self) -> Result<u32, StoreError> {
        let shards = self
            .for_each_shard(|shard| self.rewind_time_of(shard))
            .await;
        let directory = self.rewind_time_of(ShardId::META).await;
        Ok(shards? + directory?)
    }

    async fn rewind_time_of(&self, group: ShardId) -> Result<u32, StoreError> {
        let is_ahead = |time: Timestamp| time.saturating_since(Timestamp::now()) > CLOCK_JUMP_MIN;
        let from = self.log_time(group).await?;
        if !is_ahead(from) {
            return Ok(0);
        }
        if !self.is_at_level(LEVEL_TIME_REWIND).await? {
            return Err(StoreError::Unacceptable(format!(
                "rewinding the log's time needs feature level {LEVEL_TIME_REWIND}, which the cluster has once all nodes run this version"
            )));
        }
        if group == ShardId::META {
            self.inner
                .groups
                .meta_command(&MetaCommand::RewindTime)
                .await?;
        } else {
            self.shard_command(group, ShardCommand::RewindTime { from })
                .await?;
        }
        if is_ahead(self.log_time(group).await?) {
            return Err(StoreError::Unacceptable(format!(
                "the leader of group {group} has a clock that is ahead of this node's: correct the clocks of all nodes first"
            )));
        }
        Ok(1)
    }
}
