//! Server over the in-memory store, and clients for it.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use mailrook_auth::LoginServices;
use mailrook_config::LoginConfig;
use mailrook_hooks::smtp_filter::{self as mail_filter, FilterSession, SmtpFilter};
use mailrook_net::{
    BlockingPool, CertificatePem, Certificates, ClientConnection, ConnectionLimiter,
    ConnectionLimits, LoginThrottle, LoginThrottleSettings, PeerAddress, SessionId,
    SessionRegistry, ShutdownSignal, ShutdownTrigger, Stream, TlsAcceptor, TlsHandshakeLimits,
};
use mailrook_oauth::TokenVerifier;
use mailrook_sasl::{
    ChannelBindings, FakeSaltKey, Password, PasswordCache, PasswordSalt, PasswordVerifier,
};
use mailrook_sender::BackendTransport;
use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{
    AccountDirectory, Mailstore,
    meta::{Credential, MetaCommand, MetaReply, NewAccount},
    shard::MailboxRef,
};
use mailrook_store_memory::MemoryCluster;
use mailrook_trace::{Recorder, TraceQuery};
use mailrook_types::{Address, Domain, MailboxName, Timestamp, Uid, UidSet};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use crate::{
    OutgoingMailDependencies, SmtpEndpoint, SmtpServer, SmtpServerDependencies, SmtpServerSettings,
};

/// Address in another network, so that the client is not exempt from limits.
pub(crate) const CLIENT: &str = "192.0.2.7:1234";

/// Text with a `Message-ID`, for a script. Only such a message is recognised when it comes again.
pub(crate) fn identified(text: &str) -> String {
    format!("Message-ID: <1@client.test>\nC:\n{text}")
}

pub(crate) struct Rig {
    pub(crate) twin: MemoryCluster,
    /// The same store as seen by outgoing mail: each can be made unreachable separately.
    pub(crate) abroad: MemoryCluster,
    pub(crate) front: SmtpServer,
    pub(crate) sessions: Arc<SessionRegistry>,
    pub(crate) tls: TlsAcceptor,
    pub(crate) certificate: Vec<u8>,
    pub(crate) trigger: ShutdownTrigger,
    pub(crate) shutdown: ShutdownSignal,
    limiter: Arc<ConnectionLimiter>,
    recorder: Option<Recorder>,
}

type Adjust = Box<dyn FnOnce(&mut OutgoingMailDependencies)>;

/// Optional parts of a test server.
#[derive(Default)]
struct Parts {
    tokens: Option<Arc<TokenVerifier>>,
    filter: Option<Arc<dyn SmtpFilter>>,
    outgoing: Option<Adjust>,
    is_traced: bool,
    login: LoginConfig,
}

/// Filter that trusts all clients.
struct Trusting;

impl SmtpFilter for Trusting {
    fn open_session(
        &self,
        _client: &mail_filter::SmtpConnectionInfo,
    ) -> Option<Box<dyn FilterSession>> {
        None
    }
}

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

impl Rig {
    /// Creates a server for `example.test` with `user1` and `user2` (password `secret`), `small` (1,000 bytes of
    /// quota), the alias `both` for the users, `staff` for `user1` and `small`, `away` which forwards to another
    /// system, and no catch-all; and for `other.test` with a catch-all to `user2`.
    pub(crate) async fn new() -> Rig {
        Rig::with(|_| {}).await
    }

    /// Like [`Self::new`], with other settings.
    pub(crate) async fn with(adjust: impl FnOnce(&mut SmtpServerSettings)) -> Rig {
        Rig::build(adjust, Parts::default()).await
    }

    /// Server with outgoing mail.
    pub(crate) async fn open() -> Rig {
        Rig::open_with(|_| {}, |_| {}).await
    }

    /// Like [`Self::open`], with other settings.
    pub(crate) async fn open_with(
        adjust: impl FnOnce(&mut SmtpServerSettings),
        adjust_outgoing: impl FnOnce(&mut OutgoingMailDependencies) + 'static,
    ) -> Rig {
        let parts = Parts { outgoing: Some(Box::new(adjust_outgoing)), ..Parts::default() };
        Rig::build(adjust, parts).await
    }

