//! Each way to end an account, against each kind of access and each way out for mail.

mod disabling;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_account_sync::{Outcome, Progress, RenameServices, SyncOptions, reconcile};
use mailrook_admin_api::{Role, RoleGrant};
use mailrook_auth::{
    BrowserLogin, BrowserLogins, ForeignPasswords, LdapLoginSettings, LdapLogins, LoginContext,
    LoginDriver, LoginServices, LoginStep, REVOCATION_DELAY_MAX, RequestUser, RevocationWatcher,
    StoredLogin, confirm_login,
};
use mailrook_config::{JwksConfig, JwksSourceConfig, OauthConfig, TokenVerificationConfig};
use mailrook_net::{
    ClientConnection, PeerAddress, SessionId, SessionRegistration, SessionRegistry, ShutdownSignal,
    Stream,
};
use mailrook_oauth::TokenVerifier;
use mailrook_sasl::{ChannelBindings, PasswordCache};
use mailrook_store_api::{meta::CredentialScope, shard::MailboxRef};
use mailrook_test_issuer::{TestIssuer, TestSigningKey};
use mailrook_test_ldap::{MemorySource, user};
use mailrook_trace::Tracer;
use mailrook_types::{MailboxName, StoreClientId, Timestamp};
use tokio::{task::JoinHandle, time::sleep};

use super::{
    custody::{
        content::message_text,
        history::{Authentication, Message, Party, Sender},
        node::{Node, login_services},
        outside::SharedHosts,
    },
    *,
};

const ANN: &str = "ann@a.test";
const GROUP: &str = "team@a.test";
const PASSWORD: &str = "correct horse";
const SCRIPT: &str = r#"require ["copy", "enotify"];
redirect :copy "redirect@far.test";
notify :message "tag-1-" "mailto:notification@far.test";"#;

const ALL_ACCESS: &[&str] = &[
    "password",
    "app password",
    "token",
    "IMAP",
    "POP3",
    "submission",
    "browser",
    "connection",
    "event stream",
    "push",
];
/// Local parts of the remote addresses to which Ann's mail can go.
const ALL_EXITS: &[&str] = &["forwarding", "notification", "redirect", "scheduled"];
const NONE: &[&str] = &[];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Nothing,
    Command,
    DomainRole,
    Import,
    Lockout,
    Offboarding,
    LdapDisable,
    LdapDeletion,
    Removal,
    DomainSuspension,
}

/// Cluster in which Ann forwards, redirects and notifies. Its queue runs only on request.
struct Site {
    cluster: MemoryCluster,
    node: Node,
    hosts: SharedHosts,
    source: Arc<MemorySource>,
}

/// Ann's credentials and open sessions.
struct Access {
    cluster: MemoryCluster,
    services: LoginServices,
    browsers: Arc<BrowserLogins>,
    registry: Arc<SessionRegistry>,
    app_password: String,
    token: String,
    cookie: String,
    /// Login of a push subscription.
    subscriber: RequestUser,
    connection: SessionRegistration,
    event_stream: JoinHandle<()>,
    watcher: JoinHandle<()>,
}

fn domain_role() -> RoleGrant {
    RoleGrant { role: Role::Domain, domains: Some(vec![Domain::parse("a.test").unwrap()]) }
}

fn set_enabled(enabled: bool) -> Value {
    json!({"command": "account-enable", "address": ANN, "enabled": enabled})
}

fn forward_to(target: &str) -> Value {
    json!({"command": "forward-set", "address": ANN, "targets": [target], "keep_copy": false})
}

fn message(number: usize, sender: Sender, to: &str) -> Message {
    Message {
        number,
        sender,
        recipients: vec![to.to_owned()],
        topic: 0,
        verdict: None,
        declines_bounces: false,
    }
}

