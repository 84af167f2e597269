//! SMTP server: the state shared by all sessions, and the listener loop of an endpoint.

use std::{future::Future, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_auth::LoginServices;
use mailrook_config::BareNewlineConfig;
use mailrook_hooks::smtp_filter::SmtpFilter;
use mailrook_net::{
    BlockingPool, ClientConnection, ConnectionLimiter, ConnectionRefusal, IpNetwork, Listener,
    ListenerSettings, SessionRegistry, ShutdownSignal, TlsAcceptor,
};
use mailrook_pacing::LogLimiter;
use mailrook_sieve_delivery::SieveDelivery;
use mailrook_smtp_proto::{BareNewlinePolicy, ForwardPath, SmtpServiceKind, SmtpSessionConfig};
use mailrook_store_api::{self as store_api, AccountDirectory, Mailstore, meta::LoginAccount};
use mailrook_types::{ReversePath, StoreClientId};

use crate::{
    ClientUsageSync, ForwarderWatch, OutgoingMailDependencies, RelayPermission, SmtpServerMetrics,
    SmtpServerSettings,
    access_rules::AccessRules,
    acknowledgements::ClosingSessions,
    direct_submission::DirectDelivery,
    driver::SessionDriver,
    journal::{JournalCache, JournalIndex},
    outgoing::OutgoingQueue,
    policy::{
        rate::RateLimiter,
        recipient::{RecipientLookup, route_rcpt},
    },
};

/// SMTP server for any number of endpoints over one store. Clones share all state.
#[derive(Clone)]
pub struct SmtpServer(Arc<SmtpServerState>);

/// Node services that the server depends on.
#[derive(Clone)]
pub struct SmtpServerDependencies {
    /// Store that holds the accounts' mailboxes.
    pub mailstore: Arc<dyn Mailstore>,
    /// Domains, accounts and aliases.
    pub directory: Arc<dyn AccountDirectory>,
    /// Authentication services, shared with the other protocols.
    pub logins: LoginServices,
    /// Threads that prepare large messages: hashing, parsing, compression.
    pub blocking_pool: BlockingPool,
    /// List of sessions, shared with the other protocols.
    pub sessions: Arc<SessionRegistry>,
    /// Filter that evaluates mail before delivery.
    pub filter: Option<Arc<dyn SmtpFilter>>,
    /// Queue and signers for outbound mail. If `None`, remote recipients are rejected.
    pub outgoing: Option<OutgoingMailDependencies>,
    /// Runs Sieve scripts. If `None`, mail for accounts that have scripts is deferred.
    pub sieve: Option<Arc<SieveDelivery>>,
    /// Recorder of the events for `mailrook trace`.
    pub tracer: mailrook_trace::Tracer,
}

/// Settings of one port or socket.
#[derive(Clone)]
pub struct SmtpEndpoint {
    /// Name in logs, such as `submission`.
    pub name: &'static str,
    /// Kind of SMTP service that the endpoint offers.
    pub service: SmtpServiceKind,
    /// Certificates for implicit TLS or STARTTLS.
    pub tls: Option<TlsAcceptor>,
    /// Uses implicit TLS (port 465).
    pub implicit_tls: bool,
    /// Offers AUTH without TLS to clients on loopback addresses. Only for submission.
    pub plaintext_auth: bool,
    /// Load balancers whose PROXY header is trusted.
    pub proxies: Vec<IpNetwork>,
    /// Connection limiter. For a service without logins, use a limiter without a login deadline.
    pub limiter: Arc<ConnectionLimiter>,
    /// Time for sessions to finish after a shutdown request.
    pub drain_timeout: Duration,
}

pub(crate) struct SmtpServerState {
    pub(crate) settings: SmtpServerSettings,
    pub(crate) dependencies: SmtpServerDependencies,
    pub(crate) metrics: Arc<SmtpServerMetrics>,
    pub(crate) rate: Arc<RateLimiter>,
    pub(crate) rules: Arc<AccessRules>,
    pub(crate) outgoing: Option<Arc<OutgoingQueue>>,
    pub(crate) closing_sessions: Arc<ClosingSessions>,
    pub(crate) log_budget: Arc<LogLimiter>,
    pub(crate) forwarders: Arc<ForwarderWatch>,
    pub(crate) journals: Arc<JournalCache>,
}

impl SmtpServerState {
    /// Builds the recipient lookup parameters for a message from `sender`.
    pub(crate) fn recipient_lookup(
        &self,
        authenticated: bool,
        sender: &ReversePath,
    ) -> RecipientLookup<'_> {
        RecipientLookup {
            directory: &*self.dependencies.directory,
            hostname: &self.settings.hostname,
            outgoing: self.outgoing.as_deref(),
            authenticated,
            is_site_client: authenticated,
            is_local_program: false,
            local_mail_to: self.settings.local_mail_to.as_ref(),
            is_report: *sender == ReversePath::Null,
        }
    }
}

