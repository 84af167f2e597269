//! openraft's network layer: the RPC client for a group's other replicas.

use std::{future::Future, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt, Stream, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use mailrook_transport::{ClusterNetwork, NodeCallError, TrafficClass};
use mailrook_types::{Call, NodeId, ShardId};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    impls::EmptyNode,
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::{sync::mpsc, time::Instant};

use super::{
    catch_up::CommitMonitor,
    commit_pacer::CommitPacer,
    group_log::GroupLog,
    peer_calls,
    replica_state::ReplicaState,
    replication_backlog::{BacklogShare, ReplicationBacklog},
    sender_check::stop_stale_replica,
    snapshot::SnapshotSource,
    snapshot_sender::SnapshotSender,
    standby_mode::StandbyMode,
    standby_wait::once_durable,
    types::{LogId, RaftTypes, Snapshot, Vote},
    wire::{self, RaftResponse, WireAppendResult},
};
use crate::FaultInjection;

/// Reconnect delay. It is short, because the group benefits from a returning voter immediately.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Creates a [`ReplicaClient`] for each peer replica.
#[derive(Clone)]
pub(super) struct ReplicaClientFactory {
    pub(super) shard: ShardId,
    pub(super) network: Arc<dyn ClusterNetwork>,
    pub(super) snapshots: SnapshotSender,
    pub(super) replica_state: Arc<ReplicaState>,
    pub(super) commits: Arc<CommitMonitor>,
    pub(super) log: GroupLog,
    pub(super) standby_mode: Arc<StandbyMode>,
    pub(super) fault_injection: Option<FaultInjection>,
}

impl RaftNetworkFactory<RaftTypes> for ReplicaClientFactory {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> ReplicaClient {
        ReplicaClient { to: NodeId(target), factory: self.clone() }
    }
}

impl ReplicaClientFactory {
    /// Builds the error for a peer that reports a later quorum recovery of the group, and stops
    /// this replica if it is stale.
    fn stale_replica_error(&self, by: NodeId, recoveries: u64) -> RPCError<RaftTypes> {
        if recoveries > self.replica_state.recovery_count() {
            stop_stale_replica(&self.replica_state, by);
        }
        network_error("this replica is stale: it predates a recovery of the group")
    }

    /// Records how far a peer's log is durable, for the [standby wait](super::standby_wait).
    fn record_append(&self, result: &AppendResult<RaftTypes>) {
        if let Ok(position) = result {
            self.replica_state.standby.acknowledge(*position);
        }
    }
}

/// RPC client for one peer replica.
pub(super) struct ReplicaClient {
    to: NodeId,
    factory: ReplicaClientFactory,
}

/// Converts a failed call into openraft's error, which decides between backing off and an immediate retry.
fn rpc_error(error: NodeCallError) -> RPCError<RaftTypes> {
    match error {
        NodeCallError::Unreachable { .. } | NodeCallError::Refused { .. } => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
        NodeCallError::OutcomeUnknown { .. } => RPCError::Network(NetworkError::new(&error)),
    }
}

fn network_error(what: impl ToString) -> RPCError<RaftTypes> {
    RPCError::Network(NetworkError::new(&io::Error::other(what.to_string())))
}

fn stream_closed_error() -> RPCError<RaftTypes> {
    RPCError::Unreachable(Unreachable::new(&io::Error::other("the replication stream was closed")))
}

/// Responses to a stream of append requests, in the order of the requests.
type AppendResponseStream<'s> = BoxStream<'s, Result<AppendResult<RaftTypes>, RPCError<RaftTypes>>>;

impl ReplicaClient {
    async fn call<T>(
        &self,
        call: Call<Bytes, RaftResponse, T>,
        timeout: Duration,
    ) -> Result<T, RPCError<RaftTypes>> {
        let response = self.send_request(call.request, timeout).await?;
        call.decoder.decode(response).map_err(network_error)
    }

    async fn send_request(
        &self,
        request: Bytes,
        timeout: Duration,
    ) -> Result<RaftResponse, RPCError<RaftTypes>> {
        let deadline = Instant::now() + timeout;
        let call = self.factory.network.call(self.to, TrafficClass::Consensus, request, deadline);
        let reply = call.await.map_err(rpc_error)?;
        match wire::decode_response(&reply).map_err(network_error)? {
            RaftResponse::StaleSender { recoveries } => {
                Err(self.factory.stale_replica_error(self.to, recoveries))
            }
            response => Ok(response),
        }
    }

    /// Sends the requests of `input`, and returns the stream of their responses.
    fn stream_entries<S>(
        &self,
        input: S,
    ) -> Result<AppendResponseStream<'static>, RPCError<RaftTypes>>
    where
        S: Stream<Item = AppendEntriesRequest<RaftTypes>> + OptionalSend + Unpin + 'static,
    {
        let opening = wire::encode_stream_request(self.factory.shard);
        let stream = self
            .factory
            .network
            .open_stream(self.to, TrafficClass::Consensus, opening)
            .map_err(rpc_error)?;
        let (sent_requests, unanswered) = mpsc::unbounded_channel();
        tokio::spawn(forward_requests(
            self.factory.shard,
            input,
            stream.outgoing,
            sent_requests,
            self.factory.snapshots.backlogs.of(self.to),
        ));
        let responses = AppendResponses {
            incoming: stream.incoming,
            unanswered,
            broken: false,
            response_count: 0,
            from: self.to,
            factory: self.factory.clone(),
        };
        Ok(stream::unfold(responses, AppendResponses::next).boxed())
    }
}

/// Last log ID of an in-flight request, and its share of the peer's backlog; `None` if the stream
/// was closed while idle. openraft would reopen it without backoff unless that is an error.
type SentRequest = Option<(Option<LogId>, BacklogShare)>;

/// Forwards requests to the stream until either side closes. The stream's flow control limits the
/// requests in flight.
async fn forward_requests<S>(
    shard: ShardId,
    input: S,
    outgoing: mpsc::Sender<Bytes>,
    sent_requests: mpsc::UnboundedSender<SentRequest>,
    backlog: ReplicationBacklog,
) where
    S: Stream<Item = AppendEntriesRequest<RaftTypes>> + Unpin,
{
    let mut requests = CommitPacer::new(shard, input);
    loop {
        let request = tokio::select! {
            biased;
            request = requests.next_request() => request,
            // The responses are no longer wanted.
            () = sent_requests.closed() => return,
            () = outgoing.closed() => {
                let _ = sent_requests.send(None);
                return;
            }
        };
        let Some(request) = request else { return };
        let item = wire::encode_append(shard, &request);
        let sent = (request.last_log_id(), backlog.add(item.len()));
        if sent_requests.send(Some(sent)).is_err() {
            return;
        }
        let is_sent = tokio::select! {
            biased;
            result = outgoing.send(item) => result.is_ok(),
            // A pending `input` can hold a lock that openraft needs for its next stream.
            () = sent_requests.closed() => false,
        };
        if !is_sent {
            return;
        }
    }
}

/// Reads the responses on a replication stream.
struct AppendResponses {
    incoming: mpsc::Receiver<Bytes>,
    unanswered: mpsc::UnboundedReceiver<SentRequest>,
    broken: bool,
    response_count: u64,
    from: NodeId,
    factory: ReplicaClientFactory,
}

impl AppendResponses {
    async fn next(
        mut self,
    ) -> Option<(Result<AppendResult<RaftTypes>, RPCError<RaftTypes>>, AppendResponses)> {
        if self.broken {
            return None;
        }
        // Yields `None` once every request has been sent and has received its response.
        let Some((last, share)) = self.unanswered.recv().await? else {
            return Some((Err(stream_closed_error()), self));
        };
        // The first response confirms that the follower's log matches up to this point.
        let skips_confirmation = self.factory.fault_injection
            == Some(FaultInjection::AckBeforeQuorum)
            && self.response_count > 0;
        let response = if skips_confirmation && !self.incoming.is_closed() {
            // Consume and discard the response.
            let _ = self.incoming.try_recv();
            Ok(Ok(last))
        } else {
            self.receive_response(share.response_timeout()).await
        };
        self.response_count += 1;
        self.broken = response.is_err();
        Some((response, self))
    }

    async fn receive_response(
        &mut self,
        timeout: Duration,
    ) -> Result<AppendResult<RaftTypes>, RPCError<RaftTypes>> {
        match tokio::time::timeout(timeout, self.incoming.recv()).await {
            Ok(Some(item)) => self.decode_response(&item),
            Ok(None) => Err(stream_closed_error()),
            Err(_) => Err(network_error("AppendEntries timed out")),
        }
    }

    fn decode_response(&self, item: &[u8]) -> Result<AppendResult<RaftTypes>, RPCError<RaftTypes>> {
        match wire::decode_response(item).map_err(network_error)? {
            WireAppendResult::StaleSender { recoveries } => {
                Err(self.factory.stale_replica_error(self.from, recoveries))
            }
            appended => wire::stream_result_from_wire(appended)
                .inspect(|result| self.factory.record_append(result))
                .map_err(network_error),
        }
    }
}

impl RaftNetworkV2<RaftTypes> for ReplicaClient {
    type SnapshotData = SnapshotSource;

    /// Sends a single request as a call, which takes two frames; a stream takes five.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendResult<RaftTypes>, RPCError<RaftTypes>> {
        let call = peer_calls::append_entries(self.factory.shard, &request);
        let appended = self.call(call, option.hard_ttl()).await?;
        wire::append_response_from_wire(appended, &request)
            .inspect(|result| self.factory.record_append(result))
            .map_err(network_error)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResponseStream<'s>, RPCError<RaftTypes>>>
    where
        S: Stream<Item = AppendEntriesRequest<RaftTypes>> + OptionalSend + Unpin + 'static,
    {
        async move {
            // openraft passes each heartbeat as a stream of one request.
            if input.size_hint() == (1, Some(1))
                && let Some(request) = input.next().await
            {
                let result = RaftNetworkV2::append_entries(self, request, option).await?;
                let responses: AppendResponseStream<'s> = stream::iter([Ok(result)]).boxed();
                return Ok(responses);
            }
            let (log, mode) = (self.factory.log.clone(), Arc::clone(&self.factory.standby_mode));
            let input = once_durable(input, log, mode);
            let responses: AppendResponseStream<'s> = self.stream_entries(input)?;
            Ok(responses)
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        let call = peer_calls::vote(self.factory.shard, &request);
        self.call(call, option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        let call = peer_calls::pre_vote(self.factory.shard, &request);
        self.call(call, option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let sending =
            self.factory.snapshots.send_snapshot(&self.factory, self.to, vote, snapshot.snapshot);
        tokio::select! {
            biased;
            sent = sending => sent.map(SnapshotResponse::new),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RPCError<RaftTypes>> {
        let call = peer_calls::transfer_leader(self.factory.shard, &request);
        self.call(call, option.soft_ttl()).await.map(Ok)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn closing_an_idle_stream_is_reported() {
        let (outgoing, transport) = mpsc::channel(1);
        let (sent, mut unanswered) = mpsc::unbounded_channel();
        drop(transport);
        let backlog = ReplicationBacklog::default();
        forward_requests(ShardId(1), stream::pending(), outgoing, sent, backlog).await;
        assert!(matches!(unanswered.recv().await, Some(None)));
    }
}
