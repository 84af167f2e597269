//! Certificate verifier for rustls that enforces a TLS requirement.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use mailrook_dns::{
    DnsName,
    tlsa::{TlsaRecord, TlsaSelector, TlsaUsage},
};
use mailrook_net::{
    TlsClock,
    handshake_signature::{verify_tls12_signature, verify_tls13_signature},
};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore,
    SignatureScheme,
    client::{
        KeyShareSelection, KeyShareSelector, Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{
        CryptoProvider, SupportedKxGroup,
        aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768},
    },
    pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime},
};
use thiserror::Error as ThisError;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::TlsRequirement;

/// Maximum number of certificates examined per chain. Real chains have three or four; rustls bounds
/// their size.
const CHAIN_LENGTH_MAX: usize = 16;

/// Certificate verification error, classified as in TLSRPT (RFC 8460 §4.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
pub enum HostCertificateError {
    /// No TLSA record matches the certificate or any CA in its chain.
    #[error("the certificate matches none of the domain's DANE records")]
    DaneMismatch,
    /// The certificate has none of the required names.
    #[error("the certificate does not match the host name")]
    WrongName,
    /// The certificate has expired or is not yet valid.
    #[error("the certificate has expired or is not yet valid")]
    Expired,
    /// No trusted CA issued the certificate.
    #[error("the certificate is not from a trusted CA")]
    NotTrusted,
}

/// Creates the TLS configuration for one host; `None` if TLS is not used. `roots` are the system's CAs.
///
/// Session resumption is disabled, because a resumed session presents no certificate.
///
/// # Errors
/// Fails if rustls's provider lacks a default protocol version.
pub fn client_config(
    requirement: &TlsRequirement,
    roots: &Arc<RootCertStore>,
) -> Result<Option<Arc<ClientConfig>>, Error> {
    let trust = match requirement {
        TlsRequirement::Never => return Ok(None),
        TlsRequirement::Opportunistic | TlsRequirement::Encrypted => {
            CertificateTrust::AnyCertificate
        }
        TlsRequirement::Pkix { names } => pkix(names, roots),
        TlsRequirement::Dane { records, names } => {
            CertificateTrust::Dane { records: records.clone(), names: server_names(names) }
        }
    };
    build_config(trust).map(Some)
}

/// Creates the configuration for an MTA-STS policy in testing mode (RFC 8461 §5): it accepts any
/// certificate, and stores in `found` the error that enforcement would have raised.
///
/// # Errors
/// Fails if rustls's provider lacks a default protocol version.
pub fn report_only_config(
    names: &[DnsName],
    roots: &Arc<RootCertStore>,
    found: &Arc<OnceLock<HostCertificateError>>,
) -> Result<Arc<ClientConfig>, Error> {
    build_config(CertificateTrust::ReportOnly {
        trust: Box::new(pkix(names, roots)),
        found: Arc::clone(found),
    })
}

fn pkix(names: &[DnsName], roots: &Arc<RootCertStore>) -> CertificateTrust {
    CertificateTrust::Pkix { roots: Arc::clone(roots), names: server_names(names) }
}

fn build_config(trust: CertificateTrust) -> Result<Arc<ClientConfig>, Error> {
    let provider = mailrook_net::tls_provider(&[X25519, X25519MLKEM768, SECP256R1, SECP384R1]);
    let verifier = HostVerifier { trust, provider: Arc::clone(&provider) };
    let mut config = ClientConfig::builder_with_details(provider, Arc::new(TlsClock))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.kx_selector = &FirstKeyShare;
    Ok(Arc::new(config))
}

/// Sends a key share for the first group only. A post-quantum share makes the ClientHello span two
/// packets, on which some MX hosts hang. A host that wants one asks with a HelloRetryRequest.
#[derive(Debug)]
struct FirstKeyShare;

impl KeyShareSelector for FirstKeyShare {
    fn select_key_shares(
        &self,
        _hint: Option<usize>,
        _supported: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        KeyShareSelection::new().with(0)
    }
}

/// Extracts the certificate error from a handshake error, if that was the cause.
pub fn certificate_error(error: &Error) -> Option<HostCertificateError> {
    let Error::InvalidCertificate(error) = error else {
        return None;
    };
    Some(match error {
        CertificateError::Other(OtherError(other)) => {
            match other.downcast_ref::<HostCertificateError>() {
                Some(fault) => *fault,
                None => HostCertificateError::NotTrusted,
            }
        }
        _ => HostCertificateError::NotTrusted,
    })
}

