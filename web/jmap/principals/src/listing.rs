//! The people and groups of one domain, read from the directory.

use std::collections::HashMap;

use mailrook_directory::display_name::{DisplayName, DisplayNames};
use mailrook_jmap::Id;
use mailrook_shared_state::policies::{Policy, Stored};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{AliasRecord, PolicyKind, PolicySubject, meta_list},
};
use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

use crate::principal::Principal;

/// Link between an alias and its LDAP entry, reduced to the fields that principals need.
/// The account sync writes these records.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LdapLink {
    name: Option<String>,
    is_group: bool,
}

impl Policy for LdapLink {
    const KIND: PolicyKind = PolicyKind::LDAP_LINK;
}

/// LDAP links, keyed by the alias that they belong to.
pub(crate) type LdapLinks = HashMap<PolicySubject, LdapLink>;

pub(crate) fn index_links(links: Vec<Stored<LdapLink>>) -> LdapLinks {
    let is_of_alias = |link: &Stored<LdapLink>| matches!(link.key.owner, PolicySubject::Alias(_));
    let links = links.into_iter().filter(is_of_alias);
    links.map(|link| (link.key.owner, link.value)).collect()
}

/// Enabled accounts and groups of a domain.
#[derive(Default)]
pub(crate) struct Listing {
    /// The domain's principals, sorted by name.
    pub(crate) principals: Vec<Principal>,
    /// Indexes into `principals`, ascending by id.
    by_id: Vec<usize>,
    /// Digest of the contents, which is the same on all nodes.
    pub(crate) digest: [u8; 32],
    /// Number of accounts and aliases that were read, listed or not.
    pub(crate) records: u32,
}

impl Listing {
    pub(crate) async fn read(
        directory: &dyn AccountDirectory,
        domain: &Domain,
        names: &DisplayNames,
        links: &LdapLinks,
    ) -> Result<Listing, StoreError> {
        let mut listing = Listing::default();
        listing.read_accounts(directory, domain, names).await?;
        listing.read_groups(directory, domain, links).await?;
        let indexing = tokio::task::spawn_blocking(move || listing.indexed());
        let indexed = indexing.await;
        indexed.map_err(|error| StoreError::Internal(error.to_string()))
    }

    pub(crate) fn find(&self, id: &Id) -> Option<&Principal> {
        let at = (self.by_id).binary_search_by(|index| self.principals[*index].id.cmp(id));
        Some(&self.principals[self.by_id[at.ok()?]])
    }

    async fn read_accounts(
        &mut self,
        directory: &dyn AccountDirectory,
        domain: &Domain,
        names: &DisplayNames,
    ) -> Result<(), StoreError> {
        let mut accounts = directory.list(meta_list::accounts(Some(domain.clone())));
        while let Some(account) = accounts.next_record().await? {
            self.records += 1;
            if account.enabled {
                let principal = Principal::individual(account.id, &account.address);
                self.principals.push(principal.named(names.of(account.id)));
            }
        }
        Ok(())
    }

    async fn read_groups(
        &mut self,
        directory: &dyn AccountDirectory,
        domain: &Domain,
        links: &LdapLinks,
    ) -> Result<(), StoreError> {
        let mut aliases = directory.list(meta_list::aliases(Some(domain.clone())));
        while let Some(alias) = aliases.next_record().await? {
            self.records += 1;
            let link = links.get(&PolicySubject::Alias(alias.address.clone()));
            if is_group(&alias, link) {
                let name = link.and_then(|link| DisplayName::sanitize(link.name.as_deref()?));
                let principal = Principal::group(&alias.address);
                self.principals.push(principal.named(name.as_ref()));
            }
        }
        Ok(())
    }

    fn indexed(mut self) -> Listing {
        let principals = &mut self.principals;
        principals.sort_by(|one, other| one.folded_name().cmp(other.folded_name()));
        self.by_id = (0..principals.len()).collect();
        self.by_id.sort_by_key(|index| &self.principals[*index].id);
        let mut hasher = blake3::Hasher::new();
        for principal in &self.principals {
            for text in [principal.id.as_str(), &principal.email, principal.name()] {
                hasher.update(text.as_bytes()).update(b"\n");
            }
        }
        self.digest = hasher.finalize().into();
        self
    }
}

/// True for an LDAP group with members, and for a local alias of several addresses in its domain.
/// Other aliases are additional addresses of one person, or forward outside the domain, and stay
/// private.
fn is_group(alias: &AliasRecord, link: Option<&LdapLink>) -> bool {
    let targets = alias.targets.iter();
    let mut inside = targets.filter(|target| target.domain == alias.address.domain);
    match link {
        Some(link) => link.is_group && !alias.targets.is_empty(),
        None => inside.nth(1).is_some(),
    }
}
