//! Handles Raft RPCs from other replicas.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use mailrook_pacing::Backoff;
use mailrook_transport::{NodeChannel, NodeName, NodeRequestError, TrafficClass};
use mailrook_types::NodeId;
use openraft::{
    EntryPayload,
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, TransferLeaderRequest},
};
use thiserror::Error;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::Instant,
};

use super::{
    raft_group::RaftGroup,
    sender_check::SenderRejection,
    types::{LogId, RaftTypes, Vote},
    wire::{self, RaftRequest, RaftResponse, WireAppendResult, WireError, WireVote},
};
use crate::{GroupError, simulation::run_blocking};

/// Initial backoff before a replica with a full disk requests another snapshot. A retry is needed
/// if the leader compacted its log only up to just before the entry that does not fit.
const SNAPSHOT_REQUEST_RETRY_MIN: Duration = Duration::from_secs(1);
const SNAPSHOT_REQUEST_RETRY_MAX: Duration = Duration::from_secs(60);

/// Timeout for handling a heartbeat, a little above its sender's. Without it, the heartbeats that
/// wait for a hung disk would take all of the connection's request slots.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);

impl RaftGroup {
    /// Handles a request from another replica. Errors are returned to the sender.
    pub(crate) async fn handle_request(
        &self,
        from: NodeId,
        body: Bytes,
    ) -> Result<Bytes, NodeRequestError> {
        self.replica_state.check_running().map_err(NodeRequestError::unavailable)?;
        let (request, rest) = wire::decode_request(&body)?;
        let sender_check = match &request {
            RaftRequest::Append { vote, .. }
            | RaftRequest::ConfirmTerm(vote)
            | RaftRequest::TransferLeader { from: vote, .. } => {
                self.check_sender(from, *vote, true)
            }
            RaftRequest::Vote(request) | RaftRequest::PreVote(request) => {
                self.check_sender(from, request.vote, false)
            }
            RaftRequest::CanLead
            | RaftRequest::ConfirmTerms(_)
            | RaftRequest::TableCondition
            | RaftRequest::SendState
            | RaftRequest::CompactLog => Ok(()),
        };
        let response = match sender_check {
            Ok(()) => self.dispatch_request(request, rest).await?,
            Err(SenderRejection::StaleSender { recoveries }) => {
                RaftResponse::StaleSender { recoveries }
            }
            Err(rejection) => return Err(NodeRequestError::refused(rejection)),
        };
        Ok(wire::encode_response(&response))
    }

    /// Answers one check of a [`RaftRequest::ConfirmTerms`], from memory.
    pub(crate) fn confirm_term(&self, from: NodeId, vote: WireVote) -> Option<bool> {
        self.replica_state.check_running().ok()?;
        match self.check_sender(from, vote, true) {
            Ok(()) => Some(self.replica_state.is_in_term(&Vote::from(vote))),
            Err(SenderRejection::StaleSender { .. }) => Some(false),
            Err(_) => None,
        }
    }

    async fn dispatch_request(
        &self,
        request: RaftRequest,
        rest: Bytes,
    ) -> Result<RaftResponse, NodeRequestError> {
        match request {
            append @ RaftRequest::Append { .. } => {
                let request = self.accept_append(append, rest)?;
                let response = self.raft.append_entries(request);
                let response = tokio::time::timeout(HEARTBEAT_TIMEOUT, response).await;
                let response = response.map_err(NodeRequestError::unavailable)?;
                Ok(wire::append_response_to_wire(&response.map_err(NodeRequestError::unavailable)?))
            }
            RaftRequest::ConfirmTerm(vote) => {
                Ok(RaftResponse::TermConfirmed(self.replica_state.is_in_term(&Vote::from(vote))))
            }
            RaftRequest::Vote(request) => {
                let request = wire::vote_request_from_wire(request, self.replica_state.vote());
                let response = self.raft.vote(request).await;
                Ok(wire::vote_response_to_wire(&response.map_err(NodeRequestError::unavailable)?))
            }
            RaftRequest::PreVote(request) => {
                self.release_lost_leader().await;
                let request = wire::vote_request_from_wire(request, None);
                let response = self.raft.pre_vote(request).await;
                Ok(wire::vote_response_to_wire(&response.map_err(NodeRequestError::unavailable)?))
            }
            RaftRequest::CanLead
            | RaftRequest::ConfirmTerms(_)
            | RaftRequest::TableCondition
            | RaftRequest::SendState => Err(NodeRequestError::invalid(
                "misrouted request: it must be handled by the node, not by a replica",
            )),
            RaftRequest::CompactLog => {
                let state = Arc::clone(&self.state);
                let flushed = run_blocking(move || state.flush()).await;
                flushed
                    .map_err(NodeRequestError::unavailable)?
                    .map_err(NodeRequestError::unavailable)?;
                self.compact_log_for_follower();
                Ok(RaftResponse::CompactingLog)
            }
            RaftRequest::TransferLeader { to, .. }
                if to == self.network.node_id().0 && !self.may_lead() =>
            {
                Err(NodeRequestError::unavailable("this replica has not caught up yet"))
            }
            RaftRequest::TransferLeader { from, to, last } => {
                let request = TransferLeaderRequest::new(from.into(), to, last.map(LogId::from));
                let response = self.raft.handle_transfer_leader(request).await;
                match response.map_err(NodeRequestError::unavailable)? {
                    Ok(()) => Ok(RaftResponse::TransferAccepted),
                    Err(refused) => Err(NodeRequestError::refused(refused)),
                }
            }
        }
    }

