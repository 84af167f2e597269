//! Choice of the replica whose word index answers a search.
//!
//! Any replica will do, without a read barrier, because a reply names the messages that it covers.
//! The body of a [`StoreRequestKind::WordLookup`] is an account and a [`WordRequest`]. The reply is an
//! optional [`WordReply`].

use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mailrook_kv::{decode, encode};
use mailrook_search_text::Keyword;
use mailrook_store_api::{AttachmentTexts, LocalWordIndex, WordMatches, WordReply, WordRequest};
use mailrook_transport::LinkState;
use mailrook_types::{AccountId, BlobHash, MessageId, NodeId, ShardId};
use tokio::time::timeout;

use crate::{
    StoreClient,
    wire::{self, GroupFailure, StoreRequestKind},
};

/// Timeouts of a lookup, and of one that first indexes a backlog.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Backlog in messages above which other replicas are tried.
const BACKLOG_MAX: u64 = 32;

/// Link between a client and its node's word index.
#[derive(Default)]
pub(crate) struct WordIndexLink {
    local: OnceLock<Weak<dyn LocalWordIndex>>,
    body_reads: AtomicU64,
}

impl StoreClient {
    /// Answers lookups in this node's replicas from `index`, for as long as the caller keeps it.
    pub fn set_word_index(&self, index: &Arc<impl LocalWordIndex>) {
        let index = Arc::downgrade(index);
        let _ = self.inner.word_index.local.set(index);
    }

    /// Number of body reads and read-aheads for clients, which indexing yields to.
    pub fn body_reads(&self) -> u64 {
        self.inner.word_index.body_reads.load(Ordering::Relaxed)
    }

    pub(crate) fn count_body_read(&self) {
        self.inner.word_index.body_reads.fetch_add(1, Ordering::Relaxed);
    }

    /// True unless this node's configuration turns the index off.
    pub(crate) fn expects_word_index(&self) -> bool {
        self.inner.word_index.local.get().is_some()
    }

    /// Returns `None` if no replica answers.
    pub(crate) async fn find_words_now(
        &self,
        account: AccountId,
        newest: MessageId,
        keywords: Vec<Keyword>,
    ) -> Option<WordMatches> {
        let shard = self.shard_of(account).await.ok()??;
        let request =
            |catches_up| WordRequest::Find { keywords: keywords.clone(), newest, catches_up };
        let mut best: Option<(NodeId, WordMatches)> = None;
        for node in self.index_nodes(shard) {
            let reply =
                timeout(LOOKUP_TIMEOUT, self.ask_index(node, shard, account, request(false))).await;
            let Ok(Some(WordReply::Matches(found))) = reply else {
                continue;
            };
            let backlog = found.backlog;
            if best.as_ref().is_none_or(|(_, best)| backlog < best.backlog) {
                best = Some((node, found));
            }
            if backlog <= BACKLOG_MAX {
                break;
            }
        }
        let (node, found) = match best {
            Some((_, found)) if found.backlog == 0 => return Some(found),
            Some((node, found)) => (node, Some(found)),
            // The index may only have been busy, and a scan takes longer.
            None => (*self.index_nodes(shard).first()?, None),
        };
        let reply =
            timeout(CATCH_UP_TIMEOUT, self.ask_index(node, shard, account, request(true))).await;
        match reply {
            Ok(Some(WordReply::Matches(newer))) => Some(newer),
            _ => found,
        }
    }

    pub(crate) async fn attachment_texts_now(
        &self,
        account: AccountId,
        message: MessageId,
    ) -> Option<AttachmentTexts> {
        let shard = self.shard_of(account).await.ok()??;
        for node in self.index_nodes(shard) {
            let call = self.ask_index(node, shard, account, WordRequest::Texts(message));
            if let Ok(Some(WordReply::Texts(texts))) = timeout(CATCH_UP_TIMEOUT, call).await {
                return Some(texts);
            }
        }
        None
    }

