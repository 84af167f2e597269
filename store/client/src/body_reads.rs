//! Single reads of a range of a body. The caller's task decodes them, so that they never queue behind
//! bulk work.

use std::ops::Range;

use bytes::Bytes;
use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::{LoadedChunk, ShardAnswer, has_cold_parts, load_body_range, shard_query};
use mailrook_store_api::{BODY_READ_MAX, StoreError, TierWait, decode_body_range};
use mailrook_types::{AccountId, BlobHash, ShardId};

use crate::{
    StoreClient,
    group_client::{answer_shard_query, cold_reads::fill_cold_parts},
    wire::{self, StoreRequestKind},
};

/// Hash of a body, and offsets in it.
pub(crate) type BodyRange = (BlobHash, Range<u32>);

impl StoreClient {
    /// Implements [`Mailstore::read_body`](mailrook_store_api::Mailstore::read_body).
    pub(crate) async fn body_now(
        &self,
        account: AccountId,
        hash: BlobHash,
        start: u32,
        end: u32,
        wait: TierWait,
    ) -> Result<Bytes, StoreError> {
        let end = end.min(start.saturating_add(BODY_READ_MAX));
        if start >= end {
            return Ok(Bytes::new());
        }
        let missing = || StoreError::Internal(format!("body {hash} does not exist"));
        let wanted = (hash, start..end);
        let mut shard = self.shard_of(account).await?.ok_or_else(missing)?;
        let mut chunks = self.load_chunks(account, wait, shard, &wanted).await?;
        if chunks.is_none() {
            // Bodies belong to no account, so the shard cannot report that the account has moved.
            self.wait_for_moved_account(account, &mut self.begin_move_wait()).await?;
            shard = self.shard_of(account).await?.ok_or_else(missing)?;
            chunks = self.load_chunks(account, wait, shard, &wanted).await?;
        }
        if chunks.is_none()
            && let Some(before) = self.inner.placement.previous_shard(account)
        {
            // The message was removed while it was read, before the account moved.
            chunks = self.load_chunks(account, wait, before, &wanted).await?;
        }
        let chunks = chunks.ok_or_else(missing)?;
        let bytes = chunks.iter().map(LoadedChunk::stored_len).sum();
        self.inner.loads.record_request(account, shard, bytes);
        decode_body_range(chunks, start..end).map(Bytes::from)
    }

    /// Reads from the local replica without a barrier. If that is slow or damaged, or lacks the body,
    /// reads from the leader. Returns `None` if the body does not exist.
    async fn load_chunks(
        &self,
        account: AccountId,
        wait: TierWait,
        shard: ShardId,
        wanted: &BodyRange,
    ) -> Result<Option<Vec<LoadedChunk>>, StoreError> {
        let groups = &self.inner.groups;
        if let Some(replica) = groups.local_replica(shard)
            && let Ok(Ok(Some(mut chunks))) =
                groups.reads.query(&replica, wanted, false, load).await
        {
            if !has_cold_parts(&chunks) {
                return Ok(Some(chunks));
            }
            let (cold, all) =
                (groups.cold.for_unconfirmed_locations(), Vec::from_iter(&mut chunks));
            let filled = Box::pin(fill_cold_parts(&cold, account, wait, all)).await;
            match filled {
                Ok(()) => return Ok(Some(chunks)),
                // The replica may not know yet that a part has left this pack.
                Err(error) if error.pack().is_some() => {}
                Err(error) => return Err(error.into()),
            }
        }
        // Boxed, so that a local read does not carry this state.
        Box::pin(self.load_from_leader(account, wait, shard, wanted.clone())).await
    }

    async fn load_from_leader(
        &self,
        account: AccountId,
        wait: TierWait,
        shard: ShardId,
        (hash, range): BodyRange,
    ) -> Result<Option<Vec<LoadedChunk>>, StoreError> {
        let call = shard_query::body_range(hash, range);
        let (groups, query) = (&self.inner.groups, &call.request);
        let here = |group| async move { answer_shard_query(groups, &group, query).await };
        let there = || wire::encode_request(shard, StoreRequestKind::Query, &query.encode());
        let answer = groups.query_leader(shard, here, there, ShardAnswer::decode).await?;
        if let ShardAnswer::ColdChunks(mut chunks) = answer {
            fill_cold_parts(&groups.cold, account, wait, Vec::from_iter(&mut chunks)).await?;
            return Ok(Some(chunks));
        }
        let chunks = call.decoder.decode(answer)?;
        Ok(chunks.map(|chunks| chunks.into_iter().map(LoadedChunk::from).collect()))
    }
}

fn load(
    state: &dyn ReadView,
    _time_ms: i64,
    (hash, range): &BodyRange,
) -> Result<Option<Vec<LoadedChunk>>, KvError> {
    load_body_range(state, hash, range)
}
