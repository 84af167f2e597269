//! Admits new nodes that present a join token, and issues certificates to members.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_meta::{ClusterCaRecord, MetaRefusal, meta_command, meta_query};
use mailrook_store_api::DirectoryCalls;
use mailrook_transport::{
    ClusterCa, JOIN_BYTES_MAX, JoinRequestHandler, JoinToken, NODE_VALIDITY, NodeRequestError,
};
use mailrook_types::{NodeId, ShardId};

use super::ControlService;
use crate::{
    cluster_state,
    control_error::ControlError,
    join::{JoinRequest, JoinResponse, check_node_id, nodes_that_fit},
    shared_settings::{self, SettingsResponse},
    wire,
};

/// Handler for join requests.
struct JoinService(Arc<ControlService>);

impl ControlService {
    /// Returns the handler for join requests from machines that are not members yet.
    pub fn join_handler(self: &Arc<Self>) -> Arc<dyn JoinRequestHandler> {
        Arc::new(JoinService(Arc::clone(self)))
    }
}

impl JoinRequestHandler for JoinService {
    fn handle_join(
        &self,
        peer: SocketAddr,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let service = Arc::clone(&self.0);
        async move {
            if let Some(secret) = shared_settings::read_request(&request) {
                let settings = service.settings_for(peer.ip(), &secret).await;
                let response: SettingsResponse =
                    settings.map_err(|error| wire::RemoteError(error.to_string()));
                let response = wire::encode_message(&response);
                if response.len() > JOIN_BYTES_MAX {
                    return Err(NodeRequestError::invalid("the settings are too large"));
                }
                return Ok(response);
            }
            let request = JoinRequest::read(&request).map_err(NodeRequestError::invalid)?;
            let name = request.node.name.clone();
            let joined = service.admit_node(peer.ip(), request).await;
            if let Err(cause) = &joined {
                tracing::warn!(%peer, name, cause = cause.to_string(), "refused a join request");
            }
            Ok(wire::encode_message(&joined?))
        }
        .boxed()
    }
}

impl ControlService {
    /// Returns the shared settings to the holder of an unused join token.
    async fn settings_for(&self, peer: IpAddr, secret: &[u8; 16]) -> Result<String, ControlError> {
        self.join_attempts.check(peer)?;
        // No node has the ID zero, so a used token is invalid.
        let is_valid = self.is_token_valid(JoinToken::hash_secret(secret), NodeId(0)).await?;
        if !is_valid {
            self.join_attempts.record_failure(peer);
            return Err(MetaRefusal::NoSuchJoinToken.into());
        }
        let source = self.shared_settings.get().ok_or(ControlError::Starting)?;
        source().ok_or(ControlError::Stopping)
    }

    /// Admits a machine with a valid join token as a member.
    async fn admit_node(
        &self,
        peer: IpAddr,
        request: JoinRequest,
    ) -> Result<JoinResponse, ControlError> {
        self.join_attempts.check(peer)?;
        check_node_id(&request)?;
        // The request is unauthenticated, so nothing is signed or written to the log until the
        // token has been validated.
        let secret_hash = JoinToken::hash_secret(&request.secret);
        if !self.is_token_valid(secret_hash, request.node.id).await? {
            self.join_attempts.record_failure(peer);
            return Err(MetaRefusal::NoSuchJoinToken.into());
        }
        let context = self.context()?;
        context.member_list.check_release(&request.node.name, request.node.levels.highest)?;
        let cluster = self.node()?.cluster_id();
        let ca = self.cluster_ca().await?;
        let id = request.node.id;
        let unplaced = self.unplaced_shards(&request.restored, id).await?;
        // Sign first, before the token is consumed.
        let signed = sign_certificate(&ca, id, &request.public_key)?;
        let (public_key, node) = (request.public_key, request.node);
        let join = match request.front {
            None => meta_command::join_node(secret_hash, node),
            Some(roles) => meta_command::join_storeless_node(secret_hash, node, roles),
        };
        let record = context.directory.write(join).await??;
        // The node serves its shards as soon as it starts. Of two machines with the same part, only
        // the one that wins this compare-and-set gets a certificate.
        for (shard, epoch) in unplaced {
            let place = meta_command::set_replicas(shard, epoch, vec![id]);
            context.directory.write(place).await??;
        }
        tracing::info!(node = %id, name = record.name, address = record.address, "a node joined");
        // A CA rotation only waits for the nodes that were members when it started, so a node that
        // joins during one must receive the latest trusted CAs.
        let now = self.cluster_ca().await?;
        let signed = match now.epoch == ca.epoch {
            true => signed,
            false => sign_certificate(&now, id, &public_key)?,
        };
        let nodes = cluster_state::node_records(&*context.directory).await?;
        Ok(JoinResponse {
            cluster,
            certificate: signed,
            trusted: now.trusted,
            nodes: nodes_that_fit(nodes, id),
        })
    }

