//! ACME `tls-alpn-01` challenges (RFC 8737), by which a CA verifies control of a name.

use std::{future::Future, io, pin::Pin, sync::Arc};

use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{ClientHello, NoServerSessionStorage, ResolvesServerCert},
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::CertificatePem;

/// ALPN protocol name of ACME validation (RFC 8737 §4).
const ACME_TLS: &[u8] = b"acme-tls/1";

/// Source of challenge certificates.
pub trait TlsChallenges: Send + Sync + 'static {
    /// Returns the self-signed challenge certificate for a pending order of `name`, if any.
    fn certificate(
        &self,
        name: String,
    ) -> Pin<Box<dyn Future<Output = Option<CertificatePem>> + Send + '_>>;
}

/// Returns the name being validated if the ClientHello is an ACME challenge.
pub(super) fn challenged_name(hello: &ClientHello<'_>) -> Option<String> {
    // RFC 8737 §3: the CA offers only this protocol.
    let mut protocols = hello.alpn()?;
    let is_challenge = protocols.next() == Some(ACME_TLS) && protocols.next().is_none();
    is_challenge.then(|| hello.server_name().map(str::to_ascii_lowercase))?
}

/// Builds the configuration for a challenge handshake, after which the connection is closed.
pub(super) async fn config(
    challenges: &dyn TlsChallenges,
    name: String,
) -> io::Result<Arc<ServerConfig>> {
    let certificate = challenges.certificate(name).await;
    let certificate = certificate
        .ok_or_else(|| io::Error::other("no ACME challenge is pending for this name"))?;
    let resolver: Arc<dyn ResolvesServerCert> = Arc::new(certified_key(&certificate)?);
    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_cert_resolver(resolver);
    config.alpn_protocols = vec![ACME_TLS.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(Arc::new(config))
}

/// Loads a challenge certificate, which `CertifiedKey::from_der` refuses because of its critical
/// ACME extension.
fn certified_key(certificate: &CertificatePem) -> io::Result<SingleCertAndKey> {
    let chain = CertificateDer::pem_slice_iter(&certificate.chain).collect::<Result<_, _>>();
    let key = PrivateKeyDer::from_pem_slice(&certificate.key).map_err(io::Error::other)?;
    let key = aws_lc_rs::sign::any_supported_type(&key).map_err(io::Error::other)?;
    let chain = chain.map_err(io::Error::other)?;
    Ok(SingleCertAndKey::from(CertifiedKey::new(chain, key)))
}
