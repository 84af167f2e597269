//! Roles of administrators and API tokens.

use std::fmt;

use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

/// Set of operations that an administrator or a token may call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Full access to every operation.
    Site,
    /// Everyday administration of specific domains.
    Domain,
    /// Lookups, password resets, sessions, lockouts, vacation responses, queue retries and deleted mail.
    HelpDesk,
    /// Lookups only, without message content or secrets.
    ReadOnly,
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Role::Site => "site",
            Role::Domain => "domain",
            Role::HelpDesk => "help-desk",
            Role::ReadOnly => "read-only",
        })
    }
}

/// A role, and the domains that it applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RoleGrant {
    pub role: Role,
    /// Domains that the role is limited to; omitted for the whole site. An empty list covers
    /// nothing, so that removing a domain never widens a grant. The site role takes no list, and
    /// the domain role requires one.
    #[serde(default)]
    pub domains: Option<Vec<Domain>>,
}

/// Reason why a role and a list of domains cannot be granted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRoleGrant {
    #[error("the site role covers all domains: omit the domains, or use the domain role")]
    SiteWithDomains,
    #[error("the grant covers no domain: specify at least one")]
    NoDomains,
}

impl RoleGrant {
    /// The site role.
    pub const SITE: RoleGrant = RoleGrant { role: Role::Site, domains: None };

    /// Checks a grant before it is given to an administrator or a token.
    pub fn validate(&self) -> Result<(), InvalidRoleGrant> {
        match (self.role, self.domains.as_deref()) {
            (Role::Site, Some(_)) => Err(InvalidRoleGrant::SiteWithDomains),
            (Role::Domain, None) | (_, Some([])) => Err(InvalidRoleGrant::NoDomains),
            _ => Ok(()),
        }
    }

    /// True if the grant permits every operation.
    pub fn is_site(&self) -> bool {
        *self == RoleGrant::SITE
    }

    /// Domains that the grant is limited to; `None` for the whole site.
    pub fn scope(&self) -> Option<&[Domain]> {
        match (self.role, self.domains.as_deref()) {
            (Role::Domain, None) => Some(&[]),
            (_, domains) => domains,
        }
    }

    /// Returns the grant that permits only what both grants do.
    #[must_use]
    pub fn intersection(&self, other: &RoleGrant) -> RoleGrant {
        // Within a scope, each role includes the ones before it.
        let role = std::cmp::min_by_key(self.role, other.role, |role| match role {
            Role::ReadOnly => 0,
            Role::HelpDesk => 1,
            Role::Domain => 2,
            Role::Site => 3,
        });
        let domains = self.scope().or(other.scope()).map(|domains| {
            let shared = domains.iter().filter(|domain| other.covers(domain));
            shared.cloned().collect()
        });
        RoleGrant { role, domains }
    }

    /// True if the grant applies to `domain`.
    pub fn covers(&self, domain: &Domain) -> bool {
        self.scope().is_none_or(|domains| domains.contains(domain))
    }
}

impl fmt::Display for RoleGrant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.scope() {
            None => write!(formatter, "{}", self.role),
            Some([]) => write!(formatter, "{} (no domains)", self.role),
            Some(domains) => {
                let names: Vec<&str> = domains.iter().map(Domain::as_str).collect();
                write!(formatter, "{} ({})", self.role, names.join(", "))
            }
        }
    }
}
