//! Requests and replies of `mailrook admin`: administrators and API tokens.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::{RoleGrant, Secret};

/// Prefix of every API token, which lets secret scanners recognize it.
pub const ADMIN_TOKEN_PREFIX: &str = "mailrook_admin_";

/// Request about administrators or API tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum AdministratorRequest {
    /// Lists all administrators.
    List,
    /// Gives an account a role, or replaces the one that it has.
    Set { address: Address, grant: RoleGrant },
    /// Removes an account's role and ends its console sessions. The account stays.
    Remove { address: Address },
    /// Turns on an administrator's second factor, and returns the key, which cannot be read again.
    /// The account's mail clients then need app passwords.
    SecondFactor { address: Address },
    /// Creates an API token and returns its secret, which cannot be read again.
    TokenAdd {
        /// Token name for listings and the audit log: up to 64 ASCII letters, digits and `._-`.
        name: String,
        grant: RoleGrant,
        /// Lifetime of the token. If omitted, the token is valid until it is removed.
        #[serde(default)]
        lifetime_seconds: Option<u64>,
    },
    /// Lists all API tokens, including expired ones.
    TokenList,
    /// Revokes an API token.
    TokenRemove { name: String },
}

/// Reply to a request about administrators or API tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AdministratorReply {
    pub changed: bool,
    /// The administrator that the request named, or all administrators.
    pub administrators: Vec<AdministratorInfo>,
    /// The token that the request named, or all tokens.
    pub tokens: Vec<AdminTokenInfo>,
    /// Text of a new token. It cannot be read again.
    pub token: Option<Secret>,
    /// Secrets of a new second factor. They cannot be read again.
    pub second_factor: Option<NewSecondFactor>,
}

/// An administrator: an account that has an administrative role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AdministratorInfo {
    pub address: Address,
    pub grant: RoleGrant,
    pub enabled: bool,
    pub has_second_factor: bool,
    /// Reason why the administrator cannot sign in with a password, and the remedy.
    pub sign_in_problem: Option<String>,
}

/// API token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AdminTokenInfo {
    pub name: String,
    pub grant: RoleGrant,
    /// Time of creation (RFC 3339).
    pub created: String,
    /// Time of expiry (RFC 3339), if any.
    pub expires: Option<String>,
    pub expired: bool,
}

/// Secrets of a new second factor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NewSecondFactor {
    /// TOTP key in Base32, for an authenticator app.
    pub key: Secret,
    /// The key as an `otpauth:` URI, for a QR code.
    pub uri: Secret,
    /// Single-use codes that can be entered instead of a TOTP code.
    pub recovery_codes: Vec<Secret>,
}

impl AdministratorRequest {
    /// Command name for the log.
    pub fn name(&self) -> &'static str {
        match self {
            AdministratorRequest::List => "admin-list",
            AdministratorRequest::Set { .. } => "admin-set",
            AdministratorRequest::Remove { .. } => "admin-remove",
            AdministratorRequest::SecondFactor { .. } => "admin-second-factor",
            AdministratorRequest::TokenAdd { .. } => "admin-token-add",
            AdministratorRequest::TokenList => "admin-token-list",
            AdministratorRequest::TokenRemove { .. } => "admin-token-remove",
        }
    }

    /// Describes the administrator or token for the log.
    pub fn subject(&self) -> Option<String> {
        Some(match self {
            AdministratorRequest::List | AdministratorRequest::TokenList => return None,
            AdministratorRequest::Set { address, grant } => format!("{address}: {grant}"),
            AdministratorRequest::Remove { address }
            | AdministratorRequest::SecondFactor { address } => address.to_string(),
            // A token that was given in place of its name must not be logged.
            AdministratorRequest::TokenAdd { name, .. }
            | AdministratorRequest::TokenRemove { name }
                if name.contains(ADMIN_TOKEN_PREFIX) =>
            {
                return None;
            }
            AdministratorRequest::TokenAdd { name, grant, .. } => format!("{name:?}: {grant}"),
            AdministratorRequest::TokenRemove { name } => format!("{name:?}"),
        })
    }

    /// True if the request belongs in the audit log.
    pub fn is_audited(&self) -> bool {
        !matches!(
            self,
            AdministratorRequest::List | AdministratorRequest::TokenList
        )
    }
}
