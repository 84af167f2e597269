//! Read access to the limits of domains, and to the quotas that count against them.

use mailrook_kv::{KvError, decrease_counter};
use mailrook_types::{AccountId, Domain};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::Tables;
use crate::{DomainLimits, PolicyKey, PolicyKind, PolicyRecord, PolicySubject, key};

/// Storage quotas of a domain's accounts, added up. The row exists only while the domain has a
/// storage limit, and saves a scan of its accounts at each check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QuotaTotals {
    /// Sum of the accounts' own quotas. An unlimited account counts as `u64::MAX`.
    own_bytes: u128,
    /// Number of accounts that follow the default quota.
    inheriting: u64,
}

impl QuotaTotals {
    /// Adds an account; `None` follows the default quota.
    pub(crate) fn plus(mut self, quota: Option<u64>) -> QuotaTotals {
        self.own_bytes += u128::from(quota.unwrap_or(0));
        self.inheriting += u64::from(quota.is_none());
        self
    }

    /// Removes an account that was added with this quota.
    pub(crate) fn minus(mut self, quota: Option<u64>) -> QuotaTotals {
        self.own_bytes = decrease_counter(self.own_bytes, u128::from(quota.unwrap_or(0)));
        self.inheriting = decrease_counter(self.inheriting, u64::from(quota.is_none()));
        self
    }

    /// Returns the sum of all quotas, or `None` if it is unlimited.
    pub(crate) fn sum(self, default: Option<u64>) -> Option<u64> {
        let inherited = u128::from(self.inheriting) * u128::from(default.unwrap_or(u64::MAX));
        let sum = u64::try_from(self.own_bytes.saturating_add(inherited)).ok();
        sum.filter(|sum| *sum != u64::MAX)
    }
}

/// Field of a [`PolicyKind::DEFAULT_QUOTA`] record that a storage limit depends on.
#[derive(Default, Deserialize)]
#[serde(default)]
struct DefaultStorage {
    storage_bytes: Option<u64>,
}

impl Tables<'_> {
    pub(crate) fn domain_limits(&self, domain: &Domain) -> Result<DomainLimits, KvError> {
        let owner = PolicySubject::Domain(domain.clone());
        self.policy_value(PolicyKind::DOMAIN_LIMITS, owner)
    }

    /// Lists the owners of all records with limits.
    pub(crate) fn limited_domains(&self) -> Result<Vec<PolicySubject>, KvError> {
        let prefix = key::policies_of(PolicyKind::DOMAIN_LIMITS, None);
        let records: Vec<PolicyRecord> = self.list(&prefix, &[], usize::MAX)?;
        Ok(records.into_iter().map(|record| record.key.owner).collect())
    }

    /// Returns the storage quota of the domain's accounts that have none of their own.
    pub(crate) fn default_storage(&self, domain: &Domain) -> Result<Option<u64>, KvError> {
        let read = |owner| self.policy_value::<DefaultStorage>(PolicyKind::DEFAULT_QUOTA, owner);
        let own = read(PolicySubject::Domain(domain.clone()))?;
        Ok((own.storage_bytes).or(read(PolicySubject::Site)?.storage_bytes))
    }

    pub(crate) fn quota_totals(&self, domain: &Domain) -> Result<Option<QuotaTotals>, KvError> {
        self.get(&key::quota_totals(domain))
    }

    /// Adds up the quotas by reading every account of the domain.
    pub(crate) fn count_quotas(&self, domain: &Domain) -> Result<QuotaTotals, KvError> {
        let ids: Vec<AccountId> = self.list(&key::accounts_by_age(domain), &[], usize::MAX)?;
        let mut totals = QuotaTotals::default();
        for id in ids {
            totals = totals.plus(self.known_account(id)?.quota_storage_bytes);
        }
        Ok(totals)
    }

    /// Decodes an owner's record. A malformed value sets nothing, as it must not stop the log.
    pub(super) fn policy_value<T: DeserializeOwned + Default>(
        &self,
        kind: PolicyKind,
        owner: PolicySubject,
    ) -> Result<T, KvError> {
        let record = self.policy(&PolicyKey::of(kind, owner))?;
        let value = record.and_then(|record| serde_json::from_slice(&record.value).ok());
        Ok(value.unwrap_or_default())
    }
}
