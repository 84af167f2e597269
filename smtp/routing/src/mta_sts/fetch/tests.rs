//! Fetches from a web server on loopback.

use mailrook_dns::resolve::{LookupError, QueryType, RecordData};
use mailrook_test_dns::FakeResolver;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use super::*;

const POLICY: &str = "version: STSv1\nmode: none\nmax_age: 1\n";

/// Fetches from a server that has a certificate for `name` and sends `answer`. Also checks the request.
async fn fetch(name: &str, is_trusted: bool, answer: String) -> Result<Bytes, HttpsError> {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(vec![name.to_owned()]).unwrap();
    let mut roots = RootCertStore::empty();
    if is_trusted {
        roots.add(cert.der().clone()).unwrap();
    }
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(signing_key.serialize_der()));
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = async move {
        let (stream, _) = listener.accept().await.unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        // A client that rejects the certificate disconnects here, or after the response.
        let Ok(mut stream) = acceptor.accept(stream).await else {
            return;
        };
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            match stream.read_u8().await {
                Ok(byte) => request.push(byte),
                Err(_) => return,
            }
        }
        let request = String::from_utf8(request).unwrap();
        assert!(request.starts_with("GET /.well-known/mta-sts.txt HTTP/1.1\r\n"), "{request}");
        // RFC 9110 §7.2: a port other than 443 is named.
        let host = format!("host: mta-sts.example.test:{port}\r\n");
        assert!(request.contains(&host), "{request}");
        let _ = stream.write_all(answer.as_bytes()).await;
        let _ = stream.shutdown().await;
    };
    let dns = FakeResolver::new();
    dns.add("mta-sts.example.test", RecordData::A([127, 0, 0, 1].into()));
    let fetcher = HttpsPolicyFetcher::new(Arc::new(dns), Arc::new(roots)).with_port(port);
    let domain = DnsName::parse("example.test").unwrap();
    let (fetched, ()) = tokio::join!(fetcher.fetch(&domain), server);
    fetched
}

fn ok(kind: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\r\n{body}")
}

const NAME: &str = "mta-sts.example.test";

#[tokio::test]
async fn a_policy_is_fetched() {
    for kind in ["text/plain", "Text/Plain; charset=utf-8"] {
        assert_eq!(fetch(NAME, true, ok(kind, POLICY)).await, Ok(POLICY.into()));
    }
}

#[tokio::test]
async fn what_is_no_policy() {
    assert_eq!(
        fetch(NAME, true, ok("text/html", POLICY)).await,
        Err(HttpsError::Failed("the content type is not text/plain".to_owned()))
    );
    let elsewhere = "HTTP/1.1 301 Moved\r\nLocation: https://a.test/\r\nContent-Length: 0\r\n\r\n";
    let moved = fetch(NAME, true, elsewhere.to_owned()).await;
    assert_eq!(moved, Err(HttpsError::Status(301)));
    let long = ok("text/plain", &"x".repeat(POLICY_BYTES_MAX + 1));
    assert!(matches!(fetch(NAME, true, long).await, Err(HttpsError::Failed(_))));
}

#[tokio::test]
async fn the_certificate_must_be_good_for_the_policys_host() {
    for (name, is_trusted) in [("example.test", true), (NAME, false)] {
        let fetched = fetch(name, is_trusted, ok("text/plain", POLICY)).await;
        assert!(matches!(fetched, Err(HttpsError::Certificate(_))), "{fetched:?}");
    }
}

/// The server accepts no connection: its backlog is full.
#[tokio::test]
async fn a_dead_address_leaves_time_for_the_next() {
    // Reserves the port on all addresses. It does not listen, so the two servers can.
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind("0.0.0.0:0".parse().unwrap()).unwrap();
    let port = reserved.local_addr().unwrap().port();
    let dead = TcpSocket::new_v4().unwrap();
    dead.set_reuseaddr(true).unwrap();
    dead.bind(([127, 0, 0, 2], port).into()).unwrap();
    let dead = dead.listen(0).unwrap();
    let at = dead.local_addr().unwrap();
    let _first = TcpStream::connect(at).await.unwrap();
    let alive = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let dns = FakeResolver::new();
    dns.add(NAME, RecordData::A([127, 0, 0, 2].into()))
        .add(NAME, RecordData::A([127, 0, 0, 1].into()));
    let fetcher =
        HttpsPolicyFetcher::new(Arc::new(dns), Arc::new(RootCertStore::empty())).with_port(port);
    let domain = DnsName::parse("example.test").unwrap();
    tokio::select! {
        fetched = fetcher.fetch(&domain) => panic!("{fetched:?}"),
        accepted = alive.accept() => drop(accepted.unwrap()),
    }
}

#[tokio::test]
async fn where_there_is_no_server() {
    let dns = FakeResolver::new();
    dns.fail(NAME, QueryType::A, LookupError::Timeout);
    let fetcher = HttpsPolicyFetcher::new(Arc::new(dns), Arc::new(RootCertStore::empty()));
    let domain = DnsName::parse("example.test").unwrap();
    let fetched = fetcher.fetch(&domain).await;
    assert!(matches!(fetched, Err(HttpsError::Lookup(_))), "{fetched:?}");
}
