//! Listening ports of each service, and the servers that run their sessions.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::Router;
use futures::future::join_all;
use mailrook_admin_server::serve_admin_connection;
use mailrook_bayes::JunkTrainer;
use mailrook_config::{Config, ConnectionsConfig};
use mailrook_imap_server::MailAccessContext;
use mailrook_managesieve::ManageSieveContext;
use mailrook_net::{
    ConnectionLimiter, ConnectionLimits, ConnectionRefusal, Listener, ListenerSettings,
    ReverseProxies, TlsAcceptor,
};
use mailrook_sieve_store::SieveStore;
use mailrook_smtp_server::{SmtpEndpoint, SmtpServer, SmtpServerDependencies, SmtpServiceKind};
use mailrook_store_api::SharedTables;
use mailrook_supervisor::Supervisor;
use mailrook_web::{HealthSource, serve_probes};
use murder_proxy::{
    ExternalBackends, InProcessSessionHandler, MailAccessEndpoint, MailAccessProtocol,
    MailAccessServer,
};
use parking_lot::RwLock;
use tokio::time::sleep;
use tracing::{error, info};

use super::{
    early_listeners::{EarlyListener, EarlyListeners},
    listen::{CONSOLE, ListeningSocket},
    running_server::RunningServer,
    settings,
};

/// Name of the `[listen]` service for health probes.
const HTTP: &str = "http";
/// Name of the `[listen]` service for the public HTTPS site.
const HTTPS: &str = "https";
/// Name of the `[listen]` service for that site behind a reverse proxy.
const WEB: &str = "web";
/// Name of the `[listen]` service for ACME challenges.
const ACME: &str = "acme";
/// Maximum concurrent connections for health probes, which come from only a few monitors.
const HTTP_CONNECTIONS_MAX: usize = 256;
/// Maximum concurrent console connections; a browser opens up to six.
const CONSOLE_CONNECTIONS_MAX: usize = 2_048;

/// Time that the store normally needs to open, unless it waits for other nodes. Clients that
/// connect meanwhile wait in the listen backlog, because refusing them at each restart would delay
/// them by minutes.
const OPENS_WITHIN: Duration = Duration::from_secs(2);

/// Servers that run the sessions, by protocol.
pub struct SessionAcceptors {
    /// Server for new SMTP sessions. A server replaced by a reload lives as long as its sessions;
    /// old and new share metrics and limits.
    front: RwLock<SmtpServer>,
    /// Server for IMAP, POP3 and ManageSieve. Its registry also lists the SMTP sessions.
    pub mail_access_server: MailAccessServer,
    /// Context of the IMAP and POP3 sessions.
    pub mail_access: Arc<MailAccessContext>,
    /// Proxy for users who are hosted on external back ends.
    pub backends: Arc<ExternalBackends>,
    tls: Option<TlsAcceptor>,
    plaintext: bool,
    connections: ConnectionsConfig,
    drain_timeout: Duration,
}

impl SessionAcceptors {
    /// Creates the servers for these services and settings.
    pub fn new(
        config: &Config,
        tls: Option<TlsAcceptor>,
        services: SmtpServerDependencies,
        trainer: JunkTrainer,
        tables: &Arc<dyn SharedTables>,
        scripts: SieveStore,
        backends: Arc<ExternalBackends>,
    ) -> SessionAcceptors {
        let (sessions, mail_access) =
            mail_sessions(config, &services, trainer, tables, scripts, &backends);
        let listed = Arc::clone(&services.sessions);
        SessionAcceptors {
            front: RwLock::new(SmtpServer::new(settings::smtp_server(config), services)),
            mail_access_server: MailAccessServer::new(sessions, listed),
            mail_access,
            backends,
            tls,
            plaintext: config.login.plaintext,
            connections: config.connections.clone(),
            drain_timeout: config.connections.drain_timeout.0,
        }
    }

    /// Updates the settings for new SMTP sessions, except process-wide limits.
    pub fn change_smtp(&self, config: &Config) {
        let mut front = self.front.write();
        let changed = front.with_settings(settings::smtp_server(config));
        *front = changed;
    }

    /// Returns the server for new SMTP sessions.
    pub fn front(&self) -> SmtpServer {
        self.front.read().clone()
    }
}

