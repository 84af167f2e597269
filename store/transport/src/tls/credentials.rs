//! Certificate, key and trusted CAs of a node, and its TLS configuration.
//!
//! Only TLS 1.3 is used. Session resumption is disabled, because a resumed session would rely on
//! the CAs that were trusted when it was first established.

use std::{fmt, sync::Arc, time::SystemTime};

use mailrook_net::TlsClock;
use mailrook_types::NodeId;
use rustls::{
    ClientConfig, CommonState, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::peer_verifier::IgnoreDates;
use crate::{
    ClusterCertificate, ClusterCertificateError, NodePrivateKey, ca, certificate_node_name,
};

/// ALPN protocol ID (RFC 7301), which prevents cross-protocol connections.
pub(crate) const ALPN: &[u8] = b"mailrook-nodes";

/// Certificate and key of a node, and the CAs that it trusts.
#[derive(Clone)]
pub struct TlsCredentials {
    certificate: ClusterCertificate,
    cluster: u128,
    node: NodeId,
    key: Arc<CertifiedKey>,
    trusted: Arc<RootCertStore>,
    /// Certificates of the trusted CAs.
    cas: Arc<[ClusterCertificate]>,
}

impl TlsCredentials {
    /// Checks that the certificate and key match. `trusted` contains the cluster's CA certificates:
    /// one, or more during a rotation.
    pub fn new(
        certificate: ClusterCertificate,
        key: &NodePrivateKey,
        trusted: &[ClusterCertificate],
    ) -> Result<TlsCredentials, ClusterCertificateError> {
        let (cluster, node) = certificate.node().ok_or(ClusterCertificateError::NotANode)?;
        if !ca::matches_key(&certificate, key)? {
            return Err(ClusterCertificateError::KeyMismatch);
        }
        let mut roots = RootCertStore::empty();
        // Include the CA certificates in the chain, because a joining node knows only a CA's
        // fingerprint.
        let mut chain = vec![certificate.der().clone()];
        for ca in trusted {
            check_ca(ca, cluster)?;
            roots.add(ca.der().clone()).map_err(unusable)?;
            chain.push(ca.der().clone());
        }
        if roots.is_empty() {
            return Err(ClusterCertificateError::NoTrustedCa);
        }
        let private = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.private_der()));
        let signing = aws_lc_rs::sign::any_ecdsa_type(&private).map_err(unusable)?;
        Ok(TlsCredentials {
            certificate,
            cluster,
            node,
            key: Arc::new(CertifiedKey::new(chain, signing)),
            trusted: Arc::new(roots),
            cas: trusted.into(),
        })
    }

    /// Id of the node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Id of the cluster.
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// Expiry of the certificate.
    pub fn expires(&self) -> SystemTime {
        self.certificate.expires()
    }

    pub(crate) fn build_tls(&self) -> Result<TlsEndpoints, ClusterCertificateError> {
        let resolver = Arc::new(SingleCertAndKey::from(Arc::clone(&self.key)));
        let verifier: Arc<dyn ServerCertVerifier> = WebPkiServerVerifier::builder_with_provider(
            Arc::clone(&self.trusted),
            crypto_provider(),
        )
        .build()
        .map_err(|error| ClusterCertificateError::Unusable(error.to_string()))?;
        let mut client = ClientConfig::builder_with_details(crypto_provider(), Arc::new(TlsClock))
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(IgnoreDates(verifier)))
            .with_client_cert_resolver(resolver.clone());
        client.alpn_protocols = vec![ALPN.to_vec()];
        client.resumption = Resumption::disabled();
        // Allow clients without a certificate, for join requests. This is enforced after the
        // handshake.
        let verifier = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(&self.trusted),
            crypto_provider(),
        )
        .allow_unauthenticated()
        .build()
        .map_err(|error| ClusterCertificateError::Unusable(error.to_string()))?;
        let mut server = ServerConfig::builder_with_details(crypto_provider(), Arc::new(TlsClock))
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(Arc::new(IgnoreDates(verifier)))
            .with_cert_resolver(resolver);
        server.alpn_protocols = vec![ALPN.to_vec()];
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(TlsEndpoints {
            connector: Arc::new(client).into(),
            acceptor: Arc::new(server).into(),
            cas: Arc::clone(&self.cas),
        })
    }
}

impl fmt::Debug for TlsCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsCredentials")
            .field("certificate", &self.certificate)
            .field("trusted", &self.trusted.len())
            .finish_non_exhaustive()
    }
}

/// A node's TLS connector and acceptor.
pub(crate) struct TlsEndpoints {
    pub(crate) connector: TlsConnector,
    pub(crate) acceptor: TlsAcceptor,
    cas: Arc<[ClusterCertificate]>,
}

impl TlsEndpoints {
    /// True if a trusted CA signed the certificate.
    pub(crate) fn is_trusted(&self, certificate: &CertificateDer<'static>) -> bool {
        let certificate = ClusterCertificate::from_der(certificate.to_vec());
        certificate.is_ok_and(|certificate| self.cas.iter().any(|ca| certificate.is_signed_by(ca)))
    }
}

/// Cryptography provider that prefers post-quantum key exchange, and AES-128, which is the cheapest
/// and strong enough.
pub(crate) fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        cipher_suites: vec![
            aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256,
            aws_lc_rs::cipher_suite::TLS13_AES_256_GCM_SHA384,
            aws_lc_rs::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        kx_groups: vec![aws_lc_rs::kx_group::X25519MLKEM768, aws_lc_rs::kx_group::X25519],
        ..aws_lc_rs::default_provider()
    })
}

/// Returns the peer's verified certificate; `None` if it presented none.
pub(crate) fn peer_certificate(connection: &CommonState) -> Option<CertificateDer<'static>> {
    let certificates = connection.peer_certificates()?;
    Some(certificates.first()?.clone().into_owned())
}

fn check_ca(ca: &ClusterCertificate, cluster: u128) -> Result<(), ClusterCertificateError> {
    match ca.ca_cluster() {
        Some(found) if found == cluster => Ok(()),
        Some(found) => Err(ClusterCertificateError::WrongNode {
            found: crate::certificate::ca_name(found),
            wanted: crate::certificate::ca_name(cluster),
        }),
        None => Err(ClusterCertificateError::NotACa),
    }
}

/// Checks that the credentials belong to this node of this cluster.
pub(crate) fn check_owner(
    credentials: &TlsCredentials,
    cluster: u128,
    node: NodeId,
) -> Result<(), ClusterCertificateError> {
    let (found, wanted) = (
        certificate_node_name(credentials.cluster, credentials.node),
        certificate_node_name(cluster, node),
    );
    match found == wanted {
        true => Ok(()),
        false => Err(ClusterCertificateError::WrongNode { found, wanted }),
    }
}

fn unusable(error: rustls::Error) -> ClusterCertificateError {
    ClusterCertificateError::Unusable(error.to_string())
}
