//! One process of the server, wired like the binary: SMTP server, spam filter, Sieve, queue runner
//! and admin handler.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_admin_api::{ReloadResult, ServerHealth, ServerStatus};
use mailrook_admin_host::SessionHost;
use mailrook_auth::LoginServices;
use mailrook_bayes::JunkClassifier;
use mailrook_config::{
    GreylistScopeConfig, HookConfig, SmtpClientConfig, SpamFilterConfig, SpamScoreConfig, TimeSpan,
};
use mailrook_filter::{SpamFilter, SpamFilterDependencies};
use mailrook_hooks::Hooks;
use mailrook_net::{
    BlockingPool, ClientConnection, ConnectionLimiter, ConnectionLimits, LoginThrottle,
    LoginThrottleSettings, PeerAddress, SessionId, SessionRegistry, ShutdownSignal, Stream,
};
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_sender::{
    BackendTransport, DsnGenerator, LocalTransport, QueueRunner, QueueRunnerSettings, ReturnPaths,
    RoutingTransport, SenderPolicies, SrsRewriter,
};
use mailrook_sieve_delivery::{SieveDelivery, SieveDependencies};
use mailrook_smtp_server::{
    DirectSubmission, DomainSigners, OutgoingMailDependencies, QueuedMailJournal, RelayPermission,
    SendingLimits, SieveOutbound, SmtpEndpoint, SmtpServer, SmtpServerDependencies,
    SmtpServerSettings, SmtpServiceKind, SubmissionRefusal, read_reply,
};
use mailrook_store_api::{AccountDirectory, shard::DeduplicationKey};
use mailrook_store_memory::MemoryCluster;
use mailrook_trace::Tracer;
use mailrook_types::{Address, AddressPattern, Domain, ReversePath, StoreClientId, Timestamp};
use tokio::io::{AsyncWriteExt, BufReader};

use super::{
    clients::{CONFIGURATION, OWN_SENDER},
    history::{DAY, Message, Sender},
    milter,
    outside::{CLIENT_IP, ScriptedTransport, SharedHosts, sender_dns},
};
use crate::{
    ClusterHost, ExaminationInput, PublicSite, RequestHandler, ServerHost,
    tests::{StillHost, sieve_store},
};

const QUEUE_LIFETIME: Duration = Duration::from_secs(5 * DAY);

/// Score that no message reaches, so that only access rules send mail to Junk.
const SPAM_THRESHOLD: SpamScoreConfig = SpamScoreConfig(1_000_000);

static CLIENTS: LazyLock<Vec<SmtpClientConfig>> =
    LazyLock::new(|| SmtpClientConfig::parse_all(CONFIGURATION).unwrap());

pub struct Node {
    /// Connection to the store of everything but the admin handler.
    pub store: Arc<MemoryCluster>,
    pub runner: Option<QueueRunner>,
    pub admin: RequestHandler,
    server: SmtpServer,
}

/// Result of an attempt to send a message.
#[derive(Default)]
pub struct Transmission {
    pub acknowledged: Vec<String>,
    pub is_deferred: bool,
}

impl Node {
    /// Starts a node in the current runtime. `id` must be new to the cluster.
    pub fn start(
        cluster: &MemoryCluster,
        id: StoreClientId,
        hosts: &SharedHosts,
        tracer: &Tracer,
        has_runner: bool,
    ) -> Node {
        Node::start_with(cluster, id, hosts, tracer, has_runner, false)
    }

