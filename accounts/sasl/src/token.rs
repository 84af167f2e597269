//! Bearer tokens in a SASL exchange: the client's token, the driver's verification result, and the
//! error challenge for a rejected token.

use std::fmt;

use serde_json::json;
use zeroize::Zeroizing;

use crate::{Mechanism, SaslFailure};

/// Maximum token length in bytes. Typical tokens have 1,000 to 4,000 bytes. Together with the
/// longest name, this fits in the longest response
/// ([`RESPONSE_BASE64_LEN_MAX`](crate::RESPONSE_BASE64_LEN_MAX): 9,216 bytes).
pub const TOKEN_LEN_MAX: usize = 8_192;

/// Bearer token, which grants access to whoever holds it. Zeroized on drop and never printed.
#[derive(Clone)]
pub struct BearerToken(Zeroizing<String>);

/// Token requirements, sent to a client whose token is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRequirements {
    /// Scope that a token must have.
    pub scope: Option<String>,
    /// URL of the issuer's configuration, from which clients learn how to get a token.
    pub openid_configuration: String,
}

/// Result of the driver's token verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenVerdict {
    /// The token is valid for this user.
    Valid(String),
    /// The token is invalid.
    Invalid,
    /// The token is valid, but not for mail.
    InsufficientScope,
}

/// Reason why a token was rejected, kept until the client acknowledges the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenRefusal {
    /// The client sent no token, in order to query the token requirements (RFC 7628 §4.3).
    NoToken,
    Invalid,
    InsufficientScope,
}

impl BearerToken {
    /// Parses a `b64token` (RFC 6750 §2.1).
    pub(crate) fn parse(text: &str) -> Result<BearerToken, SaslFailure> {
        let body = text.trim_end_matches('=');
        let fits = |byte: u8| {
            byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~' | b'+' | b'/')
        };
        if body.is_empty() || text.len() > TOKEN_LEN_MAX || !body.bytes().all(fits) {
            return Err(SaslFailure::Malformed);
        }
        Ok(BearerToken(Zeroizing::new(text.to_owned())))
    }

    /// Token text, for verification only. It must not be stored.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

impl TokenRefusal {
    /// Builds the error challenge of RFC 7628 §3.2.2, or its XOAUTH2 equivalent.
    pub(crate) fn challenge(self, mechanism: Mechanism, service: &TokenRequirements) -> Vec<u8> {
        let insufficient = self == TokenRefusal::InsufficientScope;
        let mut message = match mechanism {
            Mechanism::XOAuth2 => json!({
                "status": if insufficient { "403" } else { "401" },
                "schemes": "bearer",
            }),
            _ => json!({
                "status": if insufficient { "insufficient_scope" } else { "invalid_token" },
                "openid-configuration": service.openid_configuration,
            }),
        };
        if let Some(scope) = &service.scope {
            message["scope"] = json!(scope);
        }
        message.to_string().into_bytes()
    }

    /// Converts the token rejection to the failure that ends the SASL exchange.
    pub(crate) fn failure(self) -> SaslFailure {
        match self {
            TokenRefusal::NoToken => SaslFailure::NoToken,
            TokenRefusal::Invalid | TokenRefusal::InsufficientScope => SaslFailure::Credentials,
        }
    }
}
