//! Default quotas, and the limits that result for an account.
//!
//! Storage and message limits are inherited separately: from the account's record, or else its
//! domain's default, or else the site's. At each level, `None` inherits from the next level,
//! whereas [`UNLIMITED`] means no limit.
//!
//! This module only computes limits. The shards enforce them.

mod allowance;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{try_join_all, try_join3};
use mailrook_meta::{AccountRecord, PolicyKey, PolicyKind, PolicySubject};
use mailrook_shard::QuotaLimit;
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

pub use crate::quota::allowance::Allowance;
use crate::quota::allowance::Allowances;

/// Stored limit that overrides any default with "no limit". It never reaches a shard.
pub const UNLIMITED: u64 = u64::MAX;

/// Default quota of the site or of a domain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DefaultQuota {
    /// Storage limit in bytes.
    pub storage_bytes: Option<u64>,
    /// Limit on the number of messages.
    pub messages: Option<u64>,
    /// Storage and message limits that the site role set for the domain, if the domain's own
    /// administrators have replaced them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assigned: Option<[Option<u64>; 2]>,
}

impl DefaultQuota {
    /// Returns the storage and message limits in force.
    pub fn limits(&self) -> [Option<u64>; 2] {
        [self.storage_bytes, self.messages]
    }

    /// Returns the storage and message limits that the site role set.
    pub fn assigned_limits(&self) -> [Option<u64>; 2] {
        self.assigned.unwrap_or(self.limits())
    }
}

impl Policy for DefaultQuota {
    const KIND: PolicyKind = PolicyKind::DEFAULT_QUOTA;
}

/// Default quotas of the site and of some domains.
#[derive(Clone, Debug, Default)]
pub struct QuotaDefaults {
    site: DefaultQuota,
    domains: BTreeMap<Domain, DefaultQuota>,
    allowances: Allowances,
}

impl QuotaDefaults {
    /// Reads the defaults of the site and of `domains`, concurrently.
    pub async fn read(
        directory: &dyn AccountDirectory,
        domains: BTreeSet<Domain>,
    ) -> Result<QuotaDefaults, StoreError> {
        let owners = domains.iter().cloned().map(PolicySubject::Domain);
        let reads: Vec<_> = owners.map(|owner| read_one(directory, owner)).collect();
        let site = read_one(directory, PolicySubject::Site);
        let (site, found, allowances) =
            try_join3(site, try_join_all(reads), allowance::read_all(directory)).await?;
        let domains = domains.into_iter().zip(found).collect();
        Ok(QuotaDefaults { site, domains, allowances })
    }

    /// Returns the default of the site.
    pub fn of_site(&self) -> DefaultQuota {
        self.site
    }

    /// Returns a domain's own default.
    pub fn of_domain(&self, domain: &Domain) -> DefaultQuota {
        self.domains.get(domain).copied().unwrap_or_default()
    }

    /// Returns the limits that the account's shard must enforce.
    pub fn limit(&self, record: &AccountRecord) -> QuotaLimit {
        let (domain, site) = (self.of_domain(&record.address.domain), self.site);
        let storage_bytes = record.quota_storage_bytes.or(domain.storage_bytes);
        let messages = record.quota_messages.or(domain.messages);
        let extra = self.allowances.get(&record.id).copied().unwrap_or_default();
        let plus = |limit: Option<u64>, more: u64| finite(limit.map(|it| it.saturating_add(more)));
        QuotaLimit {
            storage_bytes: plus(storage_bytes.or(site.storage_bytes), extra.storage_bytes),
            messages: plus(messages.or(site.messages), extra.messages),
        }
    }
}

/// Reads the limits that the account's shard must enforce.
pub async fn effective_limit(
    directory: &dyn AccountDirectory,
    record: &AccountRecord,
) -> Result<QuotaLimit, StoreError> {
    let domains = BTreeSet::from([record.address.domain.clone()]);
    Ok(QuotaDefaults::read(directory, domains).await?.limit(record))
}

/// Maps [`UNLIMITED`] to `None`.
pub fn finite(limit: Option<u64>) -> Option<u64> {
    limit.filter(|limit| *limit != UNLIMITED)
}

async fn read_one(
    directory: &dyn AccountDirectory,
    owner: PolicySubject,
) -> Result<DefaultQuota, StoreError> {
    let key = PolicyKey::of(DefaultQuota::KIND, owner);
    let stored = policies::get::<DefaultQuota>(directory, key).await?;
    Ok(stored.map(|stored| stored.value).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_quotas_keep_their_format() {
        let quota = DefaultQuota { storage_bytes: Some(UNLIMITED), messages: None, assigned: None };
        let golden = r#"{"storage_bytes":18446744073709551615,"messages":null}"#;
        assert_eq!(serde_json::to_string(&quota).unwrap(), golden);
        assert_eq!(serde_json::from_str::<DefaultQuota>(golden).unwrap(), quota);
    }
}
