//! Bindings of the entries of `login.masters` and `smtp_client.logins` to accounts.
//!
//! An entry is bound to the first account that it names. The binding is a setting and not a policy
//! record, because it must outlive that account: otherwise the entry would pass to a successor.

use std::collections::BTreeMap;

use mailrook_directory::restored::{current_account, linked_ids};
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError, meta::AccountRecord};
use mailrook_types::{AccountId, Address};

/// Account of each entry, which is in lower case.
type Bindings = BTreeMap<Address, AccountId>;

/// Setting whose entries give rights to accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoundSetting {
    /// `login.masters`.
    Masters,
    /// `logins` of `[[smtp_client]]`.
    SmtpLogins,
}

impl BoundSetting {
    /// All such settings.
    pub const ALL: [BoundSetting; 2] = [BoundSetting::Masters, BoundSetting::SmtpLogins];

    /// Returns the dotted name in the configuration file.
    pub fn name(self) -> &'static str {
        match self {
            BoundSetting::Masters => "login.masters",
            BoundSetting::SmtpLogins => "smtp_client.logins",
        }
    }

    fn stored(self) -> Setting<'static, Bindings> {
        let name = match self {
            BoundSetting::Masters => "master-bindings",
            BoundSetting::SmtpLogins => "smtp-login-bindings",
        };
        Setting::new(name, Codec::JSON)
    }
}

/// Accounts that the entries of a setting stand for. All methods that use the directory fail if it
/// is unavailable.
#[derive(Debug)]
pub struct AccountBindings {
    setting: BoundSetting,
    bound: Bindings,
}

impl AccountBindings {
    /// Reads all bindings of a setting.
    pub async fn read(
        setting: BoundSetting,
        directory: &dyn AccountDirectory,
    ) -> Result<AccountBindings, StoreError> {
        let bound = setting.stored().get(directory).await?.unwrap_or_default();
        Ok(AccountBindings { setting, bound })
    }

    /// Lists the entries that are bound to an account, or to one that it was restored from.
    pub async fn entries_of(
        &self,
        account: AccountId,
        directory: &dyn AccountDirectory,
    ) -> Result<Vec<Address>, StoreError> {
        if self.bound.is_empty() {
            return Ok(Vec::new());
        }
        let ids = linked_ids(directory, account).await?;
        let own = self.bound.iter().filter(|(_, id)| ids.contains(id));
        Ok(own.map(|(entry, _)| entry.clone()).collect())
    }

    /// True if the entry is bound, even to a removed account.
    pub fn contains(&self, entry: &Address) -> bool {
        self.bound.contains_key(&entry.to_lowercase())
    }

    /// Lists the bound entries, in lower case.
    pub fn entries(&self) -> Vec<Address> {
        self.bound.keys().cloned().collect()
    }

    /// Looks up the account that an entry is bound to, or the one that was restored from it.
    pub async fn account(
        &self,
        entry: &Address,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        match self.bound.get(&entry.to_lowercase()) {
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
            if all.get(&entry) == self.bound.get(&entry) {
                all.remove(&entry);
                all.extend(account.map(|id| (entry.clone(), id)));
            }
            Ok::<_, StoreError>(Some(all))
        };
        let after = self.setting.stored().update(directory, edit).await?.unwrap_or_default();
        Ok(after.get(&entry).copied() == account)
    }
}
