//! Calls to Raft groups. Each is sent to the group's leader, on any node, and retried until it gets
//! a reply or its deadline passes.

mod busy_leader;
mod chunk_salvage;
pub(crate) mod cold_reads;
mod covered_reads;
mod follower_query;
mod local_reads;
mod no_op;
mod readback;
mod upload_limit;
pub(crate) mod word_lookup;

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_cluster::{ConsensusGroup, GroupError, RaftRole};
use mailrook_cold::ColdReader;
use mailrook_kv::{KvError, decode, encode};
use mailrook_mailbox::{
    ShardAnswer, ShardCommand, ShardCommandCall, ShardQuery, ShardQueryCall, ShardReply,
};
use mailrook_meta::{
    IdempotentMetaCommand, MetaAnswer, MetaCommandCall, MetaQuery, MetaQueryCall, MetaReply,
};
use mailrook_pacing::Backoff;
use mailrook_store_api::StoreError;
use mailrook_store_api::call_context::SharedBarrier;
use mailrook_transport::{LinkState, NodeCallError, NodeChannel, TrafficClass};
use mailrook_types::{NodeId, ShardId, StalledCallCause, Timestamp};
use tokio::time::Instant;

use self::busy_leader::{BUSY_WAIT_MAX, CallDeadline};
use crate::{
    change_stream::ChangeStreamRequest,
    feature_level::FeatureLevelCache,
    group_routes::{CallTarget, GroupRoutes, StoreClientDependencies},
    read_offload::{ReadPool, is_long_query},
    stalled_calls::StallTracker,
    wire::{self, GroupFailure, StoreRequestKind},
};

/// Sends calls to the leaders of groups.
pub(crate) struct GroupClient {
    routes: GroupRoutes,
    deadline: Duration,
    pub(crate) reads: ReadPool,
    pub(crate) cold: ColdReader,
    pub(crate) level: FeatureLevelCache,
    unchecked_uploads: upload_limit::UncheckedUploads,
}

/// Backoff before a retry. An election takes tens of milliseconds, and the maximum bounds the delay
/// in noticing a new leader.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(50));
/// Maximum number of leader redirects followed without a backoff, because two nodes may each name
/// the other as leader.
const REDIRECTS_MAX: u32 = 4;
/// Maximum time to find a leader whose disk is not full.
const DISK_FULL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of one attempt on another node, unless it is busy. Retrying a proposal is safe.
const TRY_MAX: Duration = Duration::from_secs(5);

/// Interval between checks of the link to the node being called.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Effect of a successful call on its session's [`SharedBarrier`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallEffect {
    /// The call is a commit or a linearizable read, which covers the session's next reads.
    ConfirmsLeader,
    /// The session's next read passes a new barrier.
    EndsSharing,
}

/// Failure of one attempt.
enum AttemptError {
    /// The Raft group refused the request or failed.
    Group(GroupFailure),
    /// The node could not be reached, or the connection was lost.
    Node(NodeCallError),
    /// No known node has a replica of the group.
    NoTarget,
}

impl From<GroupError> for AttemptError {
    fn from(error: GroupError) -> AttemptError {
        AttemptError::Group(error.into())
    }
}

impl GroupClient {
    pub(crate) fn new(
        connectivity: StoreClientDependencies,
        deadline: Duration,
        cold: ColdReader,
    ) -> GroupClient {
        GroupClient {
            routes: GroupRoutes::new(connectivity),
            deadline,
            reads: ReadPool::default(),
            cold,
            level: FeatureLevelCache::default(),
            unchecked_uploads: upload_limit::UncheckedUploads::default(),
        }
    }

