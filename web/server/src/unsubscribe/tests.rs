//! Signed messages of a list whose web server is the test's own, on loopback.

use std::net::{IpAddr, Ipv4Addr};

use axum::{body::Body, http::Request};
use mailrook_dns::resolve::{LookupError, QueryType, RecordData};
use mailrook_mailauth::{DkimAlgorithm, DkimKeyState, DkimSigner, DomainDkimKeys};
use mailrook_store_api::{
    AppendRequest, PreparedMessage, default_mailboxes,
    shard::{AccountAdminOperation, AccountOperation, MailboxRef, QuotaLimit},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_dns::FakeResolver;
use mailrook_types::{Domain, Flags, MailboxName, Timestamp};
use parking_lot::Mutex;
use rustls::{RootCertStore, ServerConfig, crypto::aws_lc_rs, pki_types::PrivatePkcs8KeyDer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;

use super::*;

/// `u@a.test` with the password `secret`, whose account is `a1`.
const LOGIN: &str = "Basic dUBhLnRlc3Q6c2VjcmV0";

const KEY_NAME: &str = "s._domainkey.list.test";
const POST: &str = "List-Unsubscribe-Post: List-Unsubscribe=One-Click\r\n";

struct Rig {
    router: Router,
    store: MemoryCluster,
    dns: Arc<FakeResolver>,
    signer: DkimSigner,
    port: u16,
    /// Requests that the list's server has received.
    requests: Arc<Mutex<Vec<String>>>,
    messages: u64,
    _server: JoinSet<()>,
}

impl Rig {
    async fn start(is_address_allowed: fn(IpAddr) -> bool) -> Rig {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (acceptor, roots) = tls();
        let requests = Arc::default();
        let mut server = JoinSet::new();
        server.spawn(serve_list(listener, acceptor, Arc::clone(&requests)));

        let domain = Domain::parse("list.test").unwrap();
        let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
        let (algorithm, state) = (DkimAlgorithm::Ed25519, DkimKeyState::Active);
        keys.create("s", algorithm, state, Timestamp(0)).unwrap();
        let record = keys.keys()[0].record().unwrap();
        let dns = Arc::new(FakeResolver::new());
        dns.add(KEY_NAME, RecordData::Txt(record.as_bytes().into()));
        dns.add("list.test", RecordData::A(Ipv4Addr::LOCALHOST));

        let store = MemoryCluster::new();
        let create = AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes: default_mailboxes(),
            quota: QuotaLimit::default(),
        });
        let mailstore: Arc<dyn Mailstore> = Arc::new(store.clone());
        let mut sequence = mailstore.open_operation_sequence().await.unwrap();
        let created = mailstore.execute_operation(&mut sequence, AccountId(1), create);
        created.await.unwrap().unwrap();

        let resolver: Arc<dyn Resolve> = Arc::clone(&dns) as _;
        let client =
            GuardedClient::restricted_to(Arc::clone(&resolver), roots, is_address_allowed, |_| {
                true
            });
        let logins = crate::auth::tests::logins().await;
        Rig {
            router: unsubscribe_router(logins, mailstore, resolver, client),
            store,
            dns,
            signer: keys.signer().unwrap().unwrap(),
            port,
            requests,
            messages: 0,
            _server: server,
        }
    }

    /// `List-Unsubscribe` with a folded URL of the list's server.
    fn field(&self, scheme: &str, path: &str) -> String {
        let url = format!("{scheme}://list.test:{}\r\n {path}", self.port);
        format!("List-Unsubscribe: <mailto:leave@list.test>,\r\n <{url}>\r\n")
    }

    fn signed(&self, fields: &str) -> String {
        let message = format!("From: news@list.test\r\n{fields}\r\nNews\r\n");
        String::from_utf8(self.signer.sign(b"", message.as_bytes())).unwrap() + &message
    }

    /// Stores a message, and returns the path that unsubscribes.
    async fn add(&mut self, message: &str) -> String {
        let message = Arc::new(PreparedMessage::new(message.as_bytes()).unwrap());
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::parse("INBOX").unwrap()),
            messages: vec![(message, Flags::default(), Timestamp::now())],
        };
        let store: &dyn Mailstore = &self.store;
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let appended = store.append(&mut sequence, AccountId(1), append).await;
        appended.unwrap().unwrap();
        self.messages += 1;
        format!("/unsubscribe/a1/e{}", self.messages)
    }

    async fn add_one_click(&mut self, path: &str) -> String {
        self.add(&self.signed(&(self.field("https", path) + POST))).await
    }

    async fn post_with(&self, path: &str, fields: &[(&str, &str)]) -> StatusCode {
        let mut request = Request::post(path);
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        let response = self.router.clone().oneshot(request.body(Body::empty()).unwrap());
        response.await.unwrap().status()
    }

    async fn post(&self, path: &str) -> StatusCode {
        let fields = [("authorization", LOGIN), ("x-mailrook", "1"), ("cookie", "a=b")];
        self.post_with(path, &fields).await
    }
}

