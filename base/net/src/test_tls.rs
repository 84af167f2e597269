//! Certificates and clients for this crate's tests.

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{CertificatePem, SELF_MADE_ISSUER, new_tls_connector};

/// Self-signed certificate for these names, with P-256 and SHA-256.
pub(crate) fn certificate_for(names: &[&str]) -> CertificatePem {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
    CertificatePem { chain: certificate.pem().into_bytes(), key: key.serialize_pem().into_bytes() }
}

/// Certificate that a server made for itself.
pub(crate) fn self_made_certificate(names: &[&str]) -> CertificatePem {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut parameters = rcgen::CertificateParams::new(names).unwrap();
    let issuer = format!("{SELF_MADE_ISSUER}mail.test");
    (parameters.distinguished_name).push(rcgen::DnType::CommonName, issuer);
    let key = rcgen::KeyPair::generate().unwrap();
    CertificatePem {
        chain: parameters.self_signed(&key).unwrap().pem().into_bytes(),
        key: key.serialize_pem().into_bytes(),
    }
}

/// Client that trusts this certificate.
pub(crate) fn connector(trusted: &CertificatePem) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&trusted.chain).unwrap()).unwrap();
    new_tls_connector(roots)
}

/// Handshake as a client.
pub(crate) async fn connect<IO: AsyncRead + AsyncWrite + Unpin>(
    io: IO,
    name: &str,
    trusted: &CertificatePem,
) -> std::io::Result<TlsStream<IO>> {
    connector(trusted).connect(ServerName::try_from(name.to_owned()).unwrap(), io).await
}

/// Client's end of a connection, with or without TLS.
pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}
