//! Third step of startup: assembles the running server and its admin handler from the services.

use std::sync::{Arc, OnceLock, atomic::AtomicBool};

use mailrook_admin_cluster::{ClusterSessions, NetworkPeers, ScrubService, ShardLeaderHints};
use mailrook_admin_server::{RequestHandler, ServerHost};
use mailrook_backup_service::{BackupService, ColdService};
use mailrook_config::{Config, SharedSettings};
use mailrook_filter::SpamFilter;
use mailrook_health::{LeaderlessGroups, OverviewCache, QueueMetrics};
use mailrook_migrate_service::MigrationService;
use mailrook_migrate_sync::SyncStores;
use mailrook_net::{SessionRegistry, ShutdownTrigger, TlsAcceptor};
use mailrook_smtp_server::SmtpServerDependencies;
use mailrook_supervisor::Supervisor;
use murder_proxy_sessions::{ClientDrain, ClusterHints, LocalSessions, PeerNodes, StallLog};
use parking_lot::RwLock;

use super::{
    RunningServer, StartOptions,
    accept::SessionAcceptors,
    bootstrap::Bootstrap,
    filter,
    health::HealthMetrics,
    ldap::Ldap,
    outgoing::OutgoingMail,
    peer_requests, reports,
    rolling_update::RollingUpdateChecks,
    rspamd_training,
    services::{Services, cpu_pool},
    store::StoreServices,
    verdict_counters::VerdictCounters,
};

/// Assembles the running server, and lets it answer the requests of other nodes.
pub(super) async fn running_server(
    options: StartOptions,
    bootstrap: &Bootstrap,
    services: &Services,
    close: ShutdownTrigger,
    jobs: &mut Supervisor,
) -> Result<Arc<RunningServer>, String> {
    let (config, store, tls) = (options.config, &services.store, bootstrap.tls.clone());
    let filter = spam_filter(&config, services, jobs)?;
    let rspamd_controllers = rspamd_training::start(&config, &services.bayes, jobs)?;
    let acceptors = session_acceptors(&config, tls.clone(), services, filter.as_ref());
    // Read before the first probe, so that a drained node does not report itself ready for clients
    // after a restart.
    let client_drain = fetch_client_drain(store).await?;
    let local = store.local();
    let registry = acceptors.mail_access_server.registry();
    let (sessions, stall_log) = cluster_sessions(&config, store, registry, tls.as_ref());
    let migrations = migration_service(&config, services, &sessions);
    let ldap = Ldap::start(&config, options.keep_root, services, Arc::clone(&migrations), jobs);
    let outgoing = services.outgoing.as_ref();
    let backups = BackupService::new(store.replicas(), &config);
    let members = local.clone();
    let running = Arc::new(RunningServer {
        sessions,
        stall_log,
        cold: ColdService::new(Arc::clone(&backups), &config, move || members.other_members()),
        backups,
        migrations,
        ldap,
        sieve: services.sieve.clone(),
        trainer: services.trainer.clone(),
        foreign_passwords: Arc::clone(&services.logins.foreign_passwords),
        scrub: ScrubService::new(&local, &config),
        message_size_max: Arc::new(config.smtp.message_size_max.0.into()),
        config: RwLock::new(config),
        settings: Arc::clone(&services.settings),
        listeners: Arc::clone(&bootstrap.listeners),
        log: options.log,
        tls,
        certificate_orders: OnceLock::new(),
        oauth_health: Arc::default(),
        web_push: Arc::default(),
        store: RwLock::new(Some(Arc::clone(store))),
        acceptors,
        throttle: Arc::clone(&services.logins.throttle),
        tracer: services.recorder.tracer(),
        audit_log: services.recorder.audit_log(),
        filter,
        rspamd_controllers,
        verdicts: VerdictCounters::attach(&services.bayes),
        backend_transport: outgoing.map(OutgoingMail::backends),
        traffic_shaper: outgoing.map(OutgoingMail::shaper),
        sieve_delivery: outgoing.map(OutgoingMail::sieve),
        crashes: bootstrap.crash_record.crashes(),
        stopping: AtomicBool::new(false),
        sheds_clients: AtomicBool::new(false),
        rolling_update: RollingUpdateChecks::new(store.cluster.is_some()),
        spf_standby: outgoing.map(OutgoingMail::standby),
        client_drain: Arc::new(RwLock::new(client_drain)),
        queue: QueueMetrics::new(outgoing.map(OutgoingMail::handle)),
        spool_health: Arc::default(),
        unusable_files: Default::default(),
        quarantine_reminder: Default::default(),
        health_metrics: HealthMetrics::default(),
        overview: OverviewCache::default(),
        leaderless: LeaderlessGroups::default(),
        unreached_shard: Arc::default(),
        close,
    });
    running.backups.begin_site_check().await;

    if let Some(cluster) = &store.cluster {
        let peer_services = peer_requests::services(&running, &local);
        cluster.control_service.set_peer_services(peer_services);
        let server = Arc::downgrade(&running);
        cluster.control_service.set_shared_settings(move || {
            let server = server.upgrade()?;
            let (config, settings) = (server.config.read().clone(), server.settings.applied());
            let own = settings.source.origins();
            let is_own = |name: &str| own.contains_key(name);
            SharedSettings::of(&config).beside(&settings.stored.values, is_own).to_toml()
        });
    }
    Ok(running)
}

