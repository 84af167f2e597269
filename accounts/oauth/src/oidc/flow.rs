//! The secret of one sign-in, which the browser keeps while it visits the provider.
//!
//! `state`, `nonce` and the PKCE verifier are all derived from it. Any node can therefore finish a
//! sign-in that another has started, nothing is stored before the user is authenticated, and only
//! the browser that started a sign-in can finish it (RFC 6749 §10.12).

use aws_lc_rs::{
    digest::{SHA256, digest},
    hmac,
    rand::{SecureRandom, SystemRandom},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

/// Secret of one sign-in.
pub struct FlowSecret([u8; 32]);

impl FlowSecret {
    /// Generates a secret; `None` if the system random number generator fails.
    pub fn random() -> Option<FlowSecret> {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).ok()?;
        Some(FlowSecret(bytes))
    }

    /// Parses the result of [`FlowSecret::reveal`].
    pub fn parse(text: &str) -> Option<FlowSecret> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        bytes.try_into().ok().map(FlowSecret)
    }

    /// Returns the secret as text for a cookie.
    pub fn reveal(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.0)
    }

    /// Value of `state`, which identifies the sign-in and is not secret.
    pub fn state(&self) -> String {
        self.derive("state")
    }

    pub(crate) fn nonce(&self) -> String {
        self.derive("nonce")
    }

    /// PKCE verifier of 43 characters (RFC 7636 §4.1).
    pub fn code_verifier(&self) -> String {
        self.derive("code_verifier")
    }

    fn derive(&self, purpose: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        URL_SAFE_NO_PAD.encode(hmac::sign(&key, purpose.as_bytes()))
    }
}

/// PKCE challenge of the method S256 (RFC 7636 §4.2).
pub(super) fn code_challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenge_matches_rfc_7636_appendix_b() {
        assert_eq!(
            code_challenge("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"),
            "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM"
        );
    }
}
