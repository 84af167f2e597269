//! Domains that a grant covers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use futures::future::try_join_all;
use mailrook_admin_api::RoleGrant;
use mailrook_store_api::{AccountDirectory, StoreError, meta::DomainRecord};
use mailrook_types::{Address, Domain, Timestamp};

/// The granted domains with their alias domains; `None` for the whole site.
#[derive(Clone)]
pub(crate) struct DomainScope(Option<BTreeMap<Domain, DomainRecord>>);

impl DomainScope {
    /// Site-wide scope, which covers all domains.
    pub(crate) const SITE: DomainScope = DomainScope(None);

    pub(super) async fn read(
        directory: &dyn AccountDirectory,
        grant: &RoleGrant,
    ) -> Result<DomainScope, StoreError> {
        let Some(granted) = grant.scope() else {
            return Ok(DomainScope::SITE);
        };
        let mut records = read_records(directory, granted).await?;
        // The addresses of an alias domain belong to its primary domain, so only a grant for that
        // domain reaches them.
        records.retain(|record| record.alias_of.is_none());
        let aliases = Vec::from_iter(records.iter().flat_map(|of| of.alias_domains.clone()));
        records.extend(read_records(directory, &aliases).await?);
        let by_name = records.into_iter().map(|of| (of.domain.clone(), of));
        Ok(DomainScope(Some(by_name.collect())))
    }

    /// Returns the scope for a record of the past: the domains whose creation time passes
    /// `existed`. Before a domain was added, its name may have been another tenant's. Each name
    /// keeps its own creation time in a rename.
    pub(super) fn past(&self, existed: impl Fn(Timestamp) -> bool) -> Cow<'_, DomainScope> {
        if self.records().all(|of| existed(of.created)) {
            return Cow::Borrowed(self);
        }
        let records = self.records().filter(|of| existed(of.created));
        let by_name = records.map(|of| (of.domain.clone(), of.clone()));
        Cow::Owned(DomainScope(Some(by_name.collect())))
    }

    pub(crate) fn is_site(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn contains(&self, domain: &Domain) -> bool {
        self.0.as_ref().is_none_or(|all| all.contains_key(domain))
    }

    /// True if the text is an address in the scope.
    pub(super) fn contains_address(&self, text: &str) -> bool {
        Address::parse_lenient(text).is_ok_and(|address| self.contains(&address.domain))
    }

    /// True if a setting of this account or domain is in the scope; a setting with neither owner is
    /// site-wide.
    pub(super) fn contains_owner(
        &self,
        account: &Option<Address>,
        domain: &Option<Domain>,
    ) -> bool {
        let domain = account.as_ref().map(|of| &of.domain).or(domain.as_ref());
        domain.map_or(self.is_site(), |domain| self.contains(domain))
    }

    /// Directory records of the domains in a limited scope, sorted by name.
    pub(super) fn records(&self) -> impl Iterator<Item = &DomainRecord> {
        self.0.iter().flat_map(BTreeMap::values)
    }

    /// Returns the primary domain of an alias domain in a limited scope, or else the domain itself.
    pub(crate) fn primary_domain(&self, domain: &Domain) -> Domain {
        let record = self.0.as_ref().and_then(|all| all.get(domain));
        let primary = record.and_then(|record| record.alias_of.as_ref());
        primary.unwrap_or(domain).clone()
    }

    /// True for a local domain outside the scope.
    pub(super) async fn is_foreign(
        &self,
        directory: &dyn AccountDirectory,
        domain: &Domain,
    ) -> Result<bool, StoreError> {
        Ok(!self.contains(domain) && directory.has_domain(domain).await?)
    }

    /// True if the text names a local domain outside the scope, or an address in one.
    pub(super) async fn mentions_foreign(
        &self,
        directory: &dyn AccountDirectory,
        text: &str,
    ) -> Result<bool, StoreError> {
        for domain in BTreeSet::from_iter(domains_in(text)) {
            if self.is_foreign(directory, &domain).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Finds the dotted names and the domains of the addresses in a text.
pub(super) fn domains_in(text: &str) -> Vec<Domain> {
    let is_separator = |c: char| c.is_whitespace() || "\"`<>()[],;:/\\".contains(c);
    let domain_of = |word: &str| {
        let word = word.trim_matches(['.', '*']);
        let name = word.rsplit('@').next()?;
        word.contains(['.', '@']).then(|| Domain::parse(name).ok())?
    };
    text.split(is_separator).filter_map(domain_of).collect()
}

async fn read_records(
    directory: &dyn AccountDirectory,
    domains: &[Domain],
) -> Result<Vec<DomainRecord>, StoreError> {
    let reads = Vec::from_iter(domains.iter().map(|domain| directory.domain_record(domain)));
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}
