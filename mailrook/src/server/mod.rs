//! A running server, assembled from the configured roles.
//!
//! Startup is ordered so that an error aborts it before anything is half done: check the
//! configuration and certificates, bind all ports, drop root, open the store, raise an old feature
//! level ([`floor`]), read the site settings, and only then accept sessions. Shutdown runs in reverse
//! order. While the store waits for other nodes, probes and administrators see the reason
//! ([`startup_status`]), and mail clients soon get a temporary error.

mod accept;
mod acme;
mod applied_settings;
mod assembly;
mod bootstrap;
mod browser_logins;
mod clock;
mod cluster_links;
mod console;
mod cpu_metrics;
mod early_listeners;
mod failed_logins;
mod file_watch;
mod filter;
mod floor;
mod formation;
mod health;
mod housekeeping;
mod jmap;
mod jobs;
mod ldap;
mod listen;
mod load_metrics;
mod logins;
mod oauth;
mod oauth_health;
mod outgoing;
mod peer_requests;
mod readiness;
mod recovery;
mod reload;
mod reports;
mod restart;
mod restored_revocations;
mod rolling_update;
mod rspamd_training;
mod running_server;
mod scheduled_mail;
mod search_dump;
mod services;
mod settings;
mod shared_limits;
mod site_settings;

mod start_error;
mod startup_status;
mod store;
#[cfg(test)]
mod tests;
mod verdict_counters;
mod web;
mod word_index;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use applied_settings::AppliedSettings;
pub use applied_settings::check_content;
use axum::Router;
use bootstrap::Bootstrap;
use mailrook_admin_server::RequestHandler;
use mailrook_auth::BrowserLogins;
use mailrook_cluster::FaultInjection;
use mailrook_config::{Config, ConfigSource};
use mailrook_health::CrashRecord;
use mailrook_store_api::meta::FeatureLevels;
use mailrook_supervisor::{ShutdownSignal, ShutdownTrigger, Supervisor};
use mailrook_trace::Recorder;
use outgoing::OutgoingMail;
use services::Services;
use site_settings::NodeSettings;
use store::StoreServices;
use tracing::{info, warn};
use web::NodeSite;

use crate::logging::LogHandle;

pub use formation::node_setup;
pub use listen::CONSOLE;
pub use oauth::sign_on_client;
pub use restart::Restart;
pub use running_server::RunningServer;
pub use start_error::StartError;

/// Time to wait at the end of a shutdown until it is recorded as clean.
const RECORD_STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Options for starting a server.
pub struct StartOptions {
    /// Checked configuration. It gains the site settings when the store is open.
    pub config: Config,
    /// File and environment that it was read from.
    pub source: ConfigSource,
    /// Handle of the active logger.
    pub log: LogHandle,
    /// True to keep root privileges; for throwaway servers only.
    pub keep_root: bool,
    /// Fault to inject, for tests.
    pub plant: Option<FaultInjection>,
    /// Feature levels that this version supports, or pretends to support.
    pub levels: FeatureLevels,
    /// Resources from earlier runs in this process.
    pub restart: Arc<Restart>,
}

/// A running server.
pub struct Server {
    running: Arc<RunningServer>,
    admin: RequestHandler,
    /// Outbound mail; `None` on nodes that accept no mail.
    outgoing: Option<OutgoingMail>,
    /// Writer of the trace and the audit log.
    recorder: Recorder,
    /// Listeners and background jobs.
    jobs: Supervisor,
    stop_requested: ShutdownSignal,
    crash_record: CrashRecord,
    restart: Arc<Restart>,
}

