//! Records and releases the addresses from which accounts were renamed.

use mailrook_directory::former_addresses::FormerAddress;
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::{StoreError, meta::PolicyChange};
use mailrook_types::Address;

use super::AddressHolds;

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
        let (mut stale, mut changes) = (Vec::new(), Vec::new());
        for address in addresses {
            if let Some(record) = self.directory.account_by_address(address).await? {
                let key = FormerAddress::key(record.id, address);
                // A record that is stored again unchanged would keep the time of an earlier rename.
                let before = policies::get::<FormerAddress>(&*self.directory, key.clone()).await?;
                stale.extend(before.map(|before| policies::delete(before.key)));
                let address = address.clone();
                changes.push(policies::put(key, &FormerAddress { address }));
            }
        }
        for batch in [stale, changes] {
            if !batch.is_empty()
                && let Err(refusal) = policies::change(&*self.directory, batch).await?
            {
                tracing::warn!(%refusal, "cannot record the former address of an account");
            }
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
