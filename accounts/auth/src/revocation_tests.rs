//! Revocations at one front end, and their effect on the open sessions of another.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use futures::FutureExt;
use mailrook_directory::domain_controls::DomainSuspension;
use mailrook_net::{
    ClientConnection, ConnectionLimiter, ConnectionLimits, PeerAddress, SessionId,
    SessionRegistration, SessionRegistry, ShutdownSignal, Stream,
};
use mailrook_sasl::ChannelBindings;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory, StoreFuture,
    meta::{CredentialScope, MetaAnswer, MetaCommand, MetaQuery, MetaReply, REVOCATIONS_KEPT},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::AccountId;
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    LoginContext, LoginDriver, LoginStep, REVOCATION_DELAY_MAX, RequestUser,
    browser_tests::{FRESH, Front, change, cluster, main_password, user},
    confirm_login,
    revocation::POLL_INTERVAL,
    revoke_sessions,
};

/// Directory as the watcher sees it, with its queries counted.
struct WatchedDirectory {
    cluster: MemoryCluster,
    queries: AtomicUsize,
}

impl AccountDirectory for WatchedDirectory {
    fn command(&self, _: MetaCommand) -> StoreFuture<'_, MetaReply> {
        unreachable!("the watcher changes nothing")
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        self.queries.fetch_add(1, Ordering::Relaxed);
        self.cluster.query(query)
    }
}

/// Node with open sessions of all kinds, and another node at which the user is logged in.
struct Scene {
    node: Front,
    directory: Arc<WatchedDirectory>,
    registry: Arc<SessionRegistry>,
    connections: Vec<(&'static str, SessionRegistration)>,
    streams: Vec<(&'static str, JoinHandle<()>)>,
    cookie: String,
    other_node: Front,
    owner: RequestUser,
}

impl Scene {
    async fn new() -> Scene {
        let cluster = cluster().await;
        let (node, other_node) = (Front::new(&cluster), Front::new(&cluster));
        let owner = other_node.user().await;
        let added = other_node.logins.add_app_password(&owner, "Phone", &[], FRESH);
        let app_password = added.await.unwrap();
        let mut scene = Scene {
            directory: Arc::new(WatchedDirectory {
                cluster: node.cluster.clone(),
                queries: AtomicUsize::new(0),
            }),
            registry: SessionRegistry::new(),
            connections: Vec::new(),
            streams: Vec::new(),
            cookie: node.log_in("secret", None).await.unwrap(),
            node,
            other_node,
            owner,
        };
        let logins = Arc::clone(&scene.node.logins);
        for (name, password) in [("main", "secret"), ("app", &app_password)] {
            scene.connect(name, password).await;
            let user = logins.user_of_password("u@a.test", password, None).await;
            scene.listen(name, user.unwrap());
        }
        let browser = logins.user_of_cookie(&scene.cookie).await.unwrap();
        scene.listen("browser", browser);
        let watcher = Arc::clone(&scene.node.revocations);
        let (directory, registry) = (Arc::clone(&scene.directory), Arc::clone(&scene.registry));
        tokio::spawn(async move { watcher.run(&*directory, &registry).await });
        sleep(REVOCATION_DELAY_MAX).await;
        scene
    }

    async fn connect(&mut self, name: &'static str, password: &str) {
        let connection = ClientConnection {
            stream: Stream::duplex(1).0,
            peer: PeerAddress::Unix,
            id: SessionId::next(),
            permit: ConnectionLimiter::new(ConnectionLimits::default()).admit(None).unwrap(),
            shutdown: ShutdownSignal::never(),
        };
        let registration = self.registry.register("imap", &connection);
        let context = LoginContext {
            logins: &self.node.services,
            directory: &self.node.cluster,
            scope: CredentialScope::Imap,
            ip: None,
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        let step = LoginDriver::with_password(b"u@a.test", password.as_bytes(), context).await;
        let step = confirm_login(step, &registration, &self.node.cluster).await;
        assert!(matches!(step, LoginStep::Done(_)));
        self.connections.push((name, registration));
    }

    fn listen(&mut self, name: &'static str, user: RequestUser) {
        let revoked = Arc::clone(&self.node.logins).wait_for_revocation(user);
        self.streams.push((name, tokio::spawn(revoked)));
    }

    async fn change(&self, command: MetaCommand) {
        change(&self.other_node.cluster, command).await;
    }

    async fn set_enabled(&self, enabled: bool) {
        let address = user();
        self.change(MetaCommand::SetEnabled { address, enabled }).await;
    }

    async fn set_password(&self, password: &str) {
        let (address, credential) = (user(), main_password(password));
        self.change(MetaCommand::PutCredential { address, credential }).await;
    }

    /// Names of the logins that still have access after the promised delay. Connections, streams and cookie agree.
    async fn survivors(&self) -> Vec<&'static str> {
        sleep(REVOCATION_DELAY_MAX).await;
        let mut names = self.open_connections();
        if self.node.logins.user_of_cookie(&self.cookie).await.is_ok() {
            names.push("browser");
        }
        assert_eq!(self.open_streams(), names);
        names
    }

    /// Connections that are not closed by now, even if their clients do not read.
    fn open_connections(&self) -> Vec<&'static str> {
        let is_open = |session: &SessionRegistration| {
            let signal = session.end_signal(ShutdownSignal::never());
            signal.wait_until_overdue().now_or_never().is_none()
        };
        let open = self.connections.iter().filter(|(_, session)| is_open(session));
        open.map(|(name, _)| *name).collect()
    }

    fn open_streams(&self) -> Vec<&'static str> {
        let open = self.streams.iter().filter(|(_, task)| !task.is_finished());
        open.map(|(name, _)| *name).collect()
    }
}

