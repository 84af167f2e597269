//! The sweep over all accounts that expires mail, ends kept mail, repairs limits and warns of full
//! mailboxes.
//!
//! The directory holds the settings, and each shard enforces the limits that it was last given. Admin
//! requests pass a change on at once, through [`QuotaServices`]; the [`QuotaSweeper`] repairs what they
//! missed. It deletes nothing unless `Permissions` allow it.
//!
//! *Architecture Invariant:* this crate knows no admin request and no role. Its summaries reveal legal
//! holds, so callers decide who sees them.

mod autoexpunge;
mod expiry_start;
mod full_disks;
mod kept_limits;
mod kept_mail;
mod kept_notes;
mod kept_summary;
mod kept_use;
mod quota;
mod sweep;
mod visit;
mod warnings;

use futures::future::BoxFuture;
use mailrook_config::QuotaConfig;
use mailrook_directory::sweep::SweepError;
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables};
use mailrook_types::AccountId;

pub use autoexpunge::ExpiryRules;
pub use full_disks::FullDisks;
pub use kept_summary::{KeptSummary, LEGAL_HOLD_CHECK, held_mail_problem};
pub use kept_use::{has_used_kept_mail, may_have_kept_mail, note_kept_mail};
pub use quota::{ATTEMPTS_MAX, contended, used_percent};
pub use sweep::{QUOTA_SWEEP_TICK, QuotaSummary, QuotaSweeper, quota_summary};

/// Dependencies of the sweep, with its steps for one account.
#[derive(Clone, Copy)]
pub struct QuotaServices<'a> {
    /// Directory with the accounts and their settings.
    pub directory: &'a dyn AccountDirectory,
    /// Store of the mail.
    pub mailstore: &'a (dyn Mailstore + 'static),
    /// Tables with the sweep's position and notes.
    pub tables: &'a dyn SharedTables,
    /// The server process.
    pub host: &'a dyn QuotaHost,
}

/// Interface to the server process.
pub trait QuotaHost: Sync {
    /// Returns the table `[quota]`.
    fn quota_config(&self) -> QuotaConfig;
    /// Finds the full disks of all nodes, if there are any.
    fn full_disks(&self) -> BoxFuture<'_, Option<FullDisks>>;
    /// True if the account has a migration that has not ended.
    fn is_migrating(&self, account: AccountId) -> BoxFuture<'_, Result<bool, SweepError>>;
}
