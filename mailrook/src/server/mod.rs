//! A running server, assembled from the configured roles.
//!
//! Startup is ordered so that an error aborts it before anything is half done: check the
//! configuration and certificates, bind all ports, drop root, open the store, and only then accept
//! sessions. Shutdown runs in reverse order. While the store waits for other nodes, probes and
//! administrators see the reason ([`startup_status`]), and mail clients soon get a temporary error.

mod accept;
mod acme;
mod browser_logins;
mod certificates;
mod clock;
mod cluster_links;
mod console;
mod early_listeners;
mod failed_logins;
mod filter;
mod former_metrics;
mod health;
mod housekeeping;
mod jmap;
mod ldap;
mod listen;
mod oauth;
mod outgoing;
mod peer_requests;
mod readiness;
mod reload;
mod reports;
mod running_server;
mod settings;
mod shared_limits;
mod startup_status;
mod store;
mod web;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use accept::SessionAcceptors;
use early_listeners::EarlyListeners;
use ldap::Ldap;
use listen::ListeningSocket;
use mailrook_admin_cluster::{ClusterSessions, NetworkPeers, ScrubService, ShardLeaderHints};
use mailrook_admin_server::{AdminEntryPoint, AdminListener, RequestHandler};
use mailrook_auth::{ForeignPasswords, LoginServices};
use mailrook_backup_service::BackupService;
use mailrook_bayes::JunkClassifier;
use mailrook_cluster::FaultInjection;
use mailrook_config::Config;
use mailrook_dns::{Resolve, resolve::open_resolver};
use mailrook_health::{LeaderlessGroups, OverviewCache, QueueMetrics, probe_shards};
use mailrook_migrate_service::MigrationService;
use mailrook_migrate_sync::SyncStores;
use mailrook_net::{
    BlockingPool, LoginThrottle, LoginThrottleSettings, SessionRegistry, ShutdownSignal,
    ShutdownTrigger, TlsAcceptor,
};
use mailrook_oauth::TokenVerifier;
use mailrook_privileges::{self as privileges, UnixIdentity};
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_sendmail::{SpoolPickup, make_spool};
use mailrook_sieve_store::SieveStore;
use mailrook_smtp_server::SmtpServerDependencies;
use mailrook_store_api::{
    AccountDirectory, Mailstore, SharedTables, StoreError,
    meta::{FeatureLevels, MetaAnswer, MetaCommand, MetaQuery, MetaReply},
};
use mailrook_store_client::StoreClient;
use mailrook_trace::{Recorder, Tracer};
use mailrook_types::NodeRole;
use mailrook_web::HealthSource;
use mailrook_webmail::console_router;
use murder_proxy::{
    ClientDrain, ClusterHints, ExternalBackends, LocalSessions, PeerNodes, StallLog,
    follow_client_drain, share_ticket_keys,
};
use outgoing::OutgoingMail;
use parking_lot::RwLock;
use startup_status::{ProbeTarget, StartupStatus};
use store::StoreServices;
use tokio::task::JoinSet;
use tracing::{info, warn};
use web::NodeSite;

use crate::{logging::LogHandle, tls};

pub use oauth::sign_on_client;
pub use running_server::RunningServer;
pub use store::member;

/// Maximum number of CPU-bound tasks (password hashing, message preparation) waiting for a core. At
/// 20 ms each on two cores, the last one waits 10 s, which mail clients tolerate.
const WAITING_MAX: usize = 1_000;
/// Name of the directory setting that holds the [`FakeSaltKey`]. All nodes share the key, and it
/// never changes.
const SETTING_SCRAM_KEY: &str = "scram-fake-salt-key";

/// Options for starting a server.
pub struct StartOptions {
    /// Checked configuration.
    pub config: Config,
    /// Path of the configuration file, for reloading.
    pub config_path: PathBuf,
    /// Handle of the active logger.
    pub log: LogHandle,
    /// True to keep root privileges; for throwaway servers only.
    pub keep_root: bool,
    /// Fault to inject, for tests.
    pub plant: Option<FaultInjection>,
    /// Feature levels that this version supports, or pretends to support.
    pub levels: FeatureLevels,
}

/// A running server.
pub struct Server {
    running: Arc<RunningServer>,
    admin: RequestHandler,
    /// Outbound mail; `None` on nodes that accept no mail.
    outgoing: Option<OutgoingMail>,
    /// Writer of the trace and the audit log.
    recorder: Recorder,
    tasks: JoinSet<()>,
    stop_asked: ShutdownSignal,
}

