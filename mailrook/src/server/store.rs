//! The store of a running server: this node's back end, the network to other nodes, and the
//! controller of the cluster.
//!
//! Opened in this order: the node's identity, its credentials, its groups; then it listens for
//! other nodes and connects to them; then it waits until the directory answers, which may need
//! others.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use mailrook_cluster::{
    ConsensusGroup, DamagedNode, FaultInjection, Node, NodeOpenError, NodeOptions,
};
use mailrook_config::{ByteSize, Config};
use mailrook_control::{
    AccountMoveMetrics, ControlService, NodeConfig, NodeCredentialStore, PeerAddressRegistry,
    PeerAdmission, RepairService,
};
use mailrook_store_api::{
    AccountDirectory as _, StoreError,
    meta::{FeatureLevels, MetaAnswer, MetaCommand, MetaQuery, MetaReply, StorelessNodeRoles},
};
use mailrook_store_client::{
    KnownPeers as _, StoreClient, StoreClientDependencies, StoreClientOptions,
    state_machine_factory,
};
use mailrook_transport::{ClusterNetwork, SingleNodeNetwork, TlsNetwork};
use mailrook_types::{NodeRole, ShardId};
use tokio::{task::JoinHandle, time::timeout};
use tracing::{info, warn};

use super::{
    cluster_links::ClusterLinks,
    cluster_peers::ClusterPeers,
    observed_directory::ObservedDirectory,
    random,
    startup_status::{OPENING, StartupStatus},
};
use crate::{privileges, process};

/// File that every store has from its beginning: it holds the format and the node's ID.
const FORMAT: &str = "FORMAT";
/// Size of each cache on a node that stores no mail.
const STORELESS_CACHE_BYTES: usize = 1 << 20;
/// Time for the store to flush when it is closed.
const STORE_STOP_MAX: Duration = Duration::from_secs(30);
/// Time to hand over leaderships when the server stops.
const LEAVE_MAX: Duration = Duration::from_secs(10);
/// Interval between checks whether the directory answers.
const REACH_EVERY: Duration = Duration::from_millis(200);
/// Interval at which systemd is told that the start still waits.
const STAND_BY_TOLD_EVERY: Duration = Duration::from_secs(20);
/// Interval between log lines about the wait.
const WAIT_TOLD_EVERY: Duration = Duration::from_secs(10);
/// Timeout of the directory for status requests: longer than the detection of a silent node, and
/// short enough for a person to wait.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// Parts of the store.
pub struct StoreServices {
    /// Back end of this node.
    pub node: Arc<Node>,
    /// Client of the store for front ends.
    pub client: StoreClient,
    /// Client with a shorter timeout, for status requests.
    pub looking: StoreClient,
    /// Network to the other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// Services for other nodes; `None` if this one is alone.
    pub others: Option<ClusterServices>,
}

/// Services of a node in a cluster of several.
pub struct ClusterServices {
    tls: Arc<TlsNetwork>,
    /// Credentials of this node.
    pub keeper: Arc<NodeCredentialStore>,
    /// State of the other nodes.
    pub neighbours: Arc<ClusterPeers>,
    /// Directory that remembers its last answer.
    pub reached: Arc<ObservedDirectory>,
    /// Admission of nodes by the identity that they present.
    pub introductions: Arc<PeerAdmission>,
    /// Answers requests of other nodes.
    pub desk: Arc<ControlService>,
    /// Counts the accounts that this node moves.
    pub moves: Arc<AccountMoveMetrics>,
    controller: JoinHandle<()>,
}

/// Folder of the back end's data.
pub fn store_dir(config: &Config) -> PathBuf {
    config.data_dir.join("store")
}

/// Folder of the node's credentials, and of its member list.
pub fn cluster_dir(config: &Config) -> PathBuf {
    config.data_dir.join("cluster")
}

/// Configuration of this node, with the feature levels of its program.
pub fn member(config: &Config, levels: FeatureLevels) -> NodeConfig {
    let front = StorelessNodeRoles {
        front: config.has_role(NodeRole::Front),
        proxy: config.has_role(NodeRole::Proxy),
    };
    NodeConfig {
        name: config.cluster.name.clone(),
        address: config.cluster.advertise.clone(),
        zone: config.cluster.zone.clone(),
        is_witness: config.cluster.witness,
        levels,
        front: (!config.has_role(NodeRole::Store)).then_some(front),
    }
}

