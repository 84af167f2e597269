//! Reads of cold parts. They follow the store call that found the locations, on the caller's node, so
//! the tier holds up no replica and no attempt, and its failures say nothing about a node.

use mailrook_cold::TierError;
use mailrook_mailbox::{LoadedChunk, ShardAnswer};
use mailrook_store_api::StoreError;
use mailrook_types::AccountId;

use super::GroupClient;

/// Reason for a read of a body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadPurpose {
    /// A client waits for the bytes.
    Demand,
    /// The read is repeated on demand if it fails, so it does not wait for a stalled tier.
    ReadAhead,
}

pub(crate) fn has_cold_parts(chunks: &[LoadedChunk]) -> bool {
    chunks.iter().any(|chunk| !chunk.cold.is_empty())
}

impl GroupClient {
    /// Reads the cold parts of an account's chunks into them.
    pub(crate) async fn fill_cold_parts(
        &self,
        account: AccountId,
        purpose: ReadPurpose,
        chunks: Vec<&mut LoadedChunk>,
    ) -> Result<(), TierError> {
        tokio::select! {
            filled = self.cold.fill(Some(account), chunks) => filled,
            error = self.cold.stalled(), if purpose == ReadPurpose::ReadAhead => Err(error),
        }
    }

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
