//! Nodes whose TLS listener is called without a socket.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    body::{Body, to_bytes},
    http::{HeaderMap, Request, request::Builder},
};
use mailrook_admin_api::RoleGrant;
use mailrook_auth::{BrowserLogins, LoginServices, SingleSignOn};
use mailrook_config::LoginConfig;
use mailrook_net::{
    BlockingPool, ConnectionLimiter, ConnectionLimits, LoginThrottle, LoginThrottleSettings,
};
use mailrook_oauth::OidcClient;
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_store_api::{
    AccountDirectory, StoreFuture,
    meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_issuer::TestIssuer;
use mailrook_trace::Recorder;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::{
    AdminAuthenticator, AdminEntryPoint, AdminError, ConsoleSignOn, RequestHandler, admin_router,
    http::connection::TcpClient,
    tests::{StillHost, sieve_store},
};

/// Administrator of `a.test`.
pub(crate) const ANN: &str = "ann@a.test";
pub(crate) const PASSWORD: &str = "correct horse battery";

pub(crate) struct Node {
    pub(crate) store: MemoryCluster,
    pub(crate) logins: Arc<BrowserLogins>,
    pub(crate) is_tls: bool,
    directory: Arc<StallingDirectory>,
    entry_point: Arc<AdminEntryPoint>,
    _recorder: Recorder,
}

pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Value,
}

/// Name and value of the header that authenticates a request.
pub(crate) type Credential = (&'static str, String);

/// Directory whose queries can be made to hang, as they do without a quorum.
struct StallingDirectory(MemoryCluster, AtomicBool);

impl AccountDirectory for StallingDirectory {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        AccountDirectory::command(&self.0, command)
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        match self.1.load(Ordering::Relaxed) {
            true => Box::pin(std::future::pending()),
            false => AccountDirectory::query(&self.0, query),
        }
    }
}

pub(crate) fn request(method: &str, path: &str) -> Builder {
    Request::builder()
        .method(method)
        .uri(path)
        .header("host", "m.test:8443")
        .header("content-type", "application/json")
}

pub(crate) fn domain_grant(domains: &[&str]) -> Value {
    json!({"role": "domain", "domains": domains})
}

impl Node {
    /// First node of a site with two domains and [`ANN`], who has no second factor yet.
    pub(crate) async fn with_administrator() -> Node {
        let node = Node::join(&MemoryCluster::new(), None);
        for domain in ["a.test", "b.test"] {
            let add = MetaCommand::AddDomain(mailrook_types::Domain::parse(domain).unwrap());
            node.directory.command(add).await.unwrap();
        }
        node.root("account-add", json!({"address": ANN, "password": PASSWORD})).await;
        node.set_grant(domain_grant(&["a.test"])).await;
        node
    }

    pub(crate) fn join(store: &MemoryCluster, issuer: Option<&TestIssuer>) -> Node {
        let store = store.connect_process();
        let shared = Arc::new(store.clone());
        let directory = Arc::new(StallingDirectory(store.clone(), false.into()));
        let logins =
            BrowserLogins::new(login_services(), directory.clone(), shared.clone(), Arc::default());
        let sign_on = issuer.map(|issuer| {
            let client = Arc::new(OidcClient::new(issuer.client_settings()).unwrap());
            ConsoleSignOn {
                service: SingleSignOn::new(logins.clone(), client, Duration::from_secs(3600)),
                origin: "https://m.test:8443".to_owned(),
            }
        });
        let recorder = Recorder::start("m1", shared.clone(), shared.clone());
        let entry_point = AdminEntryPoint::new(Arc::new(StillHost));
        entry_point.audit_to(recorder.audit_log());
        entry_point.authenticate_with(AdminAuthenticator::new(
            "m1".to_owned(),
            directory.clone(),
            logins.clone(),
            sign_on,
        ));
        entry_point.open(RequestHandler {
            sieve: sieve_store(&store),
            directory: directory.clone(),
            mailstore: shared.clone(),
            tables: shared.clone(),
            queue: shared.clone(),
            display_names: Arc::default(),
            dkim_lock: Arc::default(),
            drafts: Arc::default(),
            hashing: BlockingPool::new(2, 10),
            bayes: mailrook_bayes::JunkClassifier::new(shared),
            host: Arc::new(StillHost),
        });
        Node { store, logins, is_tls: true, directory, entry_point, _recorder: recorder }
    }

    pub(crate) fn lose_quorum(&self) {
        self.directory.1.store(true, Ordering::Relaxed);
    }

