//! Requests of JMAP clients over the in-memory store: on a router, and on connections where those matter.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, Request},
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use http_body_util::BodyExt;
use mailrook_auth::{LoginServices, RevocationWatcher};
use mailrook_jmap::{
    CallContext, Invocation, MethodError, Methods, SetArguments, SetErrorType, SetResponse,
};
use mailrook_net::{
    BlockingPool, ClientConnection, ConnectionLimiter, ConnectionLimits, LoginThrottle,
    LoginThrottleSettings, PeerAddress, SessionId, SessionRegistry, ShutdownSignal,
    ShutdownTrigger, Stream,
};
use mailrook_sasl::{FakeSaltKey, Password, PasswordCache, PasswordSalt, PasswordVerifier};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, DirectoryCalls, PreparedMessage,
    meta::{Credential, MetaCommand, NewAccount, meta_command},
    shard::{AccountOperation, MailboxRef, NewMailbox},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Domain, Flags, MailboxName, Timestamp};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use tower::ServiceExt;

use super::*;

mod retries;
mod shared_events;
mod web_push;
mod websocket;

/// `u@a.test` with the password `secret`.
const LOGIN: (&str, &str) = ("authorization", "Basic dUBhLnRlc3Q6c2VjcmV0");
const JSON: (&str, &str) = ("content-type", "application/json");

/// Data type whose objects are only counted.
#[derive(Default)]
struct Notes {
    created: AtomicUsize,
    /// The store does not answer for a note with the creation id `late`.
    is_away: AtomicBool,
    /// Number of `Note/set` calls that have begun.
    begun: AtomicUsize,
    /// Delays `Note/set` while it is locked for writing.
    pause: tokio::sync::RwLock<()>,
    /// Ids by creation key: like the store, it creates one note for each.
    ids: parking_lot::Mutex<std::collections::HashMap<[u8; 32], usize>>,
}

impl Methods for Notes {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            if call.name == "Note/countAccounts" {
                let count = json!({"count": context.session_accounts.len()});
                return Ok(vec![Invocation::reply("Note/countAccounts", &count)]);
            }
            if call.name == "Note/get" {
                let state = json!({"state": self.created.load(Ordering::Relaxed).to_string()});
                return Ok(vec![Invocation::reply("Note/get", &state)]);
            }
            self.begun.fetch_add(1, Ordering::Relaxed);
            drop(self.pause.read().await);
            // A call that destroys has its creation refused.
            if call.arguments.contains_key("destroy") {
                let mut response = json!({"notCreated": {"k": {"type": "invalidProperties"}}});
                match self.is_away.load(Ordering::Relaxed) {
                    true => response["notDestroyed"] = json!({"N0": {"type": "serverUnavailable"}}),
                    false => response["destroyed"] = json!(["N0"]),
                }
                return Ok(vec![Invocation::reply("Note/set", &response)]);
            }
            let mut arguments = mailrook_jmap::Arguments::new(call.arguments);
            let set = SetArguments::take(&mut arguments, &context.limits)?;
            context.account(&set.account_id)?;
            let mut response = SetResponse::new(set.account_id, None, "1".to_owned());
            for (creation, _) in set.create {
                if creation.as_str() == "late" && self.is_away.load(Ordering::Relaxed) {
                    let error = SetErrorType::ServerUnavailable.into();
                    response.not_created.insert(creation, error);
                    continue;
                }
                let key = context.creation_key(&creation);
                let create = || self.created.fetch_add(1, Ordering::Relaxed);
                let id = *self.ids.lock().entry(key).or_insert_with(create);
                let id = json!({"id": format!("N{id}")});
                let properties = serde_json::from_value(id).unwrap();
                response.created.insert(creation, properties);
            }
            Ok(vec![Invocation::reply("Note/set", &response)])
        }
        .boxed()
    }
}

struct Site {
    cluster: MemoryCluster,
    notes: Arc<Notes>,
    router: Router,
    account: AccountId,
}

