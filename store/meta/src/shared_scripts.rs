//! Sieve scripts of the site and of domains. Their text is opaque to this crate.

use serde::{Deserialize, Serialize};

/// Setting whose value changes with every change of a shared script. It is absent until the first
/// one is stored. Nodes read it under their lease, and use it to invalidate their cached scripts.
pub const SETTING_SHARED_SCRIPTS_VERSION: &str = "sieve-version";

/// Maximum size of a shared script, so that it fits a Raft log entry.
pub const SHARED_SCRIPT_BYTES_MAX: usize = 256 << 10;

/// Maximum total size of the site's or one domain's scripts, so that they fit one answer.
pub const SHARED_SCRIPTS_BYTES_MAX: usize = 3 << 20;

/// Maximum number of the site's or one domain's scripts.
pub const SHARED_SCRIPTS_MAX: usize = 255;

/// Sieve script of the site or of a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedScript {
    /// Name, unique for the site or the domain.
    pub name: String,
    /// Text, byte for byte.
    pub text: Vec<u8>,
}
