//! Reads of immutable data from the local replica, whether or not it is the leader.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_kv::ReadView;
use mailrook_mailbox::{BodyChunk, LEVEL_SHORT_READS, ShardAnswer, ShardQuery, execute_query};
use mailrook_store_api::{StoreError, copy_body_range};
use mailrook_types::{AccountId, BlobHash, ShardId, SystemFlags, Uid, UidSet};
use tokio::time::timeout;

use crate::{
    StoreClient, account_load::answer_bytes, group_client::read_replica,
    read_offload::is_long_query,
};

/// Minimum number of messages for which a follower reads its own details. The leader's answer for
/// fewer is as cheap as a second query.
const MESSAGES_MIN: u64 = 16;

/// Timeout of a follower's own read, after which the leader answers.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(1);

impl StoreClient {
    /// Implements [`Mailstore::prefetch_bodies`](mailrook_store_api::Mailstore::prefetch_bodies).
    pub(crate) fn prefetch_now(
        &self,
        account: AccountId,
        ranges: Vec<(BlobHash, Range<u32>)>,
    ) -> Option<BoxFuture<'static, Vec<Bytes>>> {
        let shard = self.last_known_shard(account)?;
        let replica = self.inner.groups.local_replica(shard)?;
        let read = move |state: &dyn ReadView, time_ms| read_ranges(state, time_ms, ranges);
        let reading = self.inner.groups.slow_reads.try_start(replica, read)?;
        let client = self.clone();
        let read = reading.map(move |read| {
            let (bodies, bytes) = read.unwrap_or_default();
            client.inner.loads.record_request(account, shard, bytes);
            bodies
        });
        Some(read.boxed())
    }

    /// Answers a query about an account.
    ///
    /// A mailbox id and a UID name the same details and signature on every replica that has the
    /// message. So a follower reads these itself, and asks the leader only which messages exist. The
    /// read takes effect at the leader's barrier.
    pub(crate) async fn query_shard(
        &self,
        shard: ShardId,
        query: &ShardQuery,
    ) -> Result<ShardAnswer, StoreError> {
        // Boxed, because most queries do not take this path.
        if let Some(existing) = existence_query(query)
            && let Some(answer) = Box::pin(self.query_follower(shard, query, &existing)).await?
        {
            return Ok(answer);
        }
        self.inner.groups.shard_query(shard, query).await
    }

    /// Answers `query` from a local follower; `None` if there is none, or it lacks a message.
    async fn query_follower(
        &self,
        shard: ShardId,
        query: &ShardQuery,
        existing: &ShardQuery,
    ) -> Result<Option<ShardAnswer>, StoreError> {
        let groups = &self.inner.groups;
        let follows = groups.remote_leader(shard).is_some() && self.has_reached(LEVEL_SHORT_READS);
        let Some(replica) = groups.local_replica(shard).filter(|_| follows) else {
            return Ok(None);
        };
        let is_long = is_long_query(query);
        let local = read_replica(&groups.slow_reads, &replica, query, is_long, execute_query);
        let local = async { timeout(LOCAL_TIMEOUT, local).await.ok()?.ok()?.ok() };
        let (existing, local) = tokio::join!(groups.shard_query(shard, existing), local);
        Ok(match (existing?, local) {
            (ShardAnswer::Uids(uids), Some(ShardAnswer::Details(details))) => {
                exactly(&uids, details, |detail| detail.uid).map(ShardAnswer::Details)
            }
            (ShardAnswer::Uids(uids), Some(ShardAnswer::Signatures(signatures))) => {
                exactly(&uids, signatures, |(uid, _)| *uid).map(ShardAnswer::Signatures)
            }
            (ShardAnswer::Uids(_), _) => None,
            // The account or the mailbox is not there.
            (absent, _) => Some(absent),
        })
    }
}

/// Returns the query for which of the messages exist, if a follower should answer `query`.
fn existence_query(query: &ShardQuery) -> Option<ShardQuery> {
    let (ShardQuery::Details {
        account,
        mailbox,
        uids,
        limit,
    }
    | ShardQuery::Signatures {
        account,
        mailbox,
        uids,
        limit,
    }) = query
    else {
        return None;
    };
    let is_one_page = (MESSAGES_MIN..=u64::from(*limit)).contains(&uids.len());
    is_one_page.then(|| ShardQuery::UidsByFlags {
        account: *account,
        mailbox: *mailbox,
        uids: Some(uids.clone()),
        with: SystemFlags::default(),
        without: SystemFlags::default(),
    })
}

/// Keeps the items of the messages in `uids`; `None` if one is missing.
fn exactly<T>(uids: &UidSet, mut items: Vec<T>, uid: impl Fn(&T) -> Uid) -> Option<Vec<T>> {
    items.retain(|item| uids.contains(uid(item)));
    (items.len() as u64 == uids.len()).then_some(items)
}

/// Reads ranges of bodies, up to the first failure. Also returns the stored size of their chunks.
fn read_ranges(
    state: &dyn ReadView,
    time_ms: i64,
    ranges: Vec<(BlobHash, Range<u32>)>,
) -> (Vec<Bytes>, usize) {
    let mut stored_bytes = 0;
    let bodies = ranges.into_iter().map_while(|(hash, range)| {
        let (first, count) = (range.start / BodyChunk::RAW_LEN as u32, 1);
        let answer = execute_query(state, time_ms, &ShardQuery::Chunks { hash, first, count });
        let answer = answer.ok()?;
        stored_bytes += answer_bytes(&answer);
        let ShardAnswer::Chunks(chunks) = answer else {
            return None;
        };
        let bytes = copy_body_range(chunks, first, range.start, range.end);
        bytes.ok().map(Bytes::from)
    });
    let bodies = bodies.collect();
    (bodies, stored_bytes)
}
