//! Proxied sessions over TCP and TLS. The back end is a second server on a store in memory.

use std::{net::SocketAddr, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_types::metrics::MetricsPage;
use mailrook_auth::{LoginServices, RevocationWatcher, add_app_password, hash_password};
use mailrook_imap_server::{MailAccessContext, MailAccessSettings};
use mailrook_managesieve::ManageSieveContext;
use mailrook_net::{
    BlockingPool, CertificatePem, ConnectionLimits, LoginThrottle, LoginThrottleSettings,
    SessionEndMessage,
};
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_store_api::{
    AccountDirectory,
    meta::{
        AccountHome, Backend, BackendCredentials, BackendEndpoint, BackendSecret, BackendTls,
        ExternalHome, MasterLoginStyle, MetaCommand, MetaReply, NewAccount, PolicyChange,
        PolicyKey, PolicyKind, PolicySubject,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::Domain;
use murder_proxy_connector::check_backend;
use tokio::{io::AsyncWriteExt, net::TcpStream};
use tokio_rustls::client::TlsStream;

use super::*;
use crate::{
    InProcessSessionHandler, MailAccessProtocol,
    test_server::{RunningServer, certificate, connect_tls, line, start},
};

const USER: &str = "user@example.test";
const LOGIN: &str = "a LOGIN user@example.test pencil\r\n";
const UNAVAILABLE: &str = "a NO [UNAVAILABLE] ";

/// IMAP server for `example.test`.
struct Site {
    cluster: MemoryCluster,
    logins: LoginServices,
    proxy: Arc<ExternalBackends>,
    server: RunningServer,
    pem: CertificatePem,
}

struct Client(TlsStream<TcpStream>);

fn domain() -> Domain {
    Domain::parse("example.test").unwrap()
}

fn old() -> ExternalHome {
    ExternalHome { backend: "old".to_owned(), login: None }
}

impl Site {
    async fn start() -> Site {
        let cluster = MemoryCluster::new();
        let logins = LoginServices {
            cache: Arc::new(PasswordCache::new(100, Duration::from_secs(60)).unwrap()),
            fake_salts: FakeSaltKey::new([1; 32]),
            throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings::default())),
            hashing: BlockingPool::new(1, 100),
            tokens: None,
            config: Arc::default(),
            app_password_uses: Arc::default(),
            history: Arc::default(),
            foreign_passwords: Arc::default(),
        };
        let (store, proxy) = (Arc::new(cluster.clone()), Arc::<ExternalBackends>::default());
        let settings = MailAccessSettings {
            failed_login_delay: Duration::ZERO,
            ..MailAccessSettings::default()
        };
        let sieve = ManageSieveContext {
            proxy: None,
            scripts: SieveStore::new(store.clone(), store.clone(), SieveConfig::default()),
            directory: store.clone(),
            logins: logins.clone(),
            settings: settings.clone(),
        };
        let pool = BlockingPool::new(1, 10);
        let context =
            MailAccessContext::new(store.clone(), store.clone(), logins.clone(), pool, settings);
        context.set_proxy(proxy.clone());
        let (sessions, pem) =
            (InProcessSessionHandler::new(context, Arc::new(sieve)), certificate());
        let server = start(sessions, MailAccessProtocol::Imaps, ConnectionLimits::default(), &pem);
        let registry = Arc::clone(server.door.registry());
        tokio::spawn(async move { RevocationWatcher::default().run(&*store, &registry).await });
        let site = Site { cluster, logins, proxy, server, pem };
        site.change(MetaCommand::AddDomain(domain())).await;
        site
    }

    /// Starts a back end with [`USER`], and a front whose unknown users live there.
    async fn pair() -> (Site, Site) {
        let (front, back) = (Site::start().await, Site::start().await);
        back.add_user(AccountHome::Here).await;
        front.point_at(back.server.address, &back.pem).await;
        front.assign_domain(Some("old")).await;
        (front, back)
    }

    async fn change(&self, command: MetaCommand) {
        let reply = self.cluster.command(command).await.unwrap();
        assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
    }

    async fn point_at(&self, address: SocketAddr, trusted: &CertificatePem) {
        let present = self.cluster.backend("old").await.unwrap();
        let backend = Box::new(Backend {
            imap: Some(BackendEndpoint {
                host: address.ip().to_string(),
                port: address.port(),
                tls: BackendTls::Implicit,
            }),
            ca_pem: Some(String::from_utf8_lossy(&trusted.chain).into_owned()),
            ..Backend::new("old")
        });
        let epoch_before = present.map_or(0, |record| record.epoch);
        self.change(MetaCommand::PutBackend { backend, epoch_before }).await;
    }

    async fn assign_domain(&self, backend: Option<&str>) {
        let (domain, backend) = (domain(), backend.map(str::to_owned));
        self.change(MetaCommand::SetDomainBackend { domain, backend }).await;
    }

    async fn add_user(&self, home: AccountHome) {
        let password = hash_password(&self.logins.hashing, None, "main", Vec::new(), "pencil");
        let account = NewAccount {
            address: Address::parse(USER).unwrap(),
            credential: Some(password.await.unwrap()),
            quota_storage_bytes: None,
            quota_messages: None,
        };
        self.change(MetaCommand::AddAccountWithHome { account, home }).await;
    }

    /// Limits the domain's accounts, so that a login cannot add one.
    async fn limit_accounts(&self, max: Option<u64>) {
        let key = PolicyKey::of(PolicyKind::DOMAIN_LIMITS, PolicySubject::Domain(domain()));
        let value = max.map(|max| format!(r#"{{"accounts":{max},"storage_bytes":null}}"#));
        let change =
            PolicyChange { key, version_before: None, value: value.map(String::into_bytes) };
        self.change(MetaCommand::ChangePolicies(vec![change])).await;
    }

    async fn set_home(&self, home: AccountHome) {
        let record = self.cluster.login_account(USER).await.unwrap().unwrap().record;
        let (account, epoch_before) = (record.id, record.home_epoch);
        self.change(MetaCommand::SetHome { account, epoch_before, home }).await;
    }

    async fn connect(&self) -> Client {
        let mut stream = connect_tls(self.server.address, &self.pem).await.unwrap();
        assert!(line(&mut stream).await.starts_with("* OK"));
        Client(stream)
    }

    async fn log_in(&self) -> Client {
        let mut client = self.connect().await;
        client.expect(LOGIN, "a OK ").await;
        client
    }

    /// Back ends of the sessions that are logged in; `-` for a local one.
    fn sessions(&self) -> Vec<String> {
        let sessions = self.server.door.registry().list().into_iter();
        let sessions = sessions.filter(|session| session.user.is_some());
        sessions.map(|session| session.backend.unwrap_or("-".to_owned())).collect()
    }

    async fn problems(&self) -> Vec<String> {
        let records = self.cluster.backends().await.unwrap();
        self.proxy.probe_due(records, &domain()).await;
        let problems = self.proxy.problems(&domain()).into_iter();
        problems.map(|problem| problem.found).collect()
    }
}

impl Client {
    /// Sends `input`, and returns the next line, which must begin with `start`.
    async fn expect(&mut self, input: &str, start: &str) -> String {
        self.0.write_all(input.as_bytes()).await.unwrap();
        self.0.flush().await.unwrap();
        let line = line(&mut self.0).await;
        assert!(line.starts_with(start), "{line:?} after {input:?}");
        line
    }

    async fn expect_end(mut self) {
        assert_eq!(line(&mut self.0).await, "");
    }
}

#[tokio::test]
async fn early_input_reaches_the_back_end_after_its_capabilities() {
    let (front, back) = Site::pair().await;
    let mut client = front.connect().await;
    let input = format!("{LOGIN}b CREATE Early\r\n");
    let reply = client.expect(&input, "a OK [CAPABILITY IMAP4rev1 ").await;
    assert!(reply.contains(" QRESYNC ") && !reply.contains("UNAUTHENTICATE"), "{reply}");
    client.expect("", "b OK ").await;
    back.log_in().await.expect("c DELETE Early\r\n", "c OK ").await;
    assert_eq!(front.sessions(), ["old"]);

    let registry = front.server.door.registry();
    registry.end_sessions(&SessionEndMessage::default(), |_| true);
    client.expect_end().await;
}

#[tokio::test]
async fn a_rejected_password_is_counted_and_may_be_retried() {
    let (front, _back) = Site::pair().await;
    let mut client = front.connect().await;
    let refused = "a NO [AUTHENTICATIONFAILED] ";
    client.expect("a LOGIN user@example.test wrong\r\n", refused).await;
    assert_eq!(front.logins.throttle.stats().failures, 1);
    let for_another = STANDARD.encode(format!("boss@example.test\0{USER}\0pencil"));
    client.expect(&format!("a AUTHENTICATE PLAIN {for_another}\r\n"), refused).await;
    assert!(front.sessions().is_empty());
    client.expect(LOGIN, "a OK ").await;
}

#[tokio::test]
async fn an_untrusted_back_end_is_unavailable_and_reported() {
    let (front, back) = Site::pair().await;
    assert!(front.problems().await.is_empty());
    front.point_at(back.server.address, &certificate()).await;
    front.connect().await.expect(LOGIN, UNAVAILABLE).await;
    assert_eq!(front.logins.throttle.stats().failures, 0);
    let problems = front.problems().await.concat();
    assert!(problems.starts_with("Back end old (imap) is down: "), "{problems}");
    assert!(problems.contains("certificate"), "{problems}");
    let mut page = MetricsPage::default();
    front.proxy.add_metrics(&mut page);
    let page = page.into_text();
    assert!(page.contains("mailrook_backend_up{backend=\"old\",service=\"imap\"} 0"), "{page}");
    assert!(page.contains("result=\"unavailable\"} 1"), "{page}");

    front.point_at(back.server.address, &back.pem).await;
    assert!(front.problems().await.is_empty());
    front.log_in().await;
}

#[tokio::test]
async fn a_back_end_that_leads_back_here_ends_with_the_ttl() {
    let (front, _back) = Site::pair().await;
    front.point_at(front.server.address, &front.pem).await;
    front.connect().await.expect(LOGIN, UNAVAILABLE).await;
    let sessions = front.server.door.sessions_started(MailAccessProtocol::Imaps);
    assert_eq!(sessions, u64::from(mailrook_auth::PROXY_TTL));
    assert!(front.proxy.pending_logins.lock().is_empty());
    let problems = front.problems().await.concat();
    assert!(problems.starts_with("Back end old (imap) fails logins: "), "{problems}");
}

#[tokio::test]
async fn missing_master_credentials_are_reported_although_passwords_work() {
    let (front, back) = Site::pair().await;
    front.add_user(AccountHome::Backend(old())).await;
    let (user, hashing) = (Address::parse(USER).unwrap(), &front.logins.hashing);
    let added = add_app_password(&front.cluster, hashing, &user, "phone", &[]).await;
    let login = format!("a LOGIN {USER} \"{}\"\r\n", added.unwrap().reveal());
    front.connect().await.expect(&login, UNAVAILABLE).await;
    front.log_in().await;
    let problems = front.problems().await.concat();
    assert!(problems.contains("has no master login"), "{problems}");

    // New settings get a new chance.
    front.point_at(back.server.address, &back.pem).await;
    assert!(front.problems().await.is_empty());
}

#[tokio::test]
async fn refused_master_credentials_are_reported_although_passwords_work() {
    let (front, _back) = Site::pair().await;
    front.add_user(AccountHome::Backend(old())).await;
    let mut record = front.cluster.backend("old").await.unwrap().unwrap();
    record.backend.credentials = Some(BackendCredentials::Master {
        user: "master@example.test".to_owned(),
        password: BackendSecret::new("wrong"),
        style: MasterLoginStyle::Authzid,
    });
    let put =
        MetaCommand::PutBackend { backend: Box::new(record.backend), epoch_before: record.epoch };
    front.change(put).await;
    let (user, hashing) = (Address::parse(USER).unwrap(), &front.logins.hashing);
    let added = add_app_password(&front.cluster, hashing, &user, "phone", &[]).await;
    let login = format!("a LOGIN {USER} \"{}\"\r\n", added.unwrap().reveal());
    for _ in 0..5 {
        assert!(front.problems().await.is_empty());
        front.connect().await.expect(&login, UNAVAILABLE).await;
        front.log_in().await;
    }
    let problems = front.problems().await.concat();
    assert!(problems.contains("app passwords and masters"), "{problems}");

    // Once they have worked for another user, one user's refusals are no problem, but those of many are.
    let record = front.cluster.backend("old").await.unwrap().unwrap();
    let record_login = |n: u32, error: Option<String>| {
        let user = Address::parse(&format!("user{n}@example.test")).unwrap();
        front.proxy.health.record_master_login(&record, &user, error);
    };
    record_login(0, None);
    for _ in 0..5 {
        front.connect().await.expect(&login, UNAVAILABLE).await;
    }
    for n in 1..5 {
        assert!(front.problems().await.is_empty());
        record_login(n, Some("refused".to_owned()));
    }
    assert_eq!(front.problems().await.len(), 1);
}

#[test]
fn pending_logins_of_one_source_are_bounded() {
    let proxy = ExternalBackends::default();
    let admit = |user| PendingLogin::admit(&proxy, (Address::parse(user).unwrap(), None));
    let mut admitted: Vec<_> = (0..100).filter_map(|_| admit(USER)).collect();
    assert_eq!(admitted.len(), PENDING_LOGINS_MAX);
    assert!(admit("other@example.test").is_some());
    admitted.pop();
    assert!(admit(USER).is_some());
}

#[tokio::test]
async fn a_switch_ends_sessions_and_holds_logins_for_the_new_home() {
    let (front, _back) = Site::pair().await;
    // The first login adds the account.
    let (first, second) = (front.log_in().await, front.log_in().await);
    assert_eq!(front.sessions(), ["old", "old"]);

    front.set_home(AccountHome::Switching(old())).await;
    let mut waiting = front.connect().await;
    waiting.0.write_all(LOGIN.as_bytes()).await.unwrap();
    waiting.0.flush().await.unwrap();
    first.expect_end().await;
    second.expect_end().await;
    front.set_home(AccountHome::Here).await;
    waiting.expect("", "a OK ").await;
    assert_eq!(front.sessions().last().unwrap(), "-");
}

#[tokio::test]
async fn sessions_without_an_account_end_when_the_user_no_longer_lives_there() {
    let (front, _back) = Site::pair().await;
    front.limit_accounts(Some(0)).await;
    let client = front.log_in().await;
    front.assign_domain(None).await;
    client.expect_end().await;

    front.assign_domain(Some("old")).await;
    let client = front.log_in().await;
    front.limit_accounts(None).await;
    front.add_user(AccountHome::Here).await;
    client.expect_end().await;
}

#[tokio::test]
async fn a_disabled_account_is_not_passed_on() {
    let (front, back) = Site::pair().await;
    front.add_user(AccountHome::Backend(old())).await;
    let (address, enabled) = (Address::parse(USER).unwrap(), false);
    front.change(MetaCommand::SetEnabled { address, enabled }).await;
    front.connect().await.expect(LOGIN, "a NO [AUTHENTICATIONFAILED] ").await;
    assert_eq!(back.server.door.sessions_started(MailAccessProtocol::Imaps), 0);
}

#[tokio::test]
async fn probe_tells_a_certificate_error_from_a_refused_connection() {
    let (front, back) = Site::pair().await;
    let probe = async |address, trusted: &CertificatePem| {
        front.point_at(address, trusted).await;
        let record = front.cluster.backend("old").await.unwrap().unwrap();
        let connector = front.proxy.connectors.get(&record).unwrap();
        let probe = check_backend(&connector, &domain()).await.remove(0);
        (probe.error.is_some(), probe.certificate_error)
    };
    assert_eq!(probe(back.server.address, &back.pem).await, (false, false));
    assert_eq!(probe(back.server.address, &certificate()).await, (true, true));
    // A bound socket that does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    assert_eq!(probe(closed.local_addr().unwrap(), &back.pem).await, (true, false));
}
