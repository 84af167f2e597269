//! A running server, assembled from the configured roles.
//!
//! The start has this order, so that a fault stops it before anything is half done: the
//! configuration and certificates are checked, all ports are opened, root is given up, the store is
//! opened, and only then the first session begins. The stop has the reverse order. While the store
//! waits for other nodes, probes and administrators see the reason ([`startup_status`]), and mail
//! clients are soon asked to try later.

mod accept;
mod acme;
mod backup;
mod browser_logins;
mod certificates;
mod client_drain;
mod clock;
mod cluster;
mod cluster_links;
mod cluster_peers;
mod connection_counts;
mod early_listeners;
mod erasure;
mod failed_logins;
mod filter;
mod garbage_health;
mod health;
mod housekeeping;
mod jmap;
mod leaderless;
mod listen;
mod observed_directory;
mod outgoing;
mod partial_partition;
mod peer_requests;
mod queue_metrics;
mod readiness;
mod reload;
mod reports;
mod running_server;
mod scrub;
mod sessions;
mod settings;
mod shared_limits;
mod spool_notice;
mod spool_pickup;
mod stall_log;
mod startup_status;
mod store;
mod ticket_keys;
mod web;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use accept::SessionAcceptors;
use backup::BackupService;
use early_listeners::EarlyListeners;
use listen::ListeningSocket;
use mailrook_admin_server::{AdminEntryPoint, AdminListener, ClientDrain, RequestHandler};
use mailrook_auth::LoginServices;
use mailrook_bayes::JunkClassifier;
use mailrook_cluster::FaultInjection;
use mailrook_config::Config;
use mailrook_dns::{Resolve, resolve::open_resolver};
use mailrook_net::{
    BlockingPool, LoginThrottle, LoginThrottleSettings, SessionRegistry, ShutdownSignal,
    ShutdownTrigger, TlsAcceptor,
};
use mailrook_oauth::TokenVerifier;
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_smtp_server::SmtpServerDependencies;
use mailrook_store_api::{
    AccountDirectory, Mailstore, SharedTables, StoreError,
    meta::{FeatureLevels, MetaAnswer, MetaCommand, MetaQuery, MetaReply},
};
use mailrook_store_client::StoreClient;
use mailrook_types::NodeRole;
use outgoing::OutgoingMail;
use parking_lot::RwLock;
use peer_requests::PeerRequestRouter;
use queue_metrics::QueueMetrics;
use sessions::{
    ClusterHints, ClusterSessions, LocalSessions, NetworkPeers, PeerNodes, PeerSessionService,
    ShardLeaderHints,
};
use spool_pickup::SpoolPickup;
use stall_log::StallLog;
use startup_status::{ProbeTarget, StartupStatus};
use store::StoreServices;
use tokio::task::JoinSet;
use tracing::{info, warn};
use web::NodeSite;

use crate::{
    http::HealthSource,
    logging::LogHandle,
    privileges::{self, UnixIdentity},
    tls,
};

pub use backup::{
    cache_dir as backup_cache_dir, configured_access as backup_access, target as backup_target,
};
pub use listen::SERVICES;
pub use running_server::RunningServer;
pub use store::{cluster_dir, member, store_dir};

// The configuration permits what the store can open.
const _: () = assert!(mailrook_config::SHARDS_MAX == mailrook_cluster::SHARDS_MAX);

/// Password hashes and message preparations that may wait for a core. At 20 ms each, the last one
/// waits 10 s with two cores, which mail clients tolerate.
const WAITING_MAX: usize = 1_000;
/// Name of the directory setting with the key of [`FakeSaltKey`]: one for all nodes, never changed.
const SETTING_SCRAM_KEY: &str = "scram-fake-salt-key";

/// Options of a server's start.
pub struct StartOptions {
    /// Checked configuration.
    pub config: Config,
    /// Path of the configuration file, for reloading.
    pub config_path: PathBuf,
    /// Handle of the running log.
    pub log: LogHandle,
    /// True if root may stay root: for throwaway servers only.
    pub keep_root: bool,
    /// Fault to inject, for tests.
    pub plant: Option<FaultInjection>,
    /// Feature levels that this program has, or pretends to have.
    pub levels: FeatureLevels,
}