    /// Server with outgoing mail that treats all clients as the site's own.
    pub(crate) async fn trusting() -> Rig {
        Rig::trusting_with(|_| {}).await
    }

    /// Like [`Self::trusting`], with other parts for outgoing mail.
    pub(crate) async fn trusting_with(
        adjust_outgoing: impl FnOnce(&mut OutgoingMailDependencies) + 'static,
    ) -> Rig {
        let parts = Parts {
            filter: Some(Arc::new(Trusting)),
            outgoing: Some(Box::new(adjust_outgoing)),
            ..Parts::default()
        };
        Rig::build(|_| {}, parts).await
    }

    /// Server with outgoing mail and a trace.
    pub(crate) async fn traced() -> Rig {
        let parts = Parts { outgoing: Some(Box::new(|_| {})), is_traced: true, ..Parts::default() };
        Rig::build(|_| {}, parts).await
    }

    /// Server with a filter, outgoing mail and a trace.
    pub(crate) async fn traced_with_filter(filter: Arc<dyn SmtpFilter>) -> Rig {
        let parts = Parts {
            filter: Some(filter),
            outgoing: Some(Box::new(|_| {})),
            is_traced: true,
            ..Parts::default()
        };
        Rig::build(|_| {}, parts).await
    }

    /// Ends the tracing, and returns the steps of the messages that a term finds.
    pub(crate) async fn steps(&mut self, term: &str) -> Vec<String> {
        if let Some(recorder) = self.recorder.take() {
            recorder.stop().await;
        }
        let query = TraceQuery { terms: vec![term.to_owned()], limit: 10, ..TraceQuery::default() };
        let found = mailrook_trace::search(&self.twin, &query).await.unwrap();
        let events = found.messages.iter().flat_map(|message| &message.events);
        let steps = events.flat_map(|(_, event)| &event.steps);
        let lines = steps.map(|step| {
            let address = step.address.as_deref().unwrap_or("-");
            format!("{} {address}: {}", step.topic, step.text)
        });
        lines.collect()
    }

    /// Server that accepts the tokens of an issuer.
    pub(crate) async fn with_tokens(tokens: TokenVerifier) -> Rig {
        let parts = Parts { tokens: Some(Arc::new(tokens)), ..Parts::default() };
        Rig::build(|_| {}, parts).await
    }

    /// Server with outgoing mail and this table `[login]`.
    pub(crate) async fn with_login(
        login: LoginConfig,
        adjust: impl FnOnce(&mut SmtpServerSettings),
    ) -> Rig {
        let parts =
            Parts { login, outgoing: Some(Box::new(|_| {})), is_traced: true, ..Parts::default() };
        Rig::build(adjust, parts).await
    }

    /// Server with a filter.
    pub(crate) async fn with_filter(
        filter: Arc<dyn SmtpFilter>,
        adjust: impl FnOnce(&mut SmtpServerSettings),
    ) -> Rig {
        let parts = Parts { filter: Some(filter), ..Parts::default() };
        Rig::build(adjust, parts).await
    }

    /// Server with a filter and outgoing mail.
    pub(crate) async fn open_with_filter(filter: Arc<dyn SmtpFilter>) -> Rig {
        let parts =
            Parts { filter: Some(filter), outgoing: Some(Box::new(|_| {})), ..Parts::default() };
        Rig::build(|_| {}, parts).await
    }