/// Password hash for all tests: hashing takes longer than most of them.
static VERIFIER: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let password = Password::prepare(b"secret").unwrap();
    PasswordVerifier::new(&password, PasswordSalt::from_bytes([3; 16])).to_bytes()
});

impl Site {
    /// Site with one user and the data type `Note`.
    async fn new() -> Site {
        let cluster = MemoryCluster::new();
        let address = Address::parse("u@a.test").unwrap();
        let account = NewAccount {
            address: address.clone(),
            credential: Some(Credential {
                name: "main".to_owned(),
                scopes: Vec::new(),
                verifier: VERIFIER.clone(),
                version: 0,
                created: Timestamp(0),
            }),
            quota_storage_bytes: None,
            quota_messages: None,
        };
        for command in [
            MetaCommand::AddDomain(Domain::parse("a.test").unwrap()),
            MetaCommand::AddAccount(account),
        ] {
            cluster.write(meta_command::any(command)).await.unwrap().unwrap();
        }
        let record = cluster.account_by_address(&address).await.unwrap().unwrap();
        cluster.create_account(&record).unwrap();
        let notes = Arc::default();
        Site { router: node(&cluster, &notes), cluster, notes, account: record.id }
    }

    async fn ask(&self, line: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Answer {
        ask(&self.router, line, headers, body).await
    }

    async fn call(&self, calls: Value) -> Value {
        let request =
            json!({"using": ["urn:ietf:params:jmap:core", "urn:test:notes"], "methodCalls": calls});
        let answer = self.ask("POST /jmap/api", &[LOGIN, JSON], request.to_string()).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json()["methodResponses"].take()
    }

    /// Adds a message to INBOX, as another session does.
    async fn append(&self) {
        let store: &dyn Mailstore = &self.cluster;
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let message = PreparedMessage::new(b"Subject: x\r\n\r\nbody\r\n").unwrap();
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::parse("INBOX").unwrap()),
            messages: vec![(Arc::new(message), Flags::default(), Timestamp(0))],
        };
        let appended = store.append(&mut sequence, self.account, append).await;
        appended.unwrap().unwrap();
    }

    async fn create_mailbox(&self, name: &str) {
        let store: &dyn Mailstore = &self.cluster;
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let operation = AccountOperation::CreateMailbox(NewMailbox {
            name: MailboxName::parse(name).unwrap(),
            special_use: None,
            subscribed: true,
        });
        let created = store.execute_operation(&mut sequence, self.account, operation);
        created.await.unwrap().unwrap();
    }
}

/// JMAP server of another process of the cluster.
fn node(cluster: &MemoryCluster, notes: &Arc<Notes>) -> Router {
    jmap_router(services(cluster, notes))
}

fn services(cluster: &MemoryCluster, notes: &Arc<Notes>) -> JmapServices {
    let process = Arc::new(cluster.connect_process());
    let services = LoginServices {
        cache: Arc::new(PasswordCache::new(10, Duration::from_secs(60)).unwrap()),
        fake_salts: FakeSaltKey::new([7; 32]),
        throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings::default())),
        hashing: BlockingPool::new(1, 10),
        tokens: None,
        config: Arc::default(),
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords: Arc::default(),
    };
    let limits = Limits {
        max_size_upload: 1_000_000,
        max_size_request: 100_000,
        max_concurrent_requests: 2,
        ..Limits::default()
    };
    let memory = process.memory_pool().clone();
    let uploads = UploadedFiles::new(Arc::clone(&process) as _, memory, limits.max_size_upload);
    let revocations = Arc::<RevocationWatcher>::default();
    let (watcher, directory) = (Arc::clone(&revocations), Arc::clone(&process));
    tokio::spawn(async move { watcher.run(&*directory, &SessionRegistry::new()).await });
    let logins = BrowserLogins::new(
        services,
        Arc::clone(&process) as _,
        Arc::clone(&process) as _,
        revocations,
    );
    JmapServices {
        logins,
        mailstore: Arc::clone(&process) as _,
        tables: process,
        blobs: Arc::new(UploadedBlobs(uploads.clone())),
        shared_accounts: Arc::new(mailrook_jmap::NoSharedAccounts),
        uploads,
        capabilities: vec![JmapCapability {
            uri: "urn:test:notes",
            properties: json!({}),
            account_properties: json!({"colours": 3}),
            data_types: &["Note"],
            polled_types: &["Note"],
            methods: Arc::clone(notes) as _,
        }],
        limits,
        memory_bytes_max: 640_000_000,
        web_push: None,
    }
}

