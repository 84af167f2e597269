//! Request and response bodies of `/v1/session` and `/v1/sign-in`.

use serde::{Deserialize, Serialize};

use crate::{RoleGrant, Secret};

/// Name of the admin console's session cookie.
pub const CONSOLE_COOKIE: &str = "__Host-mailrook-console";

/// Identity and permissions of the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConsoleSession {
    /// Address of the administrator, or name of the token.
    pub name: String,
    pub grant: RoleGrant,
    /// Ids of the operations that the caller's role permits.
    pub operations: Vec<String>,
    /// Name of the node that answered.
    pub node: String,
}

/// Sign-in methods besides the password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SignInOptions {
    /// True if `/v1/single-sign-on` leads to an identity provider.
    pub single_sign_on: bool,
}

/// Credentials of an administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SignInRequest {
    /// Address or login name of the account.
    pub address: String,
    pub password: Secret,
    /// TOTP code or recovery code.
    #[serde(default)]
    pub code: Option<Secret>,
}

/// Reason why a sign-in was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SignInRefusal {
    pub error: String,
    /// True if the password is correct, and the request must be repeated with a valid code.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_code: bool,
}
