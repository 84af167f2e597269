//! Verifies a TLS handshake signature with only the public key of the server's certificate.
//!
//! rustls's functions of the same names reject X.509 version 1 and unknown critical extensions,
//! which are irrelevant to opportunistic TLS, pinning and DANE-EE (RFC 7672 §3.1.1). The caller
//! decides separately whether to trust the certificate.

use rustls::{
    CertificateError, DigitallySignedStruct, Error, PeerMisbehaved,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer},
};
use webpki::{RawPublicKeyEntity, anchor_from_trusted_cert, spki_for_anchor};

/// Verifies the signature of a ServerKeyExchange message (RFC 5246 §7.4.3).
///
/// # Errors
/// Fails if the key is unreadable, the scheme was not offered, or the signature is invalid.
pub fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let (_, candidates) = (algorithms.mapping.iter())
        .find(|(scheme, _)| *scheme == signed.scheme)
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    let key = public_key(certificate)?;
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    // In TLS 1.2, an ECDSA scheme does not determine the curve.
    for &algorithm in *candidates {
        if key.verify_signature(algorithm, message, signed.signature()).is_ok() {
            return Ok(HandshakeSignatureValid::assertion());
        }
    }
    Err(CertificateError::BadSignature.into())
}

/// Verifies the signature of a CertificateVerify message (RFC 8446 §4.4.3).
///
/// # Errors
/// Fails if the key is unreadable, the scheme was not offered, or the signature is invalid.
pub fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, algorithms)
}

/// Extracts the key with webpki's lenient parser for trust anchors, as TLSA matching does.
fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let parsed =
        anchor_from_trusted_cert(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(spki_for_anchor(&parsed))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::{
        ServerConfig, SupportedProtocolVersion,
        crypto::aws_lc_rs,
        pki_types::{PrivateKeyDer, ServerName, pem::PemObject},
        sign::{CertifiedKey, SingleCertAndKey},
    };

    use super::*;
    use crate::{Trust, test_tls::certificate_for};

    const VERSION_1: &[u8] = include_bytes!("../testdata/version1.pem");

    /// Connects to a server that presents the version 1 certificate and signs with `key`.
    async fn handshake(
        trust: &Trust,
        version: &'static SupportedProtocolVersion,
        key: &[u8],
    ) -> Result<(), String> {
        let chain = vec![CertificateDer::from_pem_slice(VERSION_1).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(key).unwrap();
        let key = CertifiedKey::new(chain, aws_lc_rs::sign::any_supported_type(&key).unwrap());
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        let (client, server) = tokio::io::duplex(1 << 16);
        let accepting = tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(server);
        let name = ServerName::try_from("old.test").unwrap();
        let connecting = trust.connector().connect(name, client);
        let (connected, _) = tokio::join!(connecting, accepting);
        connected.map(drop).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn version_1_certificate_needs_trust_and_its_private_key() {
        let other = certificate_for(&["old.test"]);
        for &version in rustls::ALL_VERSIONS {
            for trust in [Trust::from_pem(VERSION_1).unwrap(), Trust::unverified()] {
                assert_eq!(handshake(&trust, version, VERSION_1).await, Ok(()));
                let error = handshake(&trust, version, &other.key).await.unwrap_err();
                assert!(error.contains("BadSignature"), "{error}");
            }
            let trust = Trust::from_pem(&other.chain).unwrap();
            assert!(handshake(&trust, version, VERSION_1).await.is_err());
        }
    }
}