struct Answer {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
}

impl Answer {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

fn request(line: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Request<Body> {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(path);
    request = request.header("host", "mail.a.test:8443");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body.into()).unwrap()
}

async fn ask(
    router: &Router,
    line: &str,
    headers: &[(&str, &str)],
    body: impl Into<Body>,
) -> Answer {
    let response = router.clone().oneshot(request(line, headers, body)).await;
    let (parts, body) = response.unwrap().into_parts();
    Answer {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: body.collect().await.unwrap().to_bytes(),
    }
}

#[tokio::test]
async fn session_object_tells_what_is_offered() {
    let site = Site::new().await;
    let anonymous = site.ask("GET /.well-known/jmap", &[], "").await;
    assert_eq!(anonymous.status, 401);
    assert!(anonymous.headers.contains_key("www-authenticate"));

    let answer = site.ask("GET /.well-known/jmap", &[LOGIN], "").await;
    assert_eq!(answer.headers["cache-control"], "no-cache, no-store, must-revalidate");
    let session = answer.json();
    let id = site.account.to_string();
    assert_eq!(session["username"], "u@a.test");
    assert_eq!(session["accounts"][&id]["isPersonal"], true);
    let notes = &session["accounts"][&id]["accountCapabilities"]["urn:test:notes"];
    assert_eq!(notes["colours"], 3);
    assert_eq!(
        session["primaryAccounts"],
        json!({"urn:ietf:params:jmap:core": id, "urn:test:notes": id})
    );
    let core = &session["capabilities"]["urn:ietf:params:jmap:core"];
    assert_eq!(core["maxSizeRequest"], 100_000);
    assert_eq!(session["apiUrl"], "https://mail.a.test:8443/jmap/api");
    for (template, variables) in [
        ("downloadUrl", &["accountId", "blobId", "type", "name"][..]),
        ("uploadUrl", &["accountId"]),
        ("eventSourceUrl", &["types", "closeafter", "ping"]),
    ] {
        for variable in variables {
            let template = session[template].as_str().unwrap();
            assert!(template.contains(&format!("{{{variable}}}")), "{template}");
        }
    }
    let echo = json!({"using": [], "methodCalls": [["Core/echo", {"a": 1}, "0"]]});
    let answer = site.ask("POST /jmap/api", &[LOGIN, JSON], echo.to_string()).await;
    assert_eq!(answer.json()["methodResponses"], echo["methodCalls"]);
    assert_eq!(answer.json()["sessionState"], session["state"]);
}

#[tokio::test]
async fn refused_requests_name_the_reason() {
    let site = Site::new().await;
    let large = json!({"using": [], "methodCalls": [], "x": "x".repeat(100_000)}).to_string();
    for (body, content_type, expected) in [
        ("{}", "text/plain", "notJSON"),
        ("{", "application/json; charset=utf-8", "notJSON"),
        ("{}", "application/json", "notRequest"),
        (r#"{"using":["x"],"methodCalls":[]}"#, "application/json", "unknownCapability"),
        (&*large, "application/json", "limit"),
    ] {
        let headers = [LOGIN, ("content-type", content_type)];
        let answer = site.ask("POST /jmap/api", &headers, body.to_owned()).await;
        assert_eq!(answer.status, 400);
        assert_eq!(answer.headers["content-type"], "application/problem+json");
        let kind = format!("urn:ietf:params:jmap:error:{expected}");
        assert_eq!(answer.json()["type"], kind);
    }
    // Methods of a capability that the request does not use do not exist for it.
    let call = json!({"using": [], "methodCalls": [["Note/set", {}, "0"]]}).to_string();
    let answer = site.ask("POST /jmap/api", &[LOGIN, JSON], call).await;
    assert_eq!(answer.json()["methodResponses"][0][1]["type"], "unknownMethod");
}

#[tokio::test]
async fn requests_of_a_user_are_limited() {
    let site = Site::new().await;
    let waiting: Vec<_> = (0..2)
        .map(|_| {
            let body = Body::from_stream(stream::pending::<Result<Bytes, String>>());
            let request = request("POST /jmap/api", &[LOGIN, JSON], body);
            tokio::spawn(site.router.clone().oneshot(request))
        })
        .collect();
    let third = loop {
        let third = site.ask("POST /jmap/api", &[LOGIN, JSON], "{}").await;
        if third.status == 429 {
            break third;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(third.json()["limit"], "maxConcurrentRequests");
    for request in waiting {
        request.abort();
        assert!(request.await.is_err());
    }
    let after = site.ask("POST /jmap/api", &[LOGIN, JSON], "{}").await;
    assert_eq!(after.status, 400);
}

#[tokio::test]
async fn uploaded_files_are_served_by_other_nodes_as_files() {
    let site = Site::new().await;
    let other = node(&site.cluster, &site.notes);
    let id = site.account;
    let upload = format!("POST /jmap/upload/{id}");
    let page = "<script>alert(1)</script>".repeat(20_000);
    let html = ("content-type", "text/html");
    let answer = site.ask(&upload, &[LOGIN, html], page.clone()).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    let file = answer.json();
    assert_eq!((&file["size"], &file["type"]), (&json!(500_000), &json!("text/html")));
    assert_eq!(file["accountId"], id.to_string());
    let untyped = site.ask(&upload, &[LOGIN, ("content-type", "")], "x").await;
    assert_eq!(untyped.json()["type"], "application/octet-stream");

    let blob = file["blobId"].as_str().unwrap();
    let path = format!("GET /jmap/download/{id}/{blob}/a%22b.html?accept=text/html");
    let answer = ask(&other, &path, &[LOGIN], "").await;
    assert_eq!((answer.status, answer.text()), (200, &*page));
    for (name, value) in [
        ("content-type", "application/octet-stream"),
        ("x-content-type-options", "nosniff"),
        ("content-length", "500000"),
        ("content-security-policy", "sandbox; default-src 'none'; frame-ancestors 'none'"),
    ] {
        assert_eq!(answer.headers[name], value);
    }
    let disposition = answer.headers["content-disposition"].to_str().unwrap();
    assert!(disposition.starts_with("attachment; filename=\"a_b.html\""), "{disposition}");

    for path in [
        format!("GET /jmap/download/a999/{blob}/x"),
        format!("GET /jmap/download/{id}/U00000000000000000000000000000000/x"),
        format!("GET /jmap/download/{id}/e1/x"),
    ] {
        assert_eq!(site.ask(&path, &[LOGIN], "").await.status, 404, "{path}");
    }
    assert_eq!(site.ask("POST /jmap/upload/a999", &[LOGIN], "x").await.status, 404);
    let large = site.ask(&upload, &[LOGIN], vec![0; 1_000_001]).await;
    assert_eq!((large.status, &large.json()["limit"]), (400, &json!("maxSizeUpload")));
}

#[tokio::test]
async fn pages_of_other_sites_may_ask_without_cookies() {
    let site = Site::new().await;
    let origin = ("origin", "https://client.example");
    let asks = [origin, ("access-control-request-method", "POST")];
    for path in ["/.well-known/jmap", "/jmap/api", "/jmap/upload/a1"] {
        let answer = site.ask(&format!("OPTIONS {path}"), &asks, "").await;
        assert_eq!(answer.status, 204);
        assert_eq!(answer.headers["access-control-allow-origin"], "*");
        assert!(!answer.headers.contains_key("access-control-allow-credentials"));
        let allowed = answer.headers["access-control-allow-headers"].to_str().unwrap();
        assert!(allowed.contains("Authorization") && !allowed.to_lowercase().contains("mailrook"));
    }
    for login in [&[origin, LOGIN][..], &[origin]] {
        let answer = site.ask("GET /jmap/session", login, "").await;
        assert_eq!(answer.headers["access-control-allow-origin"], "*");
    }
}

/// Reads the next event that is no ping.
async fn next_event(body: &mut axum::body::BodyDataStream) -> Option<String> {
    loop {
        let event = timeout(Duration::from_secs(60), body.next()).await.unwrap()?;
        let event = String::from_utf8(event.unwrap().to_vec()).unwrap();
        if event.starts_with("event: state") {
            return Some(event);
        }
    }
}

async fn open_events(
    site: &Site,
    types: &str,
    closeafter: &str,
    headers: &[(&str, &str)],
) -> axum::body::BodyDataStream {
    let line = format!("GET /jmap/events?types={types}&closeafter={closeafter}&ping=30");
    let headers = [&[LOGIN], headers].concat();
    let response = site.router.clone().oneshot(request(&line, &headers, "")).await.unwrap();
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    response.into_body().into_data_stream()
}

#[tokio::test]
async fn changes_are_told_as_they_happen() {
    let site = Site::new().await;
    let mut events = open_events(&site, "Email,Mailbox,Other", "no", &[]).await;
    site.append().await;
    let first = next_event(&mut events).await.unwrap();
    let data = first.lines().find_map(|line| line.strip_prefix("data: ")).unwrap();
    let change: Value = serde_json::from_str(data).unwrap();
    assert_eq!(change["@type"], "StateChange");
    let states = &change["changed"][site.account.to_string()];
    assert!(states["Email"].is_string() && states["Email"] == states["Mailbox"]);
    assert_eq!(states.as_object().unwrap().len(), 2);

    // A client that comes back hears what it missed, and only that.
    let id = first.lines().find_map(|line| line.strip_prefix("id: ")).unwrap();
    drop(events);
    site.append().await;
    let mut events = open_events(&site, "Email", "state", &[("last-event-id", id)]).await;
    let second = next_event(&mut events).await.unwrap();
    assert!(second > first, "{second}");
    assert_eq!(next_event(&mut events).await, None, "closes after a state");
}

#[tokio::test]
async fn event_stream_ends_with_its_password() {
    let site = Site::new().await;
    let mut events = open_events(&site, "Email", "no", &[]).await;
    site.append().await;
    assert!(next_event(&mut events).await.is_some());
    let remove = MetaCommand::RemoveCredential {
        address: Address::parse("u@a.test").unwrap(),
        name: "main".to_owned(),
    };
    site.cluster.command(remove).await.unwrap();
    assert_eq!(next_event(&mut events).await, None);
}

#[tokio::test(start_paused = true)]
async fn request_held_open_across_a_revocation_is_refused() {
    let site = Site::new().await;
    let (cluster, create) = (site.cluster.clone(), create_note(&site));
    let late_body = stream::once(async move {
        let address = Address::parse("u@a.test").unwrap();
        let disable = MetaCommand::SetEnabled { address, enabled: false };
        cluster.command(disable).await.unwrap();
        tokio::time::sleep(mailrook_auth::REVOCATION_DELAY_MAX).await;
        Ok::<_, std::io::Error>(create)
    });
    let answer = site.ask("POST /jmap/api", &[LOGIN, JSON], Body::from_stream(late_body)).await;
    assert_eq!(answer.status, 401);
    assert_eq!(site.notes.created.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_change_during_a_gap_in_the_notices_is_told() {
    let site = Site::new().await;
    let mut events = open_events(&site, "Email", "no", &[]).await;
    site.append().await;
    let first = next_event(&mut events).await.unwrap();
    site.cluster.set_loses_notices(true);
    site.append().await;
    let second = next_event(&mut events).await.unwrap();
    assert!(second > first, "{second}");
}

#[tokio::test]
async fn new_mail_is_told_apart_from_other_changes() {
    let site = Site::new().await;
    let events_since = async |state: &str| {
        let last = [("last-event-id", state)];
        let mut events = open_events(&site, "EmailDelivery,Mailbox", "state", &last).await;
        next_event(&mut events).await.unwrap()
    };
    site.append().await;
    let delivered = events_since("0").await;
    assert!(delivered.contains("EmailDelivery"), "{delivered}");
    let state = delivered.lines().find_map(|line| line.strip_prefix("id: "));
    site.create_mailbox("Work").await;
    let created = events_since(state.unwrap()).await;
    assert!(created.contains("Mailbox") && !created.contains("EmailDelivery"), "{created}");

    // A stream that goes on tells of the change first.
    let last = [("last-event-id", "0")];
    let mut events = open_events(&site, "*", "no", &last).await;
    let change = next_event(&mut events).await.unwrap();
    assert!(change.contains("Thread") && !change.contains("EmailDelivery"), "{change}");
    let delivered = next_event(&mut events).await.unwrap();
    assert!(delivered.contains("EmailDelivery"), "{delivered}");
}

#[tokio::test]
async fn other_states_are_told_after_changes_of_the_account() {
    let site = Site::new().await;
    let mut events = open_events(&site, "*", "no", &[]).await;
    let create = create_note(&site);
    site.ask("POST /jmap/api", &[LOGIN, JSON], create).await;
    site.append().await;
    let mut told = Vec::new();
    while !told.iter().any(|event: &String| event.contains("Note")) {
        told.push(next_event(&mut events).await.unwrap());
    }
    let last = told.pop().unwrap();
    assert!(last.contains(r#"{"Note":"1"}"#), "{last}");
    assert!(told[0].contains("Email"), "mail comes first: {told:?}");

    // Who comes back hears of what was missed, and of nothing else.
    let id_of = |event: &str| {
        let mut ids = event.lines().filter_map(|line| line.strip_prefix("id: "));
        ids.next().unwrap().to_owned()
    };
    for (id, is_told) in [(id_of(&told[0]), true), (id_of(&last), false)] {
        let back = [("last-event-id", &*id)];
        let mut events = open_events(&site, "Note", "state", &back).await;
        let event = timeout(Duration::from_millis(200), next_event(&mut events)).await;
        assert_eq!(event.is_ok(), is_told, "{id}: {event:?}");
    }
}

/// Client side of a connection to the site, in memory.
struct Client {
    stream: Stream,
    serving: tokio::task::JoinHandle<()>,
}

impl Client {
    fn connect(site: &Site, shutdown: ShutdownSignal) -> Client {
        let (client, server) = Stream::duplex(1 << 16);
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let connection = ClientConnection {
            stream: server,
            peer: PeerAddress::Unix,
            id: SessionId::next(),
            permit: limiter.admit(None).unwrap(),
            shutdown,
        };
        let router = site.router.clone();
        let serving = tokio::spawn(async move {
            crate::serve_connection(connection, None, router, &SessionRegistry::new()).await;
        });
        Client { stream: client, serving }
    }

    async fn send(&mut self, line: &str, body: &str) {
        let request = format!(
            "{line} HTTP/1.1\r\nHost: a.test\r\n{}: {}\r\n{}: {}\r\nContent-Length: {}\r\n\r\n{body}",
            LOGIN.0,
            LOGIN.1,
            JSON.0,
            JSON.1,
            body.len()
        );
        self.stream.write_all(request.as_bytes()).await.unwrap();
    }

    /// Reads until the text arrives.
    async fn read_until(&mut self, end: &str) -> String {
        let mut read = Vec::new();
        while !String::from_utf8_lossy(&read).contains(end) {
            let mut piece = [0; 4096];
            let reading = timeout(Duration::from_secs(60), self.stream.read(&mut piece));
            let count = reading.await.unwrap().unwrap();
            assert_ne!(count, 0, "{}", String::from_utf8_lossy(&read));
            read.extend_from_slice(&piece[..count]);
        }
        String::from_utf8(read).unwrap()
    }
}

#[tokio::test]
async fn refused_upload_is_discarded_so_that_the_client_reads_the_status() {
    let site = Site::new().await;
    let body = "x".repeat(5_000_000);
    for (field, status) in [("Host: a.test", "401"), ("not a field", "400")] {
        let mut client = Client::connect(&site, ShutdownSignal::never());
        let request = format!(
            "POST /jmap/upload/{} HTTP/1.1\r\n{field}\r\nContent-Length: {}\r\n\r\n{body}",
            site.account,
            body.len()
        );
        client.stream.write_all(request.as_bytes()).await.unwrap();
        client.read_until(&format!("HTTP/1.1 {status}")).await;
    }
}

/// Request that creates a note.
fn create_note(site: &Site) -> String {
    let create = json!({"accountId": site.account.to_string(), "create": {"k": {}}});
    json!({"using": ["urn:test:notes"], "methodCalls": [["Note/set", create, "0"]]}).to_string()
}

#[tokio::test]
async fn a_request_that_broke_off_goes_on_at_another_node_where_it_was() {
    let site = Site::new().await;
    let create = |creation: &str| {
        let set = json!({"accountId": site.account.to_string(), "create": {creation: {}}});
        json!(["Note/set", set, creation])
    };
    let calls = ["early", "late", "last"].map(create);
    let request = json!({"using": ["urn:test:notes"], "methodCalls": calls, "createdIds": {}});
    site.notes.is_away.store(true, Ordering::Relaxed);
    let answer = site.ask("POST /jmap/api", &[LOGIN, JSON], request.to_string());
    assert_eq!(answer.await.status, 503, "no failure is told of what may have happened");
    assert_eq!(site.notes.created.load(Ordering::Relaxed), 1);

    site.notes.is_away.store(false, Ordering::Relaxed);
    let other = node(&site.cluster, &site.notes);
    let again = ask(&other, "POST /jmap/api", &[LOGIN, JSON], request.to_string());
    let again = again.await.json();
    assert_eq!(again["createdIds"]["early"], "N0");
    for (at, creation) in ["early", "late", "last"].into_iter().enumerate() {
        let response = &again["methodResponses"][at];
        assert_eq!(response[1]["created"][creation]["id"], format!("N{at}"));
        assert_eq!(response[2], creation);
    }
    assert_eq!(site.notes.created.load(Ordering::Relaxed), 3);
    assert_eq!(site.notes.begun.load(Ordering::Relaxed), 4, "only the call in doubt runs twice");
}

#[tokio::test]
async fn event_streams_end_when_the_server_stops() {
    let site = Site::new().await;
    let (trigger, shutdown) = ShutdownTrigger::new();
    let mut client = Client::connect(&site, shutdown);
    client.send("GET /jmap/events?types=*&closeafter=no&ping=0", "").await;
    client.read_until("retry: ").await;
    trigger.shut_down();
    // The last chunk: the client sees a whole answer, and comes back.
    client.read_until("0\r\n\r\n").await;
    timeout(Duration::from_secs(60), client.serving).await.unwrap().unwrap();
}

#[tokio::test]
async fn echo_does_not_need_the_core_capability() {
    let site = Site::new().await;
    let calls = json!([["Core/echo", {"a": 1}, "0"]]);
    let body = json!({"using": ["urn:test:notes"], "methodCalls": calls}).to_string();
    let answer = site.ask("POST /jmap/api", &[LOGIN, JSON], body).await;
    assert_eq!(answer.json()["methodResponses"], calls);
}
