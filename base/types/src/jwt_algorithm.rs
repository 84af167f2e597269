//! Names of JWT signature algorithms.

use std::fmt;

use serde::{Serialize, Serializer};

/// JWT signature algorithm. Only asymmetric algorithms are supported, so tokens that are unsigned,
/// or HMAC-signed with a public key, are never accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum JwtAlgorithm {
    /// RSASSA-PKCS1-v1_5 with SHA-256 and keys of at least 2,048 bits (RFC 7518 §3.3).
    Rs256,
    /// ECDSA with P-256 and SHA-256 (RFC 7518 §3.4).
    Es256,
    /// Ed25519 (RFC 8037); its RFC 9864 name is accepted too.
    EdDsa,
}

impl JwtAlgorithm {
    /// All algorithms.
    pub const ALL: [JwtAlgorithm; 3] =
        [JwtAlgorithm::Rs256, JwtAlgorithm::Es256, JwtAlgorithm::EdDsa];

    /// Registered name.
    pub const fn name(self) -> &'static str {
        match self {
            JwtAlgorithm::Rs256 => "RS256",
            JwtAlgorithm::Es256 => "ES256",
            JwtAlgorithm::EdDsa => "EdDSA",
        }
    }

    /// Parses an algorithm name, case-sensitively (RFC 7515 §4.1.1).
    pub fn parse(name: &str) -> Option<JwtAlgorithm> {
        // RFC 9864 §2.2 deprecates "EdDSA", which does not specify the curve.
        if name == "Ed25519" {
            return Some(JwtAlgorithm::EdDsa);
        }
        JwtAlgorithm::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }
}

impl fmt::Display for JwtAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for JwtAlgorithm {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}
