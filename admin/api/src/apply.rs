//! Declared state of a site, and the plan that reaches it.

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::{AdminRequest, LimitSetting, NewRule};

/// Object that must exist. Omitted settings are left unchanged, except those of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Declaration {
    /// Default quota of the site.
    Site(DeclaredQuota),
    /// A domain.
    Domain(DeclaredDomain),
    /// An account.
    Account(DeclaredAccount),
    /// An alias.
    Alias(DeclaredAlias),
    /// An access rule, identified by its scope and conditions.
    Rule(Box<NewRule>),
}

/// Quota of an account, or default quota of a domain or the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeclaredQuota {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<LimitSetting>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<LimitSetting>,
}

/// Domain that must exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeclaredDomain {
    pub name: Domain,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias_of: Option<Domain>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_all: Option<Address>,
    /// True to remove the catch-all, unless `catch_all` is given.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_catch_all: bool,
    /// True to create no DKIM keys for a domain that has none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_keys: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<DeclaredQuota>,
}

/// Account that must exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeclaredAccount {
    pub address: Address,
    /// Display name; empty to remove it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// True if the caller has an initial password, for an account that has never had one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_password: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<DeclaredQuota>,
}

/// Alias that must exist, with exactly these targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeclaredAlias {
    pub address: Address,
    pub targets: Vec<Address>,
}

/// Changes that make the site match its declarations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ApplyPlan {
    /// Steps in their order; empty if there are problems.
    pub steps: Vec<ApplyStep>,
    pub problems: Vec<ApplyProblem>,
    /// Declared domains that are new, or that an earlier run left unfinished. Mark them with
    /// `apply-mark` before the first step, and remove the marks once all steps have succeeded.
    pub unfinished_domains: Vec<Domain>,
}

/// One change of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ApplyStep {
    /// Index of the declaration.
    pub declaration: usize,
    pub description: String,
    /// Body for `POST /v1/command`. The caller fills in any password.
    pub request: String,
}

/// Reason why a declaration cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ApplyProblem {
    /// Index of the declaration.
    pub declaration: usize,
    /// Key at fault, as `mailrook apply` spells it.
    pub key: Option<String>,
    pub message: String,
}

impl ApplyStep {
    /// Creates the step that sends `request`.
    pub fn new(
        declaration: usize,
        description: String,
        request: &AdminRequest,
    ) -> serde_json::Result<ApplyStep> {
        let request = String::from_utf8_lossy(&request.to_json()?).into_owned();
        Ok(ApplyStep { declaration, description, request })
    }
}
