//! Serves control requests from other nodes. Join requests are handled in [`node_admission`].

mod node_admission;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock, Weak},
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::Node;
use mailrook_meta::meta_query;
use mailrook_store_api::{AccountDirectory, DirectoryCalls};
use mailrook_transport::{NodeChannel, NodeRequestError, NodeRequestHandler};
use mailrook_types::{NodeId, ShardId};

use crate::{
    control_error::ControlError,
    credential_store::NodeCredentialStore,
    digest,
    join_attempts::JoinAttemptLimiter,
    member_list::MemberList,
    member_list_digest::AnnouncedMemberList,
    node_report::NodeReport,
    pair::follow_primary,
    peer_service::PeerServices,
    recovered_groups::QuorumRecoveredGroups,
    wire::{self, ControlRequest, RemoteError},
};

type SettingsSource = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// Dependencies of the control service.
pub struct ControlServiceContext {
    /// Weak reference to the node, valid while the node is open.
    pub node: Weak<Node>,
    /// The cluster's directory.
    pub directory: Arc<dyn AccountDirectory>,
    /// The cluster's nodes.
    pub member_list: Arc<MemberList>,
    /// This node's credentials.
    pub credentials: Arc<NodeCredentialStore>,
    /// Raft groups whose quorum was recovered from this node's replicas alone.
    pub recovered_groups: Arc<QuorumRecoveredGroups>,
    /// True if this node may hold replicas.
    pub has_store: bool,
}

/// Serves requests about this node's replicas, credentials and status, once it has been
/// [started](ControlService::start).
#[derive(Default)]
pub struct ControlService {
    context: OnceLock<ControlServiceContext>,
    /// Held from checking a placement record until the replica has been changed to match, so that
    /// an older record cannot override a newer one.
    copies: tokio::sync::Mutex<()>,
    join_attempts: JoinAttemptLimiter,
    peer_services: OnceLock<PeerServices>,
    shared_settings: OnceLock<SettingsSource>,
    announced_members: AnnouncedMemberList,
}

impl ControlService {
    /// Starts serving requests. Only the first call has an effect.
    pub fn start(&self, context: ControlServiceContext) {
        let _ = self.context.set(context);
    }

    /// Registers the services that handle [`call_peer`](crate::call_peer) requests. Only the first
    /// call has an effect.
    pub fn set_peer_services(&self, services: PeerServices) {
        let _ = self.peer_services.set(services);
    }

    /// Registers the source for [`fetch_shared_settings`](crate::fetch_shared_settings). Only the
    /// first call has an effect.
    pub fn set_shared_settings(&self, source: impl Fn() -> Option<String> + Send + Sync + 'static) {
        let _ = self.shared_settings.set(Box::new(source));
    }

    /// Returns the controller's latest member list announcement.
    pub(crate) fn announced_members(&self) -> &AnnouncedMemberList {
        &self.announced_members
    }

    fn context(&self) -> Result<&ControlServiceContext, ControlError> {
        self.context.get().ok_or(ControlError::Starting)
    }

    fn node(&self) -> Result<Arc<Node>, ControlError> {
        let node = self.context()?.node.upgrade();
        node.ok_or(ControlError::Stopping)
    }

    async fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> Result<Bytes, NodeRequestError> {
        let node = self.node()?;
        match wire::decode_message(&request).map_err(NodeRequestError::invalid)? {
            ControlRequest::CredentialStatus => {
                Ok(wire::encode_message(&self.context()?.credentials.status()))
            }
            ControlRequest::RenewCertificate(key) => {
                Ok(wire::encode_message(&self.renew_certificate(from, &key).await?))
            }
            ControlRequest::Report => Ok(wire::encode_message(&NodeReport::from_node(&node))),
            ControlRequest::ReportToController(_) | ControlRequest::ReportWithHealth(_) => {
                Err(NodeRequestError::invalid("retired request"))
            }
            ControlRequest::ReportWithBackoff(members) => {
                if let Some(members) = members {
                    self.announced_members.announce(members);
                }
                Ok(NodeReport::from_node(&node).encode_with_backoff())
            }
            ControlRequest::ReportWithUsage(members) => {
                if let Some(members) = members {
                    self.announced_members.announce(members);
                }
                Ok(NodeReport::from_node(&node).encode_with_usage())
            }
            ControlRequest::FollowPrimary => {
                let followed = follow_primary(&*self.context()?.directory, &node).await;
                followed.map_err(ControlError::from)?;
                Ok(wire::encode_message(&()))
            }
            ControlRequest::Addresses(nodes) => {
                let book = self.context()?.member_list.address_book();
                Ok(wire::encode_message(&book.claims(&nodes)))
            }
            ControlRequest::PeerService(request) => {
                let response = match self.peer_services.get() {
                    Some(services) => services.dispatch(request).await?,
                    None => Err(RemoteError(ControlError::Starting.to_string())),
                };
                Ok(wire::encode_message(&response))
            }
            ControlRequest::Digest(..) | ControlRequest::ContentDigest(..) => {
                Err(NodeRequestError::invalid("a replica digest must be requested on a stream"))
            }
            change => {
                self.change_group(change).await?;
                Ok(wire::encode_message(&()))
            }
        }
    }

