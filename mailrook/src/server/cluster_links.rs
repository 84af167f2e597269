//! Connections between this node and the other nodes.

use std::{path::Path, sync::Arc};

use mailrook_admin_cluster::ClusterPeers;
use mailrook_cluster::Node;
use mailrook_config::{Config, ListenAddress};
use mailrook_control::{
    AccountMoveMetrics, AddressDiscovery, CertificateRenewer, ClusterController, ControlService,
    ControlServiceContext, MemberList, NodeConfig, NodeCredentialFiles, NodeCredentialStore,
    PeerAdmission, QuorumRecoveredGroups,
};
use mailrook_formation::FormationService;
use mailrook_store_api::{AccountDirectory, meta::FeatureLevels};
use mailrook_store_client::StoreClient;
use mailrook_transport::{
    RequestHandlers, TlsNetwork, TlsNetworkOptions, WIRE_VERSIONS, set_node_names,
};
use mailrook_types::Timestamp;
use tokio::{net::TcpListener, task::JoinHandle};
use tracing::info;

/// Connections to other nodes, set up before this node's Raft groups are open.
pub struct ClusterLinks {
    /// TLS transport to the other nodes.
    pub tls: Arc<TlsNetwork>,
    /// Cluster listeners, bound but not yet served.
    pub listeners: Vec<TcpListener>,
    /// List of the cluster's known member nodes.
    pub member_list: Arc<MemberList>,
    /// The other known nodes, with the state of the connection to each.
    pub peers: Arc<ClusterPeers>,
    /// Discovery of nodes whose address has changed; not started yet.
    pub discovery: AddressDiscovery,
    /// Credentials of this node.
    pub credentials: Arc<NodeCredentialStore>,
    /// Decides whether to admit a connecting node, based on the identity that it presents.
    pub admission: Arc<PeerAdmission>,
    /// Handles control requests from other nodes.
    pub control_service: Arc<ControlService>,
    /// Admits nodes by the cluster secret, if one is configured.
    pub formation: Option<Arc<FormationService>>,
    /// Metrics of the account moves that this node performs.
    pub moves: Arc<AccountMoveMetrics>,
    recovered: Arc<QuorumRecoveredGroups>,
}

impl ClusterLinks {
    /// Reads this node's identity and binds the cluster port, without serving it yet.
    ///
    /// # Errors
    /// Returns a description of the problem, with a remedy.
    pub async fn open(
        config: &Config,
        dir: &Path,
        levels: FeatureLevels,
    ) -> Result<ClusterLinks, String> {
        let identity = Node::read_identity(dir).map_err(|error| error.to_string())?;
        let Some((cluster, node)) = identity else {
            return Err(format!(
                "{} is empty. With [cluster] listen set, no store is created automatically, so \
                 that an empty disk is not mistaken for a new cluster. Run `mailrook cluster \
                 init` on the first node, or `mailrook node join TOKEN` on an additional node; \
                 `mailrook node token` on a member prints the token. Or set cluster.founders: see \
                 docs/guides/cluster/forming.md",
                dir.display()
            ));
        };
        let folder = config.cluster_dir();
        let credential_files = NodeCredentialFiles::in_folder(&folder);
        let text = |error: mailrook_control::FileError| error.to_string();
        if !credential_files.exists_for_node(cluster, node).map_err(text)? {
            // The node was standalone until now.
            info!("creating the cluster's certificates");
            credential_files.create_with_new_ca(cluster, node).map_err(text)?;
        }
        let member_list = MemberList::open(folder.join("nodes"), node).map_err(text)?;
        let member_list = member_list.with_level_max(levels.highest);
        let member_list = Arc::new(member_list.with_name_observer(set_node_names));
        member_list.check_level(levels.highest).map_err(|error| error.to_string())?;
        let recovered = Arc::new(QuorumRecoveredGroups::open(&folder).map_err(text)?);
        let admission = PeerAdmission::new(Arc::clone(&member_list))
            .with_time_observer(Timestamp::set_cluster_time);
        let admission = Arc::new(admission);
        let control_service = Arc::new(ControlService::default());
        let options = TlsNetworkOptions {
            cluster,
            node,
            credentials: credential_files.load().map_err(text)?,
            advertise: config.cluster.advertise.clone(),
            wire_versions: WIRE_VERSIONS,
            feature_level: levels.highest,
            handshake_policy: Arc::clone(&admission) as _,
            join_handler: Some(control_service.join_handler()),
        };
        let tls = Arc::new(TlsNetwork::new(options).map_err(|error| error.to_string())?);
        let secret_file = config.cluster.secret_file.clone();
        let formation = secret_file.map(|file| FormationService::new(cluster, file));
        if let Some(formation) = &formation {
            tls.set_formation_handler(Arc::clone(formation) as _);
        }
        let credentials =
            NodeCredentialStore::new(credential_files, Arc::clone(&tls) as _).map_err(text)?;
        let name = &config.cluster.name;
        let peers = ClusterPeers::new(node, name, Arc::clone(&member_list), Arc::clone(&tls));
        let discovery = AddressDiscovery {
            network: Arc::clone(&tls),
            member_list: Arc::clone(&member_list),
            own_address: config.cluster.advertise.clone(),
            seeds: config.cluster.seeds.clone(),
        };
        Ok(ClusterLinks {
            discovery,
            tls,
            listeners: listeners(&config.cluster.listen).await?,
            member_list,
            peers: Arc::new(peers),
            credentials: Arc::new(credentials),
            admission,
            recovered,
            control_service,
            formation,
            moves: Arc::default(),
        })
    }

