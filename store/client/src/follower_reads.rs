//! Reads of details and search signatures from a local follower.

use std::sync::Arc;

use mailrook_cluster::ConsensusGroup;
use mailrook_mailbox::{ShardAnswer, ShardQuery, execute_query};
use mailrook_store_api::StoreError;
use mailrook_types::{ShardId, SystemFlags, Uid, UidSet};

use crate::{StoreClient, read_offload::is_long_query};

/// Minimum number of messages for which a follower reads its own details. The leader's answer for
/// fewer is as cheap as a second query.
const MESSAGES_MIN: u64 = 16;

impl StoreClient {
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
        if let Some(read) = self.inner.groups.local_read(shard, query)
            && let Some(answer) = read.await
        {
            return Ok(answer);
        }
        if let Some(existence) = existence_query(query)
            && let Some(replica) = self.local_follower(shard)
        {
            // Boxed, because most queries do not take this path.
            let read = Box::pin(self.query_follower(shard, &replica, query, existence()));
            if let Some(answer) = read.await? {
                return Ok(answer);
            }
        }
        self.query_sharing_barrier(shard, query).await
    }

    /// Returns this node's replica, if another node is the leader.
    fn local_follower(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>> {
        let groups = &self.inner.groups;
        groups.remote_leader(shard).and_then(|_| groups.local_replica(shard))
    }

    /// Answers `query` from a follower; `None` if it lacks a message, or does not answer in time.
    async fn query_follower(
        &self,
        shard: ShardId,
        replica: &Arc<dyn ConsensusGroup>,
        query: &ShardQuery,
        existence: ShardQuery,
    ) -> Result<Option<ShardAnswer>, StoreError> {
        let groups = &self.inner.groups;
        let is_long = is_long_query(query);
        let local = groups.reads.query(replica, query, is_long, execute_query);
        let local = async { Ok(local.await.ok().and_then(Result::ok)) };
        let existing = self.query_sharing_barrier(shard, &existence);
        Ok(match futures::future::try_join(existing, local).await? {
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

/// Returns a function that builds the query for which of the messages exist, if a follower could
/// answer `query`.
fn existence_query(query: &ShardQuery) -> Option<impl FnOnce() -> ShardQuery> {
    let (ShardQuery::Details { account, mailbox, uids, limit }
    | ShardQuery::Signatures { account, mailbox, uids, limit }) = query
    else {
        return None;
    };
    let is_one_page = (MESSAGES_MIN..=u64::from(*limit)).contains(&uids.len());
    is_one_page.then_some(move || ShardQuery::UidsByFlags {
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
