//! Bindings of the entries of `login.masters` to accounts.
//!
//! An entry is bound to the first account that it names. The binding is a setting and not a policy
//! record, because it must outlive that account: otherwise the entry would pass to a successor.

use std::collections::BTreeMap;

use mailrook_restored_accounts::current_account;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError, meta::AccountRecord};
use mailrook_types::{AccountId, Address};

/// Account of each entry, which is in lower case.
type Bindings = BTreeMap<Address, AccountId>;

const BINDINGS: Setting<'static, Bindings> = Setting::new("master-bindings", Codec::JSON);

/// Accounts that the entries of `login.masters` stand for. All methods that use the directory fail
/// if it is unavailable.
#[derive(Debug)]
pub struct MasterBindings(Bindings);

impl MasterBindings {
    /// Reads all bindings.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<MasterBindings, StoreError> {
        Ok(MasterBindings(BINDINGS.get(directory).await?.unwrap_or_default()))
    }

    /// True if the entry is bound, even to a removed account.
    pub fn contains(&self, entry: &Address) -> bool {
        self.0.contains_key(&entry.to_lowercase())
    }

    /// Lists the bound entries, in lower case.
    pub fn entries(&self) -> Vec<Address> {
        self.0.keys().cloned().collect()
    }

    /// Looks up the account that an entry is bound to, or the one that was restored from it.
    pub async fn account(
        &self,
        entry: &Address,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        match self.0.get(&entry.to_lowercase()) {
            Some(id) => current_account(directory, *id).await,
            None => Ok(None),
        }
    }

    /// Binds an entry, or with `None` unbinds it. Returns false, and changes nothing, if its
    /// binding has changed since it was read.
    pub async fn replace(
        &self,
        entry: &Address,
        account: Option<AccountId>,
        directory: &dyn AccountDirectory,
    ) -> Result<bool, StoreError> {
        let entry = entry.to_lowercase();
        let edit = |stored: Option<Bindings>| {
            let mut all = stored.unwrap_or_default();
            if all.get(&entry) == self.0.get(&entry) {
                all.remove(&entry);
                all.extend(account.map(|id| (entry.clone(), id)));
            }
            Ok::<_, StoreError>(Some(all))
        };
        let after = BINDINGS.update(directory, edit).await?.unwrap_or_default();
        Ok(after.get(&entry).copied() == account)
    }
}
