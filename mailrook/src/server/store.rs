//! The store of a running server: this node's back end, the network to other nodes, and the
//! controller of the cluster.
//!
//! The store opens in this order: the node's identity, its credentials, and its Raft groups. It
//! then listens for and connects to other nodes, and finally waits for the directory to respond,
//! which may require a quorum.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use mailrook_admin_cluster::{
    ClusterAdministration, ClusterPeers, FeatureLevelUpgrade, LocalNode, ScrubService,
};
use mailrook_admin_host::stored_settings::StoredSettings;
use mailrook_backup_service::Replicas;
use mailrook_cluster::{
    ConsensusGroup, DamagedNode, FaultInjection, Node, NodeOpenError, NodeOptions, RestoredPart,
};
use mailrook_config::{AutoSize, ByteSize, Config};
use mailrook_control::{
    AccountMoveMetrics, ControlService, NodeConfig, NodeCredentialStore, PeerAddressRegistry,
    PeerAdmission, RepairService,
};
use mailrook_formation::FormationService;
use mailrook_health::ObservedDirectory;
use mailrook_net::privileges::make_data_dir;
use mailrook_recovery::RecoveryAgent;
use mailrook_store_api::{
    AccountDirectory as _, DirectoryCalls as _, StoreError,
    meta::{FeatureLevels, MetaQuery, StorelessNodeRoles, meta_query},
};
use mailrook_store_client::{
    KnownPeers as _, StoreClient, StoreClientDependencies, StoreClientOptions,
    state_machine_factory,
};
use mailrook_transport::{ClusterNetwork, SingleNodeNetwork, TlsNetwork};
use mailrook_types::{NodeRole, ShardId, feature::PREVIOUS_RELEASE};
use tokio::{task::JoinHandle, time::timeout};
use tracing::{info, warn};

use super::{
    StartOptions,
    cluster_links::ClusterLinks,
    formation::{converge, node_setup},
    random, recovery,
    startup_status::{OPENING, StartupStatus},
    word_index::NodeWordIndex,
};
use crate::process;

/// Name of the file that marks a directory as a store; it holds the format version and the node's
/// ID.
const FORMAT: &str = "FORMAT";
/// Size of each cache on a node that stores no mail.
const STORELESS_CACHE_BYTES: usize = 1 << 20;
/// Timeout for flushing the store when it is closed.
const STORE_STOP_MAX: Duration = Duration::from_secs(30);
/// Timeout for transferring leadership at shutdown.
const LEAVE_MAX: Duration = Duration::from_secs(10);
/// Polling interval while waiting for the directory.
const REACH_EVERY: Duration = Duration::from_millis(200);
/// Interval between notifications to systemd that startup is still waiting.
const STAND_BY_TOLD_EVERY: Duration = Duration::from_secs(20);
/// Interval between log lines while startup waits for the account directory.
/// Unlike with a `LogLimiter`, the first line waits too, so that a normal start logs none.
const WAIT_TOLD_EVERY: Duration = Duration::from_secs(10);
/// Timeout for directory reads in status requests: longer than it takes to detect a silent node,
/// but short enough for interactive use.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// Parts of the store.
pub struct StoreServices {
    /// Back end of this node.
    pub node: Arc<Node>,
    /// Client of the store for front ends.
    pub client: StoreClient,
    /// Word index, unless it is turned off.
    pub words: Option<NodeWordIndex>,
    /// Client with a shorter timeout, for status requests.
    pub looking: StoreClient,
    /// Network to the other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// Services for other nodes; `None` on a standalone server.
    pub cluster: Option<ClusterServices>,
    /// Agent of `mailrook recover`.
    pub recovery: Arc<RecoveryAgent>,
    /// Highest feature level that this node supports.
    level_max: u32,
}

/// Services of a node in a multi-node cluster.
pub struct ClusterServices {
    tls: Arc<TlsNetwork>,
    /// Credentials of this node.
    pub credentials: Arc<NodeCredentialStore>,
    /// State of the other nodes.
    pub peers: Arc<ClusterPeers>,
    /// Directory wrapper that tracks reachability.
    pub reached: Arc<ObservedDirectory>,
    /// Decides whether to admit a connecting node, based on the identity that it presents.
    pub admission: Arc<PeerAdmission>,
    /// Handles requests from other nodes.
    pub control_service: Arc<ControlService>,
    /// Admits nodes by the cluster secret, if one is configured.
    pub formation: Option<Arc<FormationService>>,
    /// Metrics of the account moves that this node performs.
    pub moves: Arc<AccountMoveMetrics>,
    controller: JoinHandle<()>,
}

