//! Servers of one cluster, and clients for them.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_auth::LoginServices;
use mailrook_bayes::JunkClassifier;
use mailrook_config::{HookConfig, SmtpClientConfig, SpamFilterConfig, TimeSpan};
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupResult, QueryType, RecordData},
};
use mailrook_hooks::Hooks;
use mailrook_net::{
    BlockingPool, ClientConnection, ConnectionLimiter, ConnectionLimits, LoginThrottle,
    LoginThrottleSettings, PeerAddress, SessionId, SessionRegistry, ShutdownTrigger, Stream,
};
use mailrook_reports::DmarcResultCollector;
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_sender::BackendTransport;
use mailrook_sieve_delivery::{SieveDelivery, SieveDependencies};
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_smtp_server::{
    OutgoingMailDependencies, SieveOutbound, SmtpEndpoint, SmtpServer,
    SmtpServerDependencies as FrontServices, SmtpServerSettings as FrontSettings, SmtpServiceKind,
};
use mailrook_store_api::{
    MailQueue, Mailstore, SharedTables,
    meta::{MetaCommand, NewAccount},
    shard::MailboxRef,
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_dns::FakeResolver;
use mailrook_types::{Address, Domain, MailboxName, ShardId, Uid, UidSet};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    task::yield_now,
};

use super::forwards::OurKeys;
use crate::{SpamFilter, SpamFilterDependencies};

pub(crate) const TO: &str = "user@example.test";

/// Client with a host name that may send for `good.test`.
pub(crate) const GOOD: &str = "192.0.2.7:1234";
/// Client without a host name that may only send for `odd.test`.
pub(crate) const ODD: &str = "198.51.100.7:1234";

/// Cluster with `user@example.test`, and the DNS of other domains.
pub(crate) struct Rig {
    pub(crate) twin: MemoryCluster,
    pub(crate) dns: Arc<FakeResolver>,
    pub(crate) quiet: Arc<Quiet>,
    pub(crate) keys: Arc<OurKeys>,
    pub(crate) tracer: mailrook_trace::Tracer,
    /// `[[smtp_client]]` tables of the servers.
    pub(crate) clients: String,
}

/// DNS of which parts do not answer.
pub(crate) struct Quiet {
    pub(crate) dns: Arc<FakeResolver>,
    /// Suffix of names without an answer: all names if it is empty.
    pub(crate) silent: Mutex<Option<&'static str>>,
}

impl Quiet {
    pub(crate) fn new(dns: Arc<FakeResolver>) -> Arc<Quiet> {
        let silent = Mutex::default();
        Arc::new(Quiet { dns, silent })
    }
}

impl Resolve for Quiet {
    fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult> {
        let is_silent = |end: &str| name.as_str().ends_with(end);
        match self.silent.lock().is_some_and(is_silent) {
            true => Box::pin(pending()),
            false => Box::pin(async move {
                // Like a network, it does not answer at once.
                yield_now().await;
                self.dns.lookup(name, kind).await
            }),
        }
    }
}

/// One server of the cluster.
pub(crate) struct Front {
    pub(crate) front: SmtpServer,
    pub(crate) service: SmtpServiceKind,
    pub(crate) filter: Arc<SpamFilter>,
    pub(crate) reports: DmarcResultCollector,
    /// Its connection to the tables.
    pub(crate) tables: MemoryCluster,
    twin: MemoryCluster,
    _trigger: ShutdownTrigger,
    shutdown: mailrook_net::ShutdownSignal,
}

impl Rig {
    pub(crate) async fn new() -> Rig {
        let twin = MemoryCluster::new();
        let add = MetaCommand::AddAccount(NewAccount {
            address: Address::parse(TO).unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        });
        let domain = MetaCommand::AddDomain(Domain::parse("example.test").unwrap());
        for command in [domain, add] {
            let directory: &dyn mailrook_store_api::AccountDirectory = &twin;
            directory.command(command).await.unwrap();
        }
        let dns = FakeResolver::new();
        let name = |text| DnsName::parse(text).unwrap();
        let text = |text: &str| RecordData::Txt(text.as_bytes().into());
        dns.add("7.2.0.192.in-addr.arpa", RecordData::Ptr(name("mx.good.test")))
            .add("mx.good.test", RecordData::A([192, 0, 2, 7].into()))
            .add("good.test", text("v=spf1 ip4:192.0.2.7 -all"))
            .add("odd.test", text("v=spf1 ip4:198.51.100.7 -all"))
            .add("bank.test", text("v=spf1 -all"))
            .add("_dmarc.bank.test", text("v=DMARC1; p=reject"))
            .add("shop.test", text("v=spf1 -all"))
            .add("_dmarc.shop.test", text("v=DMARC1; p=quarantine"));
        let dns = Arc::new(dns);
        Rig {
            twin,
            quiet: Quiet::new(Arc::clone(&dns)),
            dns,
            keys: Arc::default(),
            tracer: mailrook_trace::Tracer::default(),
            clients: String::new(),
        }
    }

