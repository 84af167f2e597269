//! Sessions on the in-memory store, as conversations. `C:` sends a line, and `S:` expects the next
//! one; a final `...` stands for anything. `END` expects the server to close the connection.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_auth::LoginServices;
use mailrook_imap_server::{MailAccessSettings, MailClientConnection};
use mailrook_net::{
    BlockingPool, CertificatePem, Certificates, ClientConnection, ConnectionLimiter,
    ConnectionLimits, LoginThrottle, LoginThrottleSettings, PeerAddress, SessionEndMessage,
    SessionId, SessionRegistry, ShutdownSignal, ShutdownTrigger, Stream, TlsAcceptor,
    TlsHandshakeLimits, new_tls_connector,
};
use mailrook_sasl::{
    ChannelBindings, FakeSaltKey, Mechanism, Password, PasswordCache, PasswordSalt,
    PasswordVerifier, SaslClient,
};
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_store_api::{
    AccountDirectory,
    meta::{Credential, CredentialScope, MetaCommand, MetaReply, NewAccount},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Domain, Timestamp};
use rustls::{RootCertStore, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    time::Instant,
};

use crate::{ManageSieveContext, serve_managesieve};

struct Server {
    cluster: MemoryCluster,
    context: Arc<ManageSieveContext>,
    registry: Arc<SessionRegistry>,
    trigger: ShutdownTrigger,
    shutdown: ShutdownSignal,
}

impl Server {
    /// Creates the accounts `ann`, `bob`, `imap` and `smtp`, whose password is `secret`. The last
    /// two have it for that scope only. Each may keep two scripts of 1 KiB, and none may
    /// forward to remote addresses.
    async fn new() -> Server {
        let cluster = MemoryCluster::new();
        let domain = Domain::parse("example.test").unwrap();
        cluster.command(MetaCommand::AddDomain(domain)).await.unwrap();
        let password = Password::prepare(b"secret").unwrap();
        let verifier = PasswordVerifier::new(&password, PasswordSalt::from_bytes([3; 16]));
        for (name, scopes) in [
            ("ann", vec![]),
            ("bob", vec![]),
            ("imap", vec![CredentialScope::Imap]),
            ("smtp", vec![CredentialScope::Smtp]),
        ] {
            let account = NewAccount {
                address: Address::parse(&format!("{name}@example.test")).unwrap(),
                credential: Some(Credential {
                    name: "main".to_owned(),
                    scopes,
                    verifier: verifier.to_bytes(),
                    version: 0,
                    created: Timestamp(0),
                }),
                quota_storage_bytes: None,
                quota_messages: None,
            };
            let added = cluster.command(MetaCommand::AddAccount(account)).await;
            assert!(matches!(added, Ok(MetaReply::Account(_))));
        }
        let throttle =
            LoginThrottleSettings { delay_max: Duration::ZERO, ..LoginThrottleSettings::default() };
        let mut config = SieveConfig { remote_forwarding: false, ..SieveConfig::default() };
        (config.scripts_max, config.script_size_max.0) = (2, 1024);
        let context = ManageSieveContext {
            proxy: None,
            scripts: SieveStore::new(Arc::new(cluster.clone()), Arc::new(cluster.clone()), config),
            directory: Arc::new(cluster.clone()),
            logins: LoginServices {
                cache: Arc::new(PasswordCache::new(100, Duration::from_secs(60)).unwrap()),
                fake_salts: FakeSaltKey::new([7; 32]),
                throttle: Arc::new(LoginThrottle::new(throttle)),
                hashing: BlockingPool::new(1, 10),
                tokens: None,
                config: Arc::default(),
                app_password_uses: Arc::default(),
                history: Arc::default(),
                foreign_passwords: Arc::default(),
            },
            settings: MailAccessSettings {
                failed_login_delay: Duration::ZERO,
                ..MailAccessSettings::default()
            },
        };
        let (trigger, shutdown) = ShutdownTrigger::new();
        Server {
            cluster,
            context: Arc::new(context),
            registry: SessionRegistry::new(),
            trigger,
            shutdown,
        }
    }

    /// Connects a client, which needs TLS to log in if STARTTLS is offered.
    fn connect(&self, starttls: Option<TlsAcceptor>) -> Client<DuplexStream> {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let address = SocketAddr::from(([192, 0, 2, 7], 1234));
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let connection = ClientConnection {
            stream: Stream::from(theirs),
            peer: PeerAddress::Tcp { address, local: address },
            id: SessionId::next(),
            permit: limiter.admit(Some(address.ip())).unwrap(),
            shutdown: self.shutdown.clone(),
        };
        let client = MailClientConnection {
            registration: self.registry.register("managesieve", &connection),
            connection,
            plaintext_login: starttls.is_none(),
            starttls,
        };
        tokio::spawn(serve_managesieve(client, Arc::clone(&self.context)));
        Client(ours)
    }

