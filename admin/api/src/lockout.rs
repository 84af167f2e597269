//! Result of locking an intruder out of an account.

use serde::{Deserialize, Serialize};

use crate::{AccountInfo, MailboxShare, SessionsEnded};

/// Changes made by a lockout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountLockout {
    /// The account after the lockout. An account without a password does not get one, and a
    /// disabled account stays disabled. A synced account keeps its LDAP password, and is disabled.
    pub account: AccountInfo,
    /// True if the account is protected from the caller's role, and got a random password instead of
    /// the one in the request. Omitted when false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub password_randomized: bool,
    /// Names of the removed passwords, including app passwords.
    pub removed_passwords: Vec<String>,
    pub second_factor_removed: bool,
    /// Names of the account's API tokens that were revoked. Roles other than `site` get only their
    /// number, in `turned_off`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_tokens: Vec<String>,
    /// Connections and browser sessions that were closed.
    pub sessions: SessionsEnded,
    /// Number of the user's queued jobs that are now on hold.
    pub held_jobs: u64,
    /// Number of jobs that were in flight and may still be delivered.
    pub sending_jobs: u64,
    /// Shares of the account's mailboxes. They are kept, although the intruder may have added some.
    pub shares: Vec<MailboxShare>,
    /// Descriptions of the forwarding, Sieve script and vacation reply that were turned off.
    #[serde(default)]
    pub turned_off: Vec<String>,
    /// Steps that failed, each with its cause.
    pub failures: Vec<String>,
}