/// Creates the connection limiter of a service.
pub fn limiter(config: &Config, service: &str) -> Arc<ConnectionLimiter> {
    let limiter = ConnectionLimiter::new(limits(config, service));
    if service == "smtp" {
        limiter.set_uncounted(settings::mail_servers(config));
    }
    limiter
}

/// Gives the open ports the limits of the site settings.
pub fn settle_limits(config: &Config, listeners: &EarlyListeners) {
    for (service, _) in listeners.addresses() {
        if let Some(limiter) = listeners.limiter(service) {
            limiter.settle_limits(limits(config, service));
        }
    }
    if let Some(limiter) = listeners.limiter("smtp") {
        limiter.set_uncounted(settings::mail_servers(config));
    }
}

fn limits(config: &Config, service: &str) -> ConnectionLimits {
    let connections = &config.connections;
    let count = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    let mut exempt = settings::networks(&connections.exempt);
    if matches!(service, HTTPS | WEB | ACME | CONSOLE) {
        // Their clients are limited instead, by `ReverseProxies`.
        exempt.extend(settings::networks(&connections.http_proxies));
    }
    let limits = ConnectionLimits {
        connections_max: count(connections.max),
        connections_per_address_max: count(connections.per_address_max),
        pending_max: count(connections.pending_max),
        pending_per_address_max: count(connections.pending_per_address_max),
        login_timeout: Some(connections.login_timeout.0),
        exempt,
        descriptor_max: crate::process::client_descriptor_max(),
        ..ConnectionLimits::default()
    };
    match service {
        // These services have no logins, so all their connections count as pending.
        "smtp" | "lmtp" => ConnectionLimits {
            connections_per_address_cluster_max: (service == "smtp")
                .then_some(count(config.smtp.client_connections_max))
                .filter(|max| *max > 0),
            pending_max: limits.connections_max,
            pending_per_address_max: limits.connections_per_address_max,
            login_timeout: None,
            ..limits
        },
        // These services have no login; the timeout stops slow requests.
        HTTPS | WEB | ACME => limits,
        CONSOLE => ConnectionLimits {
            connections_max: limits.connections_max.min(CONSOLE_CONNECTIONS_MAX),
            pending_max: limits.pending_max.min(CONSOLE_CONNECTIONS_MAX / 2),
            ..limits
        },
        HTTP => ConnectionLimits {
            connections_max: HTTP_CONNECTIONS_MAX,
            pending_max: HTTP_CONNECTIONS_MAX,
            descriptor_max: i32::MAX,
            login_timeout: None,
            ..limits
        },
        _ => ConnectionLimits {
            connections_per_address_cluster_max: Some(limits.connections_per_address_max),
            ..limits
        },
    }
}

/// An open port with its connection limits.
pub struct MailPort {
    /// Service name, such as `imaps`.
    pub service: &'static str,
    listener: Listener,
    /// Connection limiter, shared by all ports of the service.
    pub limiter: Arc<ConnectionLimiter>,
}

/// Open ports for mail and for health probes.
pub struct OpenPorts {
    /// Mail ports, which are served once the store is open.
    pub mail: Vec<MailPort>,
    /// Health probe ports, which are served from startup, before the store is open.
    pub http: Vec<MailPort>,
    /// Ports of the admin console, which are served from startup, before the store is open.
    pub console: Vec<MailPort>,
}

/// Attaches connection limits to all ports, and also returns each port's address.
pub fn count_all(
    config: &Config,
    sockets: Vec<ListeningSocket>,
) -> (OpenPorts, Vec<EarlyListener>) {
    let (mut ports, mut listening) = (Vec::new(), Vec::<EarlyListener>::new());
    for socket in sockets {
        let service = socket.service;
        // Sockets of the same service are adjacent in the list and share its limiter.
        let limiter = match listening.last() {
            Some(last) if last.service == service => Arc::clone(&last.limiter),
            _ => limiter(config, service),
        };
        let bound = socket.listener.local_addr();
        let address = bound.map_or(socket.configured, |address| address.to_string());
        info!(service, address, "listening");
        listening.push(EarlyListener { service, address, bound, limiter: Arc::clone(&limiter) });
        ports.push(MailPort { service, listener: socket.listener, limiter });
    }
    let console = ports.extract_if(.., |port| port.service == CONSOLE).collect();
    let (http, mail) = ports.into_iter().partition(|port| port.service == HTTP);
    (OpenPorts { mail, http, console }, listening)
}