    /// Changes this node's replica of a group on behalf of a local or remote controller.
    pub(crate) async fn change_group(&self, request: ControlRequest) -> Result<(), ControlError> {
        let node = self.node()?;
        self.context()?.recovered_groups.check_membership_change(&request)?;
        // The directory may not know this node's role yet.
        if !self.context()?.has_store
            && matches!(request, ControlRequest::CreateGroup(_) | ControlRequest::AddReplica(..))
        {
            return Err(ControlError::NoStoreRole);
        }
        let changed = match request {
            ControlRequest::CreateGroup(shard) => {
                let _one = self.copies.lock().await;
                self.check_placement(shard, true).await?;
                node.create_group(shard).await
            }
            ControlRequest::AddReplica(shard, reached) => {
                let _one = self.copies.lock().await;
                self.check_placement(shard, true).await?;
                node.add_replica(shard, reached).await
            }
            ControlRequest::DropReplica(shard) => {
                let _one = self.copies.lock().await;
                self.check_placement(shard, false).await?;
                node.quarantine_replica(shard).await
            }
            ControlRequest::RemoveReplica(shard, reached) => {
                let _one = self.copies.lock().await;
                self.check_placement(shard, false).await?;
                node.remove_replica(shard, reached).await
            }
            ControlRequest::AddLearner(shard, learner) => node.add_learner(shard, learner).await,
            ControlRequest::ChangeVoters(shard, voters) => {
                let voters: BTreeSet<NodeId> = voters.into_iter().collect();
                node.change_voters(shard, voters).await
            }
            ControlRequest::RemoveLearner(shard, learner) => {
                node.remove_learner(shard, learner).await
            }
            ControlRequest::TransferLeader(shard, to) => node.transfer_leader(shard, to).await,
            ControlRequest::CredentialStatus
            | ControlRequest::RenewCertificate(_)
            | ControlRequest::Report
            | ControlRequest::ReportToController(_)
            | ControlRequest::ReportWithHealth(_)
            | ControlRequest::ReportWithBackoff(_)
            | ControlRequest::ReportWithUsage(_)
            | ControlRequest::FollowPrimary
            | ControlRequest::Addresses(_)
            | ControlRequest::Digest(..)
            | ControlRequest::ContentDigest(..)
            | ControlRequest::PeerService(_) => Ok(()),
        };
        Ok(changed?)
    }

    async fn check_placement(&self, shard: ShardId, named: bool) -> Result<(), ControlError> {
        let own = self.node()?.node_id();
        check_placement(&*self.context()?.directory, own, shard, named).await
    }
}

/// Checks the meta group's placement record before a replica is created (`named` is true) or
/// dropped, because the request may come from a deposed controller.
pub(crate) async fn check_placement(
    directory: &dyn AccountDirectory,
    own: NodeId,
    shard: ShardId,
    named: bool,
) -> Result<(), ControlError> {
    let records = directory.read(meta_query::placement(Some(shard))).await?;
    let is_named = (records.iter()).any(|record| record.replicas.contains(&own));
    match (named, is_named) {
        (true, true) | (false, false) => Ok(()),
        (true, false) => Err(ControlError::NotAssigned(shard)),
        (false, true) => Err(ControlError::StillAssigned(shard)),
    }
}

impl ControlService {
    /// Handler for requests of [`TrafficClass::Control`](mailrook_transport::TrafficClass::Control).
    pub fn handler(self: &Arc<Self>) -> Arc<dyn NodeRequestHandler> {
        Arc::new(ControlHandler(Arc::clone(self)))
    }
}

struct ControlHandler(Arc<ControlService>);

impl NodeRequestHandler for ControlHandler {
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let service = Arc::clone(&self.0);
        async move { service.handle_request(from, request).await }.boxed()
    }

    fn handle_stream(
        &self,
        _from: NodeId,
        request: Bytes,
        stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        let service = Arc::clone(&self.0);
        async move {
            let (shard, index, form) = match wire::decode_message(&request) {
                Ok(ControlRequest::Digest(shard, index)) => {
                    (shard, index, digest::ChunkForm::Stored)
                }
                Ok(ControlRequest::ContentDigest(shard, index)) => {
                    (shard, index, digest::ChunkForm::Decoded)
                }
                // Any other stream is closed immediately.
                _ => return,
            };
            if let Ok(node) = service.node() {
                digest::serve_digest(node, shard, index, form, stream).await;
            }
        }
        .boxed()
    }
}
