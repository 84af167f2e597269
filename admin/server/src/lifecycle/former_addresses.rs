//! Addresses from which accounts were renamed, and at which they may still get password resets.
//!
//! A record belongs to its account and is erased with it, so it can hold the address itself.

use mailrook_policies::{self as policies, Policy, Stored};
use mailrook_store_api::{
    StoreError,
    meta::{PolicyChange, PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::{Address, Feature};
use serde::{Deserialize, Serialize};

use super::{AddressHolds, address_holds::digest};

/// Former main address of the record's owner, in lower case.
#[derive(Serialize, Deserialize)]
pub(crate) struct FormerAddress {
    pub(crate) address: Address,
}

impl Policy for FormerAddress {
    const KIND: PolicyKind = PolicyKind::FORMER_ADDRESS;
}

impl AddressHolds {
    /// Lists the former addresses of all accounts.
    pub(crate) async fn former_addresses(&self) -> Result<Vec<Stored<FormerAddress>>, StoreError> {
        let version = FormerAddress::KIND.version_setting();
        match self.directory.setting(&version).await? {
            Some(_) => policies::list(&*self.directory, None).await,
            None => Ok(Vec::new()),
        }
    }

    /// Records those of these lower-case addresses that an account is about to give up.
    pub(super) async fn record_former(&self, addresses: &[Address]) -> Result<(), StoreError> {
        let mut changes = Vec::new();
        for address in addresses {
            if let Some(record) = self.directory.account_by_address(address).await? {
                let key = PolicyKey {
                    name: digest(address),
                    ..PolicyKey::of(FormerAddress::KIND, PolicySubject::Account(record.id))
                };
                let address = address.clone();
                changes.push(policies::put(key, &FormerAddress { address }));
            }
        }
        if !changes.is_empty()
            && self.mailstore.has_feature(Feature::Policies).await?
            && let Err(refusal) = policies::change(&*self.directory, changes).await?
        {
            tracing::warn!(%refusal, "cannot record the former address of an account");
        }
        Ok(())
    }

    /// Builds the deletions of all records of these lower-case addresses.
    pub(super) async fn former_deletions(
        &self,
        names: &[Address],
    ) -> Result<Vec<PolicyChange>, StoreError> {
        let mut records = self.former_addresses().await?;
        records.retain(|record| names.contains(&record.value.address));
        Ok(Vec::from_iter(records.into_iter().map(|record| policies::delete(record.key))))
    }
}