/// Creates the handler of admin requests.
pub(super) fn admin_handler(running: &Arc<RunningServer>, services: &Services) -> RequestHandler {
    let client = &services.store.client;
    RequestHandler {
        // Admin requests also read account placement, which the leases do not cover.
        directory: Arc::new(client.clone()),
        mailstore: Arc::clone(&services.mailstore),
        tables: Arc::clone(&services.tables),
        queue: Arc::new(client.clone()),
        display_names: Arc::default(),
        dkim_lock: Arc::default(),
        drafts: Arc::default(),
        hashing: services.logins.hashing.clone(),
        bayes: Arc::clone(&services.bayes),
        sieve: services.sieve.clone(),
        host: Arc::clone(running) as Arc<dyn ServerHost>,
    }
}

/// Creates the filter for incoming mail, and starts the reports that its results feed.
fn spam_filter(
    config: &Config,
    services: &Services,
    jobs: &mut Supervisor,
) -> Result<Option<Arc<SpamFilter>>, String> {
    let dns = services.dns.as_ref();
    let reports = reports::start(config, dns, &services.store.client, jobs)?;
    let (tables, bayes) = (Arc::clone(&services.tables), Arc::clone(&services.bayes));
    let mailstore = Arc::clone(&services.mailstore);
    let filter = filter::filter(
        config,
        dns,
        tables,
        mailstore,
        Arc::clone(&services.directory),
        bayes,
        reports,
    )?;
    filter::add_standing_sink(services, filter.as_deref());
    Ok(filter)
}

fn session_acceptors(
    config: &Config,
    tls: Option<TlsAcceptor>,
    services: &Services,
    filter: Option<&Arc<SpamFilter>>,
) -> SessionAcceptors {
    let (outgoing, client) = (services.outgoing.as_ref(), &services.store.client);
    let smtp = SmtpServerDependencies {
        mailstore: Arc::clone(&services.mailstore),
        directory: Arc::clone(&services.directory),
        logins: services.logins.clone(),
        blocking_pool: cpu_pool(),
        sessions: SessionRegistry::new(),
        outgoing: outgoing.map(|outgoing| outgoing.session_dependencies(config, client)),
        filter: filter.map(|filter| Arc::clone(filter) as _),
        sieve: outgoing.map(OutgoingMail::sieve),
        tracer: services.recorder.tracer(),
    };
    SessionAcceptors::new(
        config,
        tls,
        smtp,
        services.trainer.clone(),
        &services.tables,
        services.sieve.clone(),
        Arc::clone(&services.backends),
    )
}

async fn fetch_client_drain(store: &StoreServices) -> Result<Option<ClientDrain>, String> {
    if store.cluster.is_none() {
        return Ok(None);
    }
    let fetched = ClientDrain::fetch(&store.client, store.node.node_id()).await;
    fetched.map_err(|error| error.to_string())
}

fn migration_service(
    config: &Config,
    services: &Services,
    sessions: &Arc<ClusterSessions>,
) -> Arc<MigrationService> {
    let stores = SyncStores {
        mailstore: Arc::clone(&services.mailstore),
        directory: Arc::clone(&services.directory),
        tables: Arc::clone(&services.tables),
        sieve: services.sieve.clone(),
    };
    let (name, connectors) = (config.cluster.name.clone(), services.backends.connectors());
    let bayes = Arc::clone(&services.bayes);
    MigrationService::new(name, stores, bayes, connectors, Arc::clone(sessions) as _)
}

/// Links this node's sessions with those of other nodes, and sets up logging of stalled sessions.
fn cluster_sessions(
    config: &Config,
    store: &StoreServices,
    registry: &Arc<SessionRegistry>,
    tls: Option<&TlsAcceptor>,
) -> (Arc<ClusterSessions>, Arc<StallLog>) {
    let node = config.cluster.name.clone();
    let peers = (store.cluster.as_ref()).map(|cluster| Arc::clone(&cluster.peers));
    let hints: Arc<dyn ClusterHints> = Arc::new(ShardLeaderHints {
        own: (store.node.node_id(), node.clone()),
        client: store.client.clone(),
        neighbours: peers.clone(),
    });
    let stall_log = Arc::new(StallLog::new(node.clone(), Arc::clone(&hints)));
    registry.set_stall_reporter(Arc::clone(&stall_log) as _);
    let local = Arc::new(LocalSessions {
        node,
        registry: Arc::clone(registry),
        heard: hints,
        ticket_keys: tls.map(|tls| tls.ticket_keys().clone()),
    });
    let peer_nodes = peers.map(|peers| {
        Arc::new(NetworkPeers { network: Arc::clone(&store.network), neighbours: peers })
            as Arc<dyn PeerNodes>
    });
    let sessions = ClusterSessions { here: local, peers: peer_nodes };
    (Arc::new(sessions), stall_log)
}
