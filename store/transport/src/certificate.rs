//! X.509 certificates for the cluster CA and the nodes.
//!
//! A node's certificate identifies it by a single DNS name:
//!
//! ```text
//! n<node, 16 hex digits>.<cluster, 32 hex digits>.mailrook.internal
//! ```
//!
//! `.internal` is reserved for private use (ICANN resolution 2024.07.29.06); the name is never looked up. The
//! CA's name has `ca` in place of the node.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_types::NodeId;
use rustls::{
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, UnixTime, pem::PemObject},
};
use sha2::{Digest, Sha256};
use thiserror::Error;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use zeroize::Zeroizing;

/// Domain suffix of all names in certificates.
const DOMAIN: &str = "mailrook.internal";

/// PEM line length (RFC 7468 §2).
const PEM_LINE: usize = 64;

/// Reason why a certificate or key cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ClusterCertificateError {
    /// The text contains no readable certificate.
    #[error("no valid PEM certificate found")]
    NoCertificate,
    /// The text contains no private key for ECDSA P-256.
    #[error("no ECDSA P-256 private key in PEM format found")]
    NoKey,
    /// The bytes are not a public key for ECDSA P-256.
    #[error("not an ECDSA P-256 public key")]
    NoPublicKey,
    /// The certificate is not a cluster node certificate.
    #[error("not a cluster node certificate")]
    NotANode,
    /// The certificate is not a cluster CA certificate.
    #[error("not a cluster CA certificate")]
    NotACa,
    /// The certificate belongs to another node or cluster.
    #[error("the certificate is for {found}, not {wanted}")]
    WrongNode {
        /// Name in the certificate.
        found: String,
        /// Expected name.
        wanted: String,
    },
    /// The key does not match the certificate.
    #[error("the key does not match the certificate")]
    KeyMismatch,
    /// No CA was given.
    #[error("no trusted CA certificate")]
    NoTrustedCa,
    /// The TLS library rejects the certificate or key.
    #[error("the certificate or key is unusable for TLS: {0}")]
    Unusable(String),
    /// The certificate could not be created.
    #[error("cannot create the key or certificate: {0}")]
    CreationFailed(String),
}

/// DNS name in a node's certificate.
pub fn certificate_node_name(cluster: u128, node: NodeId) -> String {
    format!("n{:016x}.{cluster:032x}.{DOMAIN}", node.0)
}

pub(crate) fn ca_name(cluster: u128) -> String {
    format!("ca.{cluster:032x}.{DOMAIN}")
}

/// Splits a certificate's DNS name into its first label and the cluster ID.
fn split_name(name: &str) -> Option<(&str, u128)> {
    let (first, rest) = name.split_once('.')?;
    let cluster = rest.strip_suffix(DOMAIN)?.strip_suffix('.')?;
    Some((first, parse_hex(cluster, 32)?))
}

/// Parses the output of [`certificate_node_name`] into cluster and node.
pub(crate) fn parse_node_name(name: &str) -> Option<(u128, NodeId)> {
    let (first, cluster) = split_name(name)?;
    let node = parse_hex(first.strip_prefix('n')?, 16)?;
    Some((cluster, NodeId(u64::try_from(node).ok()?)))
}

/// Parses exactly `digits` lowercase hex digits, so that each number has a single representation.
fn parse_hex(text: &str, digits: usize) -> Option<u128> {
    let fits = text.len() == digits
        && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    fits.then(|| u128::from_str_radix(text, 16).ok())?
}

/// Certificate of a cluster's CA or of a node.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterCertificate {
    der: CertificateDer<'static>,
}

impl ClusterCertificate {
    /// Parses a certificate without verifying it.
    pub fn from_der(der: Vec<u8>) -> Result<ClusterCertificate, ClusterCertificateError> {
        let der = CertificateDer::from(der);
        EndEntityCert::try_from(&der).map_err(|_| ClusterCertificateError::NoCertificate)?;
        Ok(ClusterCertificate { der })
    }

    /// Parses the first certificate of a PEM text.
    pub fn from_pem(pem: &str) -> Result<ClusterCertificate, ClusterCertificateError> {
        let first = ClusterCertificate::all_from_pem(pem)?.into_iter().next();
        first.ok_or(ClusterCertificateError::NoCertificate)
    }

    /// Parses all certificates of a PEM text, such as the trusted CAs.
    pub fn all_from_pem(pem: &str) -> Result<Vec<ClusterCertificate>, ClusterCertificateError> {
        CertificateDer::pem_slice_iter(pem.as_bytes())
            .map(|der| {
                let der = der.map_err(|_| ClusterCertificateError::NoCertificate)?;
                ClusterCertificate::from_der(der.to_vec())
            })
            .collect()
    }

    /// PEM encoding (RFC 7468).
    pub fn pem(&self) -> String {
        pem("CERTIFICATE", &self.der).to_string()
    }