    /// Decodes an AppendEntries request and validates its sender before it is passed to openraft.
    fn accept_append(
        &self,
        request: RaftRequest,
        rest: Bytes,
    ) -> Result<AppendEntriesRequest<RaftTypes>, EntryStreamError> {
        let request = wire::decode_append(request, rest)?;
        self.replica_state.observe_leader(&request.vote);
        if let Some(committed) = request.leader_commit {
            self.record_leader_commit(committed);
        }
        let lengths = request.entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(command) => command.bytes.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        if let Some(longest) = lengths.max() {
            self.reserve.check_replicated_entries(longest)?;
        }
        Ok(request)
    }

    /// Asks the leader to compact its log, so that it sends a snapshot instead. This replica has no
    /// space for the leader's entries, although later entries may free space and the leader's
    /// entire state may be smaller than this replica's.
    fn request_snapshot(&self, leader: NodeId) {
        let mut last_request = self.snapshot_request.lock();
        let backoff = Backoff::new(SNAPSHOT_REQUEST_RETRY_MIN, SNAPSHOT_REQUEST_RETRY_MAX);
        let retries = match *last_request {
            Some((at, retries)) if at.elapsed() < backoff.delay(retries) => return,
            Some((at, retries)) if at.elapsed() < 2 * SNAPSHOT_REQUEST_RETRY_MAX => {
                retries.saturating_add(1)
            }
            // Space was available in the meantime, so reset the backoff.
            _ => 0,
        };
        *last_request = Some((Instant::now(), retries));
        let request = wire::encode_request(self.shard, &RaftRequest::CompactLog);
        let deadline = Instant::now() + SNAPSHOT_REQUEST_RETRY_MAX;
        let call = self.network.call(leader, TrafficClass::Consensus, request, deadline);
        let shard = self.shard;
        tokio::spawn(async move {
            if let Err(error) = call.await {
                tracing::debug!(%shard, leader = %NodeName(leader), %error, "this replica is out of disk space, and the leader did not compact its Raft log on request");
            }
        });
    }

    /// Serves a stream of AppendEntries requests, responding in order.
    pub(crate) async fn receive_entries(self: Arc<Self>, from: NodeId, stream: NodeChannel) {
        let NodeChannel { outgoing, incoming } = stream;
        let (entry_permits, mut held_permits) = mpsc::unbounded_channel();
        let entries = EntryRequestStream {
            group: Arc::clone(&self),
            from,
            incoming,
            responses: outgoing.clone(),
            entry_permits,
        };
        let requests = stream::unfold(entries, EntryRequestStream::next);
        let mut results = std::pin::pin!(self.raft.stream_append(requests));
        loop {
            let result = tokio::select! {
                biased;
                result = results.next() => result,
                // The leader has failed, or has opened another stream.
                () = outgoing.closed() => return,
                _ = self.replica_state.wait_until(|_| false) => return,
            };
            // Responses are in request order, and each is sent once its entries are durable.
            drop(held_permits.try_recv());
            // A fatal openraft error closes the stream and stops the replica.
            let Some(Ok(result)) = result else { return };
            let item = wire::encode_response(&wire::stream_result_to_wire(&result));
            if outgoing.send(item).await.is_err() {
                return;
            }
        }
    }