    async fn greeted(&self) -> Client<DuplexStream> {
        let mut client = self.connect(None);
        client.capabilities().await;
        client
    }

    async fn logged_in(&self) -> Client<DuplexStream> {
        let mut client = self.greeted().await;
        client.login("", "ann", "secret", "OK ...").await;
        client
    }
}

struct Client<S>(S);

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
        self.0.flush().await.unwrap();
    }

    /// Reads a line without its end; `None` at the end of the stream.
    async fn line(&mut self) -> Option<String> {
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            line.push(self.0.read_u8().await.ok()?);
        }
        line.truncate(line.len() - 2);
        Some(String::from_utf8(line).unwrap())
    }

    async fn capabilities(&mut self) -> String {
        let mut lines = String::new();
        loop {
            match self.line().await.unwrap() {
                line if line.starts_with("OK ") => return lines,
                line => lines += &format!("{line}\n"),
            }
        }
    }

    async fn login(&mut self, identity: &str, user: &str, password: &str, expected: &str) {
        let plain = STANDARD.encode(format!("{identity}\0{user}@example.test\0{password}"));
        let conversation = format!("C: AUTHENTICATE \"PLAIN\" \"{plain}\"\nS: {expected}");
        self.play(&conversation).await;
    }

    async fn play(&mut self, conversation: &str) {
        for step in conversation.lines().map(str::trim) {
            if let Some(line) = step.strip_prefix("C:") {
                self.send(&format!("{}\r\n", line.trim_start())).await;
            } else if let Some(expected) = step.strip_prefix("S:").map(str::trim_start) {
                let line = self.line().await.expect(step);
                match expected.strip_suffix("...") {
                    Some(start) => assert!(line.starts_with(start), "{line:?} for {step}"),
                    None => assert_eq!(line, expected),
                }
            } else {
                assert_eq!((step, self.line().await), ("END", None));
            }
        }
    }
}

#[tokio::test]
async fn scripts_are_stored_listed_activated_renamed_and_deleted() {
    let server = Server::new().await;
    let conversation = r#"C: LISTSCRIPTS
        S: OK ...
        C: SETACTIVE ""
        S: OK ...
        C: PUTSCRIPT {5+}
        C: ä "b {13}
        C: # ö
        C: keep;
        C:
        S: OK ...
        C: putscript "a" "stop;"
        S: OK ...
        C: SETACTIVE "ä \"b"
        S: OK ...
        C: LISTSCRIPTS
        S: "a"
        S: "ä \"b" ACTIVE
        S: OK ...
        C: RENAMESCRIPT "ä \"b" "a"
        S: NO (ALREADYEXISTS) ...
        C: RENAMESCRIPT "ä \"b" "c"
        S: OK ...
        C: GETSCRIPT "c"
        S: {13}
        S: # ö
        S: keep;
        S:
        S: OK ...
        C: DELETESCRIPT "c"
        S: NO (ACTIVE) ...
        C: SETACTIVE ""
        S: OK ...
        C: DELETESCRIPT "c"
        S: OK ...
        C: GETSCRIPT "c"
        S: NO (NONEXISTENT) ...
        C: SETACTIVE "c"
        S: NO (NONEXISTENT) ...
        C: DELETESCRIPT "c"
        S: NO (NONEXISTENT) ...
        C: RENAMESCRIPT "c" "d"
        S: NO (NONEXISTENT) ...
        C: LOGOUT
        S: OK ...
        END"#;
    server.logged_in().await.play(conversation).await;
}

#[tokio::test]
async fn an_invalid_script_is_refused_with_its_line_and_replaces_nothing() {
    let server = Server::new().await;
    let conversation = r#"C: PUTSCRIPT "a" "keep;"
        S: OK ...
        C: PUTSCRIPT "a" {12+}
        C: keep;
        C: oops;
        S: NO "line 2: ...
        C: CHECKSCRIPT "oops;"
        S: NO "line 1: ...
        C: CHECKSCRIPT "stop;"
        S: OK ...
        C: CHECKSCRIPT "if exists \"no name\" { stop; }"
        S: OK (WARNINGS) "line 1: ...
        C: PUTSCRIPT "" "keep;"
        S: NO "invalid script name: it is empty"
        C: GETSCRIPT "a"
        S: {5}
        S: keep;
        S: OK ..."#;
    server.logged_in().await.play(conversation).await;
}

