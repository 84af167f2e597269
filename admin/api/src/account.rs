//! Domains, accounts, and their passwords, aliases and mailboxes.

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

/// Name that a password gets if none is specified.
pub const FIRST_PASSWORD: &str = "main";

/// Service for which a password is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum PasswordScope {
    /// IMAP
    Imap,
    /// POP3
    Pop3,
    /// SMTP submission
    Smtp,
    /// JMAP
    Jmap,
    /// The web login form, which requires a second factor. Assigned by the server; it cannot be
    /// requested.
    #[value(skip)]
    Browser,
}

/// A domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DomainInfo {
    pub domain: Domain,
    pub catch_all: Option<Address>,
    /// Primary domain, if this is an alias domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias_of: Option<Domain>,
    /// Old name of the domain, while its rename is incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renaming_from: Option<Domain>,
    /// External back end that hosts those users of the domain who have no account in this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backend: Option<String>,
    /// Suspension of the domain, or of the primary domain of an alias domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspension: Option<crate::SuspensionInfo>,
    /// Creation time (RFC 3339).
    pub created: String,
}

/// An account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountInfo {
    pub user: Address,
    /// Display name. Only in lists, and in replies to `account-show` and `account-name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Aliases that reach only this account. Only in replies to `account-show`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<Address>,
    /// Aliases that reach this account and other recipients, also through other aliases. Only in
    /// replies to `account-show`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Address>,
    pub id: String,
    pub shard: u32,
    pub enabled: bool,
    /// Authority that disabled the account; the site, if none is recorded.
    /// Only in replies to `account-show`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disabled_by: Option<DisablingAuthority>,
    /// True if the account's domain is suspended, which refuses logins even if `enabled` is set.
    /// Only in replies to `account-show`, and in lists with usage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub domain_suspended: bool,
    /// True for a team mailbox. Only in replies to `account-show`, and in lists with usage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub team: bool,
    /// The account's own storage limit; `None` if it is unlimited or follows a default.
    pub quota_bytes: Option<u64>,
    /// The account's own message limit; `None` if it is unlimited or follows a default.
    pub quota_messages: Option<u64>,
    /// Limits in force, including defaults. Only in replies to `account-add`, `account-show`,
    /// `account-quota` and `quota` requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effective_quota: Option<crate::EffectiveQuota>,
    pub passwords: usize,
    /// True if browser logins require a second factor and mail clients require an app password.
    #[serde(default)]
    pub second_factor: bool,
    /// External back end that holds the mail; `None` if this cluster does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<crate::AccountHomeInfo>,
    /// Type of an imported password, such as `SSHA hash` or `at back end old`. It is set until a
    /// login replaces the password with a native hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_password: Option<String>,
    /// Stable ID of the LDAP entry that the account is synced from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ldap_id: Option<String>,
    /// Creation time (RFC 3339).
    pub created: String,
}

/// Highest authority that has disabled an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum DisablingAuthority {
    /// The LDAP sync.
    Ldap,
    /// A role that is limited to some domains.
    Domain,
    /// A site-wide role.
    Site,
}

/// Storage used by an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountUsage {
    pub bytes: u64,
    pub messages: u64,
    /// Size of the kept mail, if there is any. Only `account-show` gives it, and only to the site role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_bytes: Option<u64>,
}

/// Metadata of a password, without its verifier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PasswordInfo {
    pub name: String,
    /// Services for which the password is valid; empty means all.
    pub scopes: Vec<PasswordScope>,
    /// Creation time (RFC 3339).
    pub created: String,
}

/// Metadata of an app password, without the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AppPasswordInfo {
    pub name: String,
    pub scopes: Vec<PasswordScope>,
    /// Creation time (RFC 3339).
    pub created: String,
    /// Last use; `None` if the password was never used.
    pub last_use: Option<AppPasswordUse>,
}

/// Last use of an app password, updated at most once an hour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AppPasswordUse {
    /// Time of the use (RFC 3339).
    pub at: String,
    pub protocol: PasswordScope,
    /// IP address of the client; for IPv6, only its network prefix.
    pub network: Option<String>,
}

/// Users of the identity provider who may log in to an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SsoBindingInfo {
    /// Issuer of the bound subjects; `None` before the first login.
    pub issuer: Option<String>,
    /// Subject of single sign-on to the webmail and the console.
    pub id_token_subject: Option<String>,
    /// Subject of the tokens of mail clients.
    pub access_token_subject: Option<String>,
    /// Subjects that `sso-rebind` has admitted; empty means any that was never bound.
    pub admitted_subjects: Vec<String>,
}

/// An alias.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AliasInfo {
    pub alias: Address,
    pub targets: Vec<Address>,
    /// Senders who may send mail to the alias; `None` for anyone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub senders: Option<Vec<String>>,
    /// True for a `postmaster` alias that the server created. Adding targets, or an account of that
    /// name, replaces it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default: bool,
}

/// A mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MailboxInfo {
    pub name: String,
    pub id: String,
    pub messages: u64,
    pub unseen: u64,
    pub bytes: u64,
    pub special_use: Option<String>,
    pub subscribed: bool,
}

/// Shard and nodes that hold an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountLocation {
    pub user: Address,
    pub shard: u32,
    /// Name of the shard's leader, if known; the host name on a standalone server.
    pub leader: Option<String>,
    /// Names of the nodes that hold a replica.
    pub replicas: Vec<String>,
}
