//! Prefetching of bodies from the local replica, whether or not it is the leader.

use std::ops::Range;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_kv::ReadView;
use mailrook_mailbox::{BodyChunk, execute_query, shard_query};
use mailrook_store_api::copy_body_range;
use mailrook_types::{AccountId, BlobHash};

use crate::{StoreClient, account_load::answer_bytes};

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
        let reading = self.inner.groups.reads.try_start(replica, read)?;
        let client = self.clone();
        let read = reading.map(move |read| {
            let (bodies, bytes) = read.unwrap_or_default();
            client.inner.loads.record_request(account, shard, bytes);
            bodies
        });
        Some(read.boxed())
    }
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
        let call = shard_query::chunks(hash, first, count);
        let answer = execute_query(state, time_ms, &call.request).ok()?;
        stored_bytes += answer_bytes(&answer);
        let chunks = call.decoder.decode(answer).ok()??;
        let bytes = copy_body_range(chunks, first, range.start, range.end);
        bytes.ok().map(Bytes::from)
    });
    let bodies = bodies.collect();
    (bodies, stored_bytes)
}
