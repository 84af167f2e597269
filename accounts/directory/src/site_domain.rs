//! The site domain: its postmaster is the site's postmaster (RFC 5321 §4.5.1), and it completes the
//! names of local system users such as `root`.
//!
//! The site owns the record, so that the record does not keep its domain from becoming an alias
//! domain. [`SiteDomain::record`] must therefore run before each change to the list of domains.

use std::collections::HashSet;

use mailrook_meta::{
    MetaRefusal, PolicyChange, PolicyKey, PolicyKind, PolicySelection, PolicySubject, meta_list,
    meta_query,
};
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_types::{Address, Domain, LocalPart};
use serde::{Deserialize, Serialize};

/// Local domain that stands for the whole site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteDomain {
    /// Name of the domain.
    pub domain: Domain,
    /// Reason why it is the site domain.
    pub origin: SiteDomainOrigin,
}

/// Reason why a domain is the site domain, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SiteDomainOrigin {
    /// An administrator chose it.
    Chosen,
    /// It contains the hostname. This depends on the node, and is never stored.
    Hostname,
    /// It was the first domain.
    Default,
}

impl Policy for SiteDomain {
    const KIND: PolicyKind = PolicyKind::SITE_POSTMASTER;
}

impl SiteDomain {
    /// Finds the site domain of a node with this hostname; `None` if there is no local domain.
    pub async fn find(
        directory: &dyn AccountDirectory,
        hostname: &Domain,
    ) -> Result<Option<SiteDomain>, StoreError> {
        let stored = read(directory).await?;
        let of_cluster = current(directory, stored.as_ref()).await?;
        if (of_cluster.as_ref()).is_some_and(|site| site.origin == SiteDomainOrigin::Chosen) {
            return Ok(of_cluster);
        }
        let mut name = hostname.as_str();
        while let Ok(domain) = Domain::parse(name) {
            if directory.has_domain(&domain).await? {
                let origin = SiteDomainOrigin::Hostname;
                return Ok(Some(SiteDomain { domain, origin }));
            }
            name = name.split_once('.').map_or("", |(_, parent)| parent);
        }
        Ok(of_cluster)
    }

    /// Stores the present site domain, so that it survives a change to the list of domains.
    pub async fn record(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        let stored = read(directory).await?;
        let present = current(directory, stored.as_ref()).await?;
        if present.as_ref() == stored.as_ref().map(|stored| &stored.value) {
            return Ok(());
        }
        let change = match &present {
            Some(site) => policies::put(key(), site),
            None => policies::delete(key()),
        };
        let change = PolicyChange {
            version_before: Some(stored.map_or(0, |stored| stored.version)),
            ..change
        };
        // A refusal means that a concurrent request has stored it.
        policies::change(directory, vec![change]).await.map(drop)
    }

    /// Makes a local domain the site domain, and returns true if that changed the record.
    pub async fn choose(
        directory: &dyn AccountDirectory,
        domain: &Domain,
    ) -> Result<Result<bool, MetaRefusal>, StoreError> {
        let Some(domain) = primary_of(directory, domain).await? else {
            return Ok(Err(MetaRefusal::NoSuchDomain(domain.clone())));
        };
        let origin = SiteDomainOrigin::Chosen;
        let put = policies::put(key(), &SiteDomain { domain, origin });
        let changed = policies::change(directory, vec![put]).await?;
        Ok(changed.map(|changed| changed.contains(&true)))
    }

    /// Address of the site's postmaster.
    pub fn postmaster(&self) -> Address {
        Address {
            local: LocalPart::parse("postmaster").expect("postmaster is a valid local part"),
            domain: self.domain.clone(),
        }
    }
}

/// Lists the `postmaster` aliases that the directory has created itself, in lower case. An account
/// or alias of that name replaces them.
pub async fn default_aliases(
    directory: &dyn AccountDirectory,
) -> Result<HashSet<Address>, StoreError> {
    let (kind, mut found) = (PolicyKind::DEFAULT_ALIAS, HashSet::new());
    if directory.setting(&kind.version_setting()).await?.is_some() {
        for record in policies::records(directory, PolicySelection::Kind(kind)).await? {
            if let PolicySubject::Alias(address) = record.key.owner {
                found.insert(address.to_lowercase());
            }
        }
    }
    Ok(found)
}

fn key() -> PolicyKey {
    PolicyKey::of(SiteDomain::KIND, PolicySubject::Site)
}

async fn read(directory: &dyn AccountDirectory) -> Result<Option<Stored<SiteDomain>>, StoreError> {
    // The setting is a local read.
    let version = SiteDomain::KIND.version_setting();
    match directory.setting(&version).await? {
        Some(_) => policies::get(directory, key()).await,
        None => Ok(None),
    }
}

/// Returns the stored domain under its present name, or the oldest domain if it was removed. Without
/// a record it is the first in the alphabet, as on nodes that do not know the record.
async fn current(
    directory: &dyn AccountDirectory,
    stored: Option<&Stored<SiteDomain>>,
) -> Result<Option<SiteDomain>, StoreError> {
    let candidates = match stored {
        Some(Stored { value, .. }) => match primary_of(directory, &value.domain).await? {
            Some(domain) => {
                let origin = value.origin;
                return Ok(Some(SiteDomain { domain, origin }));
            }
            None => directory.list(meta_list::domains()).all().await?,
        },
        None => directory.read(meta_query::domains(None, 1)).await?,
    };
    let oldest = candidates.into_iter().min_by_key(|record| record.created);
    Ok(oldest.map(|record| SiteDomain {
        domain: record.alias_of.unwrap_or(record.domain),
        origin: SiteDomainOrigin::Default,
    }))
}

/// Returns a local domain, or the primary domain of an alias domain.
async fn primary_of(
    directory: &dyn AccountDirectory,
    domain: &Domain,
) -> Result<Option<Domain>, StoreError> {
    let record = directory.domain_record(domain).await?;
    Ok(record.map(|record| record.alias_of.unwrap_or(record.domain)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn site_domain_keeps_its_format() {
        let golden = r#"{"domain":"example.org","origin":"chosen"}"#;
        let site = SiteDomain {
            domain: Domain::parse("example.org").unwrap(),
            origin: SiteDomainOrigin::Chosen,
        };
        assert_eq!(serde_json::to_string(&site).unwrap(), golden);
        assert_eq!(serde_json::from_str::<SiteDomain>(golden).unwrap(), site);
    }
}
