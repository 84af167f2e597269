//! Alias domains, and the rename of a domain.
//!
//! An alias domain is a local domain without records of its own: each of its addresses maps to the
//! same local part in its *primary* domain. A primary domain is never an alias itself.
//!
//! A rename first makes the old domain an alias of the new one, and then moves its records in
//! bounded steps. Until the last step, a lookup in the new domain falls back on the records that
//! are still in the old one, so both names resolve identically at all times.

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum number of alias domains of one domain. Every lookup decodes their names, and every login
/// lists its addresses in each.
pub const DOMAIN_ALIASES_MAX: usize = 50;

/// Number of records after which a rename step stops, so that it does not delay the Raft log.
pub const RENAME_STEP_RECORDS: usize = 2000;

/// Work done by one [`RenameDomain`](crate::MetaCommand::RenameDomain).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainRenameStep {
    /// Number of accounts that were moved.
    pub accounts: u64,
    /// Number of aliases that were moved.
    pub aliases: u64,
    /// Number of alias targets, catch-alls and settings that referred to the old domain.
    pub targets: u64,
    /// Number of the domain's Sieve scripts that were moved.
    pub scripts: u64,
    /// Number of policy records that were moved.
    pub policies: u64,
    /// False if the command must be repeated.
    pub is_complete: bool,
}

/// Refusal that concerns an alias domain or a rename. Variants are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum DomainAliasRefusal {
    /// The command needs a primary domain.
    #[error("{alias} is an alias of the domain {primary}: use {primary} instead")]
    IsAlias {
        /// The alias domain.
        alias: Domain,
        /// Its primary domain.
        primary: Domain,
    },
    /// Alias domains point to the domain.
    #[error(
        "{domain} still has the alias domain {alias}: run `mailrook domain alias remove {alias}` first"
    )]
    HasAliasDomain {
        /// The primary domain.
        domain: Domain,
        /// The first of its alias domains.
        alias: Domain,
    },
    /// Both names are the same.
    #[error("{0} is named twice: specify two different domains")]
    SameDomain(Domain),
    /// The domain has a setting that would be overridden by the other domain's setting.
    #[error("{0} has a catch-all, a back end or Sieve scripts of its own: remove them first")]
    HasSettings(Domain),
    /// An alias or a catch-all forwards to an address whose meaning would change.
    #[error("{referrer} points to {target}: change or remove that target first")]
    IsTarget {
        /// Description of the alias, catch-all or setting.
        referrer: String,
        /// The address in the domain.
        target: Address,
    },
    /// A rename has begun and is not complete.
    #[error("{from} is being renamed: run `mailrook domain rename {from} {to}` to complete that")]
    RenameInProgress {
        /// Old name.
        from: Domain,
        /// New name.
        to: Domain,
    },
    /// The domain has policy records, which would have no effect in an alias domain.
    #[error(
        "{0} has rules, limits, journals or other settings of its own, which an alias domain \
         cannot have: remove them first"
    )]
    HasPolicies(Domain),
}
