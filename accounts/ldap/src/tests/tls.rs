//! Encryption and verification of the server.

use std::sync::Arc;

use mailrook_config::LdapUrl;
use rustls::{ServerConfig, crypto::aws_lc_rs, pki_types::PrivateKeyDer};
use tokio::{io::AsyncWriteExt, net::TcpListener};
use tokio_rustls::TlsAcceptor;

use super::{
    client, config,
    fake_server::{FakeServer, normal},
    id,
};
use crate::{BindVerdict, SourceError, UserSource, connector::Connector};

/// Returns an acceptor with a self-signed certificate, and that certificate.
fn certificate(name: &str) -> (TlsAcceptor, String) {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key);
    (TlsAcceptor::from(Arc::new(config.unwrap())), made.cert.pem())
}

async fn log_in(url: &str, ca: &str) -> Result<BindVerdict, SourceError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), ca).unwrap();
    let more = format!("ca_file = '{}'", file.path().display());
    let (client, _folder) = client(&[url], "openldap", &more);
    client.authenticate(&id("ann"), "right").await
}

#[tokio::test]
async fn passwords_go_only_to_a_verified_server() {
    let (right, ca) = certificate("127.0.0.1");
    let (misnamed, misnamed_ca) = certificate("other.test");
    for implicit_tls in [false, true] {
        let server = FakeServer::start_with(Some(right.clone()), implicit_tls, normal).await;
        let error = log_in(&server.url, &misnamed_ca).await.unwrap_err().0;
        assert!(error.contains("ldap.ca_file"), "{error}");
        assert!(server.requests().is_empty());
        assert_eq!(log_in(&server.url, &ca).await, Ok(BindVerdict::Accepted));
        assert!(server.requests().iter().all(|request| request.is_encrypted));

        let server = FakeServer::start_with(Some(misnamed.clone()), implicit_tls, normal).await;
        let error = log_in(&server.url, &misnamed_ca).await.unwrap_err().0;
        assert!(error.contains("subject alternative name"), "{error}");
        assert!(server.requests().is_empty());
    }
}

#[tokio::test]
async fn a_refused_starttls_does_not_fall_back_to_plaintext() {
    let server = FakeServer::start(normal).await;
    let error = log_in(&server.url, &certificate("127.0.0.1").1).await.unwrap_err().0;
    assert!(error.contains("refuses StartTLS"), "{error}");
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn an_oversized_answer_to_starttls_is_not_read() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("ldap://{}", listener.local_addr().unwrap());
    let answer = async {
        let (mut tcp, _) = listener.accept().await.unwrap();
        tcp.write_all(b"\x30\x84\x7f\xff\xff\xff").await.unwrap();
        tcp
    };
    let (_, ca) = certificate("127.0.0.1");
    let (_tcp, verdict) = tokio::join!(answer, log_in(&url, &ca));
    assert!(verdict.unwrap_err().0.contains("the response is not LDAP"));
}

#[test]
fn only_loopback_is_exempt_from_tls() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    std::fs::write(folder.join("password"), "service").unwrap();
    let connector = Connector::new(&config(folder, &["ldap://127.0.0.1"], "openldap", "")).unwrap();
    for (url, uses_tls) in [
        ("ldap://127.0.0.1", false),
        ("ldap://localhost", false),
        ("ldaps://127.0.0.1", true),
        ("ldap://192.0.2.1", true),
        ("ldap://ldap.test", true),
    ] {
        assert_eq!(connector.uses_tls(&LdapUrl::parse(url).unwrap()), uses_tls, "{url}");
    }
}
