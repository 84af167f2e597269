//! Read leases on the directory: their protocol, and the side of the meta group's leader.
//!
//! A lease names a revision. Until it expires, its holder may answer from any replica or cache that has this revision
//! or a later one. A command that changes such answers returns only once all holders have confirmed its revision, or
//! their leases have expired. `docs/design/reads.md` has the argument.
//!
//! Invariant: a lease ends at most [`LEASE`] after the start of a read barrier that its grantor passed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_cluster::{ConsensusGroup, GroupError, RaftRole};
use mailrook_kv::{KvError, ReadView, decode, encode};
use mailrook_meta::{
    LEVEL_READ_LEASES, MetaAnswer, MetaCommand, MetaQuery, answer_query, directory_revision,
};
use mailrook_store_api::StoreError;
use mailrook_transport::{ClusterNetwork, LinkState, TrafficClass};
use mailrook_types::{NodeId, ShardId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{
    StoreClient,
    cached_directory::HeldLease,
    group_client::read_replica,
    wire::{self, StoreRequestKind},
};

/// Duration of a lease, and thus the longest delay of a command. Nodes renew theirs every second.
pub(crate) const LEASE: Duration = Duration::from_secs(2);

/// Age up to which a read barrier serves further grants, so that their number does not grow with the nodes.
const BARRIER_REUSE: Duration = Duration::from_millis(400);

/// Request about leases. Sent from [`LEVEL_READ_LEASES`] on. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LeaseRequest {
    /// To the leader: grant a lease. Answered by [`LeaseAnswer::Granted`].
    Renew { holder: NodeId },
    /// To the leader: answer after a read barrier, by [`LeaseAnswer::Read`].
    ReadLeader(MetaQuery),
    /// To any replica: answer from its present state, by [`LeaseAnswer::Read`].
    ReadReplica(MetaQuery),
    /// To the leader: answer by [`LeaseAnswer::Done`] once no lease allows a revision before the present one.
    Publish,
    /// To a holder: use no revision before this one. Answered by [`LeaseAnswer::Done`].
    Advance { revision: u64 },
}

/// Answer to a [`LeaseRequest`]. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LeaseAnswer {
    Done,
    /// `None` for a node that the directory does not know.
    Granted(Option<LeaseGrant>),
    Read {
        revision: u64,
        answer: MetaAnswer,
    },
}

/// Lease as it is sent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LeaseGrant {
    pub(crate) revision: u64,
    /// Validity, counted from when the request was sent.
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
    /// Start of the last read barrier that was passed for a grant.
    confirmed: Option<Instant>,
    expiries: BTreeMap<NodeId, Instant>,
}

type Served = Result<Result<LeaseAnswer, KvError>, GroupError>;

impl DirectoryLeases {
    pub(crate) fn new(network: Arc<dyn ClusterNetwork>) -> DirectoryLeases {
        DirectoryLeases {
            network,
            held: Mutex::default(),
            granted: Mutex::default(),
        }
    }

    /// Sends a request to one node, once; `None` if it has not answered by the deadline.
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

    async fn grant(&self, group: &Arc<dyn ConsensusGroup>, holder: NodeId) -> Served {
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
        // Before the revision is read: a change is either in that revision, or published to this holder.
        {
            let mut granted = self.granted.lock();
            let expiry = granted.expiries.entry(holder).or_insert(confirmed);
            *expiry = (*expiry).max(confirmed + LEASE);
        }
        // Followers, if there are any: the leader has the controller's work.
        let own = self.network.node_id();
        let mut replicas: Vec<NodeId> = status.voters.into_iter().map(NodeId).collect();
        if replicas.len() > 1 {
            replicas.retain(|node| *node != own);
        }
        group.read(|state| {
            let record = answer_query(state, 0, &MetaQuery::NodeById(holder))?;
            let grant = LeaseGrant {
                revision: directory_revision(state)?,
                valid_ms: LEASE.saturating_sub(confirmed.elapsed()).as_millis() as u64,
                replicas,
            };
            let is_known = matches!(record, MetaAnswer::Node(Some(_)));
            Ok(LeaseAnswer::Granted(is_known.then_some(grant)))
        })
    }

