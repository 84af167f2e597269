//! Admin commands over the socket, against the in-memory twin.

mod access;
mod account_names;
mod account_sync;
mod app_passwords;
mod apply;
mod auto_rebalance;
mod backends;
mod custody;
mod delegation;
mod delimiters;
mod dkim;
mod dkim_rotation;
mod escalation;
mod held_mail;
mod identity;
mod leaving;
mod legal_holds;
mod lifecycle;
mod listing;
mod lockout;
mod messages;
mod namespaces;

use std::{os::unix::fs::PermissionsExt, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use mailrook_admin_api::{
    AdminClient, AdminClientError, AdminReply, AdminRequest, MailboxShare, ReloadResult, Secret,
    ServerHealth, ServerStatus, SessionDetail, SessionInfo, SessionPage, SessionsEnded,
    ShareGrantee, UnreachedNode,
};
use mailrook_admin_host::{AccountLoads, SessionHost};
use mailrook_net::{
    BlockingPool, ConnectionLimiter, ConnectionLimits, SessionEndMessage, ShutdownTrigger,
};
use mailrook_sender::DsnGenerator;
use mailrook_store_api::{AccountDirectory, Mailstore};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Domain};
use murder_proxy_sessions::{SessionFilter, SessionTarget};
use serde_json::{Value, json};

use super::{
    AdminEntryPoint, AdminError, AdminListener, ExaminationInput, RequestHandler, ServerHost,
    StartupHost, admin_router,
};

mod quarantine;
mod queue;
mod quota;
mod racing_writers;
mod reply_schemas;
mod request_checks;
mod restore;
mod rules;
mod sending;

struct StillHost;

fn status(not_ready_because: Vec<String>) -> ServerStatus {
    ServerStatus {
        version: "0".to_owned(),
        pid: 1,
        hostname: Domain::parse("m.test").unwrap(),
        uptime_seconds: 1,
        ready: not_ready_because.is_empty(),
        not_ready_because,
        draining: false,
        refuses: Vec::new(),
        listeners: Vec::new(),
        node: Value::Null,
        certificates: Vec::new(),
        failed_orders: Vec::new(),
        queue: None,
        cluster: None,
        cluster_unreached: None,
        catch_ups: Vec::new(),
        memory: Vec::new(),
        backup: None,
        cold: None,
        scrub: None,
        migrations: None,
        account_sync: None,
        upgrade: None,
        reported_problems: Vec::new(),
    }
}

fn health(not_ready_because: Vec<String>) -> ServerHealth {
    ServerHealth {
        ready: not_ready_because.is_empty(),
        usable: true,
        not_synced_because: Vec::new(),
        not_ready_because,
    }
}

impl StartupHost for StillHost {
    fn recover<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Vec<u8>> {
        Box::pin(std::future::ready(request.to_vec()))
    }

    fn status(&self) -> ServerStatus {
        status(vec!["it waits".to_owned()])
    }

    fn health(&self) -> ServerHealth {
        health(vec!["it waits".to_owned()])
    }

    fn stop(&self) {}
}

impl ServerHost for StillHost {
    fn has_trusted_hosts(&self) -> bool {
        true
    }

    fn reporter(&self) -> DsnGenerator {
        DsnGenerator {
            hostname: Domain::parse("m.test").unwrap(),
            lifetime: Duration::from_secs(3_600),
            signer: None,
            return_paths: None,
        }
    }

    fn status(&self) -> BoxFuture<'_, ServerStatus> {
        async { status(Vec::new()) }.boxed()
    }

    fn health(&self) -> ServerHealth {
        health(Vec::new())
    }

    fn examined(&self) -> BoxFuture<'_, Result<ExaminationInput, String>> {
        async { Err("there is no DNS here".to_owned()) }.boxed()
    }

    fn sessions(&self) -> Arc<dyn SessionHost> {
        Arc::new(OneSession)
    }

    fn reload(&self) -> Result<ReloadResult, String> {
        Err("F:1: wrong".to_owned())
    }

    fn clear_errors(&self) {}

    fn stop(&self) {}

    fn public_site(&self) -> Option<crate::PublicSite> {
        None
    }

    fn cluster(&self) -> Option<Arc<dyn super::ClusterHost>> {
        None
    }
}