    /// Number of queued messages, which are reports here.
    pub(crate) async fn queued(&self) -> usize {
        let queue: &dyn MailQueue = &self.twin;
        let (jobs, _) = queue.list_jobs(ShardId(1), None, None, 100).await.unwrap();
        jobs.len()
    }

    /// Another server.
    pub(crate) fn front(&self) -> Front {
        self.front_with(|_| {})
    }

    /// Server with other settings.
    pub(crate) fn front_with(&self, adjust: impl FnOnce(&mut SpamFilterConfig)) -> Front {
        self.front_hooked(Vec::new(), adjust)
    }

    /// Server with the site's own filters, too.
    pub(crate) fn front_hooked(
        &self,
        hooks: Vec<HookConfig>,
        adjust: impl FnOnce(&mut SpamFilterConfig),
    ) -> Front {
        let tables = self.twin.connect_process();
        let shared: Arc<dyn SharedTables> = Arc::new(tables.clone());
        let mut settings = SpamFilterConfig {
            greeting_pause: TimeSpan(Duration::ZERO),
            ..SpamFilterConfig::default()
        };
        adjust(&mut settings);
        let hostname = Domain::parse("mx.example.test").unwrap();
        let mut front_settings = FrontSettings::new(hostname.clone());
        front_settings.clients = SmtpClientConfig::parse_all(&self.clients).unwrap();
        let reports = DmarcResultCollector::new(Arc::clone(&shared));
        let services = SpamFilterDependencies {
            directory: Arc::new(self.twin.clone()),
            dns: Arc::clone(&self.quiet) as _,
            classifier: JunkClassifier::new(Arc::clone(&shared)),
            shared,
            hooks: Hooks::new(hooks, 1 << 20).unwrap(),
            reports: Some(reports.clone()),
            mailstore: Arc::new(self.twin.clone()),
            blocking_pool: BlockingPool::new(2, 100),
        };
        let filter = Arc::new(SpamFilter::new(settings, &hostname, services).unwrap());
        let twin = Arc::new(self.twin.clone());
        let sieve = SieveDelivery::new(SieveDependencies {
            store: SieveStore::new(twin.clone(), twin.clone(), SieveConfig::default()),
            mailstore: twin.clone(),
            directory: twin.clone(),
            outbound: Arc::new(SieveOutbound::new(
                twin.clone(),
                twin,
                Arc::clone(&self.keys) as _,
                hostname.clone(),
            )),
            hostname: hostname.clone(),
            lifetime: Duration::from_secs(86_400),
        });
        let services = FrontServices {
            mailstore: Arc::new(self.twin.clone()),
            directory: Arc::new(self.twin.clone()),
            logins: LoginServices {
                cache: Arc::new(PasswordCache::new(10, Duration::from_secs(60)).unwrap()),
                fake_salts: FakeSaltKey::new([7; 32]),
                throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings::default())),
                hashing: BlockingPool::new(1, 10),
                tokens: None,
                config: Arc::default(),
                app_password_uses: Arc::default(),
                history: Arc::default(),
                foreign_passwords: Arc::default(),
            },
            blocking_pool: BlockingPool::new(2, 100),
            sessions: SessionRegistry::new(),
            sieve: Some(Arc::new(sieve)),
            tracer: self.tracer.clone(),
            outgoing: Some(OutgoingMailDependencies {
                queue: Arc::new(self.twin.clone()),
                runner: None,
                backends: Some(BackendTransport::new(
                    Arc::new(self.twin.clone()),
                    hostname.clone(),
                    None,
                )),
                tables: Arc::new(self.twin.clone()),
                lifetime: Duration::from_secs(86_400),
                signers: Some(Arc::clone(&self.keys) as _),
            }),
            filter: Some(Arc::clone(&filter) as _),
        };
        let (trigger, shutdown) = ShutdownTrigger::new();
        Front {
            front: SmtpServer::new(front_settings, services),
            service: SmtpServiceKind::Mx,
            filter,
            reports,
            tables,
            twin: self.twin.clone(),
            _trigger: trigger,
            shutdown,
        }
    }
}

impl Front {
    /// Client from an address, after the greeting.
    pub(crate) async fn connect(&self, from: &str) -> Client {
        let (client, greeting) = self.knock(from).await;
        assert!(greeting.starts_with("220"), "{greeting}");
        client
    }