const ALL: [&str; 3] = ["main", "app", "browser"];
const NOBODY: [&str; 0] = [];

#[tokio::test(start_paused = true)]
async fn each_revocation_ends_its_sessions_and_no_others() {
    for (action, survivors) in [
        ("remove account", &NOBODY[..]),
        ("disable", &NOBODY),
        ("disable and enable", &NOBODY),
        ("kill sessions", &NOBODY),
        ("admin sets password", &["app"]),
        ("user sets password", &["app"]),
        ("second factor", &["app"]),
        ("remove app password", &["main", "browser"]),
        ("log other browsers out", &["main", "app"]),
        ("add app password", &ALL),
    ] {
        let scene = Scene::new().await;
        let (other, owner) = (&scene.other_node, &scene.owner);
        let logins = &other.logins;
        match action {
            "remove account" => scene.change(MetaCommand::RemoveAccount(user())).await,
            "disable" => scene.set_enabled(false).await,
            "disable and enable" => {
                scene.set_enabled(false).await;
                scene.set_enabled(true).await;
            }
            "kill sessions" => revoke_sessions(&other.cluster, owner.account).await.unwrap(),
            "admin sets password" => scene.set_password("newer").await,
            "user sets password" => {
                let changed =
                    logins.change_password(owner, "secret", "long enough", "", None, None);
                changed.await.unwrap();
            }
            "second factor" => {
                other.turn_on_second_factor(owner).await;
                assert_eq!(logins.sessions(owner).await.unwrap().len(), 1);
            }
            "remove app password" => logins.remove_app_password(owner, "Phone").await.unwrap(),
            "log other browsers out" => logins.end_other_sessions(owner).await.unwrap(),
            _ => {
                logins.add_app_password(owner, "Laptop", &[], FRESH).await.unwrap();
            }
        }
        assert_eq!(scene.survivors().await, survivors, "{action}");
    }
}

#[tokio::test(start_paused = true)]
async fn domain_suspension_ends_sessions_and_a_login_in_progress() {
    let scene = Scene::new().await;
    let cluster = &scene.node.cluster;
    let log_in = || {
        let context = LoginContext {
            logins: &scene.node.services,
            directory: cluster,
            scope: CredentialScope::Imap,
            ip: None,
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        LoginDriver::with_password(b"u@a.test", b"secret", context)
    };
    let in_progress = log_in().await;
    assert!(matches!(in_progress, LoginStep::Done(_)));
    let key = DomainSuspension::key(&user().domain);
    let suspend = policies::put(key.clone(), &DomainSuspension::default());
    scene.change(MetaCommand::ChangePolicies(vec![suspend])).await;
    assert_eq!(scene.survivors().await, NOBODY);
    let late = confirm_login(in_progress, &scene.connections[0].1, cluster).await;
    assert!(matches!(late, LoginStep::Failed(_)));
    assert!(matches!(log_in().await, LoginStep::Failed(_)));

    let resume = MetaCommand::ChangePolicies(vec![policies::delete(key)]);
    scene.change(resume).await;
    assert!(matches!(log_in().await, LoginStep::Done(_)));
}

#[tokio::test(start_paused = true)]
async fn login_with_the_new_password_survives_the_change() {
    let mut scene = Scene::new().await;
    scene.set_password("newer").await;
    scene.connect("new", "newer").await;
    sleep(REVOCATION_DELAY_MAX).await;
    assert_eq!(scene.open_connections(), ["app", "new"]);
}

#[tokio::test(start_paused = true)]
async fn cut_off_node_keeps_its_sessions_and_catches_up() {
    // With the second count, the entry of the change is overwritten before the node reads it.
    for later_entries in [0, REVOCATIONS_KEPT] {
        let scene = Scene::new().await;
        scene.node.cluster.set_reachable(false);
        scene.set_password("newer").await;
        let bystander = add_account(&scene).await;
        for _ in 0..later_entries {
            scene.change(MetaCommand::RecheckSessions(bystander)).await;
        }
        sleep(10 * REVOCATION_DELAY_MAX).await;
        assert_eq!(scene.open_connections(), ["main", "app"]);
        assert_eq!(scene.open_streams(), ALL);
        scene.node.cluster.set_reachable(true);
        assert_eq!(scene.survivors().await, ["app"]);
    }
}

async fn add_account(scene: &Scene) -> AccountId {
    let new = mailrook_store_api::meta::NewAccount {
        address: mailrook_types::Address::parse("other@a.test").unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    match scene.other_node.cluster.command(MetaCommand::AddAccount(new)).await {
        Ok(MetaReply::Account(record)) => record.id,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn idle_sessions_cost_no_reads() {
    let scene = Scene::new().await;
    scene.directory.queries.store(0, Ordering::Relaxed);
    sleep(20 * POLL_INTERVAL).await;
    let queries = scene.directory.queries.load(Ordering::Relaxed);
    assert!((19..=21).contains(&queries), "{queries}");
}

#[tokio::test(start_paused = true)]
async fn token_session_ends_when_sessions_are_revoked() {
    let scene = Scene::new().await;
    // The session of a token is one without a password.
    scene.connections[0].1.set_password(None);
    assert_eq!(scene.survivors().await, ALL);
    scene.change(MetaCommand::RevokeSessions(scene.owner.account)).await;
    assert_eq!(scene.survivors().await, NOBODY);
}
