//! Addresses from which accounts were renamed, and under which rules, relay hosts and searches
//! still know them.
//!
//! A [`FormerAddress`] belongs to its account and is erased with it, so it can hold the address
//! itself. A [`FormerOwner`] outlives the account, and holds only IDs and digests.
//!
//! This module only reads the directory, and knows nothing that names an
//! address.

use std::{cmp::Reverse, collections::HashMap};

use crate::restored::linked_ids;
use crate::subaddress::{address_exists, subaddress_owner};
use mailrook_shared_state::policies::{self as policies, Policy, PolicyCache, Stored};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{FormerOwner, PolicyKey, PolicyKind, PolicySubject, RecipientResolution},
};
use mailrook_types::{AccountId, Address, LocalPart, RecipientDelimiters, Timestamp};
use serde::{Deserialize, Serialize};

/// Record of an address that its owner was about to give up. The rename may have been refused.
#[derive(Debug, Serialize, Deserialize)]
pub struct FormerAddress {
    /// Main address of the account at that time, in lower case.
    pub address: Address,
}

/// Former address that still stands for its account.
#[derive(Clone, Debug)]
pub struct FormerName {
    /// The address, in lower case.
    pub address: Address,
    /// Time of the rename.
    pub until: Timestamp,
}

/// Index of the records of each account, the latest first.
#[derive(Debug, Default)]
pub struct FormerIndex(HashMap<PolicySubject, Vec<FormerName>>);

impl Policy for FormerAddress {
    const KIND: PolicyKind = PolicyKind::FORMER_ADDRESS;
}

impl FormerAddress {
    /// Key of an account's record of an address.
    pub fn key(account: AccountId, address: &Address) -> PolicyKey {
        let owner = PolicySubject::Account(account);
        PolicyKey {
            name: FormerOwner::digest(address),
            ..PolicyKey::of(FormerAddress::KIND, owner)
        }
    }
}

impl FormerIndex {
    /// Creates a cache of the index.
    pub fn cache() -> PolicyCache<FormerAddress, FormerIndex> {
        PolicyCache::new(FormerIndex::new)
    }

    /// Lists the former addresses of the account that has this address or subaddress.
    pub async fn of_address(
        &self,
        directory: &dyn AccountDirectory,
        address: &Address,
    ) -> Result<Vec<Address>, StoreError> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        let owner = subaddress_owner(directory, address).await?;
        let main = directory.canonical_address(owner.as_ref().unwrap_or(address)).await?;
        let Some(record) = directory.account_by_address(&main).await? else {
            return Ok(Vec::new());
        };
        let names = self.of_account(directory, record.id, &record.address, address, &|_| true);
        Ok(names.await?.into_iter().map(|name| name.address).collect())
    }

    /// Lists the wanted former addresses of the account at `present`, the latest first. They are in
    /// its present domain, and neither released nor reassigned. If `used` is a subaddress of the
    /// account, each is preceded by the same subaddress of it.
    ///
    /// Reads nothing for an account that was never renamed.
    pub async fn of_account(
        &self,
        directory: &dyn AccountDirectory,
        account: AccountId,
        present: &Address,
        used: &Address,
        is_wanted: &(dyn Fn(&Address) -> bool + Sync),
    ) -> Result<Vec<FormerName>, StoreError> {
        let mut found = Vec::new();
        let Some(records) = self.0.get(&PolicySubject::Account(account)) else {
            return Ok(found);
        };
        let detail = own_detail(directory, used, present, records).await?;
        for FormerName { address, until } in records {
            // The domain may have been renamed since.
            let moved = Address { local: address.local.clone(), domain: present.domain.clone() };
            let mut spellings = vec![moved, address.clone()];
            spellings.dedup();
            let mut names = Vec::new();
            for name in spellings.iter().filter_map(|name| with_detail(name, detail.as_ref()?)) {
                if is_wanted(&name) && !address_exists(directory, &name).await? {
                    names.push(name);
                }
            }
            names.extend(spellings.iter().filter(|name| is_wanted(name)).cloned());
            if !names.is_empty()
                && directory.canonical_domain(&address.domain).await?
                    == directory.canonical_domain(&present.domain).await?
                && Box::pin(is_last_owner(directory, account, &spellings)).await?
            {
                found
                    .extend(names.into_iter().map(|address| FormerName { address, until: *until }));
            }
        }
        Ok(found)
    }

    fn new(mut records: Vec<Stored<FormerAddress>>) -> FormerIndex {
        records.sort_by_key(|record| Reverse(record.version));
        let mut index = FormerIndex::default();
        for Stored { key, value, modified, .. } in records {
            let name = FormerName { address: value.address, until: modified };
            index.0.entry(key.owner).or_default().push(name);
        }
        index
    }
}

/// True if the account has given up an address, and nobody else has it or has had it since. An alias
/// that reaches the account is not somebody else. `spellings` begins with the present one.
async fn is_last_owner(
    directory: &dyn AccountDirectory,
    account: AccountId,
    spellings: &[Address],
) -> Result<bool, StoreError> {
    let address = directory.canonical_address(&spellings[0]).await?;
    if directory.account_by_address(&address).await?.is_some() {
        return Ok(false);
    }
    if address_exists(directory, &address).await? {
        let resolution = directory.resolve(&address).await?;
        let RecipientResolution::Local { accounts, external, .. } = resolution else {
            return Ok(false);
        };
        if !accounts.iter().any(|to| to.account == account)
            && !external.iter().any(|to| to.account == Some(account))
        {
            return Ok(false);
        }
    }
    for spelling in spellings {
        if let Some(last) =
            policies::get::<FormerOwner>(directory, FormerOwner::key(spelling)).await?
        {
            let ids = linked_ids(directory, account).await?;
            return Ok(ids.iter().any(|id| last.value.accounts.contains(id)));
        }
    }
    Ok(true)
}

/// Returns the delimiter and detail of `used`, if it is a subaddress of one of an account's names.
async fn own_detail(
    directory: &dyn AccountDirectory,
    used: &Address,
    present: &Address,
    former: &[FormerName],
) -> Result<Option<String>, StoreError> {
    let (used, present) = (used.to_lowercase(), present.to_lowercase());
    let is_own = |user: &Address| {
        user.local == present.local || former.iter().any(|name| name.address.local == user.local)
    };
    if !RecipientDelimiters::ALL.users(&used).iter().any(is_own) {
        return Ok(None);
    }
    let owner = subaddress_owner(directory, &used).await?.filter(is_own);
    let detail = owner.and_then(|owner| used.local.as_str().strip_prefix(owner.local.as_str()));
    Ok(detail.map(str::to_owned))
}

fn with_detail(address: &Address, detail: &str) -> Option<Address> {
    let local = LocalPart::parse_lenient(&[address.local.as_str(), detail].concat()).ok()?;
    Some(Address { local, domain: address.domain.clone() })
}
