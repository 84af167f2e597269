//! A command and the queries that follow it, in one call to the leader. The commit takes the place of
//! their read barrier. The log entry and the cached reply are those of the command alone.
//!
//! The body of a [`StoreRequestKind::ProposeAndRead`] is a record of the encoded command and the
//! queries. Its answer is a record of the encoded reply and the answers.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::FutureExt;
use mailrook_cluster::ConsensusGroup;
use mailrook_kv::{ANSWER_BYTES_MAX, decode, encode, encoded_len};
use mailrook_mailbox::{ShardAnswer, ShardCommandCall, ShardQuery, ShardReply, execute_query};
use mailrook_store_api::{Readback, StoreError};
use mailrook_types::ShardId;
use serde::Serialize;
use tokio::time::timeout;

use super::{AttemptError, CallEffect, GroupClient, internal};
use crate::{
    StoreClient,
    group_routes::CallTarget,
    read_offload::is_long_query,
    wire::{self, GroupFailure, StoreRequestKind},
};

/// Time after which a committed command is acknowledged without the answers, well before its caller
/// would send it again.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

type ReadbackRequest = (Vec<u8>, Vec<ShardQuery>);
type ReadbackReply = (Vec<u8>, Vec<ShardAnswer>);

impl StoreClient {
    /// Sends a command to a shard. A leader on another node also answers the readback.
    pub(crate) async fn write_and_read<T>(
        &self,
        shard: ShardId,
        call: &ShardCommandCall<T>,
        readback: &mut Readback,
    ) -> Result<T, StoreError> {
        let groups = &self.inner.groups;
        readback.answers.clear();
        if readback.queries.is_empty() || groups.remote_leader(shard).is_none() {
            return groups.write_shard(shard, call).await;
        }
        groups.check_sendable(call.request.required_feature()).await?;
        let request = (call.request.encode(), readback.queries.clone());
        // Boxed, so that the future of every other write does not grow.
        let (reply, answers) = groups.propose_and_read(shard, &request).boxed().await?;
        readback.answers = answers;
        let reply = ShardReply::decode(&reply).map_err(internal)?;
        Ok(call.decoder.decode(reply)?)
    }
}

impl GroupClient {
    /// Answers a [`StoreRequestKind::ProposeAndRead`]. A failed read does not fail the command.
    pub(crate) async fn serve_readback(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        body: &[u8],
    ) -> Result<Bytes, GroupFailure> {
        let (command, queries) = decode::<ReadbackRequest>(body).map_err(GroupFailure::internal)?;
        let reply = group.propose(command.into()).await?.to_vec();
        let answers = self.read_back(group, &queries, &reply).await;
        Ok(encode::<ReadbackReply>(&(reply, answers)).into())
    }

    /// Answers all queries, or none if one fails, they are slow, or they do not fit beside `reply`.
    pub(super) async fn read_back(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        queries: &[ShardQuery],
        reply: &(impl Serialize + Sync),
    ) -> Vec<ShardAnswer> {
        let read = async {
            let mut answers = Vec::new();
            for query in queries {
                let answer = self.reads.query(group, query, is_long_query(query), execute_query);
                answers.push(answer.await.ok()?.ok()?);
            }
            Some(answers)
        };
        let answers = timeout(READ_TIMEOUT, read).await.ok().flatten();
        answers.filter(|all| encoded_len(&(reply, all)) < ANSWER_BYTES_MAX).unwrap_or_default()
    }

    async fn propose_and_read(
        &self,
        shard: ShardId,
        request: &ReadbackRequest,
    ) -> Result<ReadbackReply, StoreError> {
        let attempt = |target, _covered_term| async move {
            match target {
                CallTarget::Local(group) => {
                    let reply = group.propose(request.0.clone().into()).await?;
                    Ok((reply.to_vec(), Vec::new()))
                }
                CallTarget::Remote(node) => {
                    let kind = StoreRequestKind::ProposeAndRead;
                    let request = wire::encode_request(shard, kind, &encode(request));
                    decode::<ReadbackReply>(&self.call(node, request).await?)
                        .map_err(|error| AttemptError::Group(GroupFailure::internal(error)))
                }
            }
        };
        self.retry_until_deadline(shard, CallEffect::ConfirmsLeader, attempt).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readback_keeps_its_wire_format() {
        let sample: &[u8] = b"\x02ab\0";
        let request: ReadbackRequest = (b"ab".to_vec(), Vec::new());
        assert_eq!(encode(&request), sample);
        assert_eq!(decode::<ReadbackReply>(sample).unwrap(), (request.0, Vec::new()));
    }
}