impl Server {
    /// Starts the server. It is serving connections when this returns.
    ///
    /// # Errors
    /// Returns a description of the problem, with a remedy.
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
        let ldap = Ldap::open(&config)?;
        let (ports, listening) = accept::count_all(&config, sockets);
        let (shell, mut stop_asked) = EarlyListeners::new(config.hostname.clone(), listening);
        let starting = StartupStatus::new(Arc::clone(&shell));
        let desk = AdminEntryPoint::new(
            Arc::clone(&starting) as Arc<dyn mailrook_admin_server::StartupHost>
        );
        let probed = ProbeTarget::new(Arc::clone(&starting));

        let (close, shutdown) = ShutdownTrigger::new();
        let mut tasks = JoinSet::new();
        let router = mailrook_admin_server::admin_router(Arc::clone(&desk), console_router());
        if let Some(tls) = &tls {
            accept::serve_console(&config, tls, &router, ports.console, &shutdown, &mut tasks);
        }
        // Its own count, so that a flood on the TLS port does not lock out local clients.
        let loopback_limiter = accept::limiter(&config, listen::CONSOLE);
        tasks.spawn(door.serve(router, loopback_limiter, shutdown.clone()));
        let health = Arc::clone(&probed) as Arc<dyn HealthSource>;
        accept::serve_http(&config, &health, ports.http, &shutdown, &mut tasks);
        let dns = resolver(&config)?;
        let backends = Arc::<ExternalBackends>::default();
        let opening = async {
            let store = StoreServices::open(&config, plant, levels, &starting).await?;
            let logins = logins(&config, &store.client, &backends, ldap.as_ref()).await?;
            let (tables, directory) = (store.client.clone(), store.client.cached_directory());
            let recorder =
                Recorder::start(&config.cluster.name, Arc::new(tables), Arc::new(directory));
            let outgoing =
                outgoing(&config, &store.client, recorder.tracer(), dns.as_ref()).await?;
            Ok::<_, String>((Arc::new(store), logins, recorder, outgoing))
        };
        let (store, logins, recorder, outgoing) = tokio::select! {
            opened = opening => opened?,
            never = accept::turn_away(&ports.mail) => match never {},
            () = stop_asked.wait_for_request() => {
                close.shut_down();
                // The caller of `stop` learns that it is done.
                ended(tasks).await;
                return Err("stopped during startup".to_owned());
            }
        };

