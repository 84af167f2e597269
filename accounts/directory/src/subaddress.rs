//! Finds the account or alias that a subaddress belongs to, in the order of the directory's resolution.
//!
//! [`RecipientDelimiters::splits`] is the one function that splits an address. The site's delimiters
//! apply only in its own domains; elsewhere, and without the directory, only `+` does.
//!
//! This module only reads the directory, and knows no mailboxes.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::{AccountDirectory, StoreError, meta::FormerOwner};
use mailrook_types::{Address, Domain, RecipientDelimiters};

/// Number of addresses that are looked up concurrently.
const LOOKUPS_AT_ONCE: usize = 64;

/// Returns the account or alias of which `address` is a subaddress, as `address` spells it. `None` if
/// there is none, or if `address` exists itself or [is freed](is_freed).
pub async fn subaddress_owner(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<Option<Address>, StoreError> {
    if !address.local.as_str().contains(|c: char| RecipientDelimiters::ALL.contains(c)) {
        return Ok(None);
    }
    let delimiters = directory.recipient_delimiters().await?;
    // Boxed, because most addresses never need this large future.
    Box::pin(subaddress_owner_with(directory, address, delimiters)).await
}

/// Like [`subaddress_owner`], with the given delimiters instead of the site's.
pub async fn subaddress_owner_with(
    directory: &dyn AccountDirectory,
    address: &Address,
    delimiters: RecipientDelimiters,
) -> Result<Option<Address>, StoreError> {
    if delimiters.splits(address).is_empty() || address_exists(directory, address).await? {
        return Ok(None);
    }
    let delimiters = delimiters_in(directory, &address.domain, delimiters).await?;
    for user in delimiters.users(address) {
        if address_exists(directory, &user).await? {
            let is_freed = Box::pin(is_freed(directory, address, &user, delimiters)).await?;
            return Ok((!is_freed).then_some(user));
        }
    }
    Ok(None)
}

/// True if `address` is no subaddress of `user`, because somebody else had it, or a longer user of it.
pub async fn is_freed(
    directory: &dyn AccountDirectory,
    address: &Address,
    user: &Address,
    delimiters: RecipientDelimiters,
) -> Result<bool, StoreError> {
    if directory.setting(&FormerOwner::KIND.version_setting()).await?.is_none() {
        return Ok(false);
    }
    let primary = directory.canonical_domain(&address.domain).await?;
    let Some(domain) = directory.domain_record(&primary).await? else {
        return Ok(false);
    };
    let keys = FormerOwner::keys_before(address, user, delimiters, &domain);
    let reads = keys.into_iter().map(|key| policies::get::<FormerOwner>(directory, key));
    let records = Vec::from_iter(try_join_all(Vec::from_iter(reads)).await?.into_iter().flatten());
    if records.is_empty() {
        return Ok(false);
    }
    let user = directory.canonical_address(user).await?;
    let account = directory.account_by_address(&user).await?.map(|record| record.id);
    Ok(records.iter().any(|former| former.value.excludes(account)))
}

/// Returns the delimiters that apply in a domain, given those of the `site`.
pub async fn delimiters_in(
    directory: &dyn AccountDirectory,
    domain: &Domain,
    site: RecipientDelimiters,
) -> Result<RecipientDelimiters, StoreError> {
    let primary = directory.canonical_domain(domain).await?;
    Ok(match directory.domain_record(&primary).await? {
        Some(record) => site.in_domain(record.backend.is_some()),
        None => RecipientDelimiters::default(),
    })
}

/// Maps subaddresses to their owners, for callers that remove a `+detail` themselves. Empty if that
/// is the site's only delimiter.
pub async fn subaddress_owners(
    directory: &dyn AccountDirectory,
    mut addresses: Vec<Address>,
) -> Result<BTreeMap<Address, Address>, StoreError> {
    let mut owners = BTreeMap::new();
    addresses.retain(|address| !RecipientDelimiters::ALL.splits(address).is_empty());
    if addresses.is_empty() {
        return Ok(owners);
    }
    let delimiters = directory.recipient_delimiters().await?;
    if delimiters == RecipientDelimiters::default() {
        return Ok(owners);
    }
    addresses.sort_unstable();
    addresses.dedup();
    for some in addresses.chunks(LOOKUPS_AT_ONCE) {
        let mut reads = Vec::new();
        for address in some {
            reads.push(subaddress_owner_with(directory, address, delimiters));
        }
        let found = try_join_all(reads).await?;
        for (address, owner) in some.iter().zip(found) {
            owners.extend(owner.map(|owner| (address.clone(), owner)));
        }
    }
    Ok(owners)
}

/// Returns the address under which access rules know a recipient: in its primary domain, and without
/// a detail that their patterns, which know only `+`, would not remove.
pub async fn canonical_recipient(
    directory: &dyn AccountDirectory,
    recipient: &Address,
) -> Result<Address, StoreError> {
    let canonical = directory.canonical_address(recipient).await?;
    let owner = subaddress_owner(directory, &canonical).await?;
    let known = RecipientDelimiters::default().users(&canonical);
    let owner = owner.filter(|owner| !known.contains(owner));
    let Address { local, domain } = owner.unwrap_or(canonical);
    // A rename moves the rules to the new name before it moves the accounts.
    let domain = directory.canonical_domain(&domain).await?;
    Ok(Address { local, domain })
}

/// True if an account or alias has exactly this address.
pub async fn address_exists(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<bool, StoreError> {
    let address = directory.canonical_address(address).await?.to_lowercase();
    if directory.account_by_address(&address).await?.is_some() {
        return Ok(true);
    }
    let aliases = directory.traversed_aliases(&address).await?;
    Ok(aliases.first().is_some_and(|alias| alias.to_lowercase() == address))
}
