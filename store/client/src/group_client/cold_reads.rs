//! Reads of cold parts. They follow the store call that found the locations, on the caller's node, so
//! the tier holds up no replica and no attempt, and its failures say nothing about a node.

use mailrook_cold::{ColdReader, TierError};
use mailrook_mailbox::{LoadedChunk, ShardAnswer};
use mailrook_store_api::{StoreError, TierWait};
use mailrook_types::AccountId;

use super::GroupClient;

/// Reads the cold parts of an account's chunks into them.
pub(crate) async fn fill_cold_parts(
    cold: &ColdReader,
    account: AccountId,
    wait: TierWait,
    chunks: Vec<&mut LoadedChunk>,
) -> Result<(), TierError> {
    if wait == TierWait::Never {
        return Err(TierError::Unavailable("the read is local".to_owned()));
    }
    tokio::select! {
        filled = cold.fill(Some(account), chunks) => filled,
        error = cold.stalled(), if wait == TierWait::Brief => Err(error),
    }
}

impl GroupClient {
    /// Converts an answer with cold parts into the ordinary one.
    pub(super) async fn resolve_cold_parts(
        &self,
        answer: ShardAnswer,
    ) -> Result<ShardAnswer, StoreError> {
        let join = |chunks: Vec<LoadedChunk>| chunks.into_iter().map(LoadedChunk::join).collect();
        Ok(match answer {
            ShardAnswer::ColdChunks(mut chunks) => {
                self.cold.fill(None, Vec::from_iter(&mut chunks)).await?;
                ShardAnswer::Chunks(join(chunks))
            }
            ShardAnswer::ColdBodies(mut bodies) => {
                self.cold.fill(None, Vec::from_iter(bodies.iter_mut().flatten())).await?;
                ShardAnswer::Bodies(bodies.into_iter().map(join).collect())
            }
            answer => answer,
        })
    }
}
