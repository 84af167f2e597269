//! Limits, suspension and usage of hosted domains.

use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

use crate::{LimitSetting, Target, operation::operations, quota::describe_limits};

operations! {
    command: "hosting" => Hosting;
    replies: HostingReply in Hosting { hosting_reply } => *hosting_reply;

    /// Request about a hosted domain.
    pub enum HostingRequest {
        /// Reports a domain's accounts and storage, with its limits and suspension. An alias domain
        /// stands for its primary domain.
        Usage { domain: Domain } => {
            operation: read "usage" in Domains;
            call: usage -> DomainUsage;
            reply: Usage(usage) => usage;
            permission: Lookup;
            targets: [Target::Domain(domain)];
        }

        /// Changes the limits of a domain. Omitted limits are left unchanged.
        Limit {
            domain: Domain,
            /// Number of accounts at which the domain takes no more.
            accounts: Option<LimitSetting>,
            /// Maximum sum of the accounts' storage quotas. A limit below the current sum is refused.
            storage_bytes: Option<LimitSetting>,
        } => {
            operation: write "limit" in Domains;
            call: limit -> (DomainLimitsInfo, bool);
            reply: Limited { limits, changed } => (limits, changed);
            subject: Some(describe_limits(
                &Some(domain.clone()),
                &None,
                [("accounts", accounts), ("storage bytes", storage_bytes)],
            ));
            log_name: "domain-limit";
        }

        /// Stops the logins and the outbound mail of a domain's accounts. They still receive mail.
        Suspend {
            domain: Domain,
            /// Note that the domain's administrators can read too.
            reason: Option<String>,
        } => {
            operation: write "suspend" in Domains;
            call: suspend -> (Option<SuspensionInfo>, bool);
            reply: Suspension { suspension, changed } => (suspension, changed);
            subject: Some(domain.to_string());
            log_name: "domain-suspend";
        }

        /// Ends the suspension of a domain.
        Resume { domain: Domain } => {
            operation: write "resume" in Domains;
            call: resume -> (Option<SuspensionInfo>, bool);
            reply: Suspension { suspension, changed } => (suspension, changed);
            subject: Some(domain.to_string());
            log_name: "domain-resume";
        }
    }
}

/// Reply to a [`HostingRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum HostingReply {
    /// Usage of a domain.
    Usage(DomainUsage),
    /// Limits after a change.
    Limited { limits: DomainLimitsInfo, changed: bool },
    /// Suspension after a change; `None` if the domain is not suspended.
    Suspension { suspension: Option<SuspensionInfo>, changed: bool },
}

/// Limits of a domain; `None` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DomainLimitsInfo {
    pub accounts: Option<u64>,
    /// Maximum sum of the accounts' storage quotas.
    pub storage_bytes: Option<u64>,
}

/// Suspension of a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SuspensionInfo {
    /// Start of the suspension (RFC 3339).
    pub since: String,
    pub reason: Option<String>,
}

/// Accounts and storage of a primary domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DomainUsage {
    pub domain: Domain,
    pub accounts: u64,
    /// Sum of the accounts' storage quotas; `None` if an account is unlimited.
    pub allocated_bytes: Option<u64>,
    /// Size of the mail that the measured accounts store in this cluster.
    pub used_bytes: u64,
    /// Number of accounts that `used_bytes` lacks, because their shard did not answer or the domain
    /// has more than 10,000.
    pub unmeasured_accounts: u64,
    pub limits: DomainLimitsInfo,
    pub suspension: Option<SuspensionInfo>,
}