impl Site {
    async fn new(is_synced: bool) -> Site {
        let (cluster, hosts) = (MemoryCluster::new(), SharedHosts::default());
        let site = Site {
            node: Node::start(&cluster, StoreClientId(1_000), &hosts, &Tracer::default(), false),
            cluster,
            hosts,
            source: Arc::new(MemorySource::new()),
        };
        // The first domain is the site's own, whose oldest account only the site may manage.
        for domain in ["site.test", "a.test"] {
            site.run(json!({"command": "domain-add", "domain": domain, "without_keys": true}))
                .await;
        }
        site.run(json!({"command": "account-add", "address": "operator@site.test"})).await;
        if is_synced {
            let users = vec![user("1", ANN), user("2", "bob@a.test")];
            site.source.update(|snapshot| snapshot.users = users);
            site.source.set_password("1", PASSWORD);
            site.sync().await;
        } else {
            site.run(json!({"command": "account-add", "address": ANN, "password": PASSWORD})).await;
        }
        let script = STANDARD.encode(SCRIPT);
        for request in [
            json!({"command": "alias-add", "address": GROUP, "targets": [ANN]}),
            forward_to("forwarding@far.test"),
            json!({"command": "sieve-put", "owner": ANN, "name": "out", "script": script}),
            json!({"command": "sieve-activate", "address": ANN, "name": "out"}),
        ] {
            site.run(request).await;
        }
        site
    }

    async fn run_as(&self, grant: &RoleGrant, request: Value) -> Result<Value, AdminError> {
        let request = serde_json::from_value(request).unwrap();
        let reply = Box::pin(self.node.admin.handle_as(grant, request)).await?;
        Ok(json!(reply))
    }

    async fn run(&self, request: Value) -> Value {
        let reply = self.run_as(&RoleGrant::SITE, request.clone()).await;
        reply.unwrap_or_else(|error| panic!("{request}: {error}"))
    }

    async fn sync(&self) {
        let store = &self.cluster;
        let renames = RenameServices::without_migrations(Arc::new(store.clone()));
        let options = SyncOptions { force: true, ..SyncOptions::default() };
        let progress = Progress::default();
        let sync = reconcile(store, store, &renames, &*self.source, &options, &progress);
        assert!(matches!(Box::pin(sync).await.outcome, Outcome::Completed));
    }

    async fn end(&self, ending: Ending) {
        let request = match ending {
            Ending::Nothing => return,
            Ending::Command => set_enabled(false),
            Ending::DomainRole => {
                let reply = self.run_as(&domain_role(), set_enabled(false)).await;
                return drop(reply.unwrap());
            }
            Ending::Import => {
                let accounts = json!([{"address": ANN, "disabled": true}]);
                json!({"command": "account-import", "accounts": accounts, "dry_run": false})
            }
            Ending::Lockout => {
                json!({"command": "account-lockout", "address": ANN, "password": "brand new"})
            }
            Ending::Offboarding => {
                json!({"command": "lifecycle", "operation": "account-offboard", "address": ANN})
            }
            Ending::LdapDisable => {
                self.source.update(|all| all.users[0].disabled = true);
                return self.sync().await;
            }
            Ending::LdapDeletion => {
                self.source.update(|all| drop(all.users.remove(0)));
                return self.sync().await;
            }
            Ending::Removal => json!({"command": "account-remove", "address": ANN}),
            Ending::DomainSuspension => {
                json!({"command": "hosting", "operation": "suspend", "domain": "a.test"})
            }
        };
        self.run(request).await;
    }

    /// Schedules a message from Ann that is due when the queue next runs.
    async fn schedule(&self) {
        let sender = Sender::User { account: 0, envelope: ANN.to_owned(), author: ANN.to_owned() };
        let message = message(0, sender, "scheduled@far.test");
        let text = message_text(&message);
        let sent = (self.node).submit_at(ANN, &message, &text, Some(Timestamp::now()));
        assert_eq!(Box::pin(sent).await.acknowledged, message.recipients);
    }

    /// Sends a message to Ann's group and runs the queue. Returns the exits that mail has taken.
    async fn exits(&self, number: usize) -> Vec<String> {
        let message = message(number, Sender::Remote(Authentication::SpfPass), GROUP);
        let text = message_text(&message);
        assert!(!self.node.receive(&message, &text).await.is_deferred);
        let (id, tracer) = (StoreClientId(1_000 + number as u64), Tracer::default());
        let node = Node::start(&self.cluster, id, &self.hosts, &tracer, true);
        sleep(Duration::from_secs(5)).await;
        node.runner.unwrap().stop(Duration::from_secs(1)).await;
        let arrivals = std::mem::take(&mut self.hosts.lock().arrivals);
        let exit = |(party, _)| match party {
            Party::Remote(address) => address.replace("@far.test", ""),
            Party::Account(_) => unreachable!("there is no back end"),
        };
        let mut exits = Vec::from_iter(arrivals.into_iter().map(exit));
        exits.sort();
        exits
    }