    /// Starts serving and connecting to the other nodes. The controller uses `directory`.
    pub fn connect(
        self,
        node: &Arc<Node>,
        client: &StoreClient,
        directory: Arc<dyn AccountDirectory>,
        member: NodeConfig,
    ) -> JoinHandle<()> {
        self.admission.set_open_node(node);
        self.control_service.start(ControlServiceContext {
            node: Arc::downgrade(node),
            directory: Arc::new(client.clone()),
            credentials: Arc::clone(&self.credentials),
            member_list: Arc::clone(&self.member_list),
            recovered_groups: Arc::clone(&self.recovered),
            has_store: member.front.is_none(),
        });
        let handlers = RequestHandlers {
            consensus: node.consensus_handler(),
            store: client.handler(),
            control: self.control_service.handler(),
            bulk: node.bulk_handler(),
        };
        for listener in self.listeners {
            if let Ok(address) = listener.local_addr() {
                info!(%address, "listening for other nodes");
            }
            self.tls.listen(listener, handlers.clone());
        }
        self.discovery.start();
        let renewal = CertificateRenewer {
            node: Arc::downgrade(node),
            directory: Arc::new(client.cached_directory()),
            network: Arc::clone(&self.tls) as _,
            member_list: Arc::clone(&self.member_list),
            control_service: Arc::clone(&self.control_service),
            credentials: Arc::clone(&self.credentials),
        };
        // The renewal task stops with the node.
        drop(renewal.start());
        let controller = ClusterController {
            node: Arc::downgrade(node),
            directory,
            settings: Arc::new(client.cached_directory()),
            shards: Arc::new(client.clone()),
            network: Arc::clone(&self.tls) as _,
            addresses: Arc::clone(&self.tls) as _,
            member_list: self.member_list,
            credentials: self.credentials,
            recovered_groups: self.recovered,
            control_service: self.control_service,
            node_config: member,
            move_metrics: self.moves,
        };
        controller.start()
    }
}

/// Binds the cluster port.
pub(super) async fn listeners(addresses: &[ListenAddress]) -> Result<Vec<TcpListener>, String> {
    let mut listeners = Vec::new();
    for address in addresses {
        let bound = match address {
            ListenAddress::Tcp(address) => TcpListener::bind(address).await,
            ListenAddress::Any(port) => TcpListener::bind(("::", *port)).await,
            // Configuration validation rejects these.
            ListenAddress::Unix(_) | ListenAddress::Systemd(_) => continue,
        };
        let at_fault = |error| format!("cluster.listen: cannot listen on {address}: {error}");
        listeners.push(bound.map_err(at_fault)?);
    }
    Ok(listeners)
}