fn is_loopback(address: IpAddr) -> bool {
    address.is_loopback()
}

fn tls() -> (TlsAcceptor, Arc<RootCertStore>) {
    let made = rcgen::generate_simple_self_signed(["list.test".to_owned()]).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.into())
        .unwrap();
    (TlsAcceptor::from(Arc::new(config)), Arc::new(roots))
}

/// Answers each request with the status that its path starts with.
async fn serve_list(listener: TcpListener, tls: TlsAcceptor, requests: Arc<Mutex<Vec<String>>>) {
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = tls.accept(stream).await.unwrap();
        let mut request = String::new();
        while !request.ends_with("=One-Click") {
            request.push(stream.read_u8().await.unwrap().into());
        }
        let status = &request["POST /".len()..][..3];
        let response =
            format!("HTTP/1.1 {status} Done\r\nLocation: /200\r\nContent-Length: 0\r\n\r\n");
        requests.lock().push(request);
        stream.write_all(response.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
    }
}

#[tokio::test]
async fn the_list_gets_the_post_and_nothing_of_the_reader() {
    let mut rig = Rig::start(is_loopback).await;
    let path = rig.add_one_click("/202?token=a%2Fb").await;
    assert_eq!(rig.post_with(&path, &[("x-mailrook", "1")]).await, 401);
    assert_eq!(rig.post_with(&path, &[("authorization", LOGIN)]).await, 403);
    for other in ["/unsubscribe/a2/e1", "/unsubscribe/a1/e2", "/unsubscribe/a1/e1-1"] {
        assert_eq!(rig.post(other).await, 404, "{other}");
    }
    assert!(rig.requests.lock().is_empty());

    assert_eq!(rig.post(&path).await, 204);
    let request = rig.requests.lock().pop().unwrap();
    let (head, body) = request.split_once("\r\n\r\n").unwrap();
    assert_eq!(body, "List-Unsubscribe=One-Click");
    let mut lines: Vec<&str> = head.lines().collect();
    lines.sort_unstable();
    let expected = [
        "POST /202?token=a%2Fb HTTP/1.1",
        "accept: */*",
        "connection: close",
        "content-length: 26",
        "content-type: application/x-www-form-urlencoded",
        &format!("host: list.test:{}", rig.port),
        "user-agent: Mailrook",
    ];
    assert_eq!(lines, expected);
}

#[tokio::test]
async fn nothing_is_sent_unless_a_signature_covers_both_fields() {
    let mut rig = Rig::start(is_loopback).await;
    let field = rig.field("https", "/200");
    let good = rig.signed(&format!("{field}{POST}"));
    for message in [
        format!("From: news@list.test\r\n{field}{POST}\r\nNews\r\n"),
        rig.signed(&field),
        POST.to_owned() + &rig.signed(&field),
        field.clone() + &rig.signed(POST),
        rig.field("https", "/200/added") + &good,
        good.replace("/200>", "/201>"),
        good.replace("\r\nNews\r\n", "\r\nChanged\r\n"),
        rig.signed(&format!("{field}List-Unsubscribe-Post: Other=1\r\n")),
        rig.signed(&(rig.field("http", "/200") + POST)),
        rig.signed(&(field.replace("//list.test", "//127.0.0.1") + POST)),
    ] {
        let path = rig.add(&message).await;
        assert_eq!(rig.post(&path).await, 422, "{message}");
    }
    assert!(rig.requests.lock().is_empty());
    let path = rig.add(&good).await;
    assert_eq!(rig.post(&path).await, 204);
}

#[tokio::test]
async fn redirects_and_failures_are_no_success() {
    let mut rig = Rig::start(is_loopback).await;
    for status in ["/307", "/500"] {
        let path = rig.add_one_click(status).await;
        assert_eq!(rig.post(&path).await, 424, "{status}");
    }
    let path = rig.add_one_click("/200").await;
    rig.dns.fail(KEY_NAME, QueryType::Txt, LookupError::Timeout);
    assert_eq!(rig.post(&path).await, 424);
    rig.store.set_reachable(false);
    assert_eq!(rig.post(&path).await, 503);
    assert_eq!(rig.requests.lock().len(), 2);
}

#[tokio::test]
async fn a_host_with_a_private_address_is_not_contacted() {
    let mut rig = Rig::start(mailrook_net::is_internet_address).await;
    let path = rig.add_one_click("/200").await;
    assert_eq!(rig.post(&path).await, 424);
    assert!(rig.requests.lock().is_empty());
}
