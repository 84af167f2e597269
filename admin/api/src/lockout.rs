//! Result of locking an intruder out of an account.

use serde::{Deserialize, Serialize};

use crate::{AccountInfo, MailboxShare, SessionsEnded};

/// Changes that a lockout has made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountLockout {
    /// The account afterwards. One that had no password gets none, and one that was disabled stays so.
    pub account: AccountInfo,
    /// Names of the passwords that were removed, app passwords among them.
    pub removed_passwords: Vec<String>,
    pub second_factor_removed: bool,
    /// Connections and browser sessions.
    pub sessions: SessionsEnded,
    /// Queued jobs of the user that are held now.
    pub held_jobs: u64,
    /// Jobs that were being sent, and may arrive.
    pub sending_jobs: u64,
    /// Shares of the account's mailboxes. They stay, though the intruder may have added some.
    pub shares: Vec<MailboxShare>,
    /// Steps that failed, each with its cause.
    pub failures: Vec<String>,
}