/// Configuration of this node, with the feature levels that its version supports.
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
    /// Access to the replicas of all nodes, for backups.
    pub fn replicas(&self) -> Replicas {
        Replicas {
            node: Arc::clone(&self.node),
            directory: self.looking.clone(),
            network: Arc::clone(&self.network),
            is_alone: self.cluster.is_none(),
        }
    }

    /// Opens the store, and returns once the directory responds. While it waits, it reports the
    /// reason to `starting`.
    ///
    /// # Errors
    /// Returns a description of the problem, with a remedy.
    pub async fn open(
        options: &StartOptions,
        leader_backoff: Duration,
        starting: &StartupStatus,
    ) -> Result<StoreServices, String> {
        let (config, plant, levels) = (&options.config, options.plant, options.levels);
        let dir = config.store_dir();
        let is_missing = !dir.join(FORMAT).exists();
        if is_missing {
            RestoredPart::check_no_restore(&dir).map_err(|error| error.to_string())?;
        }
        // A cluster node without a secret cannot create a store, and gets other advice.
        if is_missing && (config.cluster.listen.is_empty() || config.cluster.secret_file.is_some())
        {
            check_new(config)?;
        }
        let at_fault =
            |error| format!("cannot create the store directory {}: {error}", dir.display());
        // Keep the store private even if the data directory was created with a different mode.
        make_data_dir(&dir, None).map_err(at_fault)?;
        let place = NodeOpenOptions { config, dir: &dir, plant, levels, leader_backoff, starting };
        recovery::apply(&starting.recovery).await?;
        let (links, node) = place.open().await?;
        recovery::attach(&starting.recovery, config, links.as_ref(), Some(&node)).await?;
        if let Err(why) = check_copies(config, &node) {
            node.shutdown().await;
            return Err(why);
        }
        starting.opened(&node);
        let network: Arc<dyn ClusterNetwork> = match &links {
            Some(links) => Arc::clone(&links.tls) as _,
            None => Arc::new(SingleNodeNetwork(node.node_id())),
        };
        let reach = StoreClientDependencies {
            replicas: Arc::clone(&node) as _,
            network: Arc::clone(&network),
            peers: match &links {
                Some(links) => Arc::clone(&links.member_list) as _,
                None => Arc::new(Vec::new()),
            },
        };
        let client = StoreClient::new(reach.clone(), random()?, StoreClientOptions::default());
        if links.as_ref().map_or(Ok(true), |links| is_founder(links, &node))? {
            mailrook_recovery_state::SiteState::found(&client).await.map_err(with_remedy)?;
        }
        let deadline = LOOK_MAX;
        let looking = client.sibling(reach, random()?, StoreClientOptions { deadline });
        let member = member(config, levels);
        let words = NodeWordIndex::open(config, &node, &client).await;
        let store = StoreServices {
            words,
            cluster: links.map(|links| ClusterServices::join(links, &node, &client, member)),
            node,
            client,
            looking,
            network,
            recovery: Arc::clone(&starting.recovery),
            level_max: levels.highest,
        };
        store.size_memory_pool(config);
        super::search_dump::load(&store, &dir).await;
        store.wait_for_directory(starting).await?;
        super::clock::publish(&store);
        if store.cluster.is_none() {
            store.check_level().await?;
            store.warn_if_shard_count_differs(config.store.shards);
        }
        store.announce_first_shards().await?;
        store.finish_forming(&node_setup(config, levels), starting).await?;
        Box::pin(store.reach_floor(config, starting)).await;
        Ok(store)
    }

    /// Sizes the pool for messages in transit, which depends on the size limits.
    pub fn size_memory_pool(&self, config: &Config) {
        let pool = mailrook_store_api::Mailstore::memory_pool(&self.client);
        pool.set_total(config.message_memory().0);
        pool.set_staging(config.staging_memory().0);
    }

    /// Reads the site settings, and waits again if the directory has lost its quorum.
    pub async fn read_site_settings(
        &self,
        starting: &StartupStatus,
    ) -> Result<StoredSettings, String> {
        loop {
            match StoredSettings::read(&self.client).await {
                Err(StoreError::Unavailable(_)) => self.wait_for_directory(starting).await?,
                read => return read.map_err(|error| error.to_string()),
            }
        }
    }

    /// Handles for the services that use the open store.
    pub fn local(&self) -> LocalNode {
        let cluster = self.cluster.as_ref();
        LocalNode {
            node: Arc::clone(&self.node),
            client: self.client.clone(),
            looking: self.looking.clone(),
            network: Arc::clone(&self.network),
            peers: cluster.map(|cluster| Arc::clone(&cluster.peers)),
        }
    }

    /// Administration of the cluster; `None` on a standalone server.
    pub fn administration(&self, scrub: Arc<ScrubService>) -> Option<Arc<ClusterAdministration>> {
        let cluster = self.cluster.as_ref()?;
        Some(Arc::new(ClusterAdministration {
            node: Arc::clone(&self.node),
            network: Arc::clone(&self.network),
            directory: Arc::new(self.client.clone()),
            looking: Arc::new(self.looking.clone()),
            settings: Arc::new(self.looking.cached_directory()),
            keeper: Arc::clone(&cluster.credentials),
            neighbours: Arc::clone(&cluster.peers),
            introductions: Arc::clone(&cluster.admission),
            scrub,
        }))
    }

    /// Access to the feature level.
    pub fn upgrade(&self) -> FeatureLevelUpgrade {
        let level_file = self.recovery.files().level_path();
        FeatureLevelUpgrade { local: self.local(), level_max: self.level_max, level_file }
    }

    /// Waits for the directory, which may need other nodes.
    async fn wait_for_directory(&self, starting: &StartupStatus) -> Result<(), String> {
        const WAITING: &str = "waiting for the cluster's directory";
        let Some(cluster) = &self.cluster else {
            let answer = self.client.query(MetaQuery::Shards).await;
            return answer.map(drop).map_err(|error| error.to_string());
        };
        let mut told = Instant::now();
        starting.waits_for(WAITING);
        loop {
            let answer = self.looking.query(MetaQuery::Shards).await;
            cluster.peers.wait_for_first_dials().await;
            if cluster.peers.depends_on_outdated(&self.node.status().groups) {
                return Err(self.refuse_outdated_cluster(cluster).await);
            }
            match answer {
                Ok(_) => return Ok(()),
                Err(StoreError::Unavailable(why)) => {
                    self.recovery.learn_new_members();
                    let troubles = cluster.peers.troubles();
                    let pair = self.node.pair_state().filter(|pair| pair.awaits_standby);
                    let standby = pair.and_then(|pair| Some(cluster.peers.name(pair.partner?.0)));
                    let why = match &standby {
                        Some(name) => format!("the standby {name} may have taken over"),
                        None => why,
                    };
                    if told.elapsed() >= WAIT_TOLD_EVERY {
                        told = Instant::now();
                        warn!(
                            why,
                            others = troubles,
                            "waiting for the cluster's directory: too few nodes are reachable"
                        );
                        if cluster.peers.is_removed() {
                            warn!(
                                "this node was removed from the cluster; stop it, and empty its data directory to join as a new node"
                            );
                        } else if let Some(old) =
                            cluster.peers.old_copies(&self.node.status().groups)
                        {
                            warn!("{}", mailrook_doctor::old_copy_advice(&old));
                        } else if !cluster.peers.outdated().is_empty() {
                            warn!("{}", mailrook_doctor::outdated_release_advice());
                        } else if let Some(name) = &standby {
                            warn!("{}", mailrook_doctor::awaited_standby_advice(name));
                        } else if cluster.peers.reaches_nobody() {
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

    /// Closes the store, so that another release finds it stopped cleanly. Returns the reason.
    async fn refuse_outdated_cluster(&self, cluster: &ClusterServices) -> String {
        let outdated = cluster.peers.outdated();
        let names = Vec::from_iter(outdated.iter().map(|id| cluster.peers.name(id.0))).join(", ");
        cluster.controller.abort();
        self.close().await;
        format!(
            "Mailrook {} cannot run beside a release older than {PREVIOUS_RELEASE}, which runs on \
             {names}. {}",
            env!("CARGO_PKG_VERSION"),
            mailrook_doctor::outdated_release_advice()
        )
    }

    /// Refuses a standalone server's store if its feature level is too high.
    async fn check_level(&self) -> Result<(), String> {
        let settings = self.client.read(meta_query::cluster_settings()).await;
        let settings = settings.map_err(|error| error.to_string())?;
        let (level, to) = (settings.feature_level, self.level_max);
        if level > to {
            return Err(format!(
                "the data directory is at feature level {level}, but this version supports at \
                 most {to}: run the version that last used it, or a newer one"
            ));
        }
        Ok(())
    }

    /// Warns if the configured number of shards differs from the store's, because the setting has
    /// no effect on an existing store.
    fn warn_if_shard_count_differs(&self, configured: u64) {
        let groups = self.node.groups();
        let present = groups.filter(|group| group.shard() != ShardId::META).count() as u64;
        if present != configured {
            warn!(
                configured,
                present, "store.shards is ignored: it applies only to a new data directory"
            );
        }
    }

    /// Marks the initial shards of a new cluster as available for accounts.
    async fn announce_first_shards(&self) -> Result<(), String> {
        let registered = self.client.read(meta_query::shards()).await;
        if !registered.map_err(with_remedy)?.is_empty() {
            return Ok(());
        }
        let shards = self.node.groups().map(|group| group.shard());
        let shards = shards.filter(|shard| *shard != ShardId::META).collect();
        self.client.register_shards(shards).await.map_err(with_remedy)
    }

    /// Transfers leadership of this node's groups, so that no client has to wait for an election.
    pub async fn leave(&self) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        cluster.controller.abort();
        match timeout(LEAVE_MAX, self.node.relinquish_leaderships()).await {
            Ok(left) if left.is_empty() => {}
            Ok(left) => info!(
                ?left,
                "no other node can take over these shards: they are unavailable until this node is back"
            ),
            Err(_) => warn!("leadership transfer timed out"),
        }
    }

    /// Closes the store.
    pub async fn close(&self) {
        if let Some(cluster) = &self.cluster {
            cluster.tls.shutdown().await;
            cluster.peers.remember();
        }
        let stopped = self.node.shutdown_and_purge_log();
        if timeout(STORE_STOP_MAX, stopped).await.is_err() {
            warn!("closing the store timed out; the next start replays the Raft log");
        }
    }
}

impl ClusterServices {
    /// Starts serving and connecting to the other nodes.
    fn join(
        links: ClusterLinks,
        node: &Arc<Node>,
        client: &StoreClient,
        member: NodeConfig,
    ) -> ClusterServices {
        let reached = ObservedDirectory::new(Arc::new(client.clone()));
        ClusterServices {
            tls: Arc::clone(&links.tls),
            credentials: Arc::clone(&links.credentials),
            peers: Arc::clone(&links.peers),
            admission: Arc::clone(&links.admission),
            control_service: Arc::clone(&links.control_service),
            formation: links.formation.clone(),
            moves: Arc::clone(&links.moves),
            controller: links.connect(node, client, Arc::clone(&reached) as _, member),
            reached,
        }
    }
}

/// True until the controller has stored the first CA. The directory then needs no other node.
fn is_founder(links: &ClusterLinks, node: &Node) -> Result<bool, String> {
    let first_ca = links.credentials.files().first_ca().map_err(|error| error.to_string())?;
    let voters = node.group(ShardId::META).map(|meta| meta.status().voters);
    Ok(first_ca.is_some() && voters.is_some_and(|voters| voters == [node.node_id().0]))
}

fn with_remedy(error: StoreError) -> String {
    match error {
        StoreError::Full(_) => format!("{error}: free disk space, or lower store.disk_reserve"),
        error => error.to_string(),
    }
}

/// Refuses to start a new store in place of a missing one: its disk may not be mounted, and the new
/// store would know no accounts.
fn check_new(config: &Config) -> Result<(), String> {
    let data_dir = config.data_dir.display();
    if config.store.create && !config.cluster.listen.is_empty() {
        return Ok(());
    }
    if config.store.create {
        info!(
            %data_dir,
            "no mail store found; creating a new, empty one. If a store should exist, stop the \
             server and check that its disk is mounted"
        );
        return Ok(());
    }
    Err(format!(
        "there is no mail store in {data_dir}: is its disk mounted? If the data is lost, `mailrook \
         recover` restores a backup. To start empty, set `create = true` in [store] for one start"
    ))
}

/// Refuses to start a node that lacks the store role but still has replicas, because their groups
/// may need them for a quorum.
fn check_copies(config: &Config, node: &Node) -> Result<(), String> {
    let copies = node.status().groups.len();
    if config.has_role(NodeRole::Store) || copies == 0 {
        return Ok(());
    }
    let name = &config.cluster.name;
    Err(format!(
        "`roles` does not include \"store\", but this node has replicas of {copies} Raft groups: \
         add \"store\" to `roles` again, start the node, run `mailrook node drain {name}`, and \
         remove the role once `mailrook node list` shows no replicas on it"
    ))
}

/// Data directory and options for opening this node's storage back end.
struct NodeOpenOptions<'a> {
    config: &'a Config,
    dir: &'a Path,
    plant: Option<FaultInjection>,
    levels: FeatureLevels,
    leader_backoff: Duration,
    starting: &'a StartupStatus,
}

impl NodeOpenOptions<'_> {
    async fn open(&self) -> Result<(Option<ClusterLinks>, Arc<Node>), String> {
        let text = |error: NodeOpenError| error.to_string();
        if self.config.cluster.listen.is_empty() {
            return Ok((None, self.open_node(None).await.map_err(text)?));
        }
        converge(self.config, self.levels, self.starting).await?;
        let links = self.open_links().await?;
        let error = match self.open_node(Some(&links)).await {
            Ok(node) => return Ok((Some(links), node)),
            Err(error) => error,
        };
        if links.member_list.peer_ids().is_empty() {
            return Err(error.to_string());
        }
        let Some(damaged) = DamagedNode::open(self.dir, &error).map_err(text)? else {
            return Err(error.to_string());
        };
        self.starting.waits_for(format!(
            "{}; waiting for the other nodes to drop this node's replicas, which are then rebuilt",
            damaged.cause()
        ));
        recovery::attach(&self.starting.recovery, self.config, Some(&links), None).await?;
        stand_by(links, damaged).await?;
        self.starting.waits_for(OPENING);
        let links = self.open_links().await?;
        let node = self.open_node(Some(&links)).await.map_err(text)?;
        Ok((Some(links), node))
    }

    async fn open_links(&self) -> Result<ClusterLinks, String> {
        let links = ClusterLinks::open(self.config, self.dir, self.levels).await?;
        self.starting.set_peers(Arc::clone(&links.peers));
        self.starting.recovery.refuse_lost(&links.member_list);
        links.tls.set_recovery_handler(Arc::clone(&self.starting.recovery) as _);
        Ok(links)
    }

    async fn open_node(&self, links: Option<&ClusterLinks>) -> Result<Arc<Node>, NodeOpenError> {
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
            disk_reserve_bytes: store.disk_reserve_min().0,
            grows_disk_reserve: store.disk_reserve == AutoSize::Auto
                && self.config.has_role(NodeRole::Store),
            garbage_bytes_per_second: store.gc_rate_max.0,
            erase_within: store.erase_within.0,
            fault_injection: self.plant,
            is_witness: self.config.cluster.witness,
            leader_backoff: self.leader_backoff,
            runtime: Some(tokio::runtime::Handle::current()),
            network: links.map(|links| Arc::clone(&links.tls) as _),
            known_nodes: links.map_or_else(Vec::new, |links| links.member_list.other_members()),
            ..NodeOptions::new(self.dir)
        };
        let node = Node::open(options, state_machine_factory()).await?;
        if self.config.backup.to.is_some() {
            // The replay of the log can flush, long before the backup service starts.
            for group in node.groups() {
                node.keep_log_after(group.shard(), Some(0));
            }
        }
        Ok(Arc::new(node))
    }
}

/// Waits until the other nodes have replaced this node's replicas, whose Raft log is damaged, then
/// quarantines the damaged replicas.
async fn stand_by(links: ClusterLinks, damaged: DamagedNode) -> Result<(), String> {
    let damaged = Arc::new(damaged);
    links.admission.set_damaged_node(&damaged);
    let no_copies: BTreeMap<ShardId, Arc<dyn ConsensusGroup>> = BTreeMap::new();
    let reach = StoreClientDependencies {
        replicas: Arc::new(no_copies),
        network: Arc::clone(&links.tls) as _,
        peers: Arc::clone(&links.member_list) as _,
    };
    let client = StoreClient::new(reach, random()?, StoreClientOptions::default());
    let repair = RepairService::new(Arc::clone(&damaged), Arc::new(client));
    for listener in links.listeners {
        links.tls.listen(listener, repair.handlers());
    }
    for (id, known) in links.member_list.others() {
        if !known.removed {
            links.tls.set(id, &known.address);
        }
    }
    links.discovery.start();
    let released = repair.wait_until_released();
    tokio::pin!(released);
    while timeout(STAND_BY_TOLD_EVERY, &mut released).await.is_err() {
        process::notify_systemd("EXTEND_TIMEOUT_USEC=60000000");
    }
    links.tls.shutdown().await;
    let text = |error: NodeOpenError| error.to_string();
    damaged.quarantine_data().map_err(text)
}
