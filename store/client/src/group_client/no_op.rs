//! Operations that change nothing, answered by a linearizable read instead of a log entry.
//!
//! The local replica predicts that an operation changes nothing, and the leader decides after a read
//! barrier. The check never proposes, so any failure leaves the operation to be proposed as usual.
//!
//! The body of a [`StoreRequestKind::NoOpCheck`] is a [`NoOpRequest`], and its answer a [`NoOpReply`].

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::FutureExt;
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_kv::{decode, encode};
use mailrook_mailbox::{
    AccountOperation, AccountOperationReply, NoOpCheck, ShardAnswer, ShardQuery,
};
use mailrook_store_api::{OperationTracker, Readback};
use mailrook_types::{AccountId, NodeId, ShardId};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::{AttemptError, CallEffect, GroupClient, busy_leader::CallDeadline};
use crate::{
    StoreClient,
    group_routes::CallTarget,
    wire::{self, GroupFailure, StoreRequestKind},
};

/// Timeouts of the read barrier, and of the whole check. After either, the operation is proposed
/// normally, which handles failover and reports the delay.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(250);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct NoOpRequest {
    /// Term in which the sender followed the receiver when it built the request.
    term: u64,
    account: AccountId,
    operation: AccountOperation,
    readback: Vec<ShardQuery>,
}

/// Reply to the operation and answers to the readback; `None` if the operation must be proposed.
type NoOpReply = Option<(AccountOperationReply, Vec<ShardAnswer>)>;

impl StoreClient {
    /// Returns the operation's reply if it would change nothing. Otherwise it must be proposed.
    pub(crate) async fn reply_if_no_op(
        &self,
        sequence: &OperationTracker,
        account: AccountId,
        operation: &AccountOperation,
        readback: &mut Readback,
    ) -> Option<AccountOperationReply> {
        let check = NoOpCheck::new(operation)?;
        let shard = self.inner.placement.get(account)?;
        // An unanswered operation may be in the log, and must not be overtaken.
        if sequence.has_unanswered() {
            return None;
        }
        let groups = &self.inner.groups;
        let replica = groups.local_replica(shard)?;
        // Real changes do not wait for a barrier.
        predict(&replica, &check, account)?;
        let (leader, term) = replica.leader_and_term()?;
        let target = match groups.remote_leader(shard) {
            None => CallTarget::Local(replica),
            Some(node) if node == leader => CallTarget::Remote(node),
            Some(_) => return None,
        };
        let queries = readback.queries.clone();
        let request =
            NoOpRequest { term, account, operation: operation.clone(), readback: queries };
        // Boxed, so that the future of every other write does not grow.
        let (reply, answers) = groups.check_no_op(shard, target, &request).boxed().await?;
        readback.answers = answers;
        self.inner.loads.record_request(account, shard, 0);
        Some(reply)
    }
}

impl GroupClient {
    /// Asks the leader, in a single attempt.
    async fn check_no_op(
        &self,
        shard: ShardId,
        target: CallTarget,
        request: &NoOpRequest,
    ) -> NoOpReply {
        let attempt = |target, _covered_term| async move {
            match target {
                CallTarget::Local(group) => {
                    let reply = request.reply_after(group.read_barrier(), &group).await?;
                    Ok(reply.map(|reply| (reply, Vec::new())))
                }
                CallTarget::Remote(node) => {
                    let kind = StoreRequestKind::NoOpCheck;
                    let request = wire::encode_request(shard, kind, &encode(request));
                    decode::<NoOpReply>(&self.call(node, request).await?)
                        .map_err(|error| AttemptError::Group(GroupFailure::internal(error)))
                }
            }
        };
        let mut deadline = CallDeadline::new(Instant::now(), CHECK_TIMEOUT);
        let effect = CallEffect::ConfirmsLeader;
        self.attempt_once(shard, effect, target, &mut deadline, &attempt).await.ok()?
    }

    /// Answers a [`StoreRequestKind::NoOpCheck`].
    pub(crate) async fn serve_no_op_check(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        follower: NodeId,
        body: &[u8],
    ) -> Result<Bytes, GroupFailure> {
        let request = decode::<NoOpRequest>(body).map_err(GroupFailure::internal)?;
        let barrier = group.read_barrier_confirmed_by(follower, request.term);
        let Some(reply) = request.reply_after(barrier, group).await? else {
            return Ok(encode::<NoOpReply>(&None).into());
        };
        let answers = self.read_back(group, &request.readback, &reply).await;
        Ok(encode::<NoOpReply>(&Some((reply, answers))).into())
    }
}

impl NoOpRequest {
    /// Passes the barrier, and then returns the operation's reply if it changes nothing.
    async fn reply_after(
        &self,
        barrier: impl Future<Output = Result<(), GroupError>>,
        leader: &Arc<dyn ConsensusGroup>,
    ) -> Result<Option<AccountOperationReply>, GroupError> {
        timeout(BARRIER_TIMEOUT, barrier).await.map_err(|_| GroupError::Timeout)??;
        Ok(NoOpCheck::new(&self.operation).and_then(|check| predict(leader, &check, self.account)))
    }
}

/// Returns the reply that the replica would give now; `None` also after a cache miss.
fn predict(
    replica: &Arc<dyn ConsensusGroup>,
    check: &NoOpCheck<'_>,
    account: AccountId,
) -> Option<AccountOperationReply> {
    replica.try_read(|state, _| check.reply(state, account)).ok()??
}
