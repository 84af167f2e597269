//! Read leases on the directory: the protocol, and its implementation on the meta group's leader.
//!
//! A lease carries a revision. Until the lease expires, its holder may serve reads from any replica
//! or cache at this revision or later. A command that affects such reads returns only once all
//! holders have acknowledged its revision or their leases have expired. See `docs/design/reads.md`
//! for the reasoning.
//!
//! This is no `mailrook_supervisor::lease::Lease`: many nodes hold one at once, and the grantor keeps them in
//! memory.
//!
//! Invariant: a lease expires at most [`LEASE`] after the start of a read barrier that its grantor
//! passed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_cluster::{ConsensusGroup, GroupError, RaftRole};
use mailrook_kv::{KvError, ReadView, decode, encode};
use mailrook_meta::{
    MetaAnswer, MetaCommand, MetaQuery, answer_query, directory_revision, meta_query,
};
use mailrook_store_api::StoreError;
use mailrook_transport::{ClusterNetwork, LinkState, TrafficClass};
use mailrook_types::{Feature, NodeId, ShardId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{
    StoreClient,
    cached_directory::HeldLease,
    read_offload::ReadPool,
    wire::{self, StoreRequestKind},
};

/// Duration of a directory read lease, which is also the longest time that a lease can delay a
/// command. Nodes renew their leases every second.
pub(crate) const LEASE: Duration = Duration::from_secs(2);

/// Maximum age at which a read barrier is reused for further grants, so that the number of barriers
/// does not grow with the number of nodes.
const BARRIER_REUSE: Duration = Duration::from_millis(400);

/// Request of the directory lease protocol. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LeaseRequest {
    /// Asks the leader to grant a lease. The response is [`LeaseAnswer::Granted`].
    Renew { holder: NodeId },
    /// Asks the leader to run a query after a read barrier. The response is [`LeaseAnswer::Read`].
    ReadLeader(MetaQuery),
    /// Asks any replica to run a query on its current state. The response is [`LeaseAnswer::Read`].
    ReadReplica(MetaQuery),
    /// Asks the leader to respond with [`LeaseAnswer::Done`] once no lease allows reads of a
    /// revision older than the current one.
    Publish,
    /// Tells a lease holder to stop serving revisions older than `revision`. The response is
    /// [`LeaseAnswer::Done`].
    Advance { revision: u64 },
}

/// Response to a [`LeaseRequest`]. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LeaseAnswer {
    Done,
    /// The granted lease; `None` if the requesting node is not in the directory.
    Granted(Option<LeaseGrant>),
    Read {
        revision: u64,
        answer: MetaAnswer,
    },
}

/// Wire representation of a directory read lease.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LeaseGrant {
    pub(crate) revision: u64,
    /// Duration of the lease, measured from the time at which the request was sent.
    pub(crate) valid_ms: u64,
    /// Nodes that answer [`LeaseRequest::ReadReplica`].
    pub(crate) replicas: Vec<NodeId>,
}

/// Leases of a node: its own, and those that it has granted as leader.
pub(crate) struct DirectoryLeases {
    pub(crate) network: Arc<dyn ClusterNetwork>,
    pub(crate) held: Mutex<HeldLease>,
    granted: Mutex<GrantedLeases>,
}

#[derive(Default)]
struct GrantedLeases {
    /// Start time of the last successful read barrier for a lease grant.
    confirmed: Option<Instant>,
    expiries: BTreeMap<NodeId, Instant>,
}

type Served = Result<Result<LeaseAnswer, KvError>, GroupError>;

impl DirectoryLeases {
    pub(crate) fn new(network: Arc<dyn ClusterNetwork>) -> DirectoryLeases {
        DirectoryLeases { network, held: Mutex::default(), granted: Mutex::default() }
    }

