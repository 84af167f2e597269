//! Validity of browser sessions that were started by single sign-on.
//!
//! A password session ends when its password gets a new version. A single sign-on session has no
//! password, and the account may have none either, so it is tied to
//! [`AccountRecord::credentials_version`]. It must end when the account is disabled or its sessions
//! are killed, but not when the user adds or removes an app password. The two cases differ in how
//! the directory increments the version numbers:
//!
//! | change | the account's version | the passwords' versions |
//! |---|---|---|
//! | a password is set or removed | + 1 | that of the account, for this password only |
//! | all sessions are revoked | + 1, and + 1 for each password | all above the old version + 1 |

use mailrook_store_api::meta::AccountRecord;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

/// Hash of a provider's `sub` or `sid`.
pub(crate) type ClaimHash = [u8; 32];

/// Data stored for a browser session that began at the identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProviderGrant {
    /// Summary of the account's credentials when the session was last checked.
    pub(crate) seen: SeenCredentials,
    /// Time at which the user last entered credentials at the provider.
    pub(crate) authenticated_at: Timestamp,
    /// Absolute expiry time of the session, regardless of activity.
    pub(crate) ends_at: Timestamp,
    /// Hashes of the claims by which a logout token may identify the session.
    pub(crate) names: Vec<ClaimHash>,
}

/// Summary of an account's credentials at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeenCredentials {
    version: u64,
    has_passwords: bool,
}

impl SeenCredentials {
    pub(crate) fn of(record: &AccountRecord) -> SeenCredentials {
        SeenCredentials {
            version: record.credentials_version,
            has_passwords: !record.credentials.is_empty(),
        }
    }

    /// True if the record proves that the account's sessions have not been revoked since this
    /// summary was taken.
    fn is_unrevoked(self, record: &AccountRecord) -> bool {
        let mut passwords = record.credentials.iter();
        record.credentials_version <= self.version + u64::from(self.has_passwords)
            || passwords.any(|password| password.version <= self.version + 1)
    }
}

impl ProviderGrant {
    /// True if the session is still valid, assuming that its account is enabled.
    pub(crate) fn is_valid(&self, record: &AccountRecord) -> bool {
        Timestamp::now() < self.ends_at && self.seen.is_unrevoked(record)
    }

    /// Updates a valid grant to the account's current credentials. Returns true if it changed.
    pub(crate) fn catch_up(&mut self, record: &AccountRecord) -> bool {
        let is_behind = self.seen.version < record.credentials_version;
        if is_behind {
            self.seen = SeenCredentials::of(record);
        }
        is_behind
    }
}
