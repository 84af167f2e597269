//! Verification of a server's certificate.

use std::{fmt, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use tokio_rustls::TlsConnector;

use crate::{
    TlsClock, handshake_signature,
    tls_provider::{KX_GROUPS, tls_provider},
    trusted_roots,
};

/// The certificates that are accepted from a server. Clones share their TLS sessions, so keep one
/// for all connections to a server.
#[derive(Clone)]
pub struct Trust(Arc<ClientConfig>);

impl Trust {
    /// Trusts the CAs of the system. Reads them from disk at each call.
    pub fn system() -> Trust {
        let roots = trusted_roots(None).unwrap_or_else(|_| Arc::new(RootCertStore::empty()));
        Trust::new(Some(roots), Vec::new())
    }

    /// Trusts only the CAs in a PEM text. A server that presents exactly one of these certificates
    /// is accepted regardless of its names and validity period, because old servers often have a
    /// self-signed certificate.
    ///
    /// # Errors
    /// Fails if the text contains no usable certificate.
    pub fn from_pem(pem: &[u8]) -> Result<Trust, String> {
        let pem = crate::certificate::without_byte_order_marks(pem);
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
        let certificates = certificates.map_err(|error| format!("invalid PEM: {error}"))?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            return Err("no certificate found; expected -----BEGIN CERTIFICATE-----".to_owned());
        }
        Ok(Trust::new(Some(Arc::new(roots)), certificates))
    }

    /// Accepts any certificate. Protects only against passive eavesdropping.
    pub fn unverified() -> Trust {
        Trust::new(None, Vec::new())
    }

    /// Returns a TLS connector that verifies servers with these trust settings.
    pub fn connector(&self) -> TlsConnector {
        TlsConnector::from(self.0.clone())
    }

    fn new(roots: Option<Arc<RootCertStore>>, pinned: Vec<CertificateDer<'static>>) -> Trust {
        let provider = tls_provider(&KX_GROUPS);
        let verifier =
            Verifier { roots, pinned, algorithms: provider.signature_verification_algorithms };
        let config = ClientConfig::builder_with_details(provider, Arc::new(TlsClock))
            .with_safe_default_protocol_versions()
            .expect("AWS-LC supports TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Trust(Arc::new(config))
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trust")
    }
}

#[derive(Debug)]
struct Verifier {
    /// `None` accepts every certificate.
    roots: Option<Arc<RootCertStore>>,
    pinned: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = self.pinned.iter().any(|pin| pin[..] == end_entity[..]);
        if let Some(roots) = self.roots.as_ref().filter(|_| !is_pinned) {
            if roots.is_empty() {
                return Err(CertificateError::UnknownIssuer.into());
            }
            let parsed = ParsedCertificate::try_from(end_entity)?;
            let all = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake_signature::verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake_signature::verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