        let client = store.client.clone();
        let directory: Arc<dyn AccountDirectory> = Arc::new(client.cached_directory());
        let mailstore: Arc<dyn Mailstore> = Arc::new(client.clone());
        let sieve = SieveStore::new(
            Arc::clone(&mailstore),
            Arc::clone(&directory),
            config.sieve.clone(),
        )
        .with_routes(&config.outgoing.route);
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
                sieve: entrance.map(OutgoingMail::sieve),
                tracer: recorder.tracer(),
            },
            &bayes,
            &shared,
            sieve.clone(),
            Arc::clone(&backends),
        );
        // Read the drain state before the first probe, so that a restarted node that is drained
        // does not report itself ready for clients.
        let own = store.others.as_ref().map(|_| store.node.node_id());
        let client_drain = match own {
            Some(node) => ClientDrain::fetch(&client, node)
                .await
                .map_err(|error| error.to_string())?,
            None => None,
        };
        let backups = BackupService::new(store.replicas(), &config);
        let local = store.local();
        let scrub = ScrubService::new(&local, &config);
        tasks.spawn(Arc::clone(&scrub).run(local.clone(), shutdown.clone()));
        let registry = acceptors.door.registry();
        let (sessions, stories) = sessions_of(&config, &store, registry, tls.as_ref());
        let control = store.others.as_ref().map(|others| Arc::clone(&others.desk));
        let stores = SyncStores {
            mailstore: Arc::clone(&mailstore),
            directory: Arc::clone(&directory),
            tables: Arc::clone(&shared),
            sieve: sieve.clone(),
        };
        let (name, backends) = (config.cluster.name.clone(), Arc::clone(&acceptors.backends));
        let migrations = MigrationService::new(name, stores, backends, Arc::clone(&sessions) as _);
        let account_sync = ldap.map(|ldap| {
            let (node, migrations) = (&config.cluster.name, Arc::clone(&migrations));
            ldap.start_sync(node, keep_root, &client, migrations, &shutdown, &mut tasks)
        });
        let running = Arc::new(RunningServer {
            sessions,
            stories,
            backups: Arc::clone(&backups),
            migrations: Arc::clone(&migrations),
            account_sync,
            foreign_passwords: Arc::clone(&logins.foreign_passwords),
            scrub,
            config: RwLock::new(config),
            config_path,
            shell,
            log,
            tls,
            certificate_orders: OnceLock::new(),
            sign_on_client: OnceLock::new(),
            web_push: Arc::default(),
            store: RwLock::new(Some(store)),
            acceptors,
            throttle: Arc::clone(&logins.throttle),
            tracer: recorder.tracer(),
            audit_log: recorder.audit_log(),
            filter,
            backend_transport: outgoing.as_ref().map(OutgoingMail::backends),
            sieve_delivery: outgoing.as_ref().map(OutgoingMail::sieve),
            stopping: AtomicBool::new(false),
            client_drain: Arc::new(RwLock::new(client_drain)),
            queue: QueueMetrics::new(outgoing.as_ref().map(OutgoingMail::handle)),
            spool_health: Arc::default(),
            health_metrics: health::HealthMetrics::default(),
            overview: OverviewCache::default(),
            leaderless: LeaderlessGroups::default(),
            unreached_shard: Arc::default(),
            close,
        });
        if let Some(control) = control {
            control.set_peer_services(peer_requests::services(&running, &local));
        }
        let admin = RequestHandler {
            // Admin requests also read account placement, which the leases do not cover.
            directory: Arc::new(client.clone()),
            mailstore,
            tables: Arc::clone(&shared),
            queue: Arc::new(client.clone()),
            hashing: logins.hashing.clone(),
            bayes,
            sieve,
            host: Arc::clone(&running) as Arc<dyn mailrook_admin_server::ServerHost>,
        };
        shared_limits::share(&running, &ports.mail, &client, &shutdown, &mut tasks);
        if let Some(node) = own {
            tasks.spawn(follow_client_drain(
                Arc::clone(&running.client_drain),
                Arc::clone(running.acceptors.door.registry()),
                Arc::clone(&directory),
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
        tasks.spawn(health::monitor(
            Arc::clone(&running),
            local.clone(),
            shutdown.clone(),
        ));
        tasks.spawn(probe_shards(
            local,
            Arc::clone(&running.unreached_shard),
            shutdown.clone(),
        ));
        tasks.spawn(clock::run(Arc::clone(&running), shutdown.clone()));
        tasks.spawn(certificates::watch(Arc::clone(&running), shutdown.clone()));
        if let Some(tls) = &running.tls {
            let (keys, nodes) = (tls.ticket_keys().clone(), running.sessions.fellows.clone());
            tasks.spawn(share_ticket_keys(keys, nodes, shutdown.clone()));
        }
        let throttle = Arc::clone(&logins.throttle);
        let uses = Arc::clone(&logins.app_password_uses);
        let tables = Arc::clone(&shared);
        tasks.spawn(browser_logins::record_uses(uses, tables, shutdown.clone()));
        tasks.spawn(Arc::clone(&logins.history).run(Arc::clone(&shared), shutdown.clone()));
        tasks.spawn(failed_logins::exchange(throttle, shared, shutdown.clone()));
        if running.config.read().has_role(NodeRole::Front) {
            let server = Arc::clone(&running);
            let pickup = SpoolPickup::new(
                &running.config.read(),
                move || server.acceptors.front(),
                Arc::clone(&directory),
                Arc::clone(&running.spool_health),
                &shutdown,
            );
            tasks.spawn(pickup.run());
        }
        // A node without mail ports, such as a witness, need not reach the back ends.
        if !ports.mail.is_empty() {
            let (server, directory) = (Arc::clone(&running), Arc::clone(&directory));
            tasks.spawn(accept::watch_backends(server, directory, shutdown.clone()));
            tasks.spawn(migrations.run(shutdown.clone()));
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
        let outbound = web::guarded_client(&running, dns.as_ref())?;
        let client_and_dns = outbound.as_ref().zip(dns.as_ref());
        let site = mailrook_web::router(site)
            .merge(mailrook_web::auth_router(Arc::clone(&users)))
            .merge(web::outbound_router(client_and_dns, &store_client, &users))
            .merge(jmap::router(
                &running,
                &store_client,
                Arc::clone(&users),
                Arc::clone(&admin.bayes),
                admin.sieve.clone(),
                outbound
                    .clone()
                    .map(|client| web::web_push(&running, client, &shutdown)),
            ));
        let authenticator = console::authenticator(&running.config.read(), &store_client, &users)?;
        let site = oauth::extend_site(site, &running, users, &shutdown, &mut tasks)?;
        let routers = accept::HttpRouters {
            https: site,
            acme: acme::port_router(&running.config.read(), orders),
        };
        accept::serve_mail(&running, &routers, ports.mail, &shutdown, &mut tasks);
        desk.audit_to(recorder.audit_log());
        desk.authenticate_with(authenticator);
        // In this order, so that a node that is ready also accepts admin commands.
        desk.open(admin.clone());
        probed.runs(&running);
        Ok(Server {
            running,
            admin,
            outgoing,
            recorder,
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
            recorder,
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
        recorder.stop().await;
        running.backups.flush_archive().await;
        drop(admin);
        running.store.write().take();
        if let Some(store) = store {
            store.close().await;
        }
        info!("stopped");
    }
}

/// Links this node's sessions with those of other nodes, and sets up logging of stalled sessions.
fn sessions_of(
    config: &Config,
    store: &StoreServices,
    registry: &Arc<SessionRegistry>,
    tls: Option<&TlsAcceptor>,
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
            warn!(%error, "a listener task failed");
        }
    }
}

/// Resources that must be opened before root is dropped.
struct OpenedResources {
    tls: Option<TlsAcceptor>,
    sockets: Vec<ListeningSocket>,
    door: AdminListener,
}

/// Reads the certificates, binds all ports, and drops root privileges.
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
            "cannot create the data directory {}: {error}",
            config.data_dir.display()
        )
    };
    privileges::make_data_dir(&config.data_dir, identity.as_ref()).map_err(at_fault)?;
    if config.has_role(NodeRole::Front) {
        let give = |path: &Path| identity.as_ref().map_or(Ok(()), |owner| owner.give(path));
        make_spool(&config.local.spool, give);
    }
    if let Some(identity) = &identity {
        identity.assume()?;
        info!(user = identity.name(), "dropped root privileges");
        if tls.is_some()
            && let Err(error) = tls::load(config)
        {
            warn!(%error, "the certificate was loaded as root, but the server's user cannot read it: a reload will fail");
        }
    }
    privileges::check_data_dir(&config.data_dir)?;
    let door = AdminListener::open(&config.admin.socket, &config.admin.listen)
        .map_err(|error| error.to_string())?;
    for address in door.tcp_addresses() {
        info!(%address, "listening for admin commands with token authentication");
    }
    Ok(OpenedResources { tls, sockets, door })
}