    async fn build(adjust: impl FnOnce(&mut SmtpServerSettings), parts: Parts) -> Rig {
        let twin = MemoryCluster::new();
        let abroad = twin.connect_process();
        let outgoing = parts.outgoing.map(|adjust| {
            let mut outgoing = OutgoingMailDependencies {
                queue: Arc::new(abroad.clone()),
                runner: None,
                backends: Some(BackendTransport::new(
                    Arc::new(twin.clone()),
                    Domain::parse("mx.example.test").unwrap(),
                    None,
                )),
                tables: Arc::new(abroad.clone()),
                lifetime: Duration::from_secs(5 * 86_400),
                signers: None,
            };
            adjust(&mut outgoing);
            outgoing
        });
        fill(&twin).await;
        let mut settings = SmtpServerSettings::new(Domain::parse("mx.example.test").unwrap());
        adjust(&mut settings);
        let throttle =
            LoginThrottleSettings { delay_max: Duration::ZERO, ..LoginThrottleSettings::default() };
        let sessions = SessionRegistry::new();
        let start_recorder =
            || Recorder::start("mx", Arc::new(twin.clone()), Arc::new(twin.clone()));
        let recorder = parts.is_traced.then(start_recorder);
        let services = SmtpServerDependencies {
            mailstore: Arc::new(twin.clone()),
            directory: Arc::new(twin.clone()),
            logins: LoginServices {
                cache: Arc::new(PasswordCache::new(100, Duration::from_secs(60)).unwrap()),
                fake_salts: FakeSaltKey::new([7; 32]),
                throttle: Arc::new(LoginThrottle::new(throttle)),
                hashing: BlockingPool::new(2, 100),
                tokens: parts.tokens,
                config: Arc::new(parts.login),
                app_password_uses: Arc::default(),
                history: Arc::default(),
                foreign_passwords: Arc::default(),
            },
            blocking_pool: BlockingPool::new(2, 1000),
            sessions: Arc::clone(&sessions),
            filter: parts.filter,
            sieve: Some(super::sieve::sieve_delivery(&twin)),
            tracer: recorder.as_ref().map(Recorder::tracer).unwrap_or_default(),
            outgoing,
        };
        let made = rcgen::generate_simple_self_signed(vec!["mx.example.test".to_owned()]).unwrap();
        let pem = CertificatePem {
            chain: made.cert.pem().into_bytes(),
            key: made.signing_key.serialize_pem().into_bytes(),
        };
        let certificate = pem.chain.clone();
        let tls = TlsAcceptor::new(
            Certificates::from_pem(&[pem]).unwrap(),
            TlsHandshakeLimits::default(),
        )
        .unwrap();
        let (trigger, shutdown) = ShutdownTrigger::new();
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            login_timeout: None,
            ..ConnectionLimits::default()
        });
        Rig {
            twin,
            abroad,
            front: SmtpServer::new(settings, services),
            sessions,
            tls,
            certificate,
            trigger,
            shutdown,
            limiter,
            recorder,
        }
    }

    pub(crate) fn endpoint(&self, service: SmtpServiceKind) -> SmtpEndpoint {
        SmtpEndpoint {
            name: "test",
            service,
            tls: (service != SmtpServiceKind::Lmtp).then(|| self.tls.clone()),
            implicit_tls: false,
            plaintext_auth: false,
            proxies: Vec::new(),
            limiter: Arc::clone(&self.limiter),
            drain_timeout: Duration::from_secs(1),
        }
    }

    pub(crate) fn connect(&self, service: SmtpServiceKind) -> Client {
        self.connect_to(self.endpoint(service), CLIENT)
    }

    /// Opens a connection from an address.
    pub(crate) fn connect_to(&self, endpoint: SmtpEndpoint, from: &str) -> Client {
        let (ours, theirs) = tokio::io::duplex(64 * 1024);
        self.meet(Stream::from(theirs), ours, endpoint, from)
    }

    fn meet(
        &self,
        theirs: Stream,
        ours: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        endpoint: SmtpEndpoint,
        from: &str,
    ) -> Client {
        let from: SocketAddr = from.parse().unwrap();
        let connection = ClientConnection {
            stream: theirs,
            peer: PeerAddress::Tcp { address: from, local: from },
            id: SessionId::next(),
            permit: self.limiter.admit(Some(from.ip())).unwrap(),
            shutdown: self.shutdown.clone(),
        };
        let session = tokio::spawn(self.front.run_session(Arc::new(endpoint), connection));
        Client { session: Some(session), ..Client::over(ours) }
    }

    /// Opens a connection over a real socket, whose system acknowledges received bytes.
    pub(crate) async fn connect_by_tcp(&self, service: SmtpServiceKind) -> Client {
        self.connect_by_socket(service, |_| {}).await
    }

    /// Like [`Self::connect_by_tcp`], with options for the client's socket.
    pub(crate) async fn connect_by_socket(
        &self,
        service: SmtpServiceKind,
        adjust: impl FnOnce(&TcpStream),
    ) -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ours = TcpStream::connect(listener.local_addr().unwrap()).await;
        let ours = ours.unwrap();
        adjust(&ours);
        let (theirs, _) = listener.accept().await.unwrap();
        self.meet(Stream::from(theirs), ours, self.endpoint(service), CLIENT)
    }

    /// Messages of a mailbox, oldest first: added fields and body of each.
    pub(crate) async fn mail(&self, user: &str, mailbox: &str) -> Vec<(String, String)> {
        let account = self.twin.account_by_address(&address(user)).await.unwrap().unwrap().id;
        let store: &dyn Mailstore = &self.twin;
        let name = MailboxName::parse(mailbox).unwrap();
        let Some(status) = store.status(account, MailboxRef::Name(name)).await.unwrap() else {
            return Vec::new();
        };
        let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
        let mut messages = Vec::new();
        for detail in store.details(account, status.id, all, 1000).await.unwrap().unwrap() {
            let body = store.read_body(account, detail.hash, 0, detail.body_size).await.unwrap();
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            messages.push((text(&detail.prefix), text(&body)));
        }
        messages
    }

    /// Number of messages in an INBOX.
    pub(crate) async fn count(&self, user: &str) -> usize {
        self.mail(user, "INBOX").await.len()
    }

    pub(crate) fn metric(&self, name: &str) -> u64 {
        self.front.metrics().snapshot().into_iter().find(|(known, _)| *known == name).unwrap().1
    }
}