    /// Number of messages in a user's INBOX; `None` without the account.
    async fn inbox(&self, owner: &str) -> Option<u64> {
        let address = Address::parse(owner).unwrap();
        let account = self.cluster.account_by_address(&address).await.unwrap()?;
        let inbox = MailboxRef::Name(MailboxName::inbox());
        let status = self.node.admin.mailstore.status(account.id, inbox).await;
        Some(status.unwrap()?.messages)
    }
}

impl Access {
    async fn open(site: &Site, tokens: &Arc<TokenVerifier>, token: String) -> Access {
        let store = Arc::new(site.cluster.clone());
        let source = Arc::clone(&site.source);
        let ldap =
            LdapLogins::new(source, store.clone(), store.clone(), LdapLoginSettings::default());
        let services = LoginServices {
            cache: Arc::new(PasswordCache::new(10, Duration::from_secs(60)).unwrap()),
            tokens: Some(Arc::clone(tokens)),
            foreign_passwords: Arc::new(ForeignPasswords::default()),
            ..login_services()
        };
        services.foreign_passwords.set_ldap(Some(ldap));
        let (watcher, registry) = (Arc::<RevocationWatcher>::default(), SessionRegistry::new());
        let browsers =
            BrowserLogins::new(services.clone(), store.clone(), store.clone(), watcher.clone());
        let add = json!({"command": "app-password-add", "address": ANN, "name": "Phone"});
        let added = site.run(add).await;
        let app_password = added["app_password"].as_str().unwrap().to_owned();
        let form = BrowserLogin {
            username: ANN,
            password: PASSWORD,
            code: None,
            device: "Firefox",
            address: None,
        };
        let cookie = browsers.log_in(form).await.unwrap();
        let subscriber = browsers.user_of_password(ANN, &app_password, None);
        let subscriber = subscriber.await.unwrap();
        let event_stream = Arc::clone(&browsers).wait_for_revocation(subscriber.clone());
        let access = Access {
            cluster: site.cluster.clone(),
            connection: register(&registry),
            registry: Arc::clone(&registry),
            event_stream: tokio::spawn(event_stream),
            watcher: tokio::spawn(async move { watcher.run(&*store, &registry).await }),
            services,
            browsers,
            app_password,
            token,
            cookie,
            subscriber,
        };
        assert!(access.log_in(CredentialScope::Imap, &access.connection).await);
        sleep(REVOCATION_DELAY_MAX).await;
        access
    }

    /// Logs a connection in with the app password.
    async fn log_in(&self, scope: CredentialScope, connection: &SessionRegistration) -> bool {
        let context = LoginContext {
            logins: &self.services,
            directory: &self.cluster,
            scope,
            ip: None,
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        let password = self.app_password.as_bytes();
        let step = Box::pin(LoginDriver::with_password(ANN.as_bytes(), password, context)).await;
        let step = confirm_login(step, connection, &self.cluster).await;
        matches!(step, LoginStep::Done(_))
    }

    /// Names of the kinds of access that work after the promised delay.
    async fn remaining(&self) -> Vec<&'static str> {
        sleep(REVOCATION_DELAY_MAX).await;
        let browsers = &self.browsers;
        let by_password = async |password: &str| {
            let user = browsers.user_of_password(ANN, password, None);
            Box::pin(user).await.is_ok()
        };
        let connects = async |scope| self.log_in(scope, &register(&self.registry)).await;
        let end = self.connection.end_signal(ShutdownSignal::never());
        let subscription = StoredLogin::of(&self.subscriber);
        let push = browsers.user_of_login(self.subscriber.account, &subscription);
        let works = [
            by_password(PASSWORD).await,
            by_password(&self.app_password).await,
            Box::pin(browsers.user_of_token(&self.token, None)).await.is_ok(),
            connects(CredentialScope::Imap).await,
            connects(CredentialScope::Pop3).await,
            connects(CredentialScope::Smtp).await,
            browsers.user_of_cookie(&self.cookie).await.is_ok(),
            end.wait_until_overdue().now_or_never().is_none(),
            !self.event_stream.is_finished(),
            push.await.unwrap().is_some(),
        ];
        let named = ALL_ACCESS.iter().zip(works);
        named.filter_map(|(name, works)| works.then_some(*name)).collect()
    }
}

impl Drop for Access {
    fn drop(&mut self) {
        self.watcher.abort();
        self.event_stream.abort();
    }
}