    /// Like [`Node::start`]. With `has_clients`, the node has the client table and a milter.
    pub fn start_with(
        cluster: &MemoryCluster,
        id: StoreClientId,
        hosts: &SharedHosts,
        tracer: &Tracer,
        has_runner: bool,
        has_clients: bool,
    ) -> Node {
        let store = Arc::new(cluster.connect_process());
        let signers = Arc::new(DomainSigners::new(store.clone(), hostname()));
        let outbound =
            SieveOutbound::new(store.clone(), store.clone(), signers.clone(), hostname());
        let sieve = Arc::new(SieveDelivery::new(SieveDependencies {
            store: sieve_store(&store),
            mailstore: store.clone(),
            directory: store.clone(),
            outbound: Arc::new(outbound),
            hostname: hostname(),
            lifetime: QUEUE_LIFETIME,
        }));
        let backends = BackendTransport::new(store.clone(), hostname(), None);
        let srs = Arc::new(SrsRewriter::new(store.clone(), store.clone()));
        let local = LocalTransport::new(store.clone(), store.clone())
            .with_sieve(sieve.clone())
            .with_backends(backends.clone())
            .with_forwarding(store.clone(), srs);
        let transport = ScriptedTransport {
            routing: RoutingTransport { local, remote: None },
            hosts: hosts.clone(),
        };
        let journal = QueuedMailJournal::new(
            store.clone(),
            store.clone(),
            Some(signers.clone()),
            hostname(),
            Default::default(),
        );
        let settings = QueueRunnerSettings {
            tracer: tracer.clone(),
            return_paths: Some(ReturnPaths::new(store.clone(), store.clone())),
            sender_policies: Some(SenderPolicies::new(store.clone(), store.clone(), store.clone())),
            journal: Some(Arc::new(journal)),
            dsn_signer: Some(signers.clone()),
            ..QueueRunnerSettings::new(hostname())
        };
        let runner = has_runner
            .then(|| QueueRunner::start(store.clone(), Arc::new(transport), id, settings));
        let dependencies = SmtpServerDependencies {
            mailstore: store.clone(),
            directory: store.clone(),
            logins: login_services(),
            blocking_pool: BlockingPool::new(1, 100),
            sessions: SessionRegistry::new(),
            filter: Some(Arc::new(spam_filter(&store, has_clients.then(milter::start)))),
            outgoing: Some(OutgoingMailDependencies {
                queue: store.clone(),
                runner: runner.as_ref().map(QueueRunner::handle),
                backends: Some(backends),
                tables: store.clone(),
                lifetime: QUEUE_LIFETIME,
                signers: Some(signers),
            }),
            sieve: Some(sieve),
            tracer: tracer.clone(),
        };
        let mut settings = SmtpServerSettings::new(hostname());
        if has_clients {
            settings.clients = CLIENTS.to_vec();
        }
        Node {
            server: SmtpServer::new(settings, dependencies),
            admin: admin_handler(cluster, tracer),
            store,
            runner,
        }
    }

    /// Submits a message as a JMAP client does.
    pub async fn submit(&self, user: &str, message: &Message, text: &str) -> Transmission {
        self.submit_at(user, message, text, None).await
    }

    /// Like [`Node::submit`], with a time at which the message is to be sent.
    pub async fn submit_at(
        &self,
        user: &str,
        message: &Message,
        text: &str,
        release_at: Option<Timestamp>,
    ) -> Transmission {
        let Ok(user) = self.store.login_account(user).await else {
            return Transmission { is_deferred: true, ..Transmission::default() };
        };
        let address = |text: &str| Address::parse(text).unwrap();
        let parameters =
            Vec::from_iter(message.declines_bounces.then(|| "NOTIFY=NEVER".to_owned()));
        let recipients = message.recipients.iter().map(|to| (address(to), parameters.clone()));

        let submission = DirectSubmission {
            user: user.unwrap(),
            sender: (ReversePath::Address(address(message.sender.envelope())), Vec::new()),
            recipients: recipients.collect(),
            key: DeduplicationKey(*blake3::hash(text.as_bytes()).as_bytes()),
            message: text.to_owned().into(),
            release_at,
            fence: None,
        };
        let result = self.server.submit(submission).await;
        Transmission {
            acknowledged: if result.is_ok() { message.recipients.clone() } else { Vec::new() },
            is_deferred: matches!(
                result,
                Err(SubmissionRefusal::Deferred(_) | SubmissionRefusal::Unavailable(_))
            ),
        }
    }

    /// Sends a message to port 25, or as the pickup of `sendmail` does.
    pub async fn receive(&self, message: &Message, text: &str) -> Transmission {
        let mut stream = BufReader::new(self.connect(&message.sender));
        let mut is_deferred = false;
        let mut succeeds = async |command: &str| {
            // If the server has closed the connection, the read fails too.
            let _ = stream.write_all(command.as_bytes()).await;
            let reply = read_reply(&mut stream).await.unwrap_or_else(|_| "421".to_owned());
            is_deferred |= reply.starts_with('4');
            reply.starts_with(['2', '3'])
        };
        let notify = if message.declines_bounces { " NOTIFY=NEVER" } else { "" };
        let mut acknowledged = Vec::new();
        let mail = format!("MAIL FROM:<{}>\r\n", message.sender.envelope());
        if succeeds("").await && succeeds("EHLO client.test\r\n").await && succeeds(&mail).await {
            for to in &message.recipients {
                if succeeds(&format!("RCPT TO:<{to}>{notify}\r\n")).await {
                    acknowledged.push(to.clone());
                }
            }
            if !(succeeds("DATA\r\n").await && succeeds(&format!("{text}.\r\n")).await) {
                acknowledged.clear();
            }
            succeeds("QUIT\r\n").await;
        }
        Transmission { is_deferred: is_deferred && acknowledged.is_empty(), acknowledged }
    }

