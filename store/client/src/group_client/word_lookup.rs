//! Choice of the replica whose word index answers a search.
//!
//! Any replica will do, without a read barrier, because a reply names the messages that it covers.
//! A request is the body of a [`StoreRequestKind::Time`], which needs no feature level: an older
//! node ignores the body, and its reply lacks the tag.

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
use mailrook_types::{AccountId, MessageId, NodeId, ShardId};
use tokio::time::timeout;

use crate::{
    StoreClient,
    wire::{self, StoreRequestKind, WORD_LOOKUP},
};

/// Timeouts of a lookup, and of one that first indexes a backlog.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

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
        self.inner
            .word_index
            .body_reads
            .fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) async fn find_words_now(
        &self,
        account: AccountId,
        newest: MessageId,
        keywords: Vec<Keyword>,
    ) -> Option<WordMatches> {
        let shard = self.shard_of(account).await.ok()??;
        let request = |catches_up| WordRequest::Find {
            keywords: keywords.clone(),
            newest,
            catches_up,
        };
        let mut best: Option<(NodeId, WordMatches)> = None;
        for node in self.index_nodes(shard) {
            let reply = timeout(
                LOOKUP_TIMEOUT,
                self.ask_index(node, shard, account, request(false)),
            )
            .await;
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
        let reply = timeout(
            CATCH_UP_TIMEOUT,
            self.ask_index(node, shard, account, request(true)),
        )
        .await;
        match reply {
            Ok(Some(WordReply::Matches(newer))) => Some(newer),
            // Without any index, the caller learns that documents were not searched.
            _ => found.or(Some(WordMatches {
                extracts: self.inner.word_index.local.get().is_some(),
                ..WordMatches::default()
            })),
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
            let index = self.inner.word_index.local.get()?.upgrade()?;
            return index.answer(shard, account, request).await;
        }
        let body = tagged(&encode(&(account, request)));
        let request = wire::encode_request(shard, StoreRequestKind::Time, &body);
        decode_reply(&groups.call(node, request).await.ok()?)
    }

    /// Answers another node's lookup.
    pub(crate) async fn serve_word_lookup(&self, shard: ShardId, body: &[u8]) -> Option<Bytes> {
        let body = body.strip_prefix(WORD_LOOKUP)?;
        let (account, request) = decode::<(AccountId, WordRequest)>(body).ok()?;
        let index = self.inner.word_index.local.get()?.upgrade()?;
        let reply = index.answer(shard, account, request).await?;
        Some(tagged(&encode(&reply)))
    }
}

fn tagged(bytes: &[u8]) -> Bytes {
    [WORD_LOOKUP, bytes].concat().into()
}

fn decode_reply(reply: &[u8]) -> Option<WordReply> {
    decode(reply.strip_prefix(WORD_LOOKUP)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_lookup_keeps_its_encoding_and_ignores_older_nodes() {
        let request = (AccountId(7), WordRequest::Texts(MessageId(9)));
        assert_eq!(&tagged(&encode(&request))[..], b"words1\x07\x01\x09");
        let texts = WordReply::Texts(vec![(vec![2], "a".to_owned())]);
        assert_eq!(decode_reply(b"words1\x01\x01\x01\x02\x01a"), Some(texts));
        let nothing = WordReply::Matches(WordMatches::default());
        assert_eq!(decode_reply(b"words1\0\0\0\0\0\0"), Some(nothing));
        assert_eq!(decode_reply(&encode(&1_800_000_000_000_i64)), None);
    }
}