    /// DER encoding.
    pub fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// SHA-256 of the DER encoding.
    pub fn fingerprint(&self) -> [u8; 32] {
        Sha256::digest(&self.der).into()
    }

    /// Returns the cluster and node that the certificate identifies; `None` unless it has exactly
    /// one valid name.
    pub fn node(&self) -> Option<(u128, NodeId)> {
        certified_node(&self.der)
    }

    /// True if `ca` issued this node certificate, ignoring the validity dates of both.
    pub fn is_signed_by(&self, ca: &ClusterCertificate) -> bool {
        let Ok(anchor) = anchor_from_trusted_cert(&ca.der) else {
            return false;
        };
        let Ok(certificate) = EndEntityCert::try_from(&self.der) else {
            return false;
        };
        let anchors = [anchor];
        let verified = certificate.verify_for_usage(
            aws_lc_rs::default_provider().signature_verification_algorithms.all,
            &anchors,
            // No intermediate certificates: the CA signs nodes directly.
            &[],
            time_within_validity(&self.der),
            KeyUsage::server_auth(),
            None,
            None,
        );
        verified.is_ok()
    }

    /// Returns the cluster ID of a CA certificate; `None` for a node certificate.
    pub(crate) fn ca_cluster(&self) -> Option<u128> {
        match split_name(&single_dns_name(&self.der)?)? {
            ("ca", cluster) => Some(cluster),
            _ => None,
        }
    }

    /// Expiry of the certificate. A node renews it when a third of its validity is left.
    pub fn expires(&self) -> SystemTime {
        // The certificate has already been parsed, so the default is never used. It would mean
        // "renew now".
        let at = not_after(&self.der).unwrap_or_default();
        UNIX_EPOCH + Duration::from_secs(at)
    }
}

impl fmt::Debug for ClusterCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterCertificate({:?})", single_dns_name(&self.der))
    }
}

/// Reads the cluster ID and node ID from a certificate, without verifying it.
pub(crate) fn certified_node(der: &CertificateDer<'_>) -> Option<(u128, NodeId)> {
    parse_node_name(&single_dns_name(der)?)
}

/// Returns the last second of a certificate's validity. Verifying at that time makes its dates
/// irrelevant. A malformed certificate yields 1970, and fails verification.
pub(crate) fn time_within_validity(der: &CertificateDer<'_>) -> UnixTime {
    let seconds = not_after(der).unwrap_or_default().saturating_sub(1);
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

fn single_dns_name(der: &CertificateDer<'_>) -> Option<String> {
    let certificate = EndEntityCert::try_from(der).ok()?;
    let mut names = certificate.valid_dns_names();
    let only = names.next()?.to_owned();
    names.next().is_none().then_some(only)
}

/// PEM encoding (RFC 7468) that leaves no copy of a private key in memory.
pub(crate) fn pem(label: &str, der: &[u8]) -> Zeroizing<String> {
    let body = Zeroizing::new(STANDARD.encode(der));
    // Allocate once, because reallocation would leave copies of the key in memory.
    let lines = body.len() / PEM_LINE + 1;
    let mut text = Zeroizing::new(String::with_capacity(body.len() + lines + 128));
    text.push_str(&format!("-----BEGIN {label}-----\n"));
    for start in (0..body.len()).step_by(PEM_LINE) {
        text.push_str(&body[start..body.len().min(start + PEM_LINE)]);
        text.push('\n');
    }
    text.push_str(&format!("-----END {label}-----\n"));
    text
}

/// Returns the certificate's expiry in Unix seconds, which webpki verifies but does not expose.
fn not_after(der: &[u8]) -> Option<u64> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    certificate.validity().not_after.timestamp().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_name_contains_node_and_cluster() {
        let name = certificate_node_name(0xabc, NodeId(255));
        assert_eq!(name, "n00000000000000ff.00000000000000000000000000000abc.mailrook.internal");
        assert_eq!(parse_node_name(&name), Some((0xabc, NodeId(255))));
        for wrong in [
            "",
            "n1.2.mailrook.internal",
            "n00000000000000FF.00000000000000000000000000000abc.mailrook.internal",
            "n00000000000000ff.00000000000000000000000000000abc.mailrook.example",
            "n00000000000000ff.00000000000000000000000000000abc.xmailrook.internal",
            "ca.00000000000000000000000000000abc.mailrook.internal",
        ] {
            assert_eq!(parse_node_name(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn end_of_validity_is_parsed() {
        // Years from 2050 have another encoding (RFC 5280 §4.1.2.5).
        for (year, expected) in [(2026, 1_767_225_600), (2100, 4_102_444_800)] {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
            let certificate = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            assert_eq!(not_after(certificate.der()), Some(expected));
        }
    }

    proptest::proptest! {
        #[test]
        fn no_bytes_are_too_much(bytes: Vec<u8>, text: String) {
            let _ = not_after(&bytes);
            let _ = parse_node_name(&text);
            let _ = ClusterCertificate::from_der(bytes);
            let _ = ClusterCertificate::from_pem(&text);
        }
    }
}
