//! Translation of the addresses in a backup into those of the running cluster, in which a domain
//! may have been renamed or become an alias.

use std::collections::HashMap;

use mailrook_store_api::meta::{AccountRecord, PolicySubject, meta_list};
use mailrook_types::{Address, Domain};

use super::{
    account_state::DirectoryState,
    error::RestoreError,
    live_directory::LiveDirectory,
    routes::{Route, RouteSource, past_routes},
};

/// Maps each renamed domain, and each current or former alias domain, to its current primary
/// domain.
pub struct CurrentNames(HashMap<Domain, Domain>);

impl CurrentNames {
    /// Compares the domains of both directories.
    pub fn load(
        directory: &DirectoryState<'_>,
        live: &LiveDirectory,
    ) -> Result<CurrentNames, RestoreError> {
        let mut primaries = live.primaries.clone();
        for record in directory.list(meta_list::domains())? {
            if let Some(primary) = record.alias_of {
                let now = live.primaries.get(&primary).cloned();
                primaries.insert(record.domain, now.unwrap_or(primary));
            }
        }
        Ok(CurrentNames(primaries))
    }

    pub(crate) fn domain(&self, domain: &Domain) -> Domain {
        self.0.get(domain).unwrap_or(domain).clone()
    }

    pub(crate) fn address(&self, address: &Address) -> Address {
        Address { local: address.local.clone(), domain: self.domain(&address.domain) }
    }

    /// Translates the owner or target of a policy.
    pub fn subject(&self, subject: &PolicySubject) -> PolicySubject {
        match subject {
            PolicySubject::Domain(domain) => PolicySubject::Domain(self.domain(domain)),
            PolicySubject::Alias(alias) => PolicySubject::Alias(self.address(alias)),
            PolicySubject::Site | PolicySubject::Account(_) => subject.clone(),
        }
    }

    /// Returns every name that a policy subject may have had in the backup.
    pub(super) fn past_subjects(&self, subject: &PolicySubject) -> Vec<PolicySubject> {
        let renamed = self.0.iter().filter_map(|(past, now)| match subject {
            PolicySubject::Domain(domain) if domain == now => {
                Some(PolicySubject::Domain(past.clone()))
            }
            PolicySubject::Alias(alias) if alias.domain == *now => {
                let (local, domain) = (alias.local.clone(), past.clone());
                Some(PolicySubject::Alias(Address { local, domain }))
            }
            _ => None,
        });
        [subject.clone()].into_iter().chain(renamed).collect()
    }

    /// Rewrites a backed-up account's address to its current domain.
    pub fn record(&self, mut record: AccountRecord) -> AccountRecord {
        record.address = self.address(&record.address);
        record
    }

    /// Finds a backed-up account by its address in any of its domains.
    pub(super) fn find_account(
        &self,
        directory: &DirectoryState<'_>,
        address: &Address,
    ) -> Result<Option<AccountRecord>, RestoreError> {
        let exact = directory.account(address)?.map(|record| *record);
        if exact.is_some() || self.0.is_empty() {
            return Ok(exact);
        }
        let wanted = self.address(address).to_lowercase();
        let mut accounts = directory.accounts()?.into_iter();
        Ok(accounts.find(|record| self.address(&record.address).to_lowercase() == wanted))
    }

    /// Returns all alias targets and catch-alls in the backup, with their current addresses.
    pub(super) fn routes(
        &self,
        directory: &DirectoryState<'_>,
    ) -> Result<Vec<Route>, RestoreError> {
        let translate = |route: Route| Route {
            from: match route.from {
                RouteSource::Alias(alias) => RouteSource::Alias(self.address(&alias)),
                RouteSource::CatchAll(domain) => RouteSource::CatchAll(self.domain(&domain)),
            },
            target: self.address(&route.target),
            user: route.user,
            is_default: route.is_default,
        };
        Ok(past_routes(directory)?.into_iter().map(translate).collect())
    }
}