/// Returns a temporary error to mail clients while the store is slow to open.
pub async fn refuse_until_ready(ports: &[MailPort]) -> Infallible {
    sleep(OPENS_WITHIN).await;
    let refusals = ports.iter().map(|port| {
        let refusal: Option<fn(ConnectionRefusal) -> &'static str> = match port.service {
            "submissions" => None,
            "smtp" | "submission" | "lmtp" => Some(mailrook_smtp_server::connection_refusal_reply),
            mail => protocol(mail)
                .filter(|protocol| !protocol.has_implicit_tls())
                .map(MailAccessProtocol::refusal_reply),
        };
        mailrook_net::refuse_until_ready(&port.listener, port.service, refusal)
    });
    join_all(refusals).await;
    // Nothing to refuse: never returns.
    std::future::pending().await
}

/// Serves health probes, with one task per port.
pub fn serve_http(
    config: &Config,
    health: &Arc<dyn HealthSource>,
    ports: Vec<MailPort>,
    jobs: &mut Supervisor,
) {
    for port in ports {
        let settings = ListenerSettings {
            name: port.service,
            implicit_tls: None,
            proxies: Vec::new(),
            limiter: port.limiter,
            refusal_text: mailrook_web::connection_refusal_reply,
            drain_timeout: config.connections.drain_timeout.0,
        };
        let health = Arc::clone(health);
        let serving =
            mailrook_net::serve(port.listener, settings, jobs.shutdown(), move |connection| {
                serve_probes(connection, Arc::clone(&health))
            });
        jobs.spawn_once(port.service, Box::pin(serving));
    }
}

/// Serves the admin API and the console over TLS, with one task per port.
pub fn serve_console(
    config: &Config,
    tls: &TlsAcceptor,
    router: &Router,
    ports: Vec<MailPort>,
    jobs: &mut Supervisor,
) {
    for port in ports {
        let proxies = reverse_proxies(&config.connections, &port);
        let settings = ListenerSettings {
            name: port.service,
            implicit_tls: Some(tls.clone()),
            proxies: config.connections.proxies_of(port.service),
            limiter: port.limiter,
            refusal_text: mailrook_web::connection_refusal_reply,
            drain_timeout: config.connections.drain_timeout.0,
        };
        let router = router.clone();
        let serving =
            mailrook_net::serve(port.listener, settings, jobs.shutdown(), move |connection| {
                let proxy = proxies.recognize(&connection);
                serve_admin_connection(connection, proxy, router.clone())
            });
        jobs.spawn_once(port.service, Box::pin(serving));
    }
}

fn reverse_proxies(connections: &ConnectionsConfig, port: &MailPort) -> Arc<ReverseProxies> {
    let networks = settings::networks(&connections.http_proxies);
    ReverseProxies::new(port.service, networks, port.limiter.limits().clone())
}

/// Routers of the public HTTP ports.
pub struct HttpRouters {
    /// Router of the public HTTPS site.
    pub https: Router,
    /// Router of the plain HTTP port for ACME challenges.
    pub acme: Router,
}

/// Serves mail, with one task per port.
pub fn serve_mail(
    running: &Arc<RunningServer>,
    routers: &HttpRouters,
    ports: Vec<MailPort>,
    jobs: &mut Supervisor,
) {
    for port in ports {
        match port.service {
            "smtp" | "submission" | "submissions" | "lmtp" => serve_smtp(running, port, jobs),
            HTTPS | WEB => serve_site(running, &routers.https, port, jobs),
            ACME => serve_site(running, &routers.acme, port, jobs),
            _ => serve_clients(running, port, jobs),
        }
    }
}

fn serve_smtp(running: &Arc<RunningServer>, port: MailPort, jobs: &mut Supervisor) {
    let MailPort { service, listener, limiter } = port;
    let acceptors = &running.acceptors;
    let implicit_tls = service == "submissions";
    let endpoint = Arc::new(SmtpEndpoint {
        name: service,
        service: match service {
            "smtp" => SmtpServiceKind::Mx,
            "lmtp" => SmtpServiceKind::Lmtp,
            _ => SmtpServiceKind::Submission,
        },
        tls: acceptors.tls.clone(),
        implicit_tls,
        plaintext_auth: acceptors.plaintext,
        proxies: acceptors.connections.proxies_of(service),
        limiter: Arc::clone(&limiter),
        drain_timeout: acceptors.drain_timeout,
    });
    let settings = ListenerSettings {
        name: service,
        implicit_tls: acceptors.tls.clone().filter(|_| implicit_tls),
        proxies: acceptors.connections.proxies_of(service),
        limiter,
        refusal_text: mailrook_smtp_server::connection_refusal_reply,
        drain_timeout: acceptors.drain_timeout,
    };
    let running = Arc::clone(running);
    let serving = mailrook_net::serve(listener, settings, jobs.shutdown(), move |connection| {
        running.acceptors.front().run_session(Arc::clone(&endpoint), connection)
    });
    jobs.spawn_once(service, Box::pin(serving));
}

