//! Typed calls to the scrubbers on other nodes.

use mailrook_types::{Call, NodeId, ShardId, calls};

use super::{ScrubPeers, ScrubRequest, ScrubResponse};

calls! {
    ScrubRequest => ScrubResponse;

    /// Reads a chunk at `index` or later; `None` if the replica declines.
    pub(super) fn chunk(shard: ShardId, key: Vec<u8>, index: u64) -> Option<Vec<u8>> {
        ScrubRequest::Chunk { shard, key, index };
        ScrubResponse::Chunk { value, .. } => Some(value),
        ScrubResponse::Declined => None,
    }

    /// Asks whether a replica is intact and running.
    pub(in crate::node) fn confirm_intact(shard: ShardId, age_ms: u64, index: u64) -> bool {
        ScrubRequest::ConfirmIntact { shard, age_ms, index };
        ScrubResponse::Confirmed => true,
        ScrubResponse::Declined => false,
    }
}

/// Sends a call to `node`. Returns `None` if there is no valid response.
pub(in crate::node) async fn send<T>(
    peers: &dyn ScrubPeers,
    node: NodeId,
    call: Call<ScrubRequest, ScrubResponse, T>,
) -> Option<T> {
    let response = peers.call(node, call.request).await?;
    call.decoder.decode(response).ok()
}