    /// Returns those of a node's restored shards that are not yet assigned to it, with their
    /// placement epochs. Fails if another member has one of them.
    async fn unplaced_shards(
        &self,
        restored: &[ShardId],
        node: NodeId,
    ) -> Result<Vec<(ShardId, u64)>, ControlError> {
        let directory = &self.context()?.directory;
        let mut unplaced = Vec::new();
        for shard in restored.iter().copied() {
            let record = directory.read(meta_query::placement(Some(shard))).await?.pop();
            let record = record.ok_or(MetaRefusal::NoSuchShard(shard))?;
            let mut is_held = false;
            for holder in &record.replicas {
                let holder = directory.read(meta_query::node_by_id(*holder)).await?;
                is_held |= holder.is_some_and(|holder| holder.is_member());
            }
            if !is_held {
                unplaced.push((shard, record.epoch));
            } else if record.replicas != [node] {
                return Err(ControlError::AlreadyRestored(shard));
            }
        }
        Ok(unplaced)
    }

    async fn is_token_valid(
        &self,
        secret_hash: [u8; 32],
        node: NodeId,
    ) -> Result<bool, ControlError> {
        let query = meta_query::is_join_token_valid(secret_hash, node);
        Ok(self.context()?.directory.read(query).await?)
    }

    async fn cluster_ca(&self) -> Result<Box<ClusterCaRecord>, ControlError> {
        let directory = &self.context()?.directory;
        let ca = directory.read(meta_query::cluster_ca()).await?;
        ca.ok_or(ControlError::Starting)
    }

    /// Issues a new certificate to a member that has authenticated with its current one.
    pub(crate) async fn renew_certificate(
        &self,
        member: NodeId,
        public_key: &[u8],
    ) -> Result<String, ControlError> {
        let directory = &self.context()?.directory;
        let record = directory.read(meta_query::node_by_id(member)).await?;
        if !record.is_some_and(|record| record.is_member()) {
            return Err(ControlError::NotMember(member));
        }
        let signed = sign_certificate(&*self.cluster_ca().await?, member, public_key)?;
        tracing::info!(node = %member, "issuing a new certificate to a node");
        Ok(signed)
    }
}