#[tokio::test]
async fn a_forbidden_redirect_only_warns_after_the_script_was_deleted() {
    let server = Server::new().await;
    let conversation = r#"C: DELETESCRIPT "sogo"
        S: NO (NONEXISTENT) ...
        C: PUTSCRIPT "sogo" "redirect \"x@remote.test\";"
        S: OK (WARNINGS) "line 1: this site does not allow forwarding to remote ...
        C: DELETESCRIPT "sogo"
        S: OK ...
        C: PUTSCRIPT "other" "redirect \"x@remote.test\";"
        S: NO "line 1: this site does not allow ...
        C: PUTSCRIPT "sogo" "redirect \"x@remote.test\";"
        S: OK (WARNINGS) ...
        C: PUTSCRIPT "sogo" "redirect \"y@remote.test\";"
        S: NO "line 1: this site does not allow ...
        C: LISTSCRIPTS
        S: "sogo"
        S: OK ..."#;
    server.logged_in().await.play(conversation).await;
}

#[tokio::test]
async fn an_invalid_redirect_is_replaced_after_the_script_was_deleted() {
    let server = Server::new().await;
    let conversation = r#"C: DELETESCRIPT "sogo"
        S: NO (NONEXISTENT) ...
        C: PUTSCRIPT "sogo" "redirect \"nobody\"; discard;"
        S: NO "line 1: invalid address ...
        C: DELETESCRIPT "sogo"
        S: NO (NONEXISTENT) ...
        C: PUTSCRIPT "sogo" "redirect \"nobody\";"
        S: OK (WARNINGS) "line 1: invalid address ...
        C: GETSCRIPT "sogo"
        S: {64}
        S: redirect "mistyped-address@-.invalid"; # was: redirect "nobody";
        S: OK ..."#;
    server.logged_in().await.play(conversation).await;
}

#[tokio::test]
async fn limits_have_their_response_codes() {
    let server = Server::new().await;
    let mut client = server.logged_in().await;
    // The first is read and refused by the store; the second is skipped unread.
    for script in ["keep;\r\n".repeat(200), "LOGOUT\r\n".repeat(20_000)] {
        let command = format!("PUTSCRIPT \"a\" {{{}+}}\r\n{script}\r\n", script.len());
        client.send(&command).await;
        client.play("S: NO (QUOTA/MAXSIZE) ...").await;
    }
    let conversation = r#"C: HAVESPACE "a" 1024
        S: OK ...
        C: HAVESPACE "a" 99999999999999999999999
        S: NO (QUOTA/MAXSIZE) ...
        C: PUTSCRIPT "a" "keep;"
        S: OK ...
        C: PUTSCRIPT "b" "keep;"
        S: OK ...
        C: HAVESPACE "c" 5
        S: NO (QUOTA/MAXSCRIPTS) ...
        C: PUTSCRIPT "c" "keep;"
        S: NO (QUOTA/MAXSCRIPTS) ...
        C: PUTSCRIPT "a" {4294967295+}
        S: BYE ...
        END"#;
    client.play(conversation).await;
}

#[tokio::test]
async fn an_unavailable_store_is_not_a_missing_script() {
    let server = Server::new().await;
    let (mut client, mut other) = (server.logged_in().await, server.greeted().await);
    server.cluster.set_reachable(false);
    for command in ["LISTSCRIPTS", "GETSCRIPT \"a\"", "DELETESCRIPT \"a\""] {
        client.play(&format!("C: {command}\nS: NO (TRYLATER) ...")).await;
    }
    other.login("", "bob", "secret", "NO (TRYLATER) ...").await;
}

#[tokio::test]
async fn a_client_can_do_little_before_login() {
    let server = Server::new().await;
    let conversation = r#"C: NOOP "x\"y"
        S: OK (TAG "x\"y") ...
        C: LISTSCRIPTS
        S: NO "log in first"
        C: UNAUTHENTICATE
        S: NO "log in first"
        C: STARTTLS
        S: NO ...
        C: GETSCRIPT a
        S: NO "invalid arguments; expected: GETSCRIPT \"name\""
        C: PUTSCRIPT "a" {16385+}
        S: BYE "request too long"
        END"#;
    server.greeted().await.play(conversation).await;

    let mut client = server.greeted().await;
    client.play(&"C: X\nS: NO \"unknown command\"\n".repeat(19)).await;
    client.play("C: X\nS: BYE \"too many bad commands\"\nEND").await;
}

#[tokio::test]
async fn logins_follow_the_rules_of_imap() {
    let server = Server::new().await;
    let mut client = server.greeted().await;
    let failed = "NO \"authentication failed\"";
    client.login("", "ann", "wrong", failed).await;
    client.login("", "smtp", "secret", failed).await;
    client.login("bob@example.test", "ann", "secret", "NO ...").await;
    client.login("imap@example.test", "imap", "secret", "OK ...").await;
    client.login("", "ann", "secret", "NO \"already logged in\"").await;

    let mut client = server.greeted().await;
    let conversation = r#"C: AUTHENTICATE "CRAM-MD5"
        S: NO "unsupported ...
        C: AUTHENTICATE "PLAIN" "?"
        S: NO "a SASL response ...
        C: AUTHENTICATE "plain"
        S: ""
        C: "*"
        S: NO "authentication cancelled""#;
    client.play(conversation).await;
    for _ in 0..9 {
        client.login("", "ann", "wrong", failed).await;
    }
    client.login("", "ann", "wrong", "BYE \"too many failed logins\"\nEND").await;
}