/// DNS resolver with a cache shared by all components; `None` on nodes that accept no mail.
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
    tracer: Tracer,
    dns: Option<&Arc<dyn Resolve>>,
) -> Result<Option<OutgoingMail>, String> {
    let Some(dns) = dns else {
        return Ok(None);
    };
    OutgoingMail::start(config, client, tracer, Arc::clone(dns))
        .await
        .map(Some)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

async fn logins(
    config: &Config,
    directory: &StoreClient,
    backends: &Arc<ExternalBackends>,
    ldap: Option<&Ldap>,
) -> Result<LoginServices, String> {
    let entries = usize::try_from(config.login.cache_entries).unwrap_or(usize::MAX);
    let cache = PasswordCache::new(entries, config.login.cache_lifetime.0)
        .map_err(|error| error.to_string())?;
    let throttle = LoginThrottleSettings {
        trusted: settings::networks(&config.login.trusted),
        ..LoginThrottleSettings::default()
    };
    let foreign_passwords = ForeignPasswords::new(Arc::clone(backends) as _);
    let foreign_passwords = Arc::new(match ldap {
        Some(ldap) => foreign_passwords.with_ldap(ldap.logins(directory)),
        None => foreign_passwords,
    });
    foreign_passwords.refresh(directory).await;
    Ok(LoginServices {
        cache: Arc::new(cache),
        fake_salts: FakeSaltKey::new(fake_salt_key(directory).await?),
        throttle: Arc::new(LoginThrottle::new(throttle)),
        hashing: BlockingPool::new(cores(), WAITING_MAX),
        tokens: tokens(config)?,
        default_domain: config.login.default_domain.clone(),
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords,
        masters: config.login.masters.clone(),
    })
}

/// Verifier of OAuth tokens, if an issuer is configured.
fn tokens(config: &Config) -> Result<Option<Arc<TokenVerifier>>, String> {
    let Some(oauth) = config.oauth.as_ref().filter(|oauth| oauth.accepts_tokens()) else {
        return Ok(None);
    };
    let verifier =
        TokenVerifier::new(settings::token_verifier(oauth)).map_err(|error| error.to_string())?;
    let verifier = Arc::new(verifier);
    // An unreachable issuer does not delay the start; the log reports it.
    let first = Arc::clone(&verifier);
    tokio::spawn(async move { first.prefetch_keys().await });
    Ok(Some(verifier))
}

/// Reads the cluster's key for fake SCRAM salts, or generates it at the first start.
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
            other => return Err(format!("unexpected response from the directory: {other:?}")),
        }
    }
    Err(format!(
        "the setting {SETTING_SCRAM_KEY} is missing after it was written"
    ))
}

async fn expect_done(directory: &dyn AccountDirectory, command: MetaCommand) -> Result<(), String> {
    match directory.command(command).await {
        Ok(MetaReply::Refused(refusal)) => Err(format!(
            "the directory refused a write during startup: {refusal}"
        )),
        Ok(_) => Ok(()),
        Err(error @ StoreError::Full(_)) => Err(format!(
            "{error}: free disk space, or lower store.disk_reserve"
        )),
        Err(error) => Err(error.to_string()),
    }
}

fn random<const N: usize>() -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("cannot get random bytes from the system: {error}"))?;
    Ok(bytes)
}