fn sign_certificate(
    ca: &ClusterCaRecord,
    node: NodeId,
    public_key: &[u8],
) -> Result<String, ControlError> {
    let pem =
        zeroize::Zeroizing::new(format!("{}{}", ca.signer.certificate, ca.signer.key.reveal()));
    let ca = ClusterCa::from_pem(&pem)?;
    Ok(ca.sign(node, public_key, NODE_VALIDITY)?.pem())
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Weak,
        atomic::{AtomicUsize, Ordering},
    };

    use mailrook_meta::{
        FeatureLevels, MetaAnswer, MetaCommand, MetaQuery, MetaReply, NodeDescription,
    };
    use mailrook_store_api::{AccountDirectory, StoreFuture};
    use mailrook_store_memory::MemoryCluster;
    use mailrook_transport::{ClusterCertificateError, NodePrivateKey, TlsCredentials};
    use mailrook_types::{Timestamp, feature::LEVEL_FROZEN};

    use super::*;
    use crate::{
        control_service::ControlServiceContext,
        credential_files::NodeCredentialFiles,
        credential_store::{CredentialPresenter, NodeCredentialStore},
        join::node_id_from_key,
        member_list::MemberList,
        recovered_groups::QuorumRecoveredGroups,
    };

    /// Directory that counts its changes.
    struct Counted {
        inner: MemoryCluster,
        commands: AtomicUsize,
    }

    impl AccountDirectory for Counted {
        fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
            self.commands.fetch_add(1, Ordering::SeqCst);
            self.inner.command(command)
        }

        fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
            self.inner.query(query)
        }
    }

    struct Shown;

    impl CredentialPresenter for Shown {
        fn present(&self, _credentials: &TlsCredentials) -> Result<(), ClusterCertificateError> {
            Ok(())
        }
    }

    fn request(secret: [u8; 16]) -> JoinRequest {
        let public_key = NodePrivateKey::generate().unwrap().public_key_der();
        let node = NodeDescription {
            id: node_id_from_key(&public_key),
            name: "mail2".to_owned(),
            address: "192.0.2.2:7424".to_owned(),
            zone: String::new(),
            levels: crate::FEATURE_LEVELS,
        };
        JoinRequest { secret, public_key, node, front: None, restored: Vec::new() }
    }

    #[tokio::test]
    async fn an_invalid_token_does_not_change_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let files = NodeCredentialFiles::in_folder(dir.path().join("papers"));
        files.create_with_new_ca(7, NodeId(1)).unwrap();
        let directory =
            Arc::new(Counted { inner: MemoryCluster::new(), commands: AtomicUsize::new(0) });
        let service = ControlService::default();
        service.start(ControlServiceContext {
            node: Weak::new(),
            member_list: Arc::new(MemberList::open(dir.path().join("nodes"), NodeId(1)).unwrap()),
            directory: Arc::clone(&directory) as _,
            credentials: Arc::new(NodeCredentialStore::new(files, Arc::new(Shown)).unwrap()),
            recovered_groups: Arc::new(QuorumRecoveredGroups::open(dir.path()).unwrap()),
            has_store: true,
        });
        let good = MetaCommand::AddJoinToken {
            secret_hash: JoinToken::hash_secret(&[1; 16]),
            expires: Timestamp(Timestamp::now().0 + 3_600_000),
        };
        directory.inner.command(good).await.unwrap();
        let (one, other) = ([192, 0, 2, 1].into(), [192, 0, 2, 9].into());
        let mut refused = 0;
        while let Err(ControlError::Refused(MetaRefusal::NoSuchJoinToken)) =
            service.admit_node(one, request([2; 16])).await
        {
            refused += 1;
            assert!(refused < 100, "as often as somebody likes");
        }
        assert!(refused > 1);
        // A valid token does not help that address for a while. Other addresses get as far as this missing node.
        let cause = service.admit_node(one, request([1; 16])).await.unwrap_err();
        assert!(cause.to_string().contains("try again in"), "{cause}");
        let cause = service.admit_node(other, request([1; 16])).await.unwrap_err();
        assert_eq!(cause.to_string(), "this node is stopping");
        // A node before the previous release is refused, and leaves the token unused.
        let mut outdated = request([1; 16]);
        outdated.node.levels = FeatureLevels { lowest: 1, highest: LEVEL_FROZEN - 1 };
        let cause = service.admit_node(other, outdated).await.unwrap_err();
        assert!(cause.to_string().starts_with("mail2 runs a release older than"), "{cause}");
        assert_eq!(directory.commands.load(Ordering::SeqCst), 0);
    }
}