    /// Client from an address, with the first reply.
    pub(crate) async fn knock(&self, from: &str) -> (Client, String) {
        let (ours, theirs) = tokio::io::duplex(64 * 1024);
        let address: SocketAddr = from.parse().unwrap();
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            login_timeout: None,
            ..ConnectionLimits::default()
        });
        let connection = ClientConnection {
            stream: Stream::from(theirs),
            peer: PeerAddress::Tcp { address, local: address },
            id: SessionId::next(),
            permit: limiter.admit(Some(address.ip())).unwrap(),
            shutdown: self.shutdown.clone(),
        };
        let endpoint = SmtpEndpoint {
            name: "smtp",
            service: self.service,
            tls: None,
            implicit_tls: false,
            plaintext_auth: false,
            proxies: Vec::new(),
            limiter,
            drain_timeout: Duration::from_secs(1),
        };
        tokio::spawn(self.front.run_session(Arc::new(endpoint), connection));
        let mut client = Client(ours, Vec::new());
        let greeting = client.reply().await;
        (client, greeting)
    }

    /// Sends a message in a new session, and returns the reply.
    pub(crate) async fn send(&self, client: &str, from: &str, message: &str) -> String {
        self.send_to(client, from, TO, message).await
    }

    /// Like [`Self::send`], to another recipient.
    pub(crate) async fn send_to(
        &self,
        client: &str,
        from: &str,
        to: &str,
        message: &str,
    ) -> String {
        let mut client = self.connect(client).await;
        let hello = if from.ends_with("good.test") { "mx.good.test" } else { "somebody" };
        let message = message.replace('\n', "\r\n");
        let mut reply = String::new();
        for line in [
            match self.service {
                SmtpServiceKind::Lmtp => format!("LHLO {hello}"),
                _ => format!("EHLO {hello}"),
            },
            format!("MAIL FROM:<{from}>"),
            format!("RCPT TO:<{to}>"),
            "DATA".to_owned(),
            format!("{message}\r\n."),
            // Makes a repeated message a new one.
            "NOOP".to_owned(),
        ] {
            let said = client.say(&line).await;
            if line != "NOOP" {
                reply = said;
            }
        }
        reply
    }

    /// Messages of the user's mailbox, oldest first: the fields that we added.
    pub(crate) async fn mail(&self, mailbox: &str) -> Vec<String> {
        let texts = self.texts(mailbox).await.into_iter();
        texts.map(|(fields, _)| fields).collect()
    }

    /// Like [`Self::mail`], with the messages behind them.
    pub(crate) async fn texts(&self, mailbox: &str) -> Vec<(String, String)> {
        let directory: &dyn mailrook_store_api::AccountDirectory = &self.twin;
        let address = Address::parse(TO).unwrap();
        let account = directory.account_by_address(&address).await.unwrap().unwrap().id;
        let store: &dyn Mailstore = &self.twin;
        let name = MailboxRef::Name(MailboxName::parse(mailbox).unwrap());
        let status = store.status(account, name).await.unwrap().unwrap();
        let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
        let details = store.details(account, status.id, all, 100).await.unwrap();
        let mut mails = Vec::new();
        for detail in details.unwrap() {
            let body = store.read_body(account, detail.hash, 0, detail.body_size).await;
            let text = |octets: &[u8]| String::from_utf8(octets.to_vec()).unwrap();
            mails.push((text(&detail.prefix), text(&body.unwrap())));
        }
        mails
    }

    pub(crate) fn metric(&self, name: &str) -> u64 {
        let metrics = self.filter.metrics().snapshot();
        metrics.iter().find(|(known, _)| *known == name).unwrap().1
    }

    /// Value of one of the server's own counters.
    pub(crate) fn smtp_metric(&self, name: &str) -> u64 {
        let metrics = self.front.metrics().snapshot();
        metrics.iter().find(|(known, _)| *known == name).unwrap().1
    }
}

/// Client side of a connection.
pub(crate) struct Client(DuplexStream, Vec<u8>);

impl Client {
    /// Sends a line and returns the reply.
    pub(crate) async fn say(&mut self, line: &str) -> String {
        let line = format!("{line}\r\n");
        self.0.write_all(line.as_bytes()).await.unwrap();
        self.reply().await
    }

    async fn reply(&mut self) -> String {
        loop {
            let text = String::from_utf8(self.1.clone()).unwrap();
            let last = text.lines().last().unwrap_or_default();
            if text.ends_with("\r\n") && last.as_bytes().get(3) != Some(&b'-') {
                self.1.clear();
                return text;
            }
            let read = tokio::time::timeout(Duration::from_secs(60), self.0.read_buf(&mut self.1));
            assert_ne!(read.await.unwrap().unwrap(), 0, "closed after {text:?}");
        }
    }
}