impl SmtpServer {
    /// Creates a server.
    pub fn new(settings: SmtpServerSettings, services: SmtpServerDependencies) -> SmtpServer {
        let rate = Arc::new(RateLimiter::new(&settings.smtp));
        let directory = &services.directory;
        let gate = services.outgoing.clone();
        let gate =
            gate.map(|outgoing| Arc::new(OutgoingQueue::new(outgoing, Arc::clone(directory))));
        SmtpServer(Arc::new(SmtpServerState {
            rules: AccessRules::new(services.outgoing.as_ref(), services.sieve.as_deref()),
            settings,
            dependencies: services,
            metrics: Arc::default(),
            rate,
            outgoing: gate,
            closing_sessions: Arc::default(),
            log_budget: Arc::new(LogLimiter::for_clients()),
            forwarders: Arc::default(),
            journals: Arc::new(JournalCache::new(JournalIndex::new)),
        }))
    }

    /// Returns a server that uses other settings for new sessions; existing sessions keep theirs.
    /// Both servers share the per-process counters, memory pool and rate limiter, so
    /// the rate limits for clients keep their original values.
    pub fn with_settings(&self, settings: SmtpServerSettings) -> SmtpServer {
        let SmtpServerState {
            settings: _,
            dependencies: services,
            metrics,
            rate,
            outgoing,
            rules,
            closing_sessions: ending,
            log_budget,
            forwarders,
            journals,
        } = &*self.0;
        SmtpServer(Arc::new(SmtpServerState {
            settings,
            dependencies: services.clone(),
            metrics: Arc::clone(metrics),
            rate: Arc::clone(rate),
            rules: Arc::clone(rules),
            outgoing: outgoing.clone(),
            closing_sessions: Arc::clone(ending),
            log_budget: Arc::clone(log_budget),
            forwarders: Arc::clone(forwarders),
            journals: Arc::clone(journals),
        }))
    }

    /// Returns the task that applies the port 25 rate limits cluster-wide while it runs. `process`
    /// identifies this process in the cluster.
    pub fn client_usage_sync(
        &self,
        process: StoreClientId,
        shared: Arc<dyn store_api::SharedTables>,
    ) -> ClientUsageSync {
        ClientUsageSync::new(process, Arc::clone(&self.0.rate), shared)
    }

    /// True if a local program's bounce to `recipient` is known to be delivered to a mailbox here. False if it is only
    /// relayed or forwarded, or if the lookup fails.
    pub async fn bounce_reaches_mailbox(&self, recipient: &str) -> bool {
        let Ok(path) = ForwardPath::parse(recipient) else {
            return false;
        };
        let lookup = RecipientLookup {
            is_local_program: true,
            ..self.0.recipient_lookup(true, &ReversePath::Null)
        };
        let route = route_rcpt(lookup, &self.0.settings, true, path, &mut None).await;
        route.is_ok_and(|route| !route.targets.is_empty())
    }

    /// Size in octets of the largest message that is accepted.
    pub fn message_size_max(&self) -> u64 {
        self.0.settings.smtp.message_size_max.0
    }

    /// Signs of a forwarder in front of port 25.
    pub fn forwarders(&self) -> &ForwarderWatch {
        &self.0.forwarders
    }

    /// Counters since the start of the process.
    pub fn metrics(&self) -> &SmtpServerMetrics {
        &self.0.metrics
    }

    /// Serves a listener until shutdown, and lets its sessions finish.
    pub async fn serve(
        &self,
        listener: Listener,
        endpoint: SmtpEndpoint,
        shutdown: ShutdownSignal,
    ) {
        let settings = ListenerSettings {
            name: endpoint.name,
            implicit_tls: endpoint.tls.clone().filter(|_| endpoint.implicit_tls),
            proxies: endpoint.proxies.clone(),
            limiter: Arc::clone(&endpoint.limiter),
            refusal_text: connection_refusal_reply,
            drain_timeout: endpoint.drain_timeout,
        };
        let front = self.clone();
        let endpoint = Arc::new(endpoint);
        mailrook_net::serve(listener, settings, shutdown, move |connection| {
            front.run_session(Arc::clone(&endpoint), connection)
        })
        .await;
    }