impl Server {
    /// Starts the server. It is serving connections when this returns.
    ///
    /// # Errors
    /// Returns a description of the problem, with a remedy.
    pub async fn start(mut options: StartOptions) -> Result<Server, StartError> {
        mailrook_budget::sizing::install_budget(options.config.memory.budget_bytes());
        let (close, shutdown) = ShutdownTrigger::new();
        let mut jobs = Supervisor::new(shutdown);
        let bootstrap = Bootstrap::start(&options, &mut jobs)?;
        let Some(services) = open_services(&mut options, &bootstrap).await? else {
            close.shut_down();
            // The caller of `stop` learns that it is done.
            jobs.join().await;
            return Err(StartError::Other("stopped during startup".to_owned()));
        };
        let settings = services.settings.applied();
        let started = Server::assemble(options, bootstrap, services, close, jobs).await;
        Ok(started.map_err(|error| settings.explain(error))?)
    }

    async fn assemble(
        options: StartOptions,
        bootstrap: Bootstrap,
        services: Services,
        close: ShutdownTrigger,
        mut jobs: Supervisor,
    ) -> Result<Server, String> {
        let restart = Arc::clone(&options.restart);
        let running =
            assembly::running_server(options, &bootstrap, &services, close, &mut jobs).await?;
        let admin = assembly::admin_handler(&running, &services);
        let config = running.config.read().clone();
        restored_revocations::repeat(&config, &admin, &mut jobs).await?;
        jobs::start(&mut jobs, &running, &services, &admin, &bootstrap.mail_ports);

        let acme = start_acme(&running, &services, &mut jobs).await?;
        let logins = browser_logins::start(&running, &services, &mut jobs);
        let https = start_site(&running, &services, &logins, &mut jobs)?;
        let authenticator = console::authenticator(&running, &services.store.client, &logins)?;
        (running.oauth_health).start(&running.config.read(), &services, &mut jobs);
        let routers = accept::HttpRouters { https, acme };
        // Last, so that a start which keeps failing does not keep the site deferring mail.
        running.backups.begin_revert_check().await;
        accept::serve_mail(&running, &routers, bootstrap.mail_ports, &mut jobs);

        bootstrap.admin_entry.audit_to(services.recorder.audit_log());
        bootstrap.admin_entry.authenticate_with(authenticator);
        // In this order, so that a node that is ready also accepts admin commands.
        bootstrap.admin_entry.open(admin.clone());
        bootstrap.probe_target.set_running(&running);
        Ok(Server {
            running,
            admin,
            outgoing: services.outgoing,
            recorder: services.recorder,
            jobs,
            stop_requested: bootstrap.stop_requested,
            restart,
            crash_record: bootstrap.crash_record,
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
        self.running.listeners.addresses()
    }

    /// Waits until an administrator asks the server to stop.
    pub async fn stop_asked(&self) {
        self.stop_requested.clone().wait_for_request().await;
    }

    /// Configured time for which [`Server::stop`] may wait for clients.
    pub fn drain_time(&self) -> Duration {
        let config = self.running.config.read();
        config.cluster.stop_pause.0 + config.connections.drain_timeout.0
    }

    /// Stops the server: refuses new connections, ends the sessions, and closes the store.
    pub async fn stop(self) {
        let Server { running, admin, outgoing, recorder, jobs, crash_record, restart, .. } = self;
        restart.release_unless_requested();
        // First, because a kill during a slow shutdown is no crash. A hung disk must not delay the
        // transfer of leaderships.
        let stop_recorded = tokio::task::spawn_blocking(|| crash_record.record_stop());
        running.announce_stopping();
        let store = running.store.read().clone();
        if let Some(store) = &store {
            if store.cluster.is_some() {
                // The next leader may be stopping, too.
                running.backups.flush_archive_if_coordinator().await;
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
        tokio::join!(jobs.join(), sent);
        let trained = rspamd_training::drain(&running.trainer, &running.rspamd_controllers);
        tokio::join!(trained, recorder.stop());
        running.backups.flush_archive().await;
        drop(admin);
        running.store.write().take();
        if let Some(store) = store {
            let dir = running.config.read().store_dir();
            search_dump::save(&store, &dir).await;
            store.close().await;
        }
        let _ = tokio::time::timeout(RECORD_STOP_TIMEOUT, stop_recorded).await;
        info!("stopped");
    }
}

/// Opens the services while mail clients get a temporary error. Returns `None` if an administrator
/// stops the server first.
async fn open_services(
    options: &mut StartOptions,
    bootstrap: &Bootstrap,
) -> Result<Option<Services>, String> {
    let mut stop_requested = bootstrap.stop_requested.clone();
    let stopped = async {
        stop_requested.wait_for_request().await;
        bootstrap.status.node()
    };
    let node = tokio::select! {
        services = open_with_site_settings(options, bootstrap) => return services.map(Some),
        never = accept::refuse_until_ready(&bootstrap.mail_ports) => match never {},
        node = stopped => node,
    };
    // Without a restart, the end of the process unlocks the store.
    if let Some(node) = node.filter(|_| options.restart.is_requested()) {
        node.shutdown().await;
    }
    Ok(None)
}

/// Opens the store, completes the configuration with the site settings, and opens the services.
async fn open_with_site_settings(
    options: &mut StartOptions,
    bootstrap: &Bootstrap,
) -> Result<Services, String> {
    let dns = services::resolver(&options.config)?;
    let backoff = bootstrap.crash_record.crashes().leader_backoff();
    let store = Arc::new(StoreServices::open(options, backoff, &bootstrap.status).await?);
    let stored = store.read_site_settings(&bootstrap.status).await?;
    let settings = AppliedSettings::new(options.source.clone(), stored);
    let opened = async {
        let config = options.source.config(&settings.stored.values);
        options.config = config.map_err(|problems| problems.to_string())?;
        let config = &options.config;
        for warning in config.warnings() {
            warn!("{warning}");
        }
        store.size_memory_pool(config);
        accept::settle_limits(config, &bootstrap.listeners);
        Services::open(config, Arc::clone(&store), NodeSettings::new(settings.clone()), dns).await
    };
    let opened = opened.await;
    if opened.is_err() {
        store.leave().await;
        store.close().await;
    }
    opened.map_err(|error| settings.explain(error))
}

/// Starts ordering certificates, if `[acme]` is configured. Returns the router of the ACME port.
async fn start_acme(
    running: &Arc<RunningServer>,
    services: &Services,
    jobs: &mut Supervisor,
) -> Result<Router, String> {
    let dns = services.dns.as_ref();
    let orders = acme::start(running, &services.tables, &services.directory, dns).await?;
    if let Some(orders) = &orders {
        let _ = running.certificate_orders.set(Arc::clone(orders));
        jobs.spawn("acme", Arc::clone(orders), |orders| orders.run());
    }
    Ok(acme::port_router(&running.config.read(), orders))
}

/// Builds the public HTTPS site, and starts its jobs.
fn start_site(
    running: &Arc<RunningServer>,
    services: &Services,
    logins: &Arc<BrowserLogins>,
    jobs: &mut Supervisor,
) -> Result<Router, String> {
    let (client, dns) = (&services.store.client, services.dns.as_ref());
    let outbound = web::guarded_client(running, dns)?;
    let site = NodeSite::new(Arc::clone(running), Arc::clone(&services.directory));
    let site = mailrook_web::router(site)
        .merge(mailrook_web::auth_router(Arc::clone(logins)))
        .merge(web::outbound_router(outbound.as_ref().zip(dns), client, logins))
        .merge(jmap::router(
            running,
            client,
            Arc::clone(logins),
            services.trainer.clone(),
            services.sieve.clone(),
            outbound.map(|outbound| web::web_push(running, outbound, &jobs.shutdown())),
        ));
    oauth::extend_site(site, running, Arc::clone(logins))
}

fn random<const N: usize>() -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("cannot get random bytes from the system: {error}"))?;
    Ok(bytes)
}