    async fn publish(&self, group: &Arc<dyn ConsensusGroup>) -> Served {
        group.read_barrier().await?;
        let own = self.network.node_id();
        let read = group.read(|state| -> Result<(u64, bool), KvError> {
            Ok((directory_revision(state)?, has_other_nodes(state, own)?))
        })?;
        let (revision, has_other_nodes) = match read {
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
    /// Answers a request with this node's replica of the meta group, which only [`LeaseRequest::Advance`] can do
    /// without.
    pub(crate) async fn serve_lease_request(
        &self,
        group: Option<Arc<dyn ConsensusGroup>>,
        request: &LeaseRequest,
    ) -> Served {
        let leases = &self.inner.leases;
        let group = group.ok_or_else(|| GroupError::NotLeader {
            leader: (self.inner.groups.remote_leader(ShardId::META)).map(|node| node.0),
        });
        let (group, query) = match request {
            LeaseRequest::Advance { revision } => {
                leases.held.lock().advance(*revision);
                return Ok(Ok(LeaseAnswer::Done));
            }
            LeaseRequest::Renew { holder } => return leases.grant(&group?, *holder).await,
            LeaseRequest::Publish => return leases.publish(&group?).await,
            LeaseRequest::ReadReplica(query) => (group?, query),
            LeaseRequest::ReadLeader(query) => {
                let group = group?;
                group.read_barrier().await?;
                (group, query)
            }
        };
        let pool = &self.inner.groups.slow_reads;
        read_replica(pool, &group, query, false, answer_with_revision).await
    }

    /// Sends a request to the meta group's leader, until it is answered or the deadline has passed.
    pub(crate) async fn ask_lease_leader(
        &self,
        request: &LeaseRequest,
    ) -> Result<LeaseAnswer, StoreError> {
        let here = |group| async move { self.serve_lease_request(Some(group), request).await };
        let there = || request.to_wire();
        let groups = &self.inner.groups;
        groups
            .query_leader(ShardId::META, here, there, decode::<LeaseAnswer>)
            .await
    }

    /// Returns once the reads of all nodes show a command that is committed.
    pub(crate) async fn publish_command(&self, command: &MetaCommand) {
        if !changes_leased_answers(command) {
            return;
        }
        // All leases from before the command end by then, so a leader that does not answer makes nothing fail.
        let expiry = Instant::now() + LEASE;
        let publish = async {
            if self.is_at_level(LEVEL_READ_LEASES).await? {
                self.ask_lease_leader(&LeaseRequest::Publish).await?;
            }
            Ok::<(), StoreError>(())
        };
        if !matches!(timeout_at(expiry, publish).await, Ok(Ok(()))) {
            sleep_until(expiry).await;
        }
    }
}

/// True for commands about domains, accounts and settings. Those about nodes, replicas and moves do not wait: they
/// matter most while a node is silent, and their readers ask the leader.
fn changes_leased_answers(command: &MetaCommand) -> bool {
    matches!(
        command,
        MetaCommand::AddDomain(_)
            | MetaCommand::RemoveDomain(_)
            | MetaCommand::SetCatchAll { .. }
            | MetaCommand::AddAccount(_)
            | MetaCommand::RemoveAccount(_)
            | MetaCommand::RenameAccount { .. }
            | MetaCommand::SetEnabled { .. }
            | MetaCommand::SetQuota { .. }
            | MetaCommand::PutCredential { .. }
            | MetaCommand::RemoveCredential { .. }
            | MetaCommand::AddAlias { .. }
            | MetaCommand::RemoveAlias { .. }
            | MetaCommand::PutSetting { .. }
            | MetaCommand::SetSecondFactor { .. }
            | MetaCommand::UseRecoveryCode { .. }
            | MetaCommand::RevokeSessions(_)
            | MetaCommand::RecheckSessions(_)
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

/// True if the directory knows a node besides `own`; only such nodes get leases.
fn has_other_nodes(state: &dyn ReadView, own: NodeId) -> Result<bool, KvError> {
    let query = MetaQuery::Nodes {
        after: None,
        limit: 2,
    };
    Ok(match answer_query(state, 0, &query)? {
        MetaAnswer::Nodes(nodes) => nodes.iter().any(|node| node.id != own),
        _ => true,
    })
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