    /// Sends a [`WordRequest::Extracted`] to another node. Returns `None` if that node does not
    /// extract, and an empty list if it is unreachable.
    pub async fn extracted_texts(
        &self,
        node: NodeId,
        (shard, account): (ShardId, AccountId),
        messages: Vec<(MessageId, BlobHash)>,
    ) -> Option<Vec<Option<AttachmentTexts>>> {
        let groups = &self.inner.groups;
        if groups.routes.connectivity.network.link_state(node) == LinkState::Silent {
            return Some(Vec::new());
        }
        let body = encode(&(account, WordRequest::Extracted(messages)));
        let request = wire::encode_request(shard, StoreRequestKind::WordLookup, &body);
        let call =
            async { decode::<Option<WordReply>>(&groups.call(node, request).await.ok()?).ok() };
        match timeout(CATCH_UP_TIMEOUT, call).await {
            Ok(Some(None)) => None,
            Ok(Some(Some(WordReply::Extracted(texts)))) => Some(texts),
            _ => Some(Vec::new()),
        }
    }

    /// Lists the nodes to try: this one, the leader, and the other connected ones.
    fn index_nodes(&self, shard: ShardId) -> Vec<NodeId> {
        let groups = &self.inner.groups;
        let connectivity = &groups.routes.connectivity;
        let own = connectivity.network.node_id();
        let mut nodes = Vec::from_iter(groups.local_replica(shard).map(|_| own));
        nodes.extend(groups.remote_leader(shard));
        for node in connectivity.peers.peer_ids() {
            if node != own
                && !nodes.contains(&node)
                && connectivity.network.link_state(node) == LinkState::Up
            {
                nodes.push(node);
            }
        }
        nodes
    }

    async fn ask_index(
        &self,
        node: NodeId,
        shard: ShardId,
        account: AccountId,
        request: WordRequest,
    ) -> Option<WordReply> {
        let groups = &self.inner.groups;
        if node == groups.routes.connectivity.network.node_id() {
            return self.ask_local_index(shard, account, request).await;
        }
        let body = encode(&(account, request));
        let request = wire::encode_request(shard, StoreRequestKind::WordLookup, &body);
        let reply = groups.call(node, request).await.ok()?;
        decode::<Option<WordReply>>(&reply).ok()?
    }

    async fn ask_local_index(
        &self,
        shard: ShardId,
        account: AccountId,
        request: WordRequest,
    ) -> Option<WordReply> {
        let index = self.inner.word_index.local.get()?.upgrade()?;
        index.answer(shard, account, request).await
    }

    /// Answers a [`StoreRequestKind::WordLookup`].
    pub(crate) async fn serve_word_lookup(
        &self,
        shard: ShardId,
        body: &[u8],
    ) -> Result<Bytes, GroupFailure> {
        let (account, request) =
            decode::<(AccountId, WordRequest)>(body).map_err(GroupFailure::internal)?;
        let reply = self.ask_local_index(shard, account, request).await;
        Ok(encode(&reply).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_lookup_keeps_its_encoding() {
        assert_eq!(StoreRequestKind::WordLookup as u8, 9);
        let request = (AccountId(7), WordRequest::Texts(MessageId(9)));
        assert_eq!(encode(&request), [7, 1, 9]);
        let texts = WordReply::Texts(vec![(vec![2], "a".to_owned())]);
        assert_eq!(encode(&Some(texts)), [1, 1, 1, 1, 2, 1, b'a']);
        let nothing = WordReply::Matches(WordMatches::default());
        assert_eq!(encode(&Some(nothing)), [1, 0, 0, 0, 0, 0, 0]);
        let request = WordRequest::Extracted(vec![(MessageId(9), BlobHash([7; 32]))]);
        assert_eq!(encode(&request), [&[2_u8, 1, 9][..], &[7; 32]].concat());
        assert_eq!(encode(&WordReply::Extracted(vec![None, Some(Vec::new())])), [2, 2, 0, 1, 0]);
    }
}
