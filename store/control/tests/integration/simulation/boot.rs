//! Process of a simulated node: its groups, its front end's client, its controller and its control service.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use mailrook_cluster::{FreeSpaceSource, Node, NodeEnvironment, NodeOptions, RaftRole, simulation};
use mailrook_control::{
    ClusterController, ControlService, ControlServiceContext, CredentialPresenter, FEATURE_LEVELS,
    MemberList, NodeConfig, NodeCredentialFiles, NodeCredentialStore, PeerAddressRegistry,
    PeerAdmission, QuorumRecoveredGroups,
};
use mailrook_store_client::{
    StoreClient, StoreClientDependencies, StoreClientOptions, state_machine_factory,
};
use mailrook_transport::{
    ClusterCertificateError, ClusterNetwork, NodeRequestError, RequestHandlers, TlsCredentials,
};
use mailrook_types::NodeId;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::simulation::{disk::SimDisk, tables::SimEngine, world::Shared};

/// Small, so that tables are flushed, logs are cut and snapshots are sent during a simulation.
const WRITE_BUFFER_BYTES: usize = 24 << 10;
const LOG_BYTES_MAX: u64 = 64 << 10;

/// Parameters of a node's process.
pub struct Boot {
    pub id: NodeId,
    pub dir: PathBuf,
    pub disk: SimDisk,
    pub tables: Arc<SimEngine>,
    pub clock: Arc<dyn Fn() -> i64 + Send + Sync>,
    pub peers: Vec<NodeId>,
    pub shared: Arc<Shared>,
    /// Receives the node once it is open.
    pub slot: Arc<Mutex<Option<Arc<Node>>>>,
    /// Receives the client of its front end.
    pub client: Arc<Mutex<Option<StoreClient>>>,
}

struct Room;

impl FreeSpaceSource for Room {
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(1 << 40)
    }
}

/// Address registry without a use, as the simulated network knows all nodes.
pub struct Known;

impl PeerAddressRegistry for Known {
    fn set(&self, _node: NodeId, _address: &str) {}

    fn forget(&self, _node: NodeId) {}
}

/// Accepts all credentials, as the simulated network authenticates nobody.
struct Believed;

impl CredentialPresenter for Believed {
    fn present(&self, _credentials: &TlsCredentials) -> Result<(), ClusterCertificateError> {
        Ok(())
    }
}

/// Credentials that are never used, as no CA is handed over; keys cannot come from the seed.
pub fn credentials(folder: &Path, id: NodeId) -> NodeCredentialStore {
    let files = NodeCredentialFiles::in_folder(folder);
    if !files.exists() {
        files.create_with_new_ca(1, id).unwrap();
        std::fs::remove_file(folder.join("ca.pem")).unwrap();
    }
    NodeCredentialStore::new(files, Arc::new(Believed)).unwrap()
}

/// Configuration of a node.
pub fn member(id: NodeId) -> NodeConfig {
    NodeConfig {
        name: format!("node-{}", id.0),
        address: format!("node-{}:2300", id.0),
        zone: String::new(),
        is_witness: false,
        levels: FEATURE_LEVELS,
        front: None,
    }
}

/// Mark that no other process has.
pub fn nonce() -> [u8; 16] {
    let mut nonce = [0; 16];
    simulation::fill_random(&mut nonce).unwrap();
    nonce
}