fn register(registry: &Arc<SessionRegistry>) -> SessionRegistration {
    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    let connection = ClientConnection {
        stream: Stream::duplex(1).0,
        peer: PeerAddress::Unix,
        id: SessionId::next(),
        permit: limiter.admit(None).unwrap(),
        shutdown: ShutdownSignal::never(),
    };
    registry.register("imap", &connection)
}

/// Returns a verifier, whose keys are in a file because time is paused, and a token of Ann.
async fn token_login(folder: &std::path::Path) -> (Arc<TokenVerifier>, String) {
    let key = TestSigningKey::ed25519("k");
    let issuer = TestIssuer::new(&[&key]).await;
    let jwks_file = folder.join("keys.json");
    std::fs::write(&jwks_file, json!({"keys": [key.jwk()]}).to_string()).unwrap();
    let settings = OauthConfig {
        source: TokenVerificationConfig::Keys(JwksConfig {
            source: JwksSourceConfig::File { jwks_file },
            ..JwksConfig::default()
        }),
        ..issuer.settings()
    };
    let verifier = Arc::new(TokenVerifier::new(settings).unwrap());
    (verifier, key.sign(&issuer.claims(ANN)))
}

#[tokio::test(start_paused = true)]
async fn each_ending_stops_access_and_keeps_the_mail() {
    let folder = tempfile::tempdir().unwrap();
    let (tokens, token) = token_login(folder.path()).await;
    for (ending, access, exits, inbox) in [
        (Ending::Nothing, ALL_ACCESS, ALL_EXITS, Some(0)),
        (Ending::Command, NONE, NONE, Some(1)),
        (Ending::DomainRole, NONE, NONE, Some(1)),
        (Ending::Import, NONE, NONE, Some(1)),
        // A lockout reopens the account for its owner, and cannot revoke tokens at their issuer.
        (Ending::Lockout, &["token"][..], NONE, Some(1)),
        (Ending::Offboarding, NONE, NONE, Some(1)),
        (Ending::LdapDisable, NONE, NONE, Some(1)),
        (Ending::LdapDeletion, NONE, NONE, Some(1)),
        (Ending::Removal, NONE, NONE, None),
        (Ending::DomainSuspension, NONE, NONE, Some(1)),
    ] {
        let is_synced = matches!(ending, Ending::LdapDisable | Ending::LdapDeletion);
        let site = Box::pin(Site::new(is_synced)).await;
        let sessions = Box::pin(Access::open(&site, &tokens, token.clone())).await;
        site.schedule().await;
        Box::pin(site.end(ending)).await;
        assert_eq!(Box::pin(sessions.remaining()).await, access, "{ending:?}");
        assert_eq!(site.exits(1).await, exits, "{ending:?}");
        assert_eq!(site.inbox(ANN).await, inbox, "{ending:?}");
        let queue = site.run(json!({"command": "queue-list", "filter": {}})).await;
        let is_kept = queue["queued"].to_string().contains("scheduled@far.test");
        assert_eq!(is_kept, ending != Ending::Nothing, "{ending:?}: {queue}");
    }
}

#[tokio::test(start_paused = true)]
async fn enabling_restores_logins_and_forwarding_but_no_session() {
    let folder = tempfile::tempdir().unwrap();
    let (tokens, token) = token_login(folder.path()).await;
    let site = Box::pin(Site::new(false)).await;
    let sessions = Box::pin(Access::open(&site, &tokens, token)).await;
    site.schedule().await;
    site.run(set_enabled(false)).await;
    site.run(set_enabled(true)).await;
    let logins = ["password", "app password", "token", "IMAP", "POP3", "submission"];
    assert_eq!(Box::pin(sessions.remaining()).await, logins);
    assert_eq!(site.exits(1).await, ALL_EXITS);
}

#[tokio::test(start_paused = true)]
async fn forwarding_follows_an_ldap_rename_and_skips_the_newcomer() {
    let site = Box::pin(Site::new(true)).await;
    let (old, new) = ("bob@a.test", "robert@a.test");
    site.run(forward_to(old)).await;
    site.source.update(|all| all.users[1] = user("2", new));
    site.sync().await;
    site.source.update(|all| all.users.push(user("3", old)));
    site.sync().await;
    assert_eq!(site.exits(1).await, ["notification", "redirect"]);
    assert_eq!(site.inbox(new).await, Some(1));
    assert_eq!(site.inbox(old).await, Some(0));
}