    /// This process's replica of a group, unless it is stopped.
    pub(crate) fn local_replica(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>> {
        self.routes.local_replica(shard)
    }

    /// This process's replica of a group, if it applies changes soon after they commit.
    pub(crate) fn current_replica(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>> {
        let replica = self.local_replica(shard)?;
        replica.capabilities().reports_changes().then_some(replica)
    }

    /// Last known leader of a group, if it is another node.
    pub(crate) fn remote_leader(&self, shard: ShardId) -> Option<NodeId> {
        let leader = self.routes.leader(shard)?;
        (leader != self.routes.connectivity.network.node_id()).then_some(leader)
    }

    /// Last known leader of a group, learned from responses or from the local replica.
    pub(crate) fn known_leader(&self, shard: ShardId) -> Option<NodeId> {
        let by_copy = || Some(NodeId(self.local_replica(shard)?.status().leader?));
        self.routes.leader(shard).or_else(by_copy)
    }

    /// Number of leader changes that were noticed, by group.
    pub(crate) fn leader_changes(&self) -> Vec<(ShardId, u64)> {
        self.routes.leader_changes()
    }

    /// Opens a stream of the group's changes from another node. Returns that node and the stream.
    pub(crate) fn open_change_stream(&self, shard: ShardId) -> Option<(NodeId, NodeChannel)> {
        let node = self.routes.remote_target(shard)?;
        let body = encode(&ChangeStreamRequest::WatchedAccounts);
        let request = wire::encode_request(shard, StoreRequestKind::Watch, &body);
        let opened =
            self.routes.connectivity.network.open_stream(node, TrafficClass::Store, request);
        if opened.is_err() {
            self.routes.record_leader(shard, None);
        }
        opened.ok().map(|stream| (node, stream))
    }

    /// True if `node` is unreachable, or another node is known to lead the group.
    pub(crate) fn is_replaced(&self, shard: ShardId, node: NodeId) -> bool {
        let leader = self.routes.leader(shard);
        leader.is_some_and(|leader| leader != node)
            || self.routes.connectivity.network.link_state(node) != LinkState::Up
    }

    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    /// Sends a typed command to a shard. The call is borrowed, so that it can be sent again.
    pub(crate) async fn write_shard<T>(
        &self,
        shard: ShardId,
        call: &ShardCommandCall<T>,
    ) -> Result<T, StoreError> {
        let reply = self.shard_command(shard, &call.request).await?;
        Ok(call.decoder.decode(reply)?)
    }

    pub(crate) async fn read_shard<T>(
        &self,
        shard: ShardId,
        call: &ShardQueryCall<T>,
    ) -> Result<T, StoreError> {
        let answer = self.shard_query(shard, &call.request).await?;
        Ok(call.decoder.decode(answer)?)
    }

    pub(crate) async fn read_meta<T>(&self, call: &MetaQueryCall<T>) -> Result<T, StoreError> {
        let answer = self.meta_query(&call.request).await?;
        Ok(call.decoder.decode(answer)?)
    }

    /// Sends a command to a shard. The command may be applied several times, but takes effect once.
    pub(crate) async fn shard_command(
        &self,
        shard: ShardId,
        command: &ShardCommand,
    ) -> Result<ShardReply, StoreError> {
        self.check_sendable(command.required_feature()).await?;
        let reply = self.propose(shard, command.encode().into()).await?;
        ShardReply::decode(&reply).map_err(internal)
    }

    pub(crate) async fn shard_query(
        &self,
        shard: ShardId,
        query: &ShardQuery,
    ) -> Result<ShardAnswer, StoreError> {
        self.check_sendable(query.required_feature()).await?;
        if let Some(answer) = read_local_chunks(self, shard, query).await {
            return Ok(answer);
        }
        let read = self.query_shard_leader(shard, query, CallEffect::EndsSharing);
        let (answer, _) = read.await?;
        if !matches!(answer, ShardAnswer::ColdChunks(_) | ShardAnswer::ColdBodies(_)) {
            return Ok(answer);
        }
        // Boxed, so that other queries do not carry this state.
        Box::pin(self.resolve_cold_parts(answer)).await
    }

    /// Returns a shard's log time, which determines when its data expires.
    pub(crate) async fn log_time(&self, shard: ShardId) -> Result<Timestamp, StoreError> {
        let here = |group: Arc<dyn ConsensusGroup>| async move {
            group.read_barrier().await?;
            self.reads.read(&group, |_, time_ms| Ok(time_ms)).await
        };
        let there = || wire::encode_request(shard, StoreRequestKind::Time, &[]);
        let time_ms = self.query_leader(shard, here, there, decode::<i64>).await?;
        Ok(Timestamp(time_ms))
    }

    /// Sends a command to the meta group, to be carried out once.
    pub(crate) async fn meta_operation(
        &self,
        operation: &IdempotentMetaCommand,
    ) -> Result<MetaReply, StoreError> {
        let reply = self.propose(ShardId::META, operation.encode().into()).await?;
        MetaReply::decode(&reply).map_err(internal)
    }

    /// Sends an idempotent command, which needs no operation ID, to the meta group. A refusal is an
    /// internal error.
    pub(crate) async fn write_meta<T>(&self, call: &MetaCommandCall<T>) -> Result<T, StoreError> {
        self.check_sendable(call.request.required_feature()).await?;
        let reply = self.propose(ShardId::META, call.request.encode().into()).await?;
        let reply = MetaReply::decode(&reply).map_err(internal)?;
        call.decoder.decode(reply)?.map_err(internal)
    }

    pub(crate) async fn meta_query(&self, query: &MetaQuery) -> Result<MetaAnswer, StoreError> {
        let here = |group| async move { answer_meta_query(self, &group, query).await };
        let there =
            || wire::encode_request(ShardId::META, StoreRequestKind::Query, &query.encode());
        self.query_leader(ShardId::META, here, there, MetaAnswer::decode).await
    }

    async fn propose(&self, shard: ShardId, command: Bytes) -> Result<Bytes, StoreError> {
        let command = &command;
        let attempt = |target, _covered_term| async move {
            match target {
                CallTarget::Local(group) => Ok(group.propose(command.clone()).await?),
                CallTarget::Remote(node) => {
                    let request = wire::encode_request(shard, StoreRequestKind::Propose, command);
                    self.call(node, request).await
                }
            }
        };
        self.retry_until_deadline(shard, CallEffect::ConfirmsLeader, attempt).await
    }

    /// Sends a query to the group's leader. Calls `here` if the local replica is the leader, and
    /// otherwise sends the request built by `there`.
    pub(crate) async fn query_leader<A, E: std::fmt::Display, F>(
        &self,
        shard: ShardId,
        here: impl Fn(Arc<dyn ConsensusGroup>) -> F,
        there: impl Fn() -> Bytes,
        read: impl Fn(&[u8]) -> Result<A, E>,
    ) -> Result<A, StoreError>
    where
        F: Future<Output = Result<Result<A, KvError>, GroupError>>,
    {
        let (here, there, read) = (&here, &there, &read);
        let attempt = |target, _covered_term| async move {
            match target {
                CallTarget::Local(group) => Ok(here(group).await?),
                CallTarget::Remote(node) => {
                    let reply = self.call(node, there()).await?;
                    Ok(read(&reply).map_err(|error| KvError::Engine(error.to_string())))
                }
            }
        };
        self.retry_until_deadline(shard, CallEffect::EndsSharing, attempt).await?.map_err(internal)
    }

    /// Sends one request to another node. [`GroupClient::await_attempt`] provides the timeout.
    async fn call(&self, node: NodeId, request: Bytes) -> Result<Bytes, AttemptError> {
        wire::check_message_size("request", &request).map_err(AttemptError::Group)?;
        let deadline = Instant::now() + BUSY_WAIT_MAX;
        let network = &self.routes.connectivity.network;
        let mut call = network.call(node, TrafficClass::Store, request, deadline);
        loop {
            if let Ok(reply) = tokio::time::timeout(LOOK_EVERY, &mut call).await {
                return wire::decode_reply(reply.map_err(AttemptError::Node)?)
                    .map_err(AttemptError::Group);
            }
            // A machine that is paused or cut off does not close its connections.
            if network.link_state(node) == LinkState::Silent {
                return Err(AttemptError::Node(NodeCallError::OutcomeUnknown {
                    to: node,
                    cause: "the node is not responding".to_owned(),
                }));
            }
        }
    }

    /// Retries `attempt` on the group's presumed leader until it succeeds, fails permanently, or
    /// the deadline passes. `attempt` also gets the target's term if a shared barrier covers it.
    async fn retry_until_deadline<T, F>(
        &self,
        shard: ShardId,
        effect: CallEffect,
        attempt: impl Fn(CallTarget, Option<u64>) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, AttemptError>>,
    {
        let begun = Instant::now();
        let mut deadline = CallDeadline::new(begun, self.deadline);
        let mut waits = 0;
        let mut redirects = 0;
        // Reports the delay to the session when the call ends.
        let mut stall = None;
        let mut late_damage: Option<String> = None;
        loop {
            let leader = self.routes.leader(shard);
            let target = self.routes.target(shard, leader);
            let node = target.as_ref().map(|target| self.target_node(target));
            let failed = match target {
                None => AttemptError::NoTarget,
                Some(target) => {
                    match self.attempt_once(shard, effect, target, &mut deadline, &attempt).await {
                        Ok(answer) => {
                            self.record_answer(shard, node, leader, &mut stall);
                            return Ok(answer);
                        }
                        Err(failed) => failed,
                    }
                }
            };
            if matches!(&failed, AttemptError::Group(failure) if failure.is_overload()) {
                self.record_answer(shard, node, leader, &mut None);
                tokio::time::sleep(deadline.backoff_after_overload().ok_or(failed)?).await;
                continue;
            }
            deadline.record_failure(&failed);
            if stall.is_none() {
                stall = self.observe_stall(shard, begun);
            }
            let here = node == Some(self.routes.connectivity.network.node_id());
            let redirected = self.learn_leader(shard, &failed, here);
            let may_pass = failed.is_transient(begun.elapsed(), self.is_only_voter(shard));
            if !may_pass {
                return Err(failed.into());
            }
            // Damage that persists after waiting for a repair is reported as damage, not as an
            // outage. The last attempt may not show it, because it may be redirected or time out.
            if let AttemptError::Group(failure) = &failed
                && let Some(wire::StopReason::AwaitsRepair(cause)) = failure.stop_reason()
                && shard != ShardId::META
                && Instant::now() + TRY_MAX >= deadline.at()
                && begun.elapsed() >= TRY_MAX
            {
                late_damage = Some(cause.to_owned());
            }
            let backoff = BACKOFF.delay(waits);
            if Instant::now() + backoff >= deadline.at() {
                return Err(late_damage.map_or_else(|| failed.into(), StoreError::Damaged));
            }
            if let Some(stall) = &mut stall {
                stall.record_retry();
            }
            if redirected && redirects < REDIRECTS_MAX {
                redirects += 1;
                continue;
            }
            redirects = 0;
            if let Some(stall) = &mut stall {
                stall.record_wait();
            }
            tokio::time::sleep(backoff).await;
            waits += 1;
        }
    }

    /// Runs one attempt, and updates the session's shared barrier.
    async fn attempt_once<T, F>(
        &self,
        shard: ShardId,
        effect: CallEffect,
        target: CallTarget,
        deadline: &mut CallDeadline,
        attempt: &impl Fn(CallTarget, Option<u64>) -> F,
    ) -> Result<T, AttemptError>
    where
        F: Future<Output = Result<T, AttemptError>>,
    {
        let barrier = SharedBarrier::current();
        // Read before the call: a node that leads in this term later has led throughout the call.
        let leadership = match (barrier, effect) {
            (Some(_), CallEffect::ConfirmsLeader) => self.leadership_of(shard, &target),
            _ => None,
        };
        let covered_term = (barrier.zip(leadership))
            .and_then(|(barrier, known)| barrier.covers(known).then_some(known.term));
        let attempt = pin!(attempt(target.clone(), covered_term));
        let result = self.await_attempt(shard, &target, deadline, attempt).await;
        if let Some(barrier) = barrier {
            barrier.record(leadership.filter(|_| result.is_ok()));
        }
        result
    }

    fn target_node(&self, target: &CallTarget) -> NodeId {
        match target {
            CallTarget::Local(_) => self.routes.connectivity.network.node_id(),
            CallTarget::Remote(node) => *node,
        }
    }

    /// Tracks the delay of a call that must be retried. Boxed, because few calls need it.
    fn observe_stall(&self, shard: ShardId, begun: Instant) -> Option<Box<StallTracker>> {
        let leader_before = self.routes.last_known_leader(shard);
        StallTracker::new(StalledCallCause::FailOver, begun, shard, leader_before).map(Box::new)
    }

    /// Records the node that responded as the group's leader.
    fn record_answer(
        &self,
        shard: ShardId,
        by: Option<NodeId>,
        known: Option<NodeId>,
        stall: &mut Option<Box<StallTracker>>,
    ) {
        if by != known {
            self.routes.record_leader(shard, by);
        }
        if let (Some(stall), Some(by)) = (stall, by) {
            stall.record_answer(by);
        }
    }

    /// Updates the known leader after a failure. Returns true if the error names a different
    /// leader.
    fn learn_leader(&self, shard: ShardId, failed: &AttemptError, here: bool) -> bool {
        match failed {
            AttemptError::Group(GroupFailure::NotLeader { leader })
                if here
                    && !self.routes.accept_leader_from_own_replica(shard, leader.map(NodeId)) =>
            {
                self.routes.record_leader(shard, None)
            }
            AttemptError::Group(GroupFailure::NotLeader { leader }) => {
                self.routes.record_leader(shard, leader.map(NodeId))
            }
            // Another node may lead now or soon.
            _ => self.routes.record_leader(shard, None),
        }
    }

    /// True if the local replica is the group's only voter, so that no other node could serve the
    /// request.
    fn is_only_voter(&self, shard: ShardId) -> bool {
        self.local_replica(shard).is_some_and(|copy| copy.status().voters.len() <= 1)
    }
}

impl AttemptError {
    fn is_transient(&self, waited: Duration, alone: bool) -> bool {
        match self {
            AttemptError::Group(
                GroupFailure::TooLarge { .. }
                | GroupFailure::Internal(_)
                | GroupFailure::Damaged { .. },
            ) => false,
            // A full disk needs an operator. Unless another node may have space, waiting would only delay the error.
            AttemptError::Group(GroupFailure::Full { .. }) => !alone && waited < DISK_FULL_TIMEOUT,
            AttemptError::Group(_) | AttemptError::Node(_) | AttemptError::NoTarget => true,
        }
    }
}

impl From<AttemptError> for StoreError {
    fn from(failed: AttemptError) -> StoreError {
        let failure = match failed {
            AttemptError::Node(error) => return StoreError::Unavailable(error.to_string()),
            AttemptError::NoTarget => {
                return StoreError::Unavailable(
                    "no known node has a replica of the shard".to_owned(),
                );
            }
            AttemptError::Group(failure) => failure,
        };
        let text = failure.to_string();
        match failure {
            GroupFailure::TooLarge { .. } => StoreError::Unacceptable(text),
            GroupFailure::Full { .. } => StoreError::Full(text),
            GroupFailure::Internal(_) => StoreError::Internal(text),
            GroupFailure::Damaged { .. } => StoreError::Damaged(text),
            _ if failure.is_overload() => {
                StoreError::Unavailable(StoreError::OVERLOADED.to_owned())
            }
            _ => StoreError::Unavailable(text),
        }
    }
}

/// Answers a shard query from this process's replica, which must be the leader.
pub(crate) async fn answer_shard_query(
    calls: &GroupClient,
    group: &Arc<dyn ConsensusGroup>,
    query: &ShardQuery,
) -> Result<Result<ShardAnswer, KvError>, GroupError> {
    // A follower must refuse, or the caller would mistake it for the leader.
    if matches!(query, ShardQuery::Chunks { .. } | ShardQuery::BodyRange { .. })
        && group.status().role == RaftRole::Leader
        && let Some(answer) = read_local_chunks(calls, group.shard(), query).await
    {
        return Ok(Ok(answer));
    }
    group.read_barrier().await?;
    let execute = mailrook_mailbox::execute_query;
    calls.reads.query(group, query, is_long_query(query), execute).await
}

/// Answers a query to the meta group from this process's replica, which must be the leader.
pub(crate) async fn answer_meta_query(
    calls: &GroupClient,
    group: &Arc<dyn ConsensusGroup>,
    query: &MetaQuery,
) -> Result<Result<MetaAnswer, KvError>, GroupError> {
    group.read_barrier().await?;
    let answer = mailrook_meta::answer_query;
    calls.reads.query(group, query, false, answer).await
}

/// Answers a chunk query from the local replica without a read barrier: a hash identifies the same
/// bytes on every replica at all times. Returns `None` for other queries, and if the replica is slow or
/// lacks the body, which may still exist on the leader. The same goes for cold parts, whose locations
/// can change.
async fn read_local_chunks(
    calls: &GroupClient,
    shard: ShardId,
    query: &ShardQuery,
) -> Option<ShardAnswer> {
    if !matches!(query, ShardQuery::Chunks { .. } | ShardQuery::BodyRange { .. }) {
        return None;
    }
    let replica = calls.local_replica(shard)?;
    let execute = mailrook_mailbox::execute_query;
    match calls.reads.query(&replica, query, false, execute).await {
        Ok(Ok(answer @ ShardAnswer::Chunks(_))) => Some(answer),
        _ => None,
    }
}

pub(crate) fn internal(error: impl std::fmt::Display) -> StoreError {
    StoreError::Internal(error.to_string())
}

/// Checks that a shard returned one result for each of the `sent` items of a command.
pub(crate) fn one_result_each<T>(results: Vec<T>, sent: usize) -> Result<Vec<T>, StoreError> {
    match results.len() {
        count if count == sent => Ok(results),
        count => Err(internal(format_args!("the shard returned {count} results for {sent} items"))),
    }
}