/// Opens the node and starts its tasks.
pub async fn boot(boot: Boot) {
    let network: Arc<dyn ClusterNetwork> = boot.shared.net.network(boot.id);
    let cluster = boot.dir.join("cluster");
    std::fs::create_dir_all(&cluster).unwrap();
    let member_list = Arc::new(MemberList::open(cluster.join("nodes"), boot.id).unwrap());
    let options =
        NodeOptions { known_nodes: member_list.other_members(), ..options(&boot, &network) };
    let errors_before = boot.tables.error_count();
    let opened = Node::open_with_environment(options, state_machine_factory(), parts(&boot)).await;
    let has_table_errors = boot.tables.error_count() > errors_before;
    let node = match opened {
        Ok(node) => Arc::new(node),
        Err(_) if has_table_errors => return boot.shared.failed.lock().push(boot.id),
        Err(error) => {
            let id = boot.id;
            return boot.shared.incident(format!("{id} does not open: {error}"));
        }
    };
    // A damaged replica does not keep the others from being opened.
    for status in node.status().groups {
        if let RaftRole::Stopped { cause } = status.role
            && !has_table_errors
        {
            let (id, shard) = (boot.id, status.shard);
            let what = format!("{id} does not open its copy of group {shard}: {cause}");
            boot.shared.incident(what);
        }
    }
    let reach = StoreClientDependencies {
        replicas: Arc::clone(&node) as _,
        network: Arc::clone(&network),
        peers: Arc::new(boot.peers.clone()),
    };
    let client = StoreClient::new(reach, nonce(), StoreClientOptions::default());
    let credentials = Arc::new(credentials(&cluster, boot.id));
    let recovered = Arc::new(QuorumRecoveredGroups::open(&cluster).unwrap());
    let service = Arc::new(ControlService::default());
    service.start(ControlServiceContext {
        node: Arc::downgrade(&node),
        directory: Arc::new(client.clone()),
        credentials: Arc::clone(&credentials),
        member_list: Arc::clone(&member_list),
        recovered_groups: Arc::clone(&recovered),
        has_store: true,
    });
    let controller = ClusterController {
        node: Arc::downgrade(&node),
        directory: Arc::new(client.clone()),
        settings: Arc::new(client.cached_directory()),
        shards: Arc::new(client.clone()),
        network,
        addresses: Arc::new(Known),
        member_list: Arc::clone(&member_list),
        credentials,
        recovered_groups: recovered,
        control_service: Arc::clone(&service),
        node_config: member(boot.id),
        move_metrics: Arc::default(),
    };
    controller.start();
    let handlers = RequestHandlers {
        consensus: node.consensus_handler(),
        store: client.handler(),
        control: service.handler(),
        bulk: node.bulk_handler(),
    };
    let introductions = Arc::new(PeerAdmission::new(member_list));
    introductions.set_open_node(&node);
    let net = &boot.shared.net;
    let refusals = net.start(boot.id, handlers, Some(introductions), Handle::current());
    for refusal in refusals {
        boot.shared.incident(refusal);
    }
    *boot.client.lock() = Some(client);
    *boot.slot.lock() = Some(node);
}

fn options(boot: &Boot, network: &Arc<dyn ClusterNetwork>) -> NodeOptions {
    NodeOptions {
        write_buffer_bytes: WRITE_BUFFER_BYTES,
        log_bytes_max: LOG_BYTES_MAX,
        log_cache_bytes: 32 << 10,
        disk_reserve_bytes: 0,
        runtime: Some(Handle::current()),
        network: Some(Arc::clone(network)),
        fault_injection: boot.shared.injected_fault,
        ..NodeOptions::new(&boot.dir)
    }
}

fn parts(boot: &Boot) -> NodeEnvironment {
    let (shared, id, clock) = (Arc::clone(&boot.shared), boot.id, Arc::clone(&boot.clock));
    NodeEnvironment::default()
        .with_log_store(Arc::new(boot.disk.clone()))
        .with_state_store_engine(Arc::clone(&boot.tables) as _)
        .with_disk_space(Room)
        .with_wall_clock(move || clock())
        .with_fatal_log_error_handler(move |_| shared.failed.lock().push(id))
}

/// Connects nothing.
pub struct Nobody;

impl mailrook_transport::NodeRequestHandler for Nobody {
    fn handle_request(
        &self,
        _from: NodeId,
        _request: Bytes,
    ) -> futures::future::BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        Box::pin(async { Err(NodeRequestError::invalid("nobody answers this")) })
    }

    fn handle_stream(
        &self,
        _from: NodeId,
        _request: Bytes,
        _stream: mailrook_transport::NodeChannel,
    ) -> futures::future::BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}