/// A running server.
pub struct Server {
    running: Arc<RunningServer>,
    admin: RequestHandler,
    /// Outbound mail; `None` on nodes that accept no mail.
    outgoing: Option<OutgoingMail>,
    tasks: JoinSet<()>,
    stop_asked: ShutdownSignal,
}

impl Server {
    /// Starts the server. When this returns, it accepts and answers connections.
    ///
    /// # Errors
    /// The problem, with a remedy.
    pub async fn start(start: StartOptions) -> Result<Server, String> {
        let StartOptions {
            config,
            config_path,
            log,
            keep_root,
            plant,
            levels,
        } = start;
        for doubt in config.warnings() {
            warn!("{doubt}");
        }
        let OpenedResources { tls, sockets, door } = open_doors(&config, keep_root)?;
        let (ports, listening) = accept::count_all(&config, sockets);
        let (shell, mut stop_asked) = EarlyListeners::new(config.hostname.clone(), listening);
        let starting = StartupStatus::new(Arc::clone(&shell));
        let desk = AdminEntryPoint::new(
            Arc::clone(&starting) as Arc<dyn mailrook_admin_server::StartupHost>
        );
        let probed = ProbeTarget::new(Arc::clone(&starting));

        let (close, shutdown) = ShutdownTrigger::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(door.serve(Arc::clone(&desk), shutdown.clone()));
        let health = Arc::clone(&probed) as Arc<dyn HealthSource>;
        accept::serve_http(&config, &health, ports.http, &shutdown, &mut tasks);
        let dns = resolver(&config)?;
        let opening = async {
            let store = StoreServices::open(&config, plant, levels, &starting).await?;
            let logins = logins(&config, &store.client).await?;
            let outgoing = outgoing(&config, &store.client, dns.as_ref()).await?;
            Ok::<_, String>((Arc::new(store), logins, outgoing))
        };
        let (store, logins, outgoing) = tokio::select! {
            opened = opening => opened?,
            never = accept::turn_away(&ports.mail) => match never {},
            () = stop_asked.wait_for_request() => {
                close.shut_down();
                // The caller of `stop` learns that it is done.
                ended(tasks).await;
                return Err("stopped while it was starting".to_owned());
            }
        };

        let client = store.client.clone();
        let directory: Arc<dyn AccountDirectory> = Arc::new(client.cached_directory());
        let mailstore: Arc<dyn Mailstore> = Arc::new(client.clone());
        let bayes = JunkClassifier::new(Arc::new(client.clone()));
        let entrance = outgoing.as_ref();
        let shared: Arc<dyn SharedTables> = Arc::new(client.clone());
        let reports = reports::start(&config, dns.as_ref(), &client, &shutdown, &mut tasks)?;
        let filter = filter::filter(
            &config,
            dns.as_ref(),
            Arc::clone(&shared),
            Arc::clone(&bayes),
            reports,
        )?;
        let acceptors = SessionAcceptors::new(
            &config,
            tls.clone(),
            SmtpServerDependencies {
                mailstore: Arc::clone(&mailstore),
                directory: Arc::clone(&directory),
                logins: logins.clone(),
                blocking_pool: BlockingPool::new(cores(), WAITING_MAX),
                sessions: SessionRegistry::new(),
                outgoing: entrance.map(|outgoing| outgoing.entrance(&config, &client)),
                filter: filter.as_ref().map(|filter| Arc::clone(filter) as _),
            },
            &bayes,
            &shared,
        );
        // Known before the first probe, which a restarted node must not tell that it takes clients.
        let own = store.others.as_ref().map(|_| store.node.node_id());
        let client_drain = match own {
            Some(node) => ClientDrain::fetch(&client, node)
                .await
                .map_err(|error| error.to_string())?,
            None => None,
        };
        let backups = BackupService::new(&store, &config);
        let scrub = scrub::ScrubService::new(&store, &config);
        tasks.spawn(Arc::clone(&scrub).run(Arc::clone(&store), shutdown.clone()));
        let registry = acceptors.door.registry();
        let health = health::HealthService::default();
        let (sessions, stories) = sessions_of(
            &config,
            &store,
            registry,
            tls.as_ref(),
            &backups,
            &health,
            &scrub,
        );
        let running = Arc::new(RunningServer {
            sessions,
            stories,
            backups: Arc::clone(&backups),
            scrub,
            config: RwLock::new(config),
            config_path,
            shell,
            log,
            tls,
            certificate_orders: OnceLock::new(),
            store: RwLock::new(Some(store)),
            acceptors,
            throttle: Arc::clone(&logins.throttle),
            filter,
            stopping: AtomicBool::new(false),
            client_drain: RwLock::new(client_drain),
            queue: QueueMetrics::new(outgoing.as_ref().map(OutgoingMail::handle)),
            spool_health: RwLock::default(),
            health_metrics: health::HealthMetrics::default(),
            leaderless: leaderless::LeaderlessGroups::default(),
            unreached_shard: RwLock::default(),
            close,
        });
        health.attach(&running);
        let admin = RequestHandler {
            // Administrators also read where accounts are, which no lease covers.
            directory: Arc::new(client.clone()),
            mailstore,
            tables: Arc::clone(&shared),
            queue: Arc::new(client.clone()),
            hashing: logins.hashing.clone(),
            bayes,
            host: Arc::clone(&running) as Arc<dyn mailrook_admin_server::ServerHost>,
        };
        shared_limits::share(&running, &ports.mail, &client, &shutdown, &mut tasks);
        if let Some(node) = own {
            let (running, directory) = (Arc::clone(&running), Arc::clone(&directory));
            tasks.spawn(client_drain::follow(
                running,
                directory,
                node,
                shutdown.clone(),
            ));
        }
        let (house, store_client) = (Arc::clone(&running), client.clone());
        tasks.spawn(housekeeping::run(
            house,
            client,
            admin.clone(),
            shutdown.clone(),
        ));
        tasks.spawn(backups.run_schedule(shutdown.clone()));
        tasks.spawn(partial_partition::probe_shards(
            Arc::clone(&running),
            shutdown.clone(),
        ));
        tasks.spawn(clock::run(Arc::clone(&running), shutdown.clone()));
        tasks.spawn(certificates::watch(Arc::clone(&running), shutdown.clone()));
        if let Some(tls) = &running.tls {
            let (keys, nodes) = (tls.ticket_keys().clone(), running.sessions.fellows.clone());
            tasks.spawn(ticket_keys::share(keys, nodes, shutdown.clone()));
        }
        let throttle = Arc::clone(&logins.throttle);
        let uses = Arc::clone(&logins.app_password_uses);
        let tables = Arc::clone(&shared);
        tasks.spawn(browser_logins::record_uses(uses, tables, shutdown.clone()));
        tasks.spawn(failed_logins::exchange(throttle, shared, shutdown.clone()));
        if running.config.read().has_role(NodeRole::Front) {
            let pickup = SpoolPickup::new(&running, Arc::clone(&directory), &shutdown);
            tasks.spawn(pickup.run());
        }
        let orders = acme::start(&running, &admin.tables, &directory, dns.as_ref()).await?;
        if let Some(orders) = &orders {
            let _ = running.certificate_orders.set(Arc::clone(orders));
            tasks.spawn(acme::run(Arc::clone(orders), shutdown.clone()));
        }
        let site = NodeSite::new(Arc::clone(&running), Arc::clone(&directory));
        let registry = running.acceptors.door.registry();
        let tables = Arc::clone(&admin.tables);
        let users =
            browser_logins::start(logins, directory, tables, registry, &shutdown, &mut tasks);
        let site = mailrook_web::router(site)
            .merge(mailrook_web::auth_router(Arc::clone(&users)))
            .merge(web::image_router(&running, dns.as_ref(), &users)?)
            .merge(jmap::router(
                &running,
                &store_client,
                users,
                Arc::clone(&admin.bayes),
            ));
        let routers = accept::HttpRouters {
            https: site,
            acme: acme::port_router(&running.config.read(), orders),
        };
        accept::serve_mail(&running, &routers, ports.mail, &shutdown, &mut tasks);
        probed.runs(&running);
        desk.open(admin.clone());
        Ok(Server {
            running,
            admin,
            outgoing,
            tasks,
            stop_asked,
        })
    }

