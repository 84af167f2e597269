//! Lookups that resolve alias domains to their primary domains.

use mailrook_kv::KvError;
use mailrook_types::{Address, Domain};

use super::{Referrer, Tables};
use crate::{DomainRecord, SENDERS_MAX, key};

/// Maximum number of sender addresses of a login, including those in alias domains.
const SENDERS_IN_ALL_DOMAINS_MAX: usize = 2 * SENDERS_MAX;

/// Returns the address with the same local part in another domain.
pub(crate) fn in_domain(address: &Address, domain: &Domain) -> Address {
    Address { local: address.local.clone(), domain: domain.clone() }
}

impl Tables<'_> {
    /// Record of a local domain, or of its primary domain if it is an alias.
    pub(crate) fn primary_domain(&self, domain: &Domain) -> Result<Option<DomainRecord>, KvError> {
        let record = self.domain(domain)?.map(|row| row.record);
        match record.as_ref().and_then(|record| record.alias_of.as_ref()) {
            Some(primary) => Ok(self.domain(primary)?.map(|row| row.record)),
            None => Ok(record),
        }
    }

    /// Replaces an alias domain with its primary domain.
    pub(crate) fn primary_address(&self, address: &Address) -> Result<Address, KvError> {
        let primary = self.domain(&address.domain)?;
        let primary = primary.and_then(|row| row.record.alias_of);
        Ok(in_domain(address, primary.as_ref().unwrap_or(&address.domain)))
    }

    /// Address under which the account or alias for `address` is stored, or would be: the primary
    /// address, unless a rename has yet to move the record.
    pub(crate) fn canonical_address(&self, address: &Address) -> Result<Address, KvError> {
        let Some(primary) = self.primary_domain(&address.domain)? else {
            return Ok(address.clone());
        };
        if let Some(old) = &primary.renaming_from {
            let unmoved = in_domain(address, old);
            if self.has_record(&unmoved)? {
                return Ok(unmoved);
            }
        }
        Ok(in_domain(address, &primary.domain))
    }

    /// True if an account or an alias has this address, in any of its domains.
    pub(crate) fn is_taken(&self, address: &Address) -> Result<bool, KvError> {
        self.has_record(&self.canonical_address(address)?)
    }

    fn has_record(&self, address: &Address) -> Result<bool, KvError> {
        Ok(self.account_by_address(address)?.is_some() || self.alias(address)?.is_some())
    }

    /// Returns the addresses in other domains that resolve to the same recipient as `address`.
    fn equivalents(&self, address: &Address) -> Result<Vec<Address>, KvError> {
        let Some(primary) = self.primary_domain(&address.domain)? else {
            return Ok(Vec::new());
        };
        let domains = [&primary.domain].into_iter().chain(&primary.alias_domains);
        let others = domains.filter(|domain| **domain != address.domain);
        Ok(others.map(|domain| in_domain(address, domain)).collect())
    }

    /// Appends the equivalents of a login's sender addresses.
    pub(crate) fn with_alias_domains(&self, own: Vec<Address>) -> Result<Vec<Address>, KvError> {
        let mut all = own.clone();
        for sender in &own {
            if all.len() < SENDERS_IN_ALL_DOMAINS_MAX {
                all.extend(self.equivalents(sender)?);
            }
        }
        all.truncate(SENDERS_IN_ALL_DOMAINS_MAX);
        Ok(all)
    }

    /// Like [`Tables::referrers`], including references to the equivalents of `target`.
    pub(crate) fn referrers_in_all_domains(
        &self,
        target: &Address,
        limit: usize,
    ) -> Result<Vec<Referrer>, KvError> {
        let mut found = self.referrers(target, limit)?;
        for equivalent in self.equivalents(target)? {
            for referrer in self.referrers(&equivalent, limit - found.len())? {
                let is_exact = key::folded(&referrer.target) == key::folded(&equivalent);
                if is_exact || !self.is_taken(&referrer.target)? {
                    found.push(referrer);
                }
            }
        }
        Ok(found)
    }

    /// Returns up to `limit` references to addresses in exactly this domain.
    pub(crate) fn referrers_into(
        &self,
        domain: &Domain,
        limit: usize,
    ) -> Result<Vec<Referrer>, KvError> {
        self.list(&key::referrers_into(domain), &[], limit)
    }
}