impl StoreServices {
    /// Opens the store, and returns once the directory answers. Reports to `starting` what it waits
    /// for.
    ///
    /// # Errors
    /// The problem, with a remedy.
    pub async fn open(
        config: &Config,
        plant: Option<FaultInjection>,
        levels: FeatureLevels,
        starting: &StartupStatus,
    ) -> Result<StoreServices, String> {
        let dir = store_dir(config);
        let is_new = config.cluster.listen.is_empty() && !dir.join(FORMAT).exists();
        if is_new {
            check_new(config)?;
        }
        let at_fault = |error| format!("cannot make the store's folder {}: {error}", dir.display());
        // Closed to others even if the data directory was made with another mode.
        privileges::make_data_dir(&dir, None).map_err(at_fault)?;
        let place = NodeOpenOptions {
            config,
            dir: &dir,
            plant,
            levels,
            starting,
        };
        let (wires, node) = place.open().await?;
        if let Err(why) = check_copies(config, &node) {
            node.shutdown().await;
            return Err(why);
        }
        starting.opened(&node);
        let network: Arc<dyn ClusterNetwork> = match &wires {
            Some(wires) => Arc::clone(&wires.tls) as _,
            None => Arc::new(SingleNodeNetwork(node.node_id())),
        };
        let reach = StoreClientDependencies {
            replicas: Arc::clone(&node) as _,
            network: Arc::clone(&network),
            peers: match &wires {
                Some(wires) => Arc::clone(&wires.book) as _,
                None => Arc::new(Vec::new()),
            },
        };
        let client = StoreClient::new(reach.clone(), random()?, StoreClientOptions::default());
        let deadline = LOOK_MAX;
        let looking = client.sibling(reach, random()?, StoreClientOptions { deadline });
        let member = member(config, levels);
        let store = StoreServices {
            others: wires.map(|wires| ClusterServices::join(wires, &node, &client, member)),
            node,
            client,
            looking,
            network,
        };
        store.wait_for_directory(starting).await?;
        super::clock::publish(&store);
        if store.others.is_none() {
            store.raise_level(levels).await?;
            store.say_shards(config.store.shards);
        }
        store.announce_first_shards().await?;
        Ok(store)
    }