    /// Handler for admin requests from this process.
    pub fn admin(&self) -> &RequestHandler {
        &self.admin
    }

    /// State of the running server.
    pub fn running(&self) -> &Arc<RunningServer> {
        &self.running
    }

    /// Address of each service; `None` for a unix socket.
    pub fn addresses(&self) -> Vec<(&'static str, Option<SocketAddr>)> {
        self.running.shell.addresses()
    }

    /// Waits until an administrator asks the server to stop.
    pub async fn stop_asked(&self) {
        self.stop_asked.clone().wait_for_request().await;
    }

    /// Stops the server: refuses new connections, ends the sessions, and closes the store.
    pub async fn stop(self) {
        let Server {
            running,
            admin,
            outgoing,
            tasks,
            ..
        } = self;
        running.say_stopping();
        let store = running.store.read().clone();
        if let Some(store) = &store {
            if store.others.is_some() {
                // The next leader may be stopping, too.
                running.backups.flush_archive().await;
            }
            store.leave().await;
        }
        let pause = running.config.read().cluster.stop_pause.0;
        running.close_after(pause).await;
        let grace = running.config.read().connections.drain_timeout.0;
        let sent = async {
            if let Some(outgoing) = outgoing {
                outgoing.stop(grace).await;
            }
        };
        tokio::join!(ended(tasks), sent);
        running.backups.flush_archive().await;
        drop(admin);
        running.store.write().take();
        if let Some(store) = store {
            store.close().await;
        }
        info!("stopped");
    }
}

