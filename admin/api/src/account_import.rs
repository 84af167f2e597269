//! Accounts that are imported from another server.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// Maximum number of accounts in one import request. Each account may require hashing a password.
pub const IMPORTED_ACCOUNTS_MAX: usize = 50;

/// Account to add, or to bring up to date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedAccount {
    pub address: Address,
    /// Display name; `None` keeps the current name. Control characters are dropped, and a long name
    /// is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Password to import. It never replaces a password that was set or has been used in this
    /// cluster.
    #[serde(default)]
    pub password: Option<ImportedSecret>,
    /// Storage quota; 0 is unlimited, and `None` keeps the current quota.
    #[serde(default)]
    pub quota_bytes: Option<u64>,
    /// Message limit; 0 is unlimited, and `None` keeps the current limit.
    #[serde(default)]
    pub quota_messages: Option<u64>,
    /// True to disable logins to the account. An import never enables logins.
    #[serde(default)]
    pub disabled: bool,
    /// External back end that hosts a new account. An import never reassigns an existing account.
    #[serde(default)]
    pub backend: Option<String>,
    /// Login name at the back end, if it does not follow the back end's login format.
    #[serde(default)]
    pub backend_login: Option<String>,
}

/// Password of an imported account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ImportedSecret {
    /// The password itself. Only its hash is stored.
    Plaintext(Secret),
    /// A password hash in the form `{SCHEME}hash`.
    Hash(Secret),
}

/// Result of importing one account, or the expected result of a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ImportOutcome {
    pub result: ImportResult,
    /// Changes to an existing account, values that were not applied, or the reason for a failure.
    pub notes: Vec<String>,
}

/// Effect of importing one item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ImportResult {
    Added,
    Updated,
    Unchanged,
    Skipped,
    Failed,
}

/// Item of a file of accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountFileRow {
    pub line: u64,
    /// Address or domain, if the row has a valid one.
    pub address: Option<String>,
    /// Account to import; `None` if the row has an outcome.
    pub account: Option<ImportedAccount>,
    /// Reason why the row is skipped or has failed.
    pub outcome: Option<ImportOutcome>,
    /// True if the account is disabled because it had `allow_nets`.
    pub restricted: bool,
}

impl ImportedAccount {
    /// Creates an account to import that has only an address.
    pub fn new(address: Address) -> ImportedAccount {
        ImportedAccount {
            address,
            name: None,
            password: None,
            quota_bytes: None,
            quota_messages: None,
            disabled: false,
            backend: None,
            backend_login: None,
        }
    }
}

impl ImportOutcome {
    /// Returns an outcome without notes.
    pub fn new(result: ImportResult) -> ImportOutcome {
        let notes = Vec::new();
        ImportOutcome { result, notes }
    }

    /// Returns an outcome with one note.
    pub fn noted(result: ImportResult, note: impl Into<String>) -> ImportOutcome {
        let notes = vec![note.into()];
        ImportOutcome { result, notes }
    }
}