    /// Waits for the directory, which may need other nodes.
    async fn wait_for_directory(&self, starting: &StartupStatus) -> Result<(), String> {
        const WAITING: &str = "waiting for the cluster's directory";
        let Some(others) = &self.others else {
            let answer = self.client.query(MetaQuery::Shards).await;
            return answer.map(drop).map_err(|error| error.to_string());
        };
        let mut told = Instant::now();
        starting.waits_for(WAITING);
        loop {
            match self.looking.query(MetaQuery::Shards).await {
                Ok(_) => return Ok(()),
                Err(StoreError::Unavailable(why)) => {
                    let troubles = others.neighbours.troubles();
                    if told.elapsed() >= WAIT_TOLD_EVERY {
                        told = Instant::now();
                        warn!(
                            why,
                            others = troubles,
                            "waiting for the cluster's directory: too few nodes can be reached"
                        );
                        if others.neighbours.reaches_nobody() {
                            warn!("{}", mailrook_doctor::SEEDS_ADVICE);
                        }
                    }
                    starting.waits_for(match troubles.is_empty() {
                        true => format!("{WAITING}: {why}"),
                        false => format!("{WAITING}: {why}; {troubles}"),
                    });
                    process::notify_systemd("EXTEND_TIMEOUT_USEC=60000000");
                    tokio::time::sleep(REACH_EVERY).await;
                }
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    /// Raises the feature level of a single node; in a cluster, the controller does it.
    async fn raise_level(&self, levels: FeatureLevels) -> Result<(), String> {
        let settings = self.client.query(MetaQuery::ClusterSettings).await;
        let level = match settings.map_err(|error| error.to_string())? {
            MetaAnswer::ClusterSettings(settings) => settings.feature_level,
            other => return Err(format!("the directory's answer does not fit: {other:?}")),
        };
        if level > levels.highest {
            return Err(format!(
                "the data directory is at feature level {level}, and this program knows {} at most: run the version that it was last \
                 used with, or a newer one",
                levels.highest
            ));
        }
        if level == levels.highest {
            return Ok(());
        }
        let to = levels.highest;
        match self
            .client
            .command(MetaCommand::RaiseFeatureLevel { to })
            .await
        {
            Ok(MetaReply::Refused(refusal)) => Err(format!(
                "the directory does not rise to feature level {to}: {refusal}"
            )),
            Ok(_) => Ok(()),
            // Functions of the new level wait for the next start; existing data is served.
            Err(error @ StoreError::Full(_)) => {
                warn!(%error, "the feature level stays at {level}");
                Ok(())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Warns if the configured number of shards differs: the setting has no effect on an existing
    /// store.
    fn say_shards(&self, configured: u64) {
        let groups = self.node.groups();
        let present = groups
            .filter(|group| group.shard() != ShardId::META)
            .count() as u64;
        if present != configured {
            warn!(
                configured,
                present,
                "store.shards is of no effect: it counts only when the data directory is new"
            );
        }
    }

    /// Enables the first shards of a new cluster for accounts.
    async fn announce_first_shards(&self) -> Result<(), String> {
        let text = |error: StoreError| match error {
            StoreError::Full(_) => {
                format!("{error}: make room on the disk, or lower store.disk_reserve")
            }
            error => error.to_string(),
        };
        let query = self.client.query(MetaQuery::Shards).await;
        if !matches!(query.map_err(text)?, MetaAnswer::Shards(shards) if shards.is_empty()) {
            return Ok(());
        }
        let shards = self.node.groups().map(|group| group.shard());
        let shards = shards.filter(|shard| *shard != ShardId::META).collect();
        self.client.register_shards(shards).await.map_err(text)
    }

    /// Hands over this node's leaderships, so that no client waits for an election.
    pub async fn leave(&self) {
        let Some(others) = &self.others else {
            return;
        };
        others.controller.abort();
        match timeout(LEAVE_MAX, self.node.relinquish_leaderships()).await {
            Ok(left) if left.is_empty() => {}
            Ok(left) => info!(
                ?left,
                "no other node can lead these shards: they stand still until this one is back"
            ),
            Err(_) => warn!("handing over took too long"),
        }
    }

    /// Closes the store.
    pub async fn close(&self) {
        if let Some(others) = &self.others {
            others.tls.shutdown().await;
            others.neighbours.remember();
        }
        if timeout(STORE_STOP_MAX, self.node.shutdown()).await.is_err() {
            warn!("the store did not close in time; the next start replays its log");
        }
    }
}

impl ClusterServices {
    /// Starts to answer the other nodes and to connect to them.
    fn join(
        wires: ClusterLinks,
        node: &Arc<Node>,
        client: &StoreClient,
        member: NodeConfig,
    ) -> ClusterServices {
        let reached = ObservedDirectory::new(Arc::new(client.clone()));
        ClusterServices {
            tls: Arc::clone(&wires.tls),
            keeper: Arc::clone(&wires.keeper),
            neighbours: Arc::clone(&wires.neighbours),
            introductions: Arc::clone(&wires.introductions),
            desk: Arc::clone(&wires.desk),
            moves: Arc::clone(&wires.moves),
            controller: wires.connect(node, client, Arc::clone(&reached) as _, member),
            reached,
        }
    }
}

/// Refuses to start a new store in place of a missing one: its disk may not be mounted, and the new
/// store would know no accounts.
fn check_new(config: &Config) -> Result<(), String> {
    let data_dir = config.data_dir.display();
    if config.store.create {
        info!(
            %data_dir,
            "there is no mail store yet, and a new, empty one is made; if there was one, stop the server and see whether its disk is mounted"
        );
        return Ok(());
    }
    Err(format!(
        "there is no mail store in {data_dir}, and store.create = false forbids to make a new one: is its disk mounted?"
    ))
}

/// Refuses to start a node without the store role that still has replicas: others may count on
/// them.
fn check_copies(config: &Config, node: &Node) -> Result<(), String> {
    let copies = node.status().groups.len();
    if config.has_role(NodeRole::Store) || copies == 0 {
        return Ok(());
    }
    let name = &config.cluster.name;
    Err(format!(
        "roles leaves \"store\" out, and this node has copies of {copies} groups: add \"store\" to roles again, start it, say \
         `mailrook node drain {name}`, and take the role away once `mailrook node list` shows no copies here"
    ))
}

/// Location and options of the back end.
struct NodeOpenOptions<'a> {
    config: &'a Config,
    dir: &'a Path,
    plant: Option<FaultInjection>,
    levels: FeatureLevels,
    starting: &'a StartupStatus,
}

impl NodeOpenOptions<'_> {
    async fn open(&self) -> Result<(Option<ClusterLinks>, Arc<Node>), String> {
        let text = |error: NodeOpenError| error.to_string();
        if self.config.cluster.listen.is_empty() {
            return Ok((None, self.open_node(None).await.map_err(text)?));
        }
        let wires = self.open_wires().await?;
        let error = match self.open_node(Some(&wires)).await {
            Ok(node) => return Ok((Some(wires), node)),
            Err(error) => error,
        };
        if wires.book.peer_ids().is_empty() {
            return Err(error.to_string());
        }
        let Some(damaged) = DamagedNode::open(self.dir, &error).map_err(text)? else {
            return Err(error.to_string());
        };
        self.starting.waits_for(format!(
            "{}; this node waits until the others do without its copies, and is then filled anew",
            damaged.cause()
        ));
        stand_by(wires, damaged).await?;
        self.starting.waits_for(OPENING);
        let wires = self.open_wires().await?;
        let node = self.open_node(Some(&wires)).await.map_err(text)?;
        Ok((Some(wires), node))
    }

    async fn open_wires(&self) -> Result<ClusterLinks, String> {
        let wires = ClusterLinks::open(self.config, self.dir, self.levels).await?;
        self.starting.wired(Arc::clone(&wires.neighbours));
        Ok(wires)
    }

    async fn open_node(&self, wires: Option<&ClusterLinks>) -> Result<Arc<Node>, NodeOpenError> {
        let store = &self.config.store;
        let memory = |size: ByteSize| match self.config.has_role(NodeRole::Store) {
            true => size.as_usize(),
            false => STORELESS_CACHE_BYTES,
        };
        let options = NodeOptions {
            first_shards: u32::try_from(store.shards).unwrap_or(u32::MAX),
            block_cache_bytes: memory(store.block_cache),
            write_buffer_bytes: memory(store.write_buffer),
            log_cache_bytes: memory(store.log_cache),
            log_bytes_max: store.log_max.0,
            catch_up_bytes_per_second: store.catch_up_rate_max.0,
            disk_reserve_bytes: store.disk_reserve.0,
            garbage_bytes_per_second: store.gc_rate.0,
            erase_within: store.erase_within.0,
            fault_injection: self.plant,
            is_witness: self.config.cluster.witness,
            runtime: Some(tokio::runtime::Handle::current()),
            network: wires.map(|wires| Arc::clone(&wires.tls) as _),
            known_nodes: wires.map_or_else(Vec::new, |wires| wires.book.other_members()),
            ..NodeOptions::new(self.dir)
        };
        Node::open(options, state_machine_factory())
            .await
            .map(Arc::new)
    }
}

/// Waits until the other nodes have replaced the replicas here, whose log is damaged, and puts
/// these aside.
async fn stand_by(wires: ClusterLinks, damaged: DamagedNode) -> Result<(), String> {
    let damaged = Arc::new(damaged);
    wires.introductions.set_damaged_node(&damaged);
    let no_copies: BTreeMap<ShardId, Arc<dyn ConsensusGroup>> = BTreeMap::new();
    let reach = StoreClientDependencies {
        replicas: Arc::new(no_copies),
        network: Arc::clone(&wires.tls) as _,
        peers: Arc::clone(&wires.book) as _,
    };
    let client = StoreClient::new(reach, random()?, StoreClientOptions::default());
    let desk = RepairService::new(Arc::clone(&damaged), Arc::new(client));
    for listener in wires.listeners {
        wires.tls.listen(listener, desk.handlers());
    }
    for (id, known) in wires.book.others() {
        if !known.removed {
            wires.tls.set(id, &known.address);
        }
    }
    wires.discovery.start();
    let released = desk.wait_until_released();
    tokio::pin!(released);
    while timeout(STAND_BY_TOLD_EVERY, &mut released).await.is_err() {
        process::notify_systemd("EXTEND_TIMEOUT_USEC=60000000");
    }
    wires.tls.shutdown().await;
    let text = |error: NodeOpenError| error.to_string();
    damaged.quarantine_data().map_err(text)
}
