//! DKIM signing keys.

use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

/// Algorithm of a DKIM key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
pub enum DkimKeyKind {
    /// RSA with 2,048 bits, supported by all verifiers
    Rsa,
    /// Short and fast, but not yet supported by all verifiers
    Ed25519,
}

/// A DKIM key, without its private part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DkimKey {
    pub domain: Domain,
    pub selector: String,
    pub algorithm: DkimKeyKind,
    /// `next` (to be published), `active` (used for signing) or `retired` (no longer used).
    pub state: String,
    /// Time of the last state change (RFC 3339).
    pub since: String,
    /// DNS name of the key's record.
    pub name: String,
    /// Value of the key's TXT record.
    pub record: String,
}
