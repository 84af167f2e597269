//! Transactions: groups of edits to the directory that take effect together or not at all.
//!
//! They serve a writer that reads the whole directory and then changes much of it, such as the LDAP
//! sync. One log entry carries many transactions, and edits identify accounts by ID, so that they
//! never affect a different account that has taken over the address since the directory was read.

use mailrook_types::{AccountId, Address};
use serde::{Deserialize, Serialize};

use crate::{
    AccountHome, AccountRecord, Credential, NewAccount, PolicyChange, PolicyKey, PolicyKind,
};

/// Maximum number of transactions in one command, so that it does not delay the log.
pub const TRANSACTIONS_MAX: usize = 250;
/// Maximum number of targets that a transaction gives an alias: half of the addresses that one
/// delivery visits.
pub const GROUP_MEMBERS_MAX: usize = crate::resolve::VISITED_MAX / 2;
/// Setting that counts the commands with transactions; see [`transaction_epoch`].
pub const SETTING_TRANSACTION_EPOCH: &str = "transaction-epoch";

/// Decodes the value of [`SETTING_TRANSACTION_EPOCH`]; 0 if it is unset.
pub fn transaction_epoch(setting: Option<Vec<u8>>) -> u64 {
    let bytes = setting.and_then(|value| value.try_into().ok());
    bytes.map_or(0, u64::from_be_bytes)
}

/// Edits that are applied in order. If one is refused, none has an effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction(pub Vec<DirectoryEdit>);

/// Step of a [`Transaction`]. Variants are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryEdit {
    /// Refuses the transaction if the account's passwords or its disabled state have changed.
    ExpectAccount {
        /// The account.
        account: AccountId,
        /// [`AccountRecord::credentials_version`] of the record that was read.
        credentials_version: u64,
    },
    /// Refuses the transaction unless a policy record has this value.
    ExpectPolicy {
        /// Identity of the record.
        key: PolicyKey,
        /// The value; `None` if the record must not exist.
        value: Option<Vec<u8>>,
    },
    /// Changes a policy record.
    ChangePolicy(PolicyChange),
    /// Adds an account under a free address.
    AddAccount {
        /// The account.
        account: NewAccount,
        /// Server that holds the account's mail.
        home: AccountHome,
        /// False refuses logins from the start.
        enabled: bool,
        /// Kinds and values of policy records that the account owns from the start.
        policies: Vec<(PolicyKind, Vec<u8>)>,
    },
    /// Changes an account's address. Aliases and catch-alls that point to it are updated.
    RenameAccount {
        /// The account.
        account: AccountId,
        /// New address.
        to: Address,
    },
    /// Enables or disables an account's logins.
    SetEnabled {
        /// The account.
        account: AccountId,
        /// False refuses logins.
        enabled: bool,
    },
    /// Sets an account's storage quota, and keeps its limit on messages.
    SetStorageQuota {
        /// The account.
        account: AccountId,
        /// Limit in bytes; `None` inherits the default.
        bytes: Option<u64>,
    },
    /// Adds a password, or replaces the one with the same name.
    PutCredential {
        /// The account.
        account: AccountId,
        /// The password.
        credential: Credential,
    },
    /// Removes a password, if the account has it.
    RemoveCredential {
        /// The account.
        account: AccountId,
        /// Name of the password.
        name: String,
    },
    /// Adds an alias under a free address.
    AddAlias {
        /// Address of the alias.
        address: Address,
        /// Up to [`GROUP_MEMBERS_MAX`] targets. An alias without any has no recipients and no
        /// members, but keeps its address and its policy records.
        targets: Vec<AliasTarget>,
    },
    /// Replaces the targets of an alias.
    SetTargets {
        /// Address of the alias.
        address: Address,
        /// Targets, as for [`AddAlias`](DirectoryEdit::AddAlias).
        targets: Vec<AliasTarget>,
    },
    /// Changes the address of an alias. Policy records, other aliases and catch-alls that refer to
    /// it are updated.
    RenameAlias {
        /// Current address.
        from: Address,
        /// A free address, or an alias whose only target is `from`. That alias keeps its own policy
        /// records.
        to: Address,
    },
    /// Removes an alias with its policy records, and leaves no reference to its address.
    RemoveAlias {
        /// Address of the alias.
        address: Address,
        /// Target that replaces the address in other aliases and in catch-alls.
        successor: Option<AliasTarget>,
    },
}

/// Recipient of an alias.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AliasTarget {
    /// An account, under its current address. The target is omitted if the account was removed.
    Account(AccountId),
    /// The account or alias with this address, which must exist.
    Address(Address),
    /// An address outside the local domains.
    Remote(Address),
}

/// Accounts whose shards must be updated after a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionEffects {
    /// Accounts that were added.
    pub added: Vec<AccountRecord>,
    /// Accounts whose quota changed, or that moved to another domain and thus have a different
    /// default quota.
    pub quota_changed: Vec<AccountRecord>,
}

impl Transaction {
    /// Returns the size in the log, in bytes.
    pub fn encoded_len(&self) -> usize {
        mailrook_kv::encode(self).len()
    }
}