/// Password hash for all tests: hashing takes longer than most of them.
static VERIFIER: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let password = Password::prepare(b"secret").unwrap();
    PasswordVerifier::new(&password, PasswordSalt::from_bytes([3; 16])).to_bytes()
});

async fn fill(twin: &MemoryCluster) {
    let credential = Credential {
        name: "main".to_owned(),
        scopes: Vec::new(),
        verifier: VERIFIER.clone(),
        version: 0,
        created: Timestamp::default(),
    };
    let account = |name: &str, quota| {
        MetaCommand::AddAccount(NewAccount {
            address: address(name),
            credential: Some(credential.clone()),
            quota_storage_bytes: quota,
            quota_messages: None,
        })
    };
    let alias = |name: &str, targets: &[&str]| MetaCommand::AddAlias {
        address: address(name),
        targets: targets.iter().map(|target| address(target)).collect(),
    };
    let domain = |name: &str| Domain::parse(name).unwrap();
    for command in [
        MetaCommand::AddDomain(domain("example.test")),
        MetaCommand::AddDomain(domain("other.test")),
        account("user1@example.test", None),
        account("user2@example.test", None),
        account("small@example.test", Some(1000)),
        alias("both@example.test", &["user1@example.test", "user2@example.test"]),
        alias("away@example.test", &["user1@example.test", "x@elsewhere.test"]),
        alias("staff@example.test", &["user1@example.test", "small@example.test"]),
        alias("sales@example.test", &["user1@example.test"]),
        MetaCommand::SetCatchAll {
            domain: domain("other.test"),
            target: Some(address("user2@example.test")),
        },
    ] {
        let reply = twin.command(command.clone()).await.unwrap();
        assert!(!matches!(reply, MetaReply::Refused(_)), "{command:?}: {reply:?}");
    }
}

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Client side of a connection.
pub(crate) struct Client {
    stream: Box<dyn Duplex>,
    read: Vec<u8>,
    session: Option<JoinHandle<()>>,
    /// Channel bindings for SCRAM-PLUS.
    pub(crate) bindings: ChannelBindings,
}

impl Client {
    /// Creates a client on this end of a connection.
    pub(crate) fn over(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Client {
        Client {
            stream: Box::new(stream),
            read: Vec::new(),
            session: None,
            bindings: ChannelBindings::default(),
        }
    }

    /// Sends bytes unchanged.
    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
        self.stream.flush().await.unwrap();
    }