/// Connects the sessions of this node with those of others, and reports the sessions that the store
/// delayed.
fn sessions_of(
    config: &Config,
    store: &StoreServices,
    registry: &Arc<SessionRegistry>,
    tls: Option<&TlsAcceptor>,
    backups: &Arc<BackupService>,
    health: &health::HealthService,
    scrub: &Arc<scrub::ScrubService>,
) -> (Arc<ClusterSessions>, Arc<StallLog>) {
    let (node, others) = (config.cluster.name.clone(), store.others.as_ref());
    let neighbours = others.map(|others| Arc::clone(&others.neighbours));
    let heard: Arc<dyn ClusterHints> = Arc::new(ShardLeaderHints {
        own: (store.node.node_id(), node.clone()),
        client: store.client.clone(),
        neighbours: neighbours.clone(),
    });
    let stories = Arc::new(StallLog::new(node.clone(), Arc::clone(&heard)));
    registry.set_stall_reporter(Arc::clone(&stories) as _);
    let here = Arc::new(LocalSessions {
        node,
        registry: Arc::clone(registry),
        heard,
        ticket_keys: tls.map(|tls| tls.ticket_keys().clone()),
    });
    if let Some(others) = others {
        let answering = PeerRequestRouter {
            sessions: PeerSessionService(Arc::downgrade(&here)),
            backups: Arc::downgrade(backups),
            health: health.clone(),
            erasure: erasure::ErasureService::new(store),
            scrub: Arc::downgrade(scrub),
        };
        others.desk.set_peer_service(Arc::new(answering));
    }
    let wired = |neighbours| {
        let network = Arc::clone(&store.network);
        Arc::new(NetworkPeers {
            network,
            neighbours,
        }) as Arc<dyn PeerNodes>
    };
    let fellows = neighbours.map(wired);
    (Arc::new(ClusterSessions { here, fellows }), stories)
}

/// Waits until all listeners have ended.
async fn ended(mut tasks: JoinSet<()>) {
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended {
            warn!(%error, "a listener ended badly");
        }
    }
}

/// Resources whose opening needs root, or fails without its rights.
struct OpenedResources {
    tls: Option<TlsAcceptor>,
    sockets: Vec<ListeningSocket>,
    door: AdminListener,
}

/// Reads the certificates, opens all ports, and changes to an ordinary user.
fn open_doors(config: &Config, keep_root: bool) -> Result<OpenedResources, String> {
    let identity = if keep_root {
        None
    } else {
        UnixIdentity::find(config.user.as_deref())?
    };
    let tls = tls::acceptor(config).map_err(|error| error.to_string())?;
    let sockets = listen::bind_all(config, identity.as_ref())?;
    let at_fault = |error| {
        format!(
            "cannot make the data directory {}: {error}",
            config.data_dir.display()
        )
    };
    privileges::make_data_dir(&config.data_dir, identity.as_ref()).map_err(at_fault)?;
    if config.has_role(NodeRole::Front) {
        let give = |path: &Path| identity.as_ref().map_or(Ok(()), |owner| owner.give(path));
        spool_pickup::make_spool(&config.local.spool, give);
    }
    if let Some(identity) = &identity {
        identity.assume()?;
        info!(user = identity.name(), "became an ordinary user");
        if tls.is_some()
            && let Err(error) = tls::load(config)
        {
            warn!(%error, "the certificate was read as root, and the user cannot read it: a reload will fail");
        }
    }
    privileges::check_data_dir(&config.data_dir)?;
    let door = AdminListener::open(&config.admin.socket, &config.admin.listen)
        .map_err(|error| error.to_string())?;
    for address in door.tcp_addresses() {
        info!(%address, "admin commands are taken, with the token");
    }
    Ok(OpenedResources { tls, sockets, door })
}

