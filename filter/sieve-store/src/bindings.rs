//! Forwarding targets by account ID.
//!
//! A target that is an account's own address is bound to that account when it is stored. It then
//! follows a rename, and never reaches the next owner of the address. An alias stays an address,
//! because its targets are meant to change.

use std::collections::BTreeMap;

use mailrook_directory::subaddress::subaddress_owner;
use mailrook_store_api::{
    StoreError,
    shard::{SieveChange, TargetBinding},
};
use mailrook_types::{AccountId, Address};

use crate::{Forwarding, SieveError, SieveStore};

/// Forwarding as it works at present.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentForwarding {
    /// Addresses that get the mail. A renamed account appears with its new address.
    pub targets: Vec<Address>,
    /// Stored addresses of the target accounts that were removed.
    pub removed: Vec<Address>,
    /// True to deliver to the account as well.
    pub keep_copy: bool,
}

impl SieveStore {
    /// Returns the address at which one of `forwarding.targets` is reached, or `None` if it is an
    /// account that was removed. Reads nothing for an unbound target.
    pub async fn current_target(
        &self,
        forwarding: &Forwarding,
        target: &Address,
    ) -> Result<Option<Address>, StoreError> {
        let Some(binding) = forwarding.binding(target) else {
            return Ok(Some(target.clone()));
        };
        let Some(record) = self.directory.account_by_id(binding.account).await? else {
            return Ok(None);
        };
        let mut current = binding.address_of(record.address.clone());
        // After a rename or a change of delimiters, the subaddress may be someone else's address.
        if binding.subaddress.is_some()
            && subaddress_owner(&*self.directory, &current).await?.as_ref() != Some(&record.address)
        {
            current = record.address;
        }
        let canonical = match target.domain == current.domain {
            true => target.clone(),
            false => self.directory.canonical_address(target).await?,
        };
        // The owner's spelling stays for as long as it is right.
        Ok(Some(match canonical.to_lowercase() == current.to_lowercase() {
            true => target.clone(),
            false => current,
        }))
    }

    /// Looks up all targets as [`SieveStore::current_target`] does.
    pub async fn current_forwarding(
        &self,
        forwarding: &Forwarding,
    ) -> Result<CurrentForwarding, StoreError> {
        let mut current =
            CurrentForwarding { keep_copy: forwarding.keep_copy, ..CurrentForwarding::default() };
        for target in &forwarding.targets {
            match self.current_target(forwarding, target).await? {
                Some(address) => current.targets.push(address),
                None => current.removed.push(target.clone()),
            }
        }
        Ok(current)
    }

    /// Binds the targets that were stored without an account ID.
    pub async fn bind_forwarding(&self, account: AccountId) -> Result<(), SieveError> {
        let sieve = self.list(account).await?;
        let bound = self.with_bindings(sieve.forwarding.clone()).await?;
        if bound == sieve.forwarding {
            return Ok(());
        }
        let change = SieveChange::SetForwarding(bound);
        let state = Some(sieve.forwarding_state);
        self.change(account, change, state).await.map(drop)
    }

    /// Binds the targets whose accounts were removed to the accounts `restored` from them, and returns
    /// these targets.
    pub async fn rebind_forwarding(
        &self,
        account: AccountId,
        restored: &BTreeMap<AccountId, AccountId>,
    ) -> Result<Vec<Address>, SieveError> {
        let sieve = match self.list(account).await {
            Err(SieveError::NoSuchAccount) => return Ok(Vec::new()),
            result => result?,
        };
        let (mut forwarding, mut targets) = (sieve.forwarding, Vec::new());
        for binding in &mut forwarding.bindings {
            if let Some(new) = restored.get(&binding.account) {
                binding.account = *new;
                targets.push(binding.target.clone());
            }
        }
        if !targets.is_empty() {
            let change = SieveChange::SetForwarding(forwarding);
            self.change(account, change, Some(sieve.forwarding_state)).await?;
        }
        Ok(targets)
    }

    /// Adds a binding for each unbound target that is an account's address.
    pub(crate) async fn with_bindings(
        &self,
        mut forwarding: Forwarding,
    ) -> Result<Forwarding, StoreError> {
        for target in forwarding.targets.clone() {
            if forwarding.binding(&target).is_none() {
                forwarding.bindings.extend(self.binding_for(target).await?);
            }
        }
        Ok(forwarding)
    }

    async fn binding_for(&self, target: Address) -> Result<Option<TargetBinding>, StoreError> {
        let directory = &self.directory;
        if !directory.has_domain(&target.domain).await?
            || !directory.traversed_aliases(&target).await?.is_empty()
        {
            return Ok(None);
        }
        let address = directory.canonical_address(&target).await?;
        let owner = subaddress_owner(&**directory, &address).await?;
        let user = owner.as_ref().unwrap_or(&address);
        let detail = address.local.as_str().get(user.local.as_str().len() + 1..);
        let record = directory.account_by_address(user).await?;
        Ok(record.map(|record| TargetBinding {
            target,
            account: record.id,
            subaddress: detail.map(str::to_owned),
        }))
    }
}
