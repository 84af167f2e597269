//! Requests and replies of `mailrook admin`: administrators and API tokens.

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::{RoleGrant, Secret, operation::operations};

/// Prefix of every API token, which lets secret scanners recognize it.
pub const ADMIN_TOKEN_PREFIX: &str = "mailrook_admin_";

operations! {
    command: "administrator" => Administrator;

    /// Request about administrators or API tokens.
    pub enum AdministratorRequest {
        /// Lists all administrators.
        List => {
            operation: read "list" in Administrators;
            call: list -> AdministratorReply;
            reply: Administrator { administrator_reply } => *administrator_reply;
            log_name: "admin-list";
        }

        /// Gives an account a role, or replaces the one that it has.
        Set { address: Address, grant: RoleGrant } => {
            operation: write "set" in Administrators;
            call: set -> AdministratorReply;
            reply: Administrator { administrator_reply } => *administrator_reply;
            subject: Some(format!("{address}: {grant}"));
            log_name: "admin-set";
        }

        /// Removes an account's role, ends its console sessions and revokes its API tokens. The account stays.
        Remove { address: Address } => {
            operation: write "remove" in Administrators;
            call: remove -> AdministratorReply;
            reply: Administrator { administrator_reply } => *administrator_reply;
            subject: Some(address.to_string());
            log_name: "admin-remove";
        }

        /// Turns on an administrator's second factor, and returns the key, which cannot be read again.
        /// The account's mail clients then need app passwords.
        SecondFactor { address: Address } => {
            operation: write "second-factor" in Administrators;
            call: second_factor -> AdministratorReply;
            reply: Administrator { administrator_reply } => *administrator_reply;
            subject: Some(address.to_string());
            log_name: "admin-second-factor";
        }

        /// Makes the postmaster of a domain the site's postmaster; without a domain, only returns the
        /// current one.
        Postmaster { domain: Option<Domain> } => {
            operation: write "postmaster" in Administrators;
            call: postmaster -> AdministratorReply;
            reply: Administrator { administrator_reply } => *administrator_reply;
            audit: domain.is_some();
            subject: domain.as_ref().map(Domain::to_string);
            log_name: "admin-postmaster";
        }

        /// Creates an API token and returns its secret, which cannot be read again.
        TokenAdd {
            /// Token name for listings and the audit log: up to 64 ASCII letters, digits and `._-`.
            name: String,
            grant: RoleGrant,
            /// Lifetime of the token. If omitted, the token is valid until it is removed.
            #[serde(default)]
            lifetime_seconds: Option<u64>,
        } => {
            operation: write "token-add" in Administrators;
            call: token_add -> AdministratorReply;
            reply: Administrator { administrator_reply } => *administrator_reply;
            subject: loggable(name).map(|name| format!("{name:?}: {grant}"));
            log_name: "admin-token-add";
        }

        /// Lists all API tokens, including expired ones.
        TokenList => {
            operation: read "token-list" in Administrators;
            call: token_list -> AdministratorReply;
            reply: Administrator { administrator_reply } => *administrator_reply;
            log_name: "admin-token-list";
        }

        /// Revokes an API token.
        TokenRemove { name: String } => {
            operation: write "token-remove" in Administrators;
            call: token_remove -> AdministratorReply;
            reply: Administrator { administrator_reply } => *administrator_reply;
            subject: loggable(name).map(|name| format!("{name:?}"));
            log_name: "admin-token-remove";
        }
    }
}

/// Reply to a request about administrators or API tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AdministratorReply {
    pub changed: bool,
    /// The administrator that the request named, or all administrators.
    pub administrators: Vec<AdministratorInfo>,
    /// The token that the request named, the tokens of the account whose role was set, or all tokens.
    pub tokens: Vec<AdminTokenInfo>,
    /// Names of the account's API tokens that were revoked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_tokens: Vec<String>,
    /// Text of a new token. It cannot be read again.
    pub token: Option<Secret>,
    /// Secrets of a new second factor. They cannot be read again.
    pub second_factor: Option<NewSecondFactor>,
    /// The site's postmaster, if the request is about it and there is a local domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub postmaster: Option<Address>,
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
    /// Passwords that a lesser role may have set before the account got its role, and the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_warning: Option<String>,
}

/// API token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AdminTokenInfo {
    pub name: String,
    /// Role and domains of the token, limited to those that its owner has now.
    pub grant: RoleGrant,
    /// The token's own role and domains, if they exceed its owner's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original_grant: Option<RoleGrant>,
    /// Time of creation (RFC 3339).
    pub created: String,
    /// Time of expiry (RFC 3339), if any.
    pub expires: Option<String>,
    pub expired: bool,
    /// Administrator who created the token, and whose role limits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Address>,
    /// True if the token is refused because its owner is disabled, suspended, has no role or was removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// True if the token is refused for good, because its owner is no longer an administrator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub owner_has_no_role: bool,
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

/// Returns a token's name, unless the token itself was given in its place.
fn loggable(name: &str) -> Option<&str> {
    (!name.contains(ADMIN_TOKEN_PREFIX)).then_some(name)
}
