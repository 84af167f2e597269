//! Responses to ACME challenges. Any node can serve them.

use mailrook_net::CertificatePem;
use rcgen::{CertificateParams, CustomExtension, KeyPair};

use crate::{
    SharedState, StateError,
    record::{HTTP_ANSWER, TLS_ANSWER},
};

/// Maximum token length: base64url of up to 96 bytes. CAs use 32 bytes.
const TOKEN_LEN_MAX: usize = 128;

/// Content of `/.well-known/acme-challenge/TOKEN` (RFC 8555 §8.3); `None` if no order has this token.
pub(crate) async fn http_answer(
    state: &dyn SharedState,
    token: &str,
) -> Result<Option<String>, StateError> {
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if token.is_empty() || token.len() > TOKEN_LEN_MAX || !token.bytes().all(is_base64url) {
        return Ok(None);
    }
    let answer = state.get(&format!("{HTTP_ANSWER}{token}")).await?;
    Ok(answer.and_then(|answer| String::from_utf8(answer).ok()))
}

/// Certificate for a TLS-ALPN-01 handshake for `name` (RFC 8737 §3); `None` if no order has this
/// name.
pub(crate) async fn tls_answer(
    state: &dyn SharedState,
    name: &str,
) -> Result<Option<CertificatePem>, StateError> {
    let digest = state.get(&format!("{TLS_ANSWER}{name}")).await?;
    let digest = digest.and_then(|digest| <[u8; 32]>::try_from(digest).ok());
    Ok(digest.and_then(|digest| challenge_certificate(name, digest).ok()))
}

fn challenge_certificate(name: &str, digest: [u8; 32]) -> Result<CertificatePem, rcgen::Error> {
    let mut parameters = CertificateParams::new([name.to_owned()])?;
    parameters.custom_extensions.push(CustomExtension::new_acme_identifier(&digest));
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(CertificatePem {
        chain: parameters.self_signed(&key)?.pem().into_bytes(),
        key: key.serialize_pem().into_bytes(),
    })
}