/// One session, whose user is `one@example.test`, and a node that does not answer.
struct OneSession;

fn unreached() -> Vec<UnreachedNode> {
    vec![UnreachedNode { node: "m3".to_owned(), why: "nothing is heard of it".to_owned() }]
}

fn one_session() -> SessionInfo {
    SessionInfo {
        backend: None,
        id: "m1-0123456789".to_owned(),
        node: "m1".to_owned(),
        service: "imaps".to_owned(),
        peer: "192.0.2.7:1".to_owned(),
        originating_ip: None,
        tls: true,
        user: Some("one@example.test".to_owned()),
        since: "2026-03-01T08:00:00Z".to_owned(),
        mailbox: None,
        command: Some("IDLE".to_owned()),
        lasting_ms: 5,
        shard: Some(1),
        leader: None,
        received_bytes: 1,
        sent_bytes: 2,
        resumed: 0,
        replayed: 0,
        ended: None,
    }
}

impl SessionHost for OneSession {
    fn list(
        &self,
        filter: SessionFilter,
        node: Option<String>,
        after: Option<String>,
    ) -> BoxFuture<'_, Result<SessionPage, AdminError>> {
        let session = one_session();
        let wanted = filter.takes(&session.service, session.user.as_deref(), None);
        let is_there = node.is_none_or(|node| node == session.node) && after.is_none();
        let page = SessionPage {
            next: Some(session.id.clone()),
            sessions: Vec::from_iter((wanted && is_there).then_some(session)),
            unreached: unreached(),
            ..SessionPage::default()
        };
        async { Ok(page) }.boxed()
    }

    fn show(&self, id: String) -> BoxFuture<'_, Result<SessionDetail, AdminError>> {
        let session = one_session();
        async move {
            match id == session.id {
                true => Ok(SessionDetail { session, stalls: Vec::new() }),
                false => Err(AdminError::Refused("there is no such session".to_owned())),
            }
        }
        .boxed()
    }

    fn loads(&self) -> BoxFuture<'_, AccountLoads> {
        async { AccountLoads::default() }.boxed()
    }

    fn end_of_password(
        &self,
        user: Address,
        account: AccountId,
        password: String,
        reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>> {
        let ended = SessionsEnded {
            ended: 1,
            ids: vec![format!("{user}, account {account}, {password:?}: {reason}")],
            unreached: Vec::new(),
        };
        async { Ok(ended) }.boxed()
    }

    fn end(
        &self,
        whom: SessionTarget,
        account: Option<AccountId>,
        reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>> {
        let whom = match whom {
            SessionTarget::Session(id) => id,
            SessionTarget::User(user) => format!("{user}, account {account:?}"),
        };
        let ended = SessionsEnded {
            ended: 1,
            ids: vec![format!("{whom}: {reason}")],
            unreached: unreached(),
        };
        async { Ok(ended) }.boxed()
    }
}

struct Server {
    client: AdminClient,
    handler: RequestHandler,
    twin: MemoryCluster,
    folder: tempfile::TempDir,
    tcp: std::net::SocketAddr,
    trigger: ShutdownTrigger,
    task: tokio::task::JoinHandle<()>,
}

fn start() -> Server {
    start_with(ConnectionLimits::default())
}

fn start_with(limits: ConnectionLimits) -> Server {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("admin.sock");
    let tcp = mailrook_config::ListenAddress::parse("127.0.0.1:0").unwrap();
    let door = AdminListener::open(&path, &[tcp]).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let address = door.tcp_addresses()[0];
    let twin = MemoryCluster::new();
    let admin = RequestHandler {
        sieve: sieve_store(&twin),
        directory: Arc::new(twin.clone()) as Arc<dyn AccountDirectory>,
        mailstore: Arc::new(twin.clone()) as Arc<dyn Mailstore>,
        tables: Arc::new(twin.clone()),
        queue: Arc::new(twin.clone()),
        display_names: Arc::default(),
        dkim_lock: Arc::default(),
        drafts: Arc::default(),
        hashing: BlockingPool::new(2, 10),
        bayes: mailrook_bayes::JunkClassifier::new(Arc::new(twin.clone())),
        host: Arc::new(StillHost),
    };
    let (trigger, shutdown) = ShutdownTrigger::new();
    let desk = AdminEntryPoint::new(Arc::new(StillHost));
    desk.open(admin.clone());
    let router = admin_router(desk, axum::Router::new());
    let task = tokio::spawn(door.serve(router, ConnectionLimiter::new(limits), shutdown));
    Server {
        handler: admin,
        client: AdminClient::new(&path),
        tcp: address,
        twin,
        folder,
        trigger,
        task,
    }
}

impl Server {
    /// Gets the server's answer to a request in JSON, with a word for the kind of failure.
    async fn ask(&self, request: Value) -> Value {
        let request: AdminRequest = serde_json::from_value(request).unwrap();
        match self.client.call(&request).await {
            Ok(reply) => reply_schemas::checked_json(&request, &reply),
            Err(AdminClientError::Refused(refusal)) => json!({ "refused": refusal }),
            Err(AdminClientError::Unavailable(text)) => json!({ "unavailable": text }),
            Err(other) => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn a_move_rate_of_zero_is_refused() {
    let server = start();
    let request = json!({"command": "move-rate", "bytes_per_second": 0});
    let reply = server.ask(request).await;
    let text = reply["refused"].as_str().unwrap();
    assert!(text.contains("must be above 0"), "{text}");
}

#[tokio::test]
async fn a_process_that_starts_says_what_it_waits_for() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("admin.sock");
    let door = AdminListener::open(&path, &[]).unwrap();
    let (_trigger, shutdown) = ShutdownTrigger::new();
    let desk = AdminEntryPoint::new(Arc::new(StillHost));
    let router = admin_router(desk, axum::Router::new());
    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    let _task = tokio::spawn(door.serve(router, limiter, shutdown));
    let client = AdminClient::new(&path);
    let Ok(AdminReply::Status(told)) = client.call(&AdminRequest::Status).await else {
        panic!("no status");
    };
    assert_eq!(told.not_ready_because, ["it waits"]);
    let list = AdminRequest::DomainList { after: None, limit: None };
    match client.call(&list).await {
        Err(AdminClientError::Unavailable(why)) => assert_eq!(why, "not ready: it waits"),
        other => panic!("{other:?}"),
    }
    client.call(&AdminRequest::Stop).await.unwrap();
}

#[tokio::test]
async fn junk_is_taught_and_forgotten() {
    let server = start();
    for request in [
        json!({"command": "domain-add", "domain": "example.test", "without_keys": true}),
        json!({"command": "account-add", "address": "a@example.test", "password": null}),
    ] {
        server.ask(request).await;
    }
    let tokens =
        mailrook_bayes::MessageTokens::from_message(b"Subject: cheap pills\r\n\r\n").to_text();
    let learn = |label: Value| {
        let message = json!({"digest": vec![7; 32], "tokens": tokens});
        json!({"command": "bayes-learn", "user": "a@example.test", "label": label, "messages": [message]})
    };
    for (label, learnt, junk) in [("junk".into(), 1, 1), ("junk".into(), 0, 1), (Value::Null, 1, 0)]
    {
        let done = server.ask(learn(label)).await;
        assert_eq!(done, json!({"learnt": learnt, "read": 1, "next": null}));
        for request in [
            json!({"command": "bayes-stats"}),
            json!({"command": "bayes-stats", "user": "a@example.test"}),
        ] {
            assert_eq!(server.ask(request).await["junk"], junk);
        }
    }
    let score = server.ask(json!({"command": "bayes-score", "tokens": tokens}));
    let refused = "cannot classify the message: trained on 0 spam and 0 ham messages; 25 of each are required";
    assert_eq!(score.await["refused"], refused);
    let mailbox = json!({"command": "bayes-learn-mailbox", "user": "a@example.test", "mailbox": "Junk", "label": "junk"});
    assert_eq!(server.ask(mailbox).await["read"], 0);
    let forget = json!({"command": "bayes-forget", "user": "a@example.test"});
    assert_eq!(server.ask(forget).await, json!({"done": true}));
}

/// connect(2) refuses an ordinary file as it refuses a dead process's socket; the file is somebody's data.
#[tokio::test]
async fn a_file_in_the_sockets_place_is_left_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("admin.sock");
    std::fs::write(&path, "precious").unwrap();
    let said = AdminListener::open(&path, &[]).err().unwrap().to_string();
    assert!(said.contains("is not a socket"), "{said}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");

    // What a dead process left is replaced.
    std::fs::remove_file(&path).unwrap();
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists());
    AdminListener::open(&path, &[]).unwrap();
}

#[tokio::test]
async fn an_account_from_its_beginning_to_its_end() {
    let server = start();
    let done = json!({"done": true});
    assert_eq!(server.ask(json!({"command": "domain-add", "domain": "Example.test"})).await, done);
    let added = server
        .ask(json!({"command": "account-add", "address": "user1@example.test", "password": "correct horse"}))
        .await;
    assert_eq!(added["account"]["user"], "user1@example.test");
    assert_eq!(added["account"]["passwords"], 1);
    let again = server
        .ask(
            json!({"command": "account-add", "address": "user1@example.test", "password": "other"}),
        )
        .await;
    assert_eq!(again, json!({"refused": "user1@example.test already exists"}));
    let nowhere = server
        .ask(json!({"command": "account-add", "address": "user1@other.test", "password": null}))
        .await;
    assert_eq!(nowhere, json!({"refused": "other.test is not a local domain"}));

    let renamed = server
        .ask(json!({"command": "lifecycle", "operation": "account-rename", "from": "user1@example.test", "to": "new@example.test"}))
        .await;
    assert_eq!(
        (&renamed["account"]["user"], &renamed["account"]["id"]),
        (&json!("new@example.test"), &json!("a1"))
    );
    let quota = server
        .ask(json!({"command": "account-quota", "address": "new@example.test", "quota_bytes": 5, "quota_messages": null}))
        .await;
    assert_eq!(quota["account"]["quota_bytes"], 5);
    let off = server
        .ask(json!({"command": "account-enable", "address": "new@example.test", "enabled": false}))
        .await;
    assert_eq!(off["account"]["enabled"], false);
    let found =
        server.ask(json!({"command": "mailbox-where", "address": "new@example.test"})).await;
    assert_eq!(
        found,
        json!({"user": "new@example.test", "shard": 1, "leader": "m.test", "replicas": ["m.test"]})
    );
    let list = server.ask(json!({"command": "account-list"})).await;
    assert_eq!(list["accounts"].as_array().map(Vec::len), Some(1));
    server.ask(json!({"command": "account-remove", "address": "new@example.test"})).await;
    let gone = server.ask(json!({"command": "account-show", "address": "new@example.test"})).await;
    assert_eq!(gone, json!({"refused": "there is no account new@example.test"}));
    assert_eq!(
        server.ask(json!({"command": "domain-remove", "domain": "example.test"})).await,
        done
    );
}

#[tokio::test]
async fn passwords_are_kept_as_verifiers_that_share_a_salt() {
    let server = start();
    server
        .ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .await;
    let one = "one@example.test";
    server
        .ask(json!({"command": "account-add", "address": one, "password": "correct horse"}))
        .await;
    let phone = json!({"command": "password-add", "address": one, "name": "phone", "scopes": ["imap"], "password": "battery"});
    assert_eq!(server.ask(phone.clone()).await["account"]["passwords"], 2);
    assert_eq!(
        server.ask(phone).await,
        json!({"refused": "one@example.test already has a password named \"phone\"; use `set` to replace it"})
    );
    let set =
        json!({"command": "password-set", "address": one, "name": "fone", "password": "staple"});
    assert_eq!(server.ask(set).await, json!({"refused": "there is no password named \"fone\""}));
    let bad =
        json!({"command": "password-set", "address": one, "name": "phone", "password": "a\nb"});
    assert_eq!(
        server.ask(bad).await,
        json!({"refused": "a password must not contain control characters"})
    );
    let list = server.ask(json!({"command": "password-list", "address": one})).await;
    let names: Vec<_> = list["passwords"]
        .as_array()
        .unwrap()
        .iter()
        .map(|p| (p["name"].clone(), p["scopes"].clone()))
        .collect();
    assert_eq!(names, [(json!("main"), json!([])), (json!("phone"), json!(["imap"]))]);
    assert!(!list.to_string().contains("SCRAM"), "verifiers are not shown: {list}");

    let record =
        server.twin.account_by_address(&one.to_owned().try_into().unwrap()).await.unwrap().unwrap();
    let salts: Vec<_> = record
        .credentials
        .iter()
        .map(|c| mailrook_sasl::PasswordVerifier::from_bytes(&c.verifier).unwrap().salt().unwrap())
        .collect();
    assert_eq!(salts[0], salts[1]);
    for credential in &record.credentials {
        let text = String::from_utf8_lossy(&credential.verifier).into_owned();
        assert!(!text.contains("correct") && !text.contains("battery"));
    }
}

#[tokio::test]
async fn aliases_and_catch_alls() {
    let server = start();
    let done = json!({"done": true});
    server
        .ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .await;
    server
        .ask(json!({"command": "account-add", "address": "one@example.test", "password": null}))
        .await;
    let add = json!({"command": "alias-add", "address": "all@example.test", "targets": ["one@example.test", "x@else.test"]});
    assert_eq!(server.ask(add).await, done);
    let list = server.ask(json!({"command": "alias-list", "domain": "example.test"})).await;
    assert_eq!(
        list,
        json!({"aliases": [{"alias": "all@example.test", "targets": ["one@example.test", "x@else.test"]},
            {"alias": "postmaster@example.test", "targets": ["one@example.test"], "is_default": true}]})
    );
    assert_eq!(
        server
            .ask(json!({"command": "alias-remove", "address": "all@example.test", "targets": []}))
            .await,
        done
    );
    let all = json!({"command": "domain-catch-all", "domain": "example.test", "target": "one@example.test"});
    assert_eq!(server.ask(all).await, done);
    let domains = server.ask(json!({"command": "domain-list"})).await;
    assert_eq!(domains["domains"][0]["catch_all"], "one@example.test");
    let postmaster =
        json!({"command": "alias-remove", "address": "postmaster@example.test", "targets": []});
    assert_eq!(
        server.ask(postmaster).await,
        json!({"refused": "postmaster@ exists in every domain"})
    );
}

#[tokio::test]
async fn unknown_is_not_absent() {
    let server = start();
    server.twin.set_reachable(false);
    let show = server.ask(json!({"command": "account-show", "address": "one@example.test"})).await;
    assert!(
        show["unavailable"].as_str().unwrap().contains("the mail store is unavailable"),
        "{show}"
    );
}

#[tokio::test]
async fn a_reload_that_fails_says_why_and_the_end_removes_the_socket() {
    let server = start();
    assert_eq!(server.ask(json!({"command": "reload"})).await, json!({"refused": "F:1: wrong"}));
    let path = server.folder.path().join("admin.sock");
    assert!(AdminListener::open(&path, &[]).is_err(), "a second server must not take the socket");
    server.trigger.shut_down();
    server.task.await.unwrap();
    assert!(!path.exists());
    let error = server.client.call(&AdminRequest::Status).await.unwrap_err();
    assert!(error.to_string().contains("is the server running?"), "{error}");
    // What a killed server leaves behind is no obstacle.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(AdminListener::open(&path, &[]).is_ok());
}

#[tokio::test]
async fn what_is_not_understood_is_said() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let server = start();
    let mut socket =
        tokio::net::UnixStream::connect(server.folder.path().join("admin.sock")).await.unwrap();
    let body = "{\"command\":\"domain-add\",\"domain\":\"not a domain\"}";
    let request = format!(
        "POST /v1/command HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
    assert!(answer.contains("is not a valid domain name"), "{answer}");
}

#[tokio::test]
async fn connection_limits_apply_to_the_port_but_not_the_socket() {
    use tokio::io::AsyncReadExt;
    let server = start_with(ConnectionLimits { connections_max: 0, ..ConnectionLimits::default() });
    let mut socket = tokio::net::TcpStream::connect(server.tcp).await.unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
    server.client.call(&AdminRequest::Status).await.unwrap();
}

/// A port on loopback can be reached by everybody on this machine, and by what a browser runs.
#[tokio::test]
async fn the_port_wants_its_token() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let server = start();
    let token = std::fs::read_to_string(server.folder.path().join("admin.token")).unwrap();
    for (header, expected) in [
        (String::new(), "401"),
        ("Authorization: Bearer \r\n".to_owned(), "401"),
        (format!("Authorization: Bearer {}x\r\n", &token[..63]), "401"),
        (format!("Authorization: Bearer {token}\r\n"), "200"),
    ] {
        let mut socket = tokio::net::TcpStream::connect(server.tcp).await.unwrap();
        let request =
            format!("GET /v1/status HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{header}\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {expected} ")), "{header}: {answer}");
    }
    let mode =
        std::fs::metadata(server.folder.path().join("admin.token")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_password_is_not_printed() {
    let request = AdminRequest::PasswordSet {
        address: "one@example.test".to_owned().try_into().unwrap(),
        name: "main".to_owned(),
        password: Secret::new("hunter2".to_owned()),
    };
    assert!(!format!("{request:?}").contains("hunter2"));
}

/// The client tells replies apart by their fields alone.
#[tokio::test]
async fn each_reply_is_read_as_what_it_is() {
    let server = start();
    let reply = server.client.call(&AdminRequest::Status).await.unwrap();
    assert!(matches!(reply, AdminReply::Status(_)), "{reply:?}");
    server
        .ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .await;
    let list = AdminRequest::DomainList { after: None, limit: None };
    assert!(matches!(server.client.call(&list).await, Ok(AdminReply::Domains { .. })));
    server
        .ask(json!({"command": "account-add", "address": "one@example.test", "password": null}))
        .await;
    let address: Address = "one@example.test".to_owned().try_into().unwrap();
    let list = AdminRequest::PasswordList { address: address.clone() };
    assert!(matches!(server.client.call(&list).await, Ok(AdminReply::Passwords { .. })));
    let share = |with: &str, rights: &str| AdminRequest::MailboxShare {
        owner: address.clone(),
        mailbox: "INBOX".to_owned(),
        with: ShareGrantee::parse(with).unwrap(),
        rights: rights.to_owned(),
    };
    let reply = server.client.call(&share("anyone", "lrd")).await;
    assert!(matches!(reply, Ok(AdminReply::Done { .. })), "{reply:?}");
    let own = share(&address.to_string(), "lr");
    let reply = server.client.call(&own).await;
    assert!(matches!(reply, Err(AdminClientError::Refused(_))), "{reply:?}");
    let list =
        AdminRequest::MailboxShares { owner: address.clone(), mailbox: Some("INBOX".to_owned()) };
    let Ok(AdminReply::Shares { shares }) = server.client.call(&list).await else {
        panic!("no shares");
    };
    let given = MailboxShare {
        mailbox: "INBOX".to_owned(),
        with: ShareGrantee::Anyone,
        rights: "lrte".to_owned(),
    };
    assert_eq!(shares, [given]);
    let rename = |to: &str| {
        AdminRequest::Lifecycle(mailrook_admin_api::LifecycleRequest::AccountRename {
            from: address.clone(),
            to: to.to_owned().try_into().unwrap(),
            keep_old_address: false,
        })
    };
    let reply = server.client.call(&rename("one@other.test")).await;
    assert!(matches!(reply, Err(AdminClientError::Refused(_))), "{reply:?}");
    let reply = server.client.call(&list).await;
    assert!(matches!(&reply, Ok(AdminReply::Shares { shares }) if shares.len() == 1), "{reply:?}");
    let reply = server.client.call(&share("anyone", "")).await;
    assert!(matches!(reply, Ok(AdminReply::Done { .. })), "{reply:?}");
    let reply = server.client.call(&list).await;
    assert!(matches!(&reply, Ok(AdminReply::Shares { shares }) if shares.is_empty()), "{reply:?}");
    let set_use = |mailbox: &str, attribute: &str| AdminRequest::MailboxSpecialUse {
        address: address.clone(),
        mailbox: mailbox.to_owned(),
        special_use: Some(attribute.to_owned()),
    };
    for (mailbox, attribute) in [("INBOX", "\\Sent"), ("Typo", "\\Sent"), ("Sent", "\\All")] {
        let reply = server.client.call(&set_use(mailbox, attribute)).await;
        assert!(reply.is_err(), "{mailbox} {attribute}: {reply:?}");
    }
    let reply = server.client.call(&set_use("Archive", "\\Sent")).await;
    assert!(matches!(reply, Ok(AdminReply::Done { .. })), "{reply:?}");
    let list = AdminRequest::MailboxList { address: address.clone() };
    let Ok(AdminReply::Mailboxes { mailboxes, .. }) = server.client.call(&list).await else {
        panic!("no mailboxes");
    };
    let sent = mailboxes.iter().filter(|mailbox| mailbox.special_use.as_deref() == Some("\\Sent"));
    let sent: Vec<&str> = sent.map(|mailbox| &*mailbox.name).collect();
    assert_eq!(sent, ["Archive"]);
    let found = AdminRequest::MailboxWhere { address };
    let reply = server.client.call(&found).await;
    assert!(
        matches!(&reply, Ok(AdminReply::Where(found)) if found.replicas == ["m.test"]),
        "{reply:?}"
    );
}

#[tokio::test]
async fn sessions_are_listed_shown_and_ended() {
    let server = start();
    // As older programs ask.
    let all = server.ask(json!({"command": "session-list"})).await;
    assert_eq!(all["sessions"][0]["id"], "m1-0123456789");
    assert_eq!(all["unreached"][0]["node"], "m3");
    assert_eq!(all["next"], "m1-0123456789");
    for (filter, count) in [
        (json!({"user": "one@example.test"}), 1),
        (json!({"user": "two@example.test"}), 0),
        (json!({"domain": "example.test", "protocol": "imap"}), 1),
        (json!({"protocol": "pop3"}), 0),
        (json!({"node": "m2"}), 0),
        (json!({"after": "m1-0123456789"}), 0),
    ] {
        let mut request = json!({"command": "session-list"});
        let fields = request.as_object_mut().unwrap();
        fields.extend(filter.as_object().unwrap().clone());
        let page = server.ask(request.clone()).await;
        assert_eq!(page["sessions"].as_array().unwrap().len(), count, "{request}");
    }
    let show = |id: &str| server.ask(json!({"command": "session-show", "id": id}));
    assert_eq!(show("m1-0123456789").await["session"]["command"], "IDLE");
    let unknown = json!({"refused": "there is no such session"});
    assert_eq!(show("m1-9876543210").await, unknown);
    let one = server.ask(json!({"command": "session-kill", "id": "m1-0123456789"})).await;
    let told = "m1-0123456789: ended by an administrator";
    assert_eq!(one["ids"][0], told);
    let of_user = server
        .ask(json!({"command": "session-kill", "user": "one@example.test", "reason": "go"}))
        .await;
    assert_eq!((&of_user["ended"], &of_user["unreached"][0]["node"]), (&json!(1), &json!("m3")));
    // A user is an account, by whichever name; who has none is a name alone.
    for request in [
        json!({"command": "domain-add", "domain": "example.test", "without_keys": true}),
        json!({"command": "account-add", "address": "one@example.test", "password": "secret"}),
        json!({"command": "alias-add", "address": "sales@example.test", "targets": ["one@example.test"]}),
        json!({"command": "domain-catch-all", "domain": "example.test", "target": "one@example.test"}),
    ] {
        let done = server.ask(request).await;
        assert!(done.get("refused").is_none(), "{done}");
    }
    let id = (server.twin.account_by_address(&Address::parse("one@example.test").unwrap()).await)
        .unwrap()
        .unwrap()
        .id;
    let (known, unknown) = (format!("{:?}", Some(id)), "None".to_owned());
    for (user, account) in [
        ("One@Example.test", &known),
        ("SALES@example.test", &known),
        ("mistyped@example.test", &unknown),
        ("one+tag@example.test", &unknown),
        ("one@elsewhere.test", &unknown),
    ] {
        let ended = server.ask(json!({"command": "session-kill", "user": user})).await;
        let told = ended["ids"][0].to_string();
        assert!(told.contains(&format!("account {account}:")), "{told}");
    }
    for (request, word) in [
        (json!({"command": "session-kill"}), "either"),
        (json!({"command": "session-kill", "id": "x", "user": "one@example.test"}), "either"),
        (json!({"command": "session-kill", "id": "x", "reason": "a\r\n* OK"}), "printable"),
    ] {
        let refused = server.ask(request).await["refused"].to_string();
        assert!(refused.contains(word), "{refused}");
    }
}

fn sieve_store(twin: &MemoryCluster) -> mailrook_sieve_store::SieveStore {
    let (twin, config) = (Arc::new(twin.clone()), Default::default());
    mailrook_sieve_store::SieveStore::new(twin.clone(), twin, config)
}