#[tokio::test]
async fn unauthenticate_leaves_nothing_of_the_previous_user() {
    let server = Server::new().await;
    let mut client = server.logged_in().await;
    client.play("C: PUTSCRIPT \"a\" \"keep;\"\nS: OK ...\nC: CAPABILITY").await;
    assert!(client.capabilities().await.contains("\"OWNER\" \"ann@example.test\"\n"));
    client.play("C: UNAUTHENTICATE\nS: OK ...\nC: LISTSCRIPTS\nS: NO ...").await;
    assert_eq!(server.registry.list_page(None, 9, |_| true)[0].user, None);
    client.login("", "bob", "secret", "OK ...").await;
    client.play("C: LISTSCRIPTS\nS: OK ...").await;
}

#[tokio::test]
async fn starttls_discards_pipelined_commands_and_allows_channel_binding() {
    let made = rcgen::generate_simple_self_signed(vec!["mail.example.test".to_owned()]).unwrap();
    let pem = CertificatePem {
        chain: made.cert.pem().into_bytes(),
        key: made.signing_key.serialize_pem().into_bytes(),
    };
    let certificates = Certificates::from_pem(&[pem]).unwrap();
    let acceptor = TlsAcceptor::new(certificates, TlsHandshakeLimits::default()).unwrap();
    let server = Server::new().await;
    let mut client = server.connect(Some(acceptor));
    let before = client.capabilities().await;
    for line in ["\"SASL\" \"\"\n", "\"STARTTLS\"\n", "\"VERSION\" \"1.0\"\n", " fileinto "] {
        assert!(before.contains(line), "{before}");
    }
    client.login("", "ann", "secret", "NO (ENCRYPT-NEEDED) ...").await;
    client.send("STARTTLS\r\nLOGOUT\r\n").await;
    client.play("S: OK ...").await;

    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let name = ServerName::try_from("mail.example.test").unwrap();
    let connector = new_tls_connector(roots);
    let mut client = Client(connector.connect(name, client.0).await.unwrap());
    let after = client.capabilities().await;
    assert!(after.contains("SCRAM-SHA-256-PLUS") && !after.contains("STARTTLS"), "{after}");

    let tls = client.0.get_ref().1;
    let exporter = tls.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None);
    let bindings = ChannelBindings { tls_exporter: exporter.ok(), tls_server_end_point: None };
    let mut sasl =
        SaslClient::new(Mechanism::ScramSha256Plus, "ann@example.test", "secret", &bindings);
    let literal = |bytes: Vec<u8>| {
        let text = STANDARD.encode(bytes);
        format!("{{{}+}}\r\n{text}\r\n", text.len())
    };
    let initial = literal(sasl.initial_response().unwrap());
    client.send(&format!("AUTHENTICATE \"SCRAM-SHA-256-PLUS\" {initial}")).await;
    while !sasl.is_finished() {
        let challenge = STANDARD.decode(client.line().await.unwrap().trim_matches('"'));
        client.send(&literal(sasl.respond(&challenge.unwrap()).unwrap())).await;
    }
    client.play("S: OK \"logged in\"\nC: LISTSCRIPTS\nS: OK ...").await;
    assert!(server.registry.list_page(None, 9, |_| true)[0].tls);
}

#[tokio::test]
async fn sessions_end_when_killed_and_at_shutdown() {
    let server = Server::new().await;
    let (mut killed, mut other) = (server.logged_in().await, server.greeted().await);
    let reason = SessionEndMessage::parse("your account was disabled").unwrap();
    server.registry.end_sessions(&reason, |entry| entry.user.is_some());
    killed.play("S: BYE \"your account was disabled\"\nEND").await;
    other.play("C: NOOP\nS: OK ...").await;
    server.trigger.shut_down();
    other.play("S: BYE (TRYLATER) ...\nEND").await;
}

#[tokio::test]
async fn idle_clients_are_disconnected_sooner_before_login() {
    let server = Server::new().await;
    // The idle timers start before the clock is paused.
    let start = Instant::now();
    let (mut user, mut stranger) = (server.logged_in().await, server.greeted().await);
    tokio::time::pause();
    stranger.play("S: BYE \"idle for too long\"\nEND").await;
    assert!(start.elapsed() < Duration::from_secs(4 * 60));
    user.play("S: BYE \"idle for too long\"\nEND").await;
    assert!(start.elapsed() >= Duration::from_secs(30 * 60));
}