/// DNS resolver with a cache that all parts share; `None` on nodes that accept no mail.
fn resolver(config: &Config) -> Result<Option<Arc<dyn Resolve>>, String> {
    let is_front = config.has_role(NodeRole::Front);
    let open = || open_resolver(config.dns.resolver_settings(), config.dns.validation());
    let opened = is_front.then(open).transpose();
    opened.map_err(|error| error.to_string())
}

/// Starts the outbound queue on nodes that accept mail.
async fn outgoing(
    config: &Config,
    client: &StoreClient,
    dns: Option<&Arc<dyn Resolve>>,
) -> Result<Option<OutgoingMail>, String> {
    let Some(dns) = dns else {
        return Ok(None);
    };
    OutgoingMail::start(config, client, Arc::clone(dns))
        .await
        .map(Some)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

async fn logins(
    config: &Config,
    directory: &dyn AccountDirectory,
) -> Result<LoginServices, String> {
    let entries = usize::try_from(config.login.cache_entries).unwrap_or(usize::MAX);
    let cache = PasswordCache::new(entries, config.login.cache_lifetime.0)
        .map_err(|error| error.to_string())?;
    let throttle = LoginThrottleSettings {
        trusted: settings::networks(&config.login.trusted),
        ..LoginThrottleSettings::default()
    };
    Ok(LoginServices {
        cache: Arc::new(cache),
        fake_salts: FakeSaltKey::new(fake_salt_key(directory).await?),
        throttle: Arc::new(LoginThrottle::new(throttle)),
        hashing: BlockingPool::new(cores(), WAITING_MAX),
        tokens: tokens(config)?,
        default_domain: config.login.default_domain.clone(),
        app_password_uses: Arc::default(),
    })
}

/// Verifier of OAuth tokens, if an issuer is configured.
fn tokens(config: &Config) -> Result<Option<Arc<TokenVerifier>>, String> {
    let Some(oauth) = &config.oauth else {
        return Ok(None);
    };
    let verifier = TokenVerifier::new(oauth.settings()).map_err(|error| error.to_string())?;
    let verifier = Arc::new(verifier);
    // An unreachable issuer does not delay the start; the log reports it.
    let first = Arc::clone(&verifier);
    tokio::spawn(async move { first.prefetch_keys().await });
    Ok(Some(verifier))
}

/// Reads the cluster's key for fake salts, or makes it at the first start.
async fn fake_salt_key(directory: &dyn AccountDirectory) -> Result<[u8; 32], String> {
    for _ in 0..2 {
        let query = MetaQuery::Setting(SETTING_SCRAM_KEY.to_owned());
        match directory
            .query(query)
            .await
            .map_err(|error| error.to_string())?
        {
            MetaAnswer::Setting(Some(key)) => {
                return key
                    .try_into()
                    .map_err(|_| format!("the setting {SETTING_SCRAM_KEY} is damaged"));
            }
            MetaAnswer::Setting(None) => {
                let value = Some(random::<32>()?.to_vec());
                expect_done(
                    directory,
                    MetaCommand::PutSetting {
                        name: SETTING_SCRAM_KEY.to_owned(),
                        value,
                    },
                )
                .await?;
            }
            other => return Err(format!("the directory's answer does not fit: {other:?}")),
        }
    }
    Err(format!("the setting {SETTING_SCRAM_KEY} does not stay"))
}

async fn expect_done(directory: &dyn AccountDirectory, command: MetaCommand) -> Result<(), String> {
    match directory.command(command).await {
        Ok(MetaReply::Refused(refusal)) => {
            Err(format!("the directory refuses to start: {refusal}"))
        }
        Ok(_) => Ok(()),
        Err(error @ StoreError::Full(_)) => Err(format!(
            "{error}: make room on the disk, or lower store.disk_reserve"
        )),
        Err(error) => Err(error.to_string()),
    }
}

fn random<const N: usize>() -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("no random bytes from the system: {error}"))?;
    Ok(bytes)
}