    /// Returns this replica's last vote, or the vote of a newer leader that it has observed.
    pub(crate) fn last_vote(&self) -> Option<Vote> {
        let vote = self.raft.metrics().borrow_watched().vote;
        let observed =
            self.replica_state.observed_leader_vote().filter(|observed| *observed > vote);
        let vote = observed.unwrap_or(vote);
        (vote.leader_id.term > 0).then_some(vote)
    }

    /// Starts an election to replace the leader or candidate whose vote is `replaced`.
    pub(crate) async fn replace_leader(&self, replaced: Vote) {
        if !self.may_lead() {
            return;
        }
        let own = self.network.node_id().0;
        let started = if replaced.committed {
            let request = TransferLeaderRequest::new(replaced, own, None);
            self.raft.handle_transfer_leader(request).await.map(drop)
        } else {
            self.raft.trigger().elect(false).await
        };
        if let Err(fatal) = started {
            tracing::warn!(shard = %self.shard(), %fatal, "cannot start an election");
        }
    }

    /// Starts an election with a pre-vote. Replicas that still follow another leader reject it, so
    /// the term is not incremented.
    pub(crate) async fn start_election(&self) {
        if !self.may_lead() {
            return;
        }
        self.release_lost_leader().await;
        if let Err(fatal) = self.raft.trigger().elect(true).await {
            tracing::warn!(shard = %self.shard(), %fatal, "cannot start an election");
        }
    }

    /// Voters of the last membership in the log.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.raft.voter_ids().map(NodeId).collect()
    }

    /// Last entry of the log.
    pub(crate) fn last_entry(&self) -> Option<LogId> {
        self.log.last()
    }
}

/// Reason why a stream of append requests ends.
#[derive(Debug, Error)]
enum EntryStreamError {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    NotAdmitted(#[from] SenderRejection),
    /// The disk is full. The leader resends the entries until there is space.
    #[error(transparent)]
    NoRoom(#[from] GroupError),
}

impl From<EntryStreamError> for NodeRequestError {
    fn from(error: EntryStreamError) -> NodeRequestError {
        match error {
            EntryStreamError::Wire(error) => error.into(),
            EntryStreamError::NotAdmitted(rejection) => NodeRequestError::refused(rejection),
            EntryStreamError::NoRoom(error) => NodeRequestError::unavailable(error),
        }
    }
}

/// Incoming append requests of a stream.
struct EntryRequestStream {
    group: Arc<RaftGroup>,
    from: NodeId,
    incoming: mpsc::Receiver<Bytes>,
    responses: mpsc::Sender<Bytes>,
    /// Forwards each request's memory permit, which is held until the response is sent.
    entry_permits: mpsc::UnboundedSender<Option<OwnedSemaphorePermit>>,
}

impl EntryRequestStream {
    async fn next(mut self) -> Option<(AppendEntriesRequest<RaftTypes>, EntryRequestStream)> {
        let item = self.incoming.recv().await?;
        let bytes = item.len();
        let error = match self.read(item) {
            Ok(request) => {
                let permit = match request.entries.is_empty() {
                    true => None,
                    false => self.group.reserve.reserve_entry_memory(bytes).await,
                };
                // The responses are no longer wanted, so the stream ends.
                self.entry_permits.send(permit).ok()?;
                return Some((request, self));
            }
            Err(error) => error,
        };
        match &error {
            // Not logged here: it was reported when the disk became full.
            EntryStreamError::NoRoom(_) => self.group.request_snapshot(self.from),
            error => {
                tracing::warn!(shard = %self.group.shard(), from = %NodeName(self.from), %error, "rejected a replication stream");
            }
        }
        if let EntryStreamError::NotAdmitted(SenderRejection::StaleSender { recoveries }) = error {
            let response = wire::encode_response(&WireAppendResult::StaleSender { recoveries });
            // A send error means that the sender has disconnected. Its next stream gets the same
            // response.
            let _ = self.responses.send(response).await;
        }
        None
    }

    fn read(&self, item: Bytes) -> Result<AppendEntriesRequest<RaftTypes>, EntryStreamError> {
        let (_shard, body) = wire::split_shard(item)?;
        let (request, rest) = wire::decode_request(&body)?;
        if let RaftRequest::Append { vote, .. } = &request {
            self.group.check_sender(self.from, *vote, true)?;
        }
        self.group.accept_append(request, rest)
    }
}