fn serve_site(running: &Arc<RunningServer>, site: &Router, port: MailPort, jobs: &mut Supervisor) {
    let acceptors = &running.acceptors;
    let proxies = reverse_proxies(&acceptors.connections, &port);
    let direct = match port.service == WEB {
        true => mailrook_web::unlisted_proxy_router(),
        false => site.clone(),
    };
    let settings = ListenerSettings {
        name: port.service,
        implicit_tls: acceptors.tls.clone().filter(|_| port.service == HTTPS),
        proxies: acceptors.connections.proxies_of(port.service),
        limiter: port.limiter,
        refusal_text: mailrook_web::connection_refusal_reply,
        drain_timeout: acceptors.drain_timeout,
    };
    let (site, sessions) = (site.clone(), Arc::clone(acceptors.mail_access_server.registry()));
    let serving =
        mailrook_net::serve(port.listener, settings, jobs.shutdown(), move |connection| {
            let proxy = proxies.recognize(&connection);
            let site = if proxy.is_some() { &site } else { &direct };
            let (site, sessions) = (site.clone(), Arc::clone(&sessions));
            async move { mailrook_web::serve_connection(connection, proxy, site, &sessions).await }
        });
    jobs.spawn_once(port.service, Box::pin(serving));
}

/// Handler for IMAP, POP3 and ManageSieve sessions, backed by this process's store client.
/// Also returns the context of the IMAP and POP3 sessions.
fn mail_sessions(
    config: &Config,
    services: &SmtpServerDependencies,
    trainer: JunkTrainer,
    tables: &Arc<dyn SharedTables>,
    scripts: SieveStore,
    backends: &Arc<ExternalBackends>,
) -> (Arc<InProcessSessionHandler>, Arc<MailAccessContext>) {
    let SmtpServerDependencies {
        mailstore,
        directory,
        logins,
        blocking_pool: preparing,
        sessions: _,
        filter: _,
        outgoing: _,
        sieve: _,
        tracer: _,
    } = services.clone();
    let sieve = ManageSieveContext {
        proxy: Some(Arc::clone(backends) as _),
        scripts,
        directory: Arc::clone(&directory),
        logins: logins.clone(),
        settings: settings::imap_server(config),
    };
    let context = MailAccessContext::new(
        mailstore,
        directory,
        logins,
        preparing,
        settings::imap_server(config),
    );
    context.set_trainer(trainer);
    context.set_proxy(Arc::clone(backends) as _);
    context.enable_recent(Arc::clone(tables));
    context.enable_sharing(Arc::clone(tables));
    let handler = InProcessSessionHandler::new(Arc::clone(&context), Arc::new(sieve));
    (handler, context)
}

fn serve_clients(running: &Arc<RunningServer>, port: MailPort, jobs: &mut Supervisor) {
    let service = port.service;
    let acceptors = &running.acceptors;
    let Some(protocol) = protocol(service) else {
        return;
    };
    let endpoint = MailAccessEndpoint {
        protocol,
        tls: acceptors.tls.clone(),
        plaintext_login: acceptors.plaintext,
        proxies: acceptors.connections.proxies_of(service),
        limiter: port.limiter,
        drain_timeout: acceptors.drain_timeout,
    };
    let (server, shutdown) = (acceptors.mail_access_server.clone(), jobs.shutdown());
    let serving = async move {
        if let Err(error) = server.serve(port.listener, endpoint, shutdown).await {
            // Configuration validation prevents this.
            error!(service, %error, "cannot serve this port");
        }
    };
    jobs.spawn_once(service, Box::pin(serving));
}

fn protocol(service: &str) -> Option<MailAccessProtocol> {
    let mut all = MailAccessProtocol::ALL.into_iter();
    all.find(|protocol| protocol.name() == service)
}
