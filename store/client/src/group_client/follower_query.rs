//! Shard queries with which a follower confirms its leader's term, so that a barrier needs no round
//! trip of its own.
//!
//! The body of a [`StoreRequestKind::FollowerQuery`] is a [`RequestHead`] followed by the query. The
//! reply is a [`VersionedAnswer`].

use std::sync::Arc;

use bytes::Bytes;
use mailrook_cluster::ConsensusGroup;
use mailrook_kv::{KvError, ReadView, decode_prefix, encode, encode_exact};
use mailrook_mailbox::{MailboxVersion, ShardAnswer, ShardQuery, answered_version, execute_query};
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use super::{GroupClient, covered_reads::needs_new_barrier};
use crate::{
    read_offload::is_long_query,
    wire::{self, GroupFailure, StoreRequestKind},
};

/// Answer, and the version of the mailbox that it is about.
pub(super) type VersionedAnswer = (ShardAnswer, Option<MailboxVersion>);

#[derive(Serialize, Deserialize)]
struct RequestHead {
    /// Term in which the sender followed the receiver when it built the request.
    term: u64,
    /// Applied index of the sender's replica, if an earlier barrier in that term covers the query.
    covered_index: Option<u64>,
}

impl GroupClient {
    /// Builds the request for one attempt; `None` unless the local replica follows `leader` now.
    pub(super) fn encode_follower_query(
        &self,
        shard: ShardId,
        leader: NodeId,
        query: &ShardQuery,
        covered_term: Option<u64>,
    ) -> Option<Bytes> {
        let needs_barrier =
            !matches!(query, ShardQuery::Chunks { .. } | ShardQuery::BodyRange { .. });
        if !needs_barrier {
            return None;
        }
        let replica = self.local_replica(shard)?;
        let (_, term) = replica.leader_and_term().filter(|(node, _)| *node == leader)?;
        let covered_index = (covered_term == Some(term)).then(|| replica.status().applied_index);
        let body = [encode(&RequestHead { term, covered_index }), query.encode()].concat();
        Some(wire::encode_request(shard, StoreRequestKind::FollowerQuery, &body))
    }

    /// Answers a [`StoreRequestKind::FollowerQuery`].
    pub(crate) async fn serve_follower_query(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        follower: NodeId,
        body: &[u8],
    ) -> Result<Bytes, GroupFailure> {
        let (head, query) = decode_prefix::<RequestHead>(body).map_err(GroupFailure::internal)?;
        let query = ShardQuery::decode(query).map_err(GroupFailure::internal)?;
        let is_long = is_long_query(&query);
        let mut is_covered =
            head.covered_index.is_some_and(|index| self.is_still_covered(group, head.term, index));
        loop {
            if !is_covered {
                group.read_barrier_confirmed_by(follower, head.term).await?;
            }
            let read = self.reads.query(group, &query, is_long, execute_versioned);
            let reply = read.await?.map_err(GroupFailure::internal)?;
            if !is_covered || !needs_new_barrier(&reply.0) {
                return Ok(encode_exact(&reply).into());
            }
            is_covered = false;
        }
    }
}

fn execute_versioned(
    view: &dyn ReadView,
    time_ms: i64,
    query: &ShardQuery,
) -> Result<VersionedAnswer, KvError> {
    let answer = execute_query(view, time_ms, query)?;
    let version = answered_version(view, query, &answer);
    Ok((answer, version))
}

#[cfg(test)]
mod tests {
    use mailrook_types::{AccountId, MailboxId, ModSeq, Uid, UidValidity};

    use super::*;

    #[test]
    fn follower_query_keeps_its_encoding() {
        let head = RequestHead { term: 7, covered_index: Some(9) };
        assert_eq!(encode(&head), [7, 1, 9]);
        let version = MailboxVersion {
            account: AccountId(2),
            mailbox: MailboxId(3),
            uid_validity: UidValidity::new(4).unwrap(),
            uid_next: Uid::new(5).unwrap(),
            highest_modseq: ModSeq(6),
        };
        let reply: VersionedAnswer = (ShardAnswer::Index(Vec::new()), Some(version));
        assert_eq!(encode(&reply), [3, 0, 1, 2, 3, 4, 5, 6]);
    }
}