    /// Sends a request to one node, without retries; `None` if the node has not answered by the
    /// deadline.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        request: &LeaseRequest,
        deadline: Instant,
    ) -> Option<LeaseAnswer> {
        if self.network.link_state(node) != LinkState::Up {
            return None;
        }
        let request = request.to_wire();
        let call = (self.network).call(node, TrafficClass::Store, request, deadline);
        let reply = timeout_at(deadline, call).await.ok()?.ok()?;
        decode(&wire::decode_reply(reply).ok()?).ok()
    }

    async fn grant(
        &self,
        reads: &ReadPool,
        group: &Arc<dyn ConsensusGroup>,
        holder: NodeId,
    ) -> Served {
        let status = group.status();
        let leads = status.role == RaftRole::Leader;
        let last = self.granted.lock().confirmed;
        let confirmed = match last {
            Some(last) if leads && last.elapsed() < BARRIER_REUSE => last,
            _ => {
                let begun = Instant::now();
                group.read_barrier().await?;
                let mut granted = self.granted.lock();
                granted.confirmed = granted.confirmed.max(Some(begun));
                granted.expiries.retain(|_, expiry| *expiry > begun);
                begun
            }
        };
        // Register the holder before reading the revision: every change is then either in that
        // revision or published to this holder.
        {
            let mut granted = self.granted.lock();
            let expiry = granted.expiries.entry(holder).or_insert(confirmed);
            *expiry = (*expiry).max(confirmed + LEASE);
        }
        // Prefer followers, because the leader also runs the controller.
        let own = self.network.node_id();
        let mut replicas: Vec<NodeId> = status.voters.into_iter().map(NodeId).collect();
        if replicas.len() > 1 {
            replicas.retain(|node| *node != own);
        }
        let granted = reads.query(group, &replicas, false, move |state, _, replicas| {
            let call = meta_query::node_by_id(holder);
            let record = call.decoder.decode(answer_query(state, 0, &call.request)?);
            let grant = LeaseGrant {
                revision: directory_revision(state)?,
                valid_ms: LEASE.saturating_sub(confirmed.elapsed()).as_millis() as u64,
                replicas: replicas.clone(),
            };
            let is_known = matches!(record, Ok(Some(_)));
            Ok(LeaseAnswer::Granted(is_known.then_some(grant)))
        });
        granted.await
    }

    async fn publish(&self, reads: &ReadPool, group: &Arc<dyn ConsensusGroup>) -> Served {
        group.read_barrier().await?;
        let own = self.network.node_id();
        let read = reads.read(group, move |state, _| -> Result<(u64, bool), KvError> {
            Ok((directory_revision(state)?, has_other_nodes(state, own)?))
        });
        let (revision, has_other_nodes) = match read.await? {
            Ok(read) => read,
            Err(error) => return Ok(Err(error)),
        };
        // The holders of earlier leaders' leases are unknown here.
        let mut inherited = Duration::ZERO;
        if has_other_nodes {
            let led_for_ms = group.status().led_for_ms;
            let led_for_ms = led_for_ms.ok_or(GroupError::NotLeader { leader: None })?;
            inherited = LEASE.saturating_sub(Duration::from_millis(led_for_ms));
        }
        let now = Instant::now();
        self.held.lock().advance(revision);
        let mut holders = self.granted.lock().expiries.clone();
        holders.retain(|holder, expiry| *holder != own && *expiry > now);
        let request = &LeaseRequest::Advance { revision };
        join_all(holders.into_iter().map(|(holder, expiry)| async move {
            let answer = self.call(holder, request, expiry).await;
            if !matches!(answer, Some(LeaseAnswer::Done)) {
                sleep_until(expiry).await;
            }
        }))
        .await;
        if !inherited.is_zero() {
            sleep_until(now + inherited).await;
        }
        Ok(Ok(LeaseAnswer::Done))
    }
}

impl LeaseRequest {
    fn to_wire(&self) -> bytes::Bytes {
        wire::encode_request(ShardId::META, StoreRequestKind::Lease, &encode(self))
    }
}

impl StoreClient {
    /// Serves a request from this node's replica of the meta group. Only [`LeaseRequest::Advance`]
    /// works without a replica.
    pub(crate) async fn serve_lease_request(
        &self,
        group: Option<Arc<dyn ConsensusGroup>>,
        request: &LeaseRequest,
    ) -> Served {
        let (leases, reads) = (&self.inner.leases, &self.inner.groups.reads);
        let group = group.ok_or_else(|| GroupError::NotLeader {
            leader: (self.inner.groups.remote_leader(ShardId::META)).map(|node| node.0),
        });
        let (group, query) = match request {
            LeaseRequest::Advance { revision } => {
                leases.held.lock().advance(*revision);
                return Ok(Ok(LeaseAnswer::Done));
            }
            LeaseRequest::Renew { holder } => return leases.grant(reads, &group?, *holder).await,
            LeaseRequest::Publish => return leases.publish(reads, &group?).await,
            LeaseRequest::ReadReplica(query) => (group?, query),
            LeaseRequest::ReadLeader(query) => {
                let group = group?;
                group.read_barrier().await?;
                (group, query)
            }
        };
        reads.query(&group, query, false, answer_with_revision).await
    }

