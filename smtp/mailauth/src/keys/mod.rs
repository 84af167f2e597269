//! Signing keys of domains.

mod domain_keys;
mod key_file;
mod private_key;

use serde::{Deserialize, Serialize};

pub use domain_keys::{DkimKeyError, DkimKeyState, DkimSelectorKey, DomainDkimKeys};

pub(crate) use private_key::{PrivateKey, SigningKey};

/// Signature algorithm. The variant index is persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DkimAlgorithm {
    /// RSA, which every verifier supports. Generated keys have 2,048 bits (RFC 8301 §3.2).
    Rsa,
    /// Ed25519 (RFC 8463): short records and fast, but not yet supported everywhere.
    Ed25519,
}

impl DkimAlgorithm {
    /// Returns the algorithm's name in a DKIM key record (`k=`).
    pub fn key_name(self) -> &'static str {
        match self {
            DkimAlgorithm::Rsa => "rsa",
            DkimAlgorithm::Ed25519 => "ed25519",
        }
    }

    /// Returns the algorithm's name in a DKIM signature (`a=`).
    pub fn signature_name(self) -> &'static str {
        match self {
            DkimAlgorithm::Rsa => "rsa-sha256",
            DkimAlgorithm::Ed25519 => "ed25519-sha256",
        }
    }

    /// Parses the algorithm name in a signature (`a=`); `None` for unsupported algorithms.
    pub(crate) fn from_signature_name(name: &str) -> Option<DkimAlgorithm> {
        let mut all = [DkimAlgorithm::Rsa, DkimAlgorithm::Ed25519].into_iter();
        all.find(|algorithm| algorithm.signature_name() == name)
    }
}