fn server_names(names: &[DnsName]) -> Vec<ServerName<'static>> {
    let names = names.iter();
    // Host names in certificates have no underscores.
    let names = names.filter_map(|name| ServerName::try_from(name.as_str().to_owned()).ok());
    names.collect()
}

enum CertificateTrust {
    AnyCertificate,
    Pkix {
        roots: Arc<RootCertStore>,
        names: Vec<ServerName<'static>>,
    },
    Dane {
        records: Vec<TlsaRecord>,
        names: Vec<ServerName<'static>>,
    },
    /// Accepts all certificates, and records the error of an untrusted one.
    ReportOnly {
        trust: Box<CertificateTrust>,
        found: Arc<OnceLock<HostCertificateError>>,
    },
}

struct HostVerifier {
    trust: CertificateTrust,
    provider: Arc<CryptoProvider>,
}

impl fmt::Debug for HostVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HostVerifier")
    }
}

impl HostVerifier {
    fn verify(
        &self,
        end: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), HostCertificateError> {
        self.verify_with(&self.trust, end, chain, now)
    }

    fn verify_with(
        &self,
        trust: &CertificateTrust,
        end: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), HostCertificateError> {
        match trust {
            CertificateTrust::AnyCertificate => Ok(()),
            CertificateTrust::ReportOnly { trust, found } => {
                if let Err(error) = self.verify_with(trust, end, chain, now) {
                    // Only the first error is kept.
                    let _ = found.set(error);
                }
                Ok(())
            }
            CertificateTrust::Pkix { roots, names } => {
                self.verify_path(end, chain, &roots.roots, names, now)
            }
            CertificateTrust::Dane { records, names } => {
                // RFC 7672 §3.1.1: the record itself binds the key to the host, so the
                // certificate's names and validity period are ignored.
                let by_key = |record: &&TlsaRecord| record.usage == TlsaUsage::DaneEe;
                if records.iter().filter(by_key).any(|record| record.matches(end)) {
                    return Ok(());
                }
                self.verify_dane_ta(end, chain, records, names, now)
            }
        }
    }

    /// Verifies the chain up to a trust anchor from a TLSA record, including names and validity
    /// periods (RFC 7672 §3.1.2).
    fn verify_dane_ta(
        &self,
        end: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        records: &[TlsaRecord],
        names: &[ServerName<'_>],
        now: UnixTime,
    ) -> Result<(), HostCertificateError> {
        let records = || records.iter().filter(|record| record.usage == TlsaUsage::DaneTa);
        let shown = chain.iter().filter(|ca| records().any(|record| record.matches(ca)));
        // A record may contain the full CA certificate, in which case the host need not send it.
        let held = records().filter(|record| {
            record.selector == TlsaSelector::Certificate
                && record.matching_type == mailrook_dns::tlsa::TlsaMatchingType::Exact
        });
        let held: Vec<CertificateDer<'_>> =
            held.map(|record| CertificateDer::from(&*record.data)).collect();
        let anchors = shown.chain(&held).filter_map(|ca| anchor_from_trusted_cert(ca).ok());
        let anchors: Vec<TrustAnchor<'_>> = anchors.collect();
        if anchors.is_empty() {
            return Err(HostCertificateError::DaneMismatch);
        }
        match self.verify_path(end, chain, &anchors, names, now) {
            Err(HostCertificateError::NotTrusted) => Err(HostCertificateError::DaneMismatch),
            other => other,
        }
    }

    fn verify_path(
        &self,
        end: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        anchors: &[TrustAnchor<'_>],
        names: &[ServerName<'_>],
        now: UnixTime,
    ) -> Result<(), HostCertificateError> {
        let end = EndEntityCert::try_from(end).map_err(|_| HostCertificateError::NotTrusted)?;
        let chain = &chain[..chain.len().min(CHAIN_LENGTH_MAX)];
        let algorithms = self.provider.signature_verification_algorithms.all;
        let usage = KeyUsage::server_auth();
        let path = end.verify_for_usage(algorithms, anchors, chain, now, usage, None, None);
        path.map_err(|error| match error {
            webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. } => {
                HostCertificateError::Expired
            }
            _ => HostCertificateError::NotTrusted,
        })?;
        let has = |name: &ServerName<'_>| end.verify_is_valid_for_subject_name(name).is_ok();
        match names.iter().any(has) {
            true => Ok(()),
            false => Err(HostCertificateError::WrongName),
        }
    }
}

impl ServerCertVerifier for HostVerifier {
    fn verify_server_cert(
        &self,
        end: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.verify(end, chain, now) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(error) => {
                let other = OtherError(Arc::new(error));
                Err(Error::InvalidCertificate(CertificateError::Other(other)))
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