    fn connect(&self, sender: &Sender) -> Stream {
        let (ours, theirs) = Stream::duplex(64 << 10);
        let (ip, user) = match sender {
            Sender::Client(mail) => {
                (IpAddr::from([198, 51, 100, mail.client as u8]), mail.client.unix_user())
            }
            _ => (CLIENT_IP.parse().unwrap(), None),
        };
        let address = SocketAddr::new(ip, 1234);
        let (peer, service) = match user {
            Some(_) => (PeerAddress::Unix, SmtpServiceKind::Submission),
            None => (PeerAddress::Tcp { address, local: address }, SmtpServiceKind::Mx),
        };
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            login_timeout: None,
            ..ConnectionLimits::default()
        });
        let connection = ClientConnection {
            stream: theirs,
            id: SessionId::next(),
            permit: limiter.admit(peer.ip()).unwrap(),
            peer,
            shutdown: ShutdownSignal::never(),
        };
        let endpoint = SmtpEndpoint {
            name: "smtp",
            service,
            tls: None,
            implicit_tls: false,
            plaintext_auth: false,
            proxies: Vec::new(),
            limiter,
            drain_timeout: Duration::ZERO,
        };
        let (server, endpoint) = (&self.server, Arc::new(endpoint));
        tokio::spawn(match user.map(|user| self.program_permission(user)) {
            None => server.run_session(endpoint, connection),
            permission => server.run_permitted_session(endpoint, connection, permission),
        });
        ours
    }

    fn program_permission(&self, user: &str) -> Arc<RelayPermission> {
        let domain = Address::parse(OWN_SENDER).unwrap().domain;
        let senders = vec![AddressPattern::Domain(domain.clone())];
        let limits = SendingLimits::per_hour(0, 0);
        let defaults = RelayPermission::for_program(user.to_owned(), senders, domain, limits);
        Arc::new(self.server.program_permission(1_000, Some(user), defaults))
    }
}

fn hostname() -> Domain {
    Domain::parse("mx.site.test").unwrap()
}

fn spam_filter(store: &Arc<MemoryCluster>, hook: Option<HookConfig>) -> SpamFilter {
    let settings = SpamFilterConfig {
        spam_threshold: SPAM_THRESHOLD,
        greylist: GreylistScopeConfig::Never,
        greeting_pause: TimeSpan(Duration::ZERO),
        ..SpamFilterConfig::default()
    };
    let dependencies = SpamFilterDependencies {
        directory: store.clone(),
        dns: Arc::new(sender_dns()),
        shared: store.clone(),
        classifier: JunkClassifier::new(store.clone()),
        mailstore: store.clone(),
        hooks: Hooks::new(Vec::from_iter(hook), 1 << 20).unwrap(),
        reports: None,
        blocking_pool: BlockingPool::new(1, 100),
    };
    SpamFilter::new(settings, &hostname(), dependencies).unwrap()
}

pub fn login_services() -> LoginServices {
    LoginServices {
        cache: Arc::new(PasswordCache::new(1, Duration::from_secs(60)).unwrap()),
        fake_salts: FakeSaltKey::new([7; 32]),
        throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings::default())),
        hashing: BlockingPool::new(1, 1),
        tokens: None,
        config: Arc::default(),
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords: Arc::default(),
    }
}

fn admin_handler(cluster: &MemoryCluster, tracer: &Tracer) -> RequestHandler {
    let store = Arc::new(cluster.clone());
    let return_paths = ReturnPaths::new(store.clone(), store.clone());
    RequestHandler {
        directory: store.clone(),
        mailstore: store.clone(),
        tables: store.clone(),
        queue: store.clone(),
        display_names: Arc::default(),
        dkim_lock: Arc::default(),
        drafts: Arc::default(),
        hashing: BlockingPool::new(1, 1),
        bayes: JunkClassifier::new(store),
        sieve: sieve_store(cluster),
        host: Arc::new(TracingHost { tracer: tracer.clone(), return_paths }),
    }
}

/// [`StillHost`] with a trace and the last resort.
struct TracingHost {
    tracer: Tracer,
    return_paths: Arc<ReturnPaths>,
}

impl ServerHost for TracingHost {
    fn tracer(&self) -> Tracer {
        self.tracer.clone()
    }

    fn reporter(&self) -> DsnGenerator {
        DsnGenerator {
            hostname: hostname(),
            lifetime: QUEUE_LIFETIME,
            signer: None,
            return_paths: Some(self.return_paths.clone()),
        }
    }

    fn status(&self) -> BoxFuture<'_, ServerStatus> {
        StillHost.status()
    }

    fn health(&self) -> ServerHealth {
        StillHost.health()
    }

    fn examined(&self) -> BoxFuture<'_, Result<ExaminationInput, String>> {
        StillHost.examined()
    }

    fn sessions(&self) -> Arc<dyn SessionHost> {
        StillHost.sessions()
    }

    fn reload(&self) -> Result<ReloadResult, String> {
        StillHost.reload()
    }

    fn clear_errors(&self) {}

    fn stop(&self) {}

    fn public_site(&self) -> Option<PublicSite> {
        None
    }

    fn cluster(&self) -> Option<Arc<dyn ClusterHost>> {
        None
    }
}
