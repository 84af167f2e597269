//! Second factor of an account: time-based codes (TOTP, RFC 6238), and recovery codes for users who
//! lose their device.

use std::fmt;

use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

/// Second factor of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondFactor {
    /// TOTP secret, shared with the user's device.
    pub totp_key: TotpKey,
    /// Hashes of the recovery codes that are left.
    pub recovery_codes: Vec<[u8; 32]>,
    /// Log time at which the second factor was turned on. Assigned when the command is applied.
    pub created: Timestamp,
}

/// TOTP secret. Its `Debug` output shows only the length.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotpKey(Vec<u8>);

impl TotpKey {
    /// Wraps a key.
    pub fn new(key: impl Into<Vec<u8>>) -> TotpKey {
        TotpKey(key.into())
    }

    /// The key itself.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for TotpKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TotpKey({} bytes)", self.0.len())
    }
}