    /// Sends bytes to a server that may have closed the connection.
    pub(crate) async fn try_send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes).await;
    }

    /// Next line without its line end; `None` at the end of the connection.
    pub(crate) async fn line(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.read.windows(2).position(|pair| pair == b"\r\n") {
                let line: Vec<u8> = self.read.drain(..end + 2).take(end).collect();
                return Some(String::from_utf8(line).unwrap());
            }
            let read =
                tokio::time::timeout(Duration::from_secs(20), self.stream.read_buf(&mut self.read))
                    .await;
            if matches!(read.expect("a reply in time"), Ok(0) | Err(_)) {
                return None;
            }
        }
    }

    /// Next reply with all its lines.
    pub(crate) async fn reply(&mut self) -> String {
        let mut reply = String::new();
        loop {
            let line = self.line().await.expect("the server closed the connection");
            reply.push_str(&line);
            if line.as_bytes().get(3) != Some(&b'-') {
                return reply;
            }
            reply.push('\n');
        }
    }

    /// Runs a conversation. `C:` lines are sent with CRLF; `S:` is the beginning of a reply; lines without either
    /// belong to the message. `S: closed` is the end of the connection.
    pub(crate) async fn talk(&mut self, script: &str) {
        let mut said = String::new();
        for line in script.lines().map(str::trim_start).filter(|line| !line.is_empty()) {
            if let Some(expected) = line.strip_prefix("S: ") {
                self.send(std::mem::take(&mut said).as_bytes()).await;
                if expected == "closed" {
                    assert_eq!(self.line().await, None);
                    continue;
                }
                let reply = self.reply().await;
                assert!(
                    reply.starts_with(expected),
                    "expected {expected:?}, got {reply:?} in {script}"
                );
            } else {
                let line = line
                    .strip_prefix("C:")
                    .map_or(line, |line| line.strip_prefix(' ').unwrap_or(line));
                said.push_str(line);
                said.push_str("\r\n");
            }
        }
        self.send(said.as_bytes()).await;
    }

    /// Reads the greeting and sends EHLO (LHLO).
    pub(crate) async fn hello(&mut self) -> String {
        let greeting = self.reply().await;
        let verb = if greeting.contains("LMTP") { "LHLO" } else { "EHLO" };
        self.send(format!("{verb} client.test\r\n").as_bytes()).await;
        self.reply().await
    }

    /// Starts TLS with STARTTLS.
    pub(crate) async fn start_tls(mut self, certificate: &[u8]) -> Client {
        self.talk("C: STARTTLS\nS: 220 2.0.0").await;
        assert!(self.read.is_empty());
        self.handshake(certificate).await
    }

    /// Performs a TLS handshake.
    pub(crate) async fn handshake(self, certificate: &[u8]) -> Client {
        use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(certificate).unwrap()).unwrap();
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let name = ServerName::try_from("mx.example.test").unwrap();
        let stream = connector.connect(name, self.stream).await.unwrap();
        let exported = stream.get_ref().1.export_keying_material(
            [0; 32],
            b"EXPORTER-Channel-Binding",
            Some(b""),
        );
        let bindings =
            ChannelBindings { tls_exporter: Some(exported.unwrap()), ..ChannelBindings::default() };
        Client { session: self.session, bindings, ..Client::over(stream) }
    }

    /// Closes the connection without QUIT, and waits until the session has ended.
    pub(crate) async fn vanish(self) {
        drop(self.stream);
        self.session.unwrap().await.unwrap();
    }

    /// Closes the connection without QUIT.
    pub(crate) fn hang_up(self) {
        drop(self.stream);
    }

    /// Sends a message from `a@client.test` and expects `reply`.
    pub(crate) async fn message(&mut self, to: &str, text: &str, reply: &str) {
        let script = format!(
            "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{to}>\nS: 250\nC: DATA\nS: 354\n{text}\nC: .\nS: {reply}"
        );
        self.talk(&script).await;
    }
}
