//! Record of the last owner of an address that was given up.
//!
//! It holds digests in place of addresses, because it outlives the erasure of an account.

use std::collections::BTreeSet;

use mailrook_types::{AccountId, Address, RecipientDelimiters};
use serde::{Deserialize, Serialize};

use crate::{DomainRecord, PolicyKey, PolicyKind, PolicySubject, tables::in_domain};

/// Recipients of an address: the value of a [`PolicyKind::FORMER_OWNER`] record.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FormerOwner {
    /// Recipients with an account.
    pub accounts: BTreeSet<AccountId>,
    /// Digests of the recipients without an account.
    pub others: BTreeSet<String>,
    /// True if the address may be taken from its present owner.
    pub is_released: bool,
}

impl FormerOwner {
    /// Returns the digest that stands for an address in records.
    pub fn digest(address: &Address) -> String {
        let hash = blake3::hash(address.to_lowercase().to_string().as_bytes());
        hash.to_hex()[..32].to_owned()
    }

    /// Returns the key of an address's record.
    pub fn key(address: &Address) -> PolicyKey {
        let key = PolicyKey::of(PolicyKind::FORMER_OWNER, PolicySubject::Site);
        PolicyKey { name: FormerOwner::digest(address), ..key }
    }

    /// Lists the keys of the records that can keep `address` from being a subaddress of `user`: its
    /// own and those of its longer users, under each name of the primary domain.
    pub fn keys_before(
        address: &Address,
        user: &Address,
        delimiters: RecipientDelimiters,
        domain: &DomainRecord,
    ) -> Vec<PolicyKey> {
        let mut names = delimiters.users(address);
        names.retain(|name| name.local.as_str().len() > user.local.as_str().len());
        let mut keys = Vec::new();
        for name in names.iter().chain([address]) {
            let domains = domain.alias_domains.iter().chain([&domain.domain]);
            keys.extend(domains.map(|domain| FormerOwner::key(&in_domain(name, domain))));
        }
        keys
    }

    /// True if the address was somebody else's, and so is no subaddress of this account or, with
    /// `None`, of an alias.
    pub fn excludes(&self, account: Option<AccountId>) -> bool {
        let was_own = account.is_some_and(|id| self.accounts.iter().eq([&id]));
        !(self.is_released || was_own && self.others.is_empty())
    }
}
