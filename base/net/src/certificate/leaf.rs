//! Extracts fields from a server's leaf certificate.

use std::{sync::Arc, time::Duration};

use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_parser::{parse_x509_certificate, time::ASN1Time};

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
    let (_, certificate) = parse_x509_certificate(leaf).ok()?;
    let since_epoch =
        |time: ASN1Time| Duration::from_secs(time.timestamp().try_into().unwrap_or(0));
    let validity = certificate.validity();
    let (from, until) = (since_epoch(validity.not_before), since_epoch(validity.not_after));
    (until < NO_EXPIRATION).then_some((from, until))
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
    let (_, certificate) = parse_x509_certificate(leaf).ok()?;
    let (&last, family) = certificate.signature_algorithm.algorithm.as_bytes().split_last()?;
    match (family, last) {
        (RSA, 4 | 5 | 11) | (ECDSA, 2) => Some(Sha256::digest(leaf).to_vec().into()),
        (RSA, 12) | (ECDSA, 3) => Some(Sha384::digest(leaf).to_vec().into()),
        (RSA, 13) | (ECDSA, 4) => Some(Sha512::digest(leaf).to_vec().into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_certificate_has_no_fields() {
        let made = rcgen::generate_simple_self_signed(["mail.test".to_owned()]).unwrap();
        let der: &[u8] = made.cert.der();
        for length in 0..=der.len() {
            let leaf = CertificateDer::from(&der[..length]);
            assert_eq!(validity(&leaf).is_some(), length == der.len());
            assert_eq!(server_end_point(&leaf).is_some(), length == der.len());
        }
    }
}
