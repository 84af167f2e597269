//! Room beyond the quota for mail that is not the user's doing, such as what a migration retains.

use std::collections::BTreeMap;

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};

pub(crate) type Allowances = BTreeMap<AccountId, Allowance>;

/// One setting serves all accounts, because few have an allowance and every quota read needs it.
const ALLOWANCES: Setting<'static, Allowances> = Setting::new("quota-allowances", Codec::VERSIONED);

/// Amounts that are added to an account's limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    /// Additional storage in bytes.
    pub storage_bytes: u64,
    /// Additional number of messages.
    pub messages: u64,
}

impl Allowance {
    /// Reads an account's allowance; zero if it has none.
    pub async fn read(
        directory: &dyn AccountDirectory,
        account: AccountId,
    ) -> Result<Allowance, StoreError> {
        Ok(read_all(directory).await?.remove(&account).unwrap_or_default())
    }

    /// Replaces an account's allowance. The caller must then give its shard the new limits.
    pub async fn grant(
        self,
        directory: &dyn AccountDirectory,
        account: AccountId,
    ) -> Result<(), StoreError> {
        let edit = move |stored: Option<Allowances>| {
            let mut all = stored.unwrap_or_default();
            match self == Allowance::default() {
                true => all.remove(&account),
                false => all.insert(account, self),
            };
            Ok::<_, StoreError>((!all.is_empty()).then_some(all))
        };
        ALLOWANCES.update(directory, edit).await.map(drop)
    }
}

pub(crate) async fn read_all(directory: &dyn AccountDirectory) -> Result<Allowances, StoreError> {
    Ok(ALLOWANCES.get(directory).await?.unwrap_or_default())
}