    /// Sends a request to the meta group's leader, until it is answered or the deadline has passed.
    pub(crate) async fn ask_lease_leader(
        &self,
        request: &LeaseRequest,
    ) -> Result<LeaseAnswer, StoreError> {
        let here = |group| async move { self.serve_lease_request(Some(group), request).await };
        let there = || request.to_wire();
        let groups = &self.inner.groups;
        groups.query_leader(ShardId::META, here, there, decode::<LeaseAnswer>).await
    }

    /// Waits until a committed command is visible to reads on all nodes.
    pub(crate) async fn publish_command(&self, command: &MetaCommand) {
        if !changes_leased_answers(command) {
            return;
        }
        // All leases granted before the command have expired by then, so an unresponsive leader
        // causes no failure.
        let expiry = Instant::now() + LEASE;
        let publish = async {
            if self.is_enabled(Feature::ReadLeases).await? {
                self.ask_lease_leader(&LeaseRequest::Publish).await?;
            }
            Ok::<(), StoreError>(())
        };
        if !matches!(timeout_at(expiry, publish).await, Ok(Ok(()))) {
            sleep_until(expiry).await;
        }
    }
}

/// True for commands that change domains, accounts or settings, which must wait for lease holders.
/// Commands about nodes, replicas and moves do not wait: they matter most while a node is
/// unresponsive, and their readers query the leader.
fn changes_leased_answers(command: &MetaCommand) -> bool {
    matches!(
        command,
        MetaCommand::AddDomain(_)
            | MetaCommand::RemoveDomain(_)
            | MetaCommand::SetCatchAll { .. }
            | MetaCommand::AddAccount(_)
            | MetaCommand::RemoveAccount(_)
            | MetaCommand::ReplaceAccount { .. }
            | MetaCommand::RenameAccount { .. }
            | MetaCommand::SetEnabled { .. }
            | MetaCommand::SetQuota { .. }
            | MetaCommand::ChangeQuota { .. }
            | MetaCommand::PutCredential { .. }
            | MetaCommand::RemoveCredential { .. }
            | MetaCommand::RenewCredential { .. }
            | MetaCommand::AddAlias { .. }
            | MetaCommand::RemoveAlias { .. }
            | MetaCommand::PutSetting { .. }
            | MetaCommand::CompareAndPutSetting { .. }
            | MetaCommand::PutSharedScript { .. }
            | MetaCommand::ChangePolicies(_)
            | MetaCommand::Transact { .. }
            | MetaCommand::SetSecondFactor { .. }
            | MetaCommand::UseRecoveryCode { .. }
            | MetaCommand::RevokeSessions(_)
            | MetaCommand::RecheckSessions(_)
            | MetaCommand::PutBackend { .. }
            | MetaCommand::RemoveBackend(_)
            | MetaCommand::SetHome { .. }
            | MetaCommand::SetDomainBackend { .. }
            | MetaCommand::AddAccountWithHome { .. }
            | MetaCommand::AddDomainAlias { .. }
            | MetaCommand::RenameDomain { .. }
            | MetaCommand::RenameAccountWithAlias { .. }
    )
}

fn answer_with_revision(
    state: &dyn ReadView,
    time_ms: i64,
    query: &MetaQuery,
) -> Result<LeaseAnswer, KvError> {
    Ok(LeaseAnswer::Read {
        revision: directory_revision(state)?,
        answer: answer_query(state, time_ms, query)?,
    })
}

/// True if the directory lists any node other than `own`; only other nodes get leases.
fn has_other_nodes(state: &dyn ReadView, own: NodeId) -> Result<bool, KvError> {
    let call = meta_query::nodes(None, 2);
    let nodes = call.decoder.decode(answer_query(state, 0, &call.request)?);
    // In doubt, assume that there are lease holders.
    Ok(nodes.map_or(true, |nodes| nodes.iter().any(|node| node.id != own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_grants_keep_their_format() {
        let advance = LeaseRequest::Advance { revision: 300 };
        assert_eq!(encode(&advance), [4, 0xac, 2]);
        let renew = LeaseRequest::Renew { holder: NodeId(7) };
        assert_eq!(encode(&renew), [0, 7]);
        let granted = LeaseAnswer::Granted(Some(LeaseGrant {
            revision: 5,
            valid_ms: 100,
            replicas: vec![NodeId(2)],
        }));
        assert_eq!(encode(&granted), [1, 1, 5, 100, 1, 2]);
    }
}