    /// Runs one session to its end.
    pub fn run_session(
        &self,
        endpoint: Arc<SmtpEndpoint>,
        connection: ClientConnection,
    ) -> BoxFuture<'static, ()> {
        let permission = self.relay_permission_for(&endpoint, &connection);
        self.run_permitted_session(endpoint, connection, permission)
    }

    /// Returns the permission of a Unix user's programs: `defaults`, changed by the user's entry in
    /// the client table.
    pub fn program_permission(
        &self,
        uid: u32,
        name: Option<&str>,
        defaults: RelayPermission,
    ) -> RelayPermission {
        match self.0.settings.client_by_user(uid, name) {
            Some(entry) => defaults.with_entry(entry),
            None => defaults,
        }
    }

    /// Runs the session of a client that has a relay permission.
    pub fn run_permitted_session(
        &self,
        endpoint: Arc<SmtpEndpoint>,
        connection: ClientConnection,
        permission: Option<Arc<RelayPermission>>,
    ) -> BoxFuture<'static, ()> {
        if endpoint.service == SmtpServiceKind::Mx {
            self.0.rate.notify_activity();
        }
        let mut config = self.session_config(&endpoint);
        // LMTP requires some of the extensions (RFC 2033 §5), and local programs rely on others.
        if endpoint.service != SmtpServiceKind::Lmtp
            && let Some(client) = connection.peer.ip()
        {
            config.hidden_extensions = self.0.settings.smtp.hidden_from(client);
        }
        if permission.is_some() {
            config.auth_required = false;
            config.hello_optional = true;
            config.bare_newlines = BareNewlinePolicy::Normalise;
        }
        let config = Arc::new(config);
        let driver =
            SessionDriver::new(Arc::clone(&self.0), endpoint, config, connection, permission);
        Box::pin(driver.run())
    }

    /// Runs the session for a user who authenticated outside SMTP.
    pub(crate) fn run_direct_session(
        &self,
        endpoint: Arc<SmtpEndpoint>,
        connection: ClientConnection,
        user: Box<LoginAccount>,
        delivery: DirectDelivery,
    ) -> impl Future<Output = ()> + Send + use<> {
        let config = SmtpSessionConfig { auth_required: false, ..self.session_config(&endpoint) };
        let shared = Arc::clone(&self.0);
        let driver = SessionDriver::new(shared, endpoint, Arc::new(config), connection, None);
        driver.with_user(user, delivery).run()
    }

    /// Finds the relay permission for this client. Clients behind a load balancer get none, because
    /// the connection's address is not theirs.
    fn relay_permission_for(
        &self,
        endpoint: &SmtpEndpoint,
        connection: &ClientConnection,
    ) -> Option<Arc<RelayPermission>> {
        let client = connection.peer.ip()?;
        let is_balancer = endpoint.proxies.iter().any(|proxy| proxy.contains(client));
        let is_possible = endpoint.service != SmtpServiceKind::Lmtp && !is_balancer;
        let settings = &self.0.settings;
        let entry = settings.client_by_address(is_possible.then_some(client))?;
        RelayPermission::for_network(entry, &settings.hostname).map(Arc::new)
    }

    fn session_config(&self, endpoint: &SmtpEndpoint) -> SmtpSessionConfig {
        let settings = &self.0.settings;
        let submission = endpoint.service == SmtpServiceKind::Submission;
        let is_outgoing = self.0.outgoing.is_some() && endpoint.service != SmtpServiceKind::Lmtp;
        let count = |n: u64| u32::try_from(n).unwrap_or(u32::MAX);
        SmtpSessionConfig {
            size_max: settings.smtp.message_size_max.0,
            rcpt_max: count(settings.smtp.recipients_max),
            mail_max: count(settings.smtp.messages_per_connection_max),
            starttls: endpoint.tls.is_some() && !endpoint.implicit_tls,
            auth_required: submission,
            // Only to distinguish "needs encryption" from "not offered": each connection sets its own mechanisms.
            mechanisms_tls: if submission {
                let mechanisms = self.0.dependencies.logins.mechanisms();
                mechanisms.map(str::to_owned).collect()
            } else {
                Vec::new()
            },
            // RFC 3461 §5: a server that advertises DSN must send the notifications. DSNs to local
            // users do not need the queue.
            dsn: submission || is_outgoing,
            require_tls: is_outgoing,
            bare_newlines: match settings.smtp.bare_newlines {
                BareNewlineConfig::Refuse if !submission => BareNewlinePolicy::Refuse,
                BareNewlineConfig::Refuse | BareNewlineConfig::Normalise => {
                    BareNewlinePolicy::Normalise
                }
            },
            ..SmtpSessionConfig::new(endpoint.service, settings.hostname.clone())
        }
    }
}

/// Reply to a connection that is not admitted (RFC 5321 §3.1).
pub fn connection_refusal_reply(refusal: ConnectionRefusal) -> &'static str {
    match refusal {
        ConnectionRefusal::TooManyConnections => {
            "421 4.3.2 too many connections, try again later\r\n"
        }
        ConnectionRefusal::TooManyFromAddress => {
            "421 4.7.0 too many connections from your address, try again later\r\n"
        }
        ConnectionRefusal::NotReady => "421 4.3.2 this server is starting, try again later\r\n",
    }
}
