//! Migrations of accounts from an external back end.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// Maximum number of accounts in one migration request.
pub const MIGRATION_BATCH_MAX: usize = 200;

/// Maximum number of accounts in a cutover, which must name all that share folders. Their addresses
/// fit into one request.
pub const MIGRATION_CUTOVER_MAX: usize = 10_000;

/// Maximum number of migrations in a page of `migration-list`.
pub const MIGRATION_PAGE_MAX: u32 = 1_000;

/// Maximum number of accounts in `migration-check` or a dry run of `migration-start`, which log in
/// to each of them.
pub const MIGRATION_PREVIEW_MAX: usize = 4;

/// Account to migrate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MigrationAccount {
    pub user: Address,
    /// Login name at the back end, if it differs from the back end's login format.
    #[serde(default)]
    pub login: Option<String>,
    /// Password at the back end; if omitted, the back end's master or OAuth credentials are used.
    #[serde(default)]
    pub password: Option<Secret>,
    /// Exceptions to add to those of the migration.
    #[serde(default, skip_serializing_if = "MigrationExceptions::is_empty")]
    pub exceptions: MigrationExceptions,
}

/// Parts of an account that its migration may leave behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MigrationExceptions {
    /// Folders to skip with their subfolders, by their names at the back end.
    #[serde(default)]
    pub exclude: Vec<String>,
    /// Items that may fail, as `failures` names them, such as `UID 7 in "INBOX"`. `removal` lets the
    /// next pass remove any number of messages. `sharing` lets the account be cut over apart from
    /// those with which it shares folders.
    #[serde(default)]
    pub accept: Vec<String>,
    /// True to drop the earlier exceptions first.
    #[serde(default)]
    pub clear: bool,
    /// True not to train the spam filter on the account's mail. `clear` does not undo this.
    #[serde(default)]
    pub no_training: bool,
}

impl MigrationExceptions {
    fn is_empty(&self) -> bool {
        *self == MigrationExceptions::default()
    }
}

/// Change to a running migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum MigrationAction {
    /// Switches the account from its back end to this cluster.
    Cutover {
        /// Length of the rollback period.
        rollback_seconds: u64,
        /// True to cut over even if some items could not be copied, or if that separates accounts
        /// that share folders.
        #[serde(default)]
        force: bool,
    },
    /// Returns the account to the back end, with the changes since the cutover.
    Rollback {
        /// True to roll back even if some changes could not be copied.
        #[serde(default)]
        force: bool,
    },
    /// Cancels a migration that has not been cut over yet.
    Cancel,
    /// Ends the rollback period now.
    Finish {
        /// True to finish even if the last check for new mail at the back end fails.
        #[serde(default)]
        force: bool,
    },
}

/// Stage of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MigrationState {
    /// The initial copy of the account's mail is queued or running.
    Copying,
    /// The account has been copied, and is being kept in sync.
    Following,
    /// A cutover is waiting or running.
    CuttingOver,
    /// This cluster hosts the account, and the migration can still be rolled back.
    CutOver,
    /// A rollback is waiting or running.
    RollingBack,
    /// The account has returned to the back end.
    RolledBack,
    /// The migration was ended before the cutover.
    Cancelled,
    /// This cluster hosts the account, and the rollback period has ended.
    Finished,
}

impl MigrationState {
    /// States of migrations that have not ended.
    pub const ACTIVE: [MigrationState; 5] = [
        MigrationState::Copying,
        MigrationState::Following,
        MigrationState::CuttingOver,
        MigrationState::CutOver,
        MigrationState::RollingBack,
    ];

    /// Name in JSON, in tables and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            MigrationState::Copying => "copying",
            MigrationState::Following => "following",
            MigrationState::CuttingOver => "cutting-over",
            MigrationState::CutOver => "cut-over",
            MigrationState::RollingBack => "rolling-back",
            MigrationState::RolledBack => "rolled-back",
            MigrationState::Cancelled => "cancelled",
            MigrationState::Finished => "finished",
        }
    }
}

/// Migration of one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MigrationInfo {
    pub user: Address,
    pub backend: String,
    pub state: MigrationState,
    /// True while the last command for this account has neither succeeded nor failed.
    pub pending: bool,
    /// Number of messages that have been copied.
    pub messages: u64,
    /// Number of messages at the back end; 0 until they have been counted.
    pub messages_total: u64,
    /// Bytes that have been copied.
    pub bytes: u64,
    /// Estimated time until the running copy is complete.
    pub seconds_left: Option<u64>,
    /// Time of `migration-start` (RFC 3339).
    pub started: String,
    /// End of the last complete sync pass (RFC 3339).
    pub synced: Option<String>,
    /// End of the rollback period (RFC 3339).
    pub rollback_until: Option<String>,
    /// Time for which the last cutover or rollback suspended logins.
    pub pause_ms: Option<u64>,
    /// Error that ended the last pass. The pass is retried.
    pub error: Option<String>,
    /// Reason why the last cutover or rollback was aborted.
    pub aborted: Option<String>,
    /// Number of items that the last pass could not copy.
    pub failed: u64,
    /// True if the migration is active and has an error, an aborted step or items that failed.
    #[serde(default)]
    pub needs_attention: bool,
    /// The first items that could not be copied, each with the reason. Set only for accounts that
    /// the request names.
    #[serde(default)]
    pub failures: Vec<String>,
    /// Adjustments made while copying, such as renamed folders. Set only for accounts that the
    /// request names.
    #[serde(default)]
    pub notes: Vec<String>,
}

impl MigrationInfo {
    /// True if the migration needs an administrator's attention.
    pub fn has_problem(&self) -> bool {
        MigrationState::ACTIVE.contains(&self.state)
            && (self.error.is_some() || self.aborted.is_some() || self.failed > 0)
    }
}

/// Result of a migration request for one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MigrationOutcome {
    pub user: Address,
    /// Reason why the request was refused for this account.
    pub error: Option<String>,
    /// True if the request does not apply to the account, such as a cutover of an account that this
    /// cluster has always hosted. `error` says why.
    #[serde(default)]
    pub skipped: bool,
    /// Only in a dry run: the contents at the back end for a start, or the retained mail for a finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<MigrationPreview>,
}

/// Contents of an account at its back end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MigrationPreview {
    pub folders: u64,
    pub messages: u64,
    /// Size as the back end reports it, which may be an estimate.
    pub bytes: u64,
    /// Items that could not be copied, each with its reason.
    pub failures: Vec<String>,
    /// Adjustments that copying would require, such as renamed folders.
    pub notes: Vec<String>,
}

/// Changes that a cutover would cause for one user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MigrationCheck {
    pub user: Address,
    /// Reason why the account could not be checked.
    pub error: Option<String>,
    /// Folder names, rights and scripts that would behave differently.
    pub differences: Vec<String>,
    /// Owners of the shared and public folders that the user sees or files into.
    pub colleagues: Vec<Address>,
    /// Public folders that the user sees.
    pub public_folders: Vec<String>,
    /// True if the public folders are copied with this account.
    pub owns_public_folders: bool,
}

/// Summary of the migrations that have not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MigrationSummary {
    /// Name of the node that runs the migrations; `None` if no node does.
    pub node: Option<String>,
    /// True if no node has run the migrations for a minute. The counts are then equally stale.
    pub is_abandoned: bool,
    /// Number of migrations in each state.
    pub states: std::collections::BTreeMap<MigrationState, u64>,
    /// Number of migrations that need an administrator's attention, including ended ones whose
    /// forced rollback has left items in this cluster.
    pub failing: u64,
    /// Problem of one failing migration, prefixed with the account's address.
    pub example: Option<String>,
}