    /// Runs an operation with the site role, without HTTP and the audit log.
    pub(crate) async fn try_root(&self, id: &str, fields: Value) -> Result<Value, AdminError> {
        let request =
            mailrook_admin_api::AdminRequest::from_operation(id, fields.to_string().as_bytes());
        let grant = RoleGrant::SITE;
        let reply =
            Box::pin(self.entry_point.handle_for(None, None, &grant, request.unwrap())).await?;
        Ok(serde_json::to_value(reply).unwrap())
    }

    pub(crate) async fn root(&self, id: &str, fields: Value) -> Value {
        self.try_root(id, fields).await.unwrap()
    }

    pub(crate) async fn admin(&self, operation: &str, fields: Value) -> Value {
        let id = format!("administrator/{operation}");
        self.root(&id, fields).await["administrator_reply"].take()
    }

    pub(crate) async fn set_grant(&self, grant: Value) -> Value {
        self.admin("set", json!({"address": ANN, "grant": grant})).await
    }

    pub(crate) async fn add_token(&self, name: &str, grant: Value) -> Credential {
        let reply = self.admin("token-add", json!({"name": name, "grant": grant})).await;
        ("authorization", format!("Bearer {}", reply["token"].as_str().unwrap()))
    }

    /// Gives [`ANN`] a second factor, and returns its recovery codes.
    pub(crate) async fn enrol(&self) -> Vec<String> {
        let mut reply = self.admin("second-factor", json!({"address": ANN})).await;
        serde_json::from_value(reply["second_factor"]["recovery_codes"].take()).unwrap()
    }

    pub(crate) async fn sign_in(&self, password: &str, code: Option<&str>) -> Reply {
        let form = json!({"address": ANN, "password": password, "code": code});
        self.send(request("POST", "/v1/session"), form.to_string()).await
    }

    pub(crate) async fn new_session(&self) -> Credential {
        let codes = self.enrol().await;
        self.sign_in(PASSWORD, Some(&codes[0])).await.cookie()
    }

    pub(crate) async fn get(&self, path: &str, (name, value): &Credential) -> Reply {
        self.send(request("GET", path).header(*name, value), "").await
    }

    pub(crate) async fn call(&self, id: &str, fields: Value, (name, value): &Credential) -> Reply {
        let request = request("POST", &format!("/v1/commands/{id}"));
        self.send(request.header(*name, value), fields.to_string()).await
    }

    pub(crate) async fn send(&self, request: Builder, body: impl Into<Body>) -> Reply {
        let permit = ConnectionLimiter::new(ConnectionLimits::default()).admit(None);
        let client = TcpClient {
            ip: [192, 0, 2, 7].into(),
            is_tls: self.is_tls,
            permit: Arc::new(permit.unwrap()),
        };
        let request = request.extension(client).body(body.into()).unwrap();
        let router = admin_router(self.entry_point.clone(), Router::new());
        let (head, body) = router.oneshot(request).await.unwrap().into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        Reply {
            status: head.status.as_u16(),
            headers: head.headers,
            body: serde_json::from_slice(&body).unwrap_or_default(),
        }
    }

    /// Actor, command and outcome of each audit entry, the oldest first.
    pub(crate) async fn audit_lines(&self) -> Vec<String> {
        let reply = self.root("trace/audit", json!({})).await;
        let entries = reply["trace_reply"]["audit"]["entries"].as_array();
        let line = |entry: &Value| {
            ["actor", "command", "outcome"].map(|field| entry[field].as_str().unwrap()).join(", ")
        };
        entries.unwrap_or_else(|| panic!("{reply}")).iter().rev().map(line).collect()
    }
}

impl Reply {
    pub(crate) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.unwrap_or_else(|| panic!("no {name}: {}", self.body)).to_str().unwrap()
    }

    /// First cookie that the response sets.
    pub(crate) fn cookie(&self) -> Credential {
        let (pair, _) = self.header("set-cookie").split_once(';').unwrap();
        ("cookie", pair.to_owned())
    }

    #[track_caller]
    pub(crate) fn assert_error(&self, status: u16, text: &str) {
        let error = self.body["error"].as_str().unwrap_or_default();
        assert!(self.status == status && error.contains(text), "{} {}", self.status, self.body);
        assert_eq!(self.header("cache-control"), "no-store");
    }
}

fn login_services() -> LoginServices {
    LoginServices {
        cache: Arc::new(PasswordCache::new(10, Duration::from_secs(60)).unwrap()),
        fake_salts: FakeSaltKey::new([7; 32]),
        throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings::default())),
        hashing: BlockingPool::new(2, 10),
        tokens: None,
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords: Arc::default(),
        config: Arc::new(LoginConfig {
            masters: vec![mailrook_types::Address::parse("master@a.test").unwrap()],
            ..LoginConfig::default()
        }),
    }
}
