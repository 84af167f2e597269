//! Extracts fields from a server's leaf certificate.

use std::{sync::Arc, time::Duration};

use rustls::{
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, UnixTime},
};
use sha2::{Digest, Sha256, Sha384, Sha512};

use super::SELF_MADE_ISSUER;

/// Returns the DNS names in lower case, including wildcards such as `*.example.org`.
pub(super) fn dns_names(leaf: &CertificateDer<'_>) -> Vec<String> {
    match webpki::EndEntityCert::try_from(leaf) {
        Ok(cert) => cert.valid_dns_names().map(str::to_ascii_lowercase).collect(),
        Err(_) => Vec::new(),
    }
}

/// Returns the validity period, since the Unix epoch. `None` if the certificate never expires or
/// cannot be parsed.
pub(super) fn validity(leaf: &CertificateDer<'_>) -> Option<(Duration, Duration)> {
    /// Latest possible `notAfter`, which denotes a certificate without expiry (RFC 5280 §4.1.2.5).
    const NO_EXPIRATION: Duration = Duration::from_secs(253_402_300_799);
    let certificate = webpki::EndEntityCert::try_from(leaf).ok()?;
    // The validity period is checked before the chain, and the error contains the violated bound.
    let checked_at = |time| {
        certificate.verify_for_usage(
            aws_lc_rs::default_provider().signature_verification_algorithms.all,
            &[],
            &[],
            UnixTime::since_unix_epoch(time),
            webpki::KeyUsage::server_auth(),
            None,
            None,
        )
    };
    let from = match checked_at(Duration::ZERO) {
        Err(webpki::Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
        _ => 0,
    };
    match checked_at(NO_EXPIRATION) {
        Err(webpki::Error::CertExpired { not_after, .. }) => {
            Some((Duration::from_secs(from), Duration::from_secs(not_after.as_secs())))
        }
        _ => None,
    }
}

/// True if the server or `mailrook setup` generated the certificate, so that clients do not trust
/// it.
pub(super) fn is_self_made(leaf: &CertificateDer<'_>) -> bool {
    let certificate = webpki::EndEntityCert::try_from(leaf);
    certificate.is_ok_and(|certificate| {
        let mut parts = certificate.issuer().windows(SELF_MADE_ISSUER.len());
        parts.any(|part| part == SELF_MADE_ISSUER.as_bytes())
    })
}

/// Hashes the certificate for channel binding (RFC 5929 §4.1) with its signature's hash function,
/// substituting SHA-256 for MD5 and SHA-1. Returns `None` if the algorithm specifies no single hash
/// (Ed25519, RSASSA-PSS with parameters), in which case the binding is undefined.
pub(super) fn server_end_point(leaf: &CertificateDer<'_>) -> Option<Arc<[u8]>> {
    /// OID prefix 1.2.840.113549.1.1: RSA with PKCS #1 v1.5.
    const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01];
    /// OID prefix 1.2.840.10045.4.3: ECDSA with SHA-2.
    const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03];
    let oid = signature_algorithm(leaf)?;
    let (family, last) = (oid.get(..oid.len() - 1)?, *oid.last()?);
    match (family, last) {
        (RSA, 4 | 5 | 11) | (ECDSA, 2) => Some(Sha256::digest(leaf).to_vec().into()),
        (RSA, 12) | (ECDSA, 3) => Some(Sha384::digest(leaf).to_vec().into()),
        (RSA, 13) | (ECDSA, 4) => Some(Sha512::digest(leaf).to_vec().into()),
        _ => None,
    }
}

/// Signature's OID in `Certificate ::= SEQUENCE { tbsCertificate, signatureAlgorithm SEQUENCE { OID, … }, … }`.
fn signature_algorithm(certificate: &[u8]) -> Option<&[u8]> {
    let (certificate, _) = der_value(certificate, 0x30)?;
    let (_, after_tbs) = der_value(certificate, 0x30)?;
    let (algorithm, _) = der_value(after_tbs, 0x30)?;
    let (oid, _) = der_value(algorithm, 0x06)?;
    (!oid.is_empty()).then_some(oid)
}

/// Splits off a DER value with this tag. Returns its content and the remaining bytes.
fn der_value(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&[found, first], rest) = bytes.split_first_chunk::<2>()?;
    if found != tag {
        return None;
    }
    let (len, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x84 => {
            let (len, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            (len.iter().fold(0, |len, byte| len << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_der_of_any_kind() {
        assert_eq!(signature_algorithm(&[]), None);
        assert_eq!(signature_algorithm(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff]), None);
        assert_eq!(signature_algorithm(&[0x30, 0x80, 0, 0]), None);
        let mut certificate = Vec::new();
        for n in 0..200u8 {
            certificate.push(n.wrapping_mul(31));
            signature_algorithm(&certificate);
        }
    }
}
