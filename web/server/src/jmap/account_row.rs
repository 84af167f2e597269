//! Entries of the cluster-wide tables that hold a short list for one account, and change atomically.

use mailrook_shared_state::{Codec, Edit, Table};
use mailrook_store_api::{SharedTables, StoreError, shard::SharedTableId};
use mailrook_types::{AccountId, Timestamp};
use serde::{Serialize, de::DeserializeOwned};

/// Per-account value in a cluster-wide table. A missing entry reads as the default value.
pub(super) trait AccountRow: Default + Serialize + DeserializeOwned + Send {
    /// Cluster-wide table that stores these values.
    const TABLE: SharedTableId;
    /// First byte of the table keys for this type of value.
    const PREFIX: u8;

    /// Removes the items that have expired.
    fn prune(&mut self, now: Timestamp);

    /// Time at which the last item expires; `None` if there are no items.
    fn expires(&self) -> Option<Timestamp>;
}

/// Returns the key of an account's entry.
pub(super) fn account_key(prefix: u8, account: AccountId) -> Vec<u8> {
    [[prefix].as_slice(), &account.0.to_be_bytes()].concat()
}

/// Reads an account's row.
pub(super) async fn read<R: AccountRow>(
    tables: &dyn SharedTables,
    account: AccountId,
) -> Result<R, StoreError> {
    let key = account_key(R::PREFIX, account);
    Ok(pruned(table().get(tables, &key).await?))
}

/// Changes an account's row, and returns the result of `change`, which may run several times.
pub(super) async fn update<R: AccountRow, T>(
    tables: &dyn SharedTables,
    account: AccountId,
    mut change: impl FnMut(&mut R) -> T,
) -> Result<T, StoreError> {
    let key = account_key(R::PREFIX, account);
    let edit = |stored| {
        let mut row: R = pruned(stored);
        let before = encode(&row);
        let result = change(&mut row);
        if encode(&row) == before {
            return (Edit::Keep, result);
        }
        let expires = row.expires().unwrap_or_else(Timestamp::now);
        (Edit::Put(row, Some(expires)), result)
    };
    table().update(tables, &key, edit).await
}

/// Returns random bytes for a secret.
pub(super) fn random_bytes<const N: usize>() -> Result<[u8; N], StoreError> {
    let mut bytes = [0; N];
    let failed = |error| StoreError::Internal(format!("cannot generate random bytes: {error}"));
    getrandom::fill(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

pub(super) fn encode<R: AccountRow>(row: &R) -> Vec<u8> {
    table().encode(row)
}

fn table<R: AccountRow>() -> Table<R> {
    Table::new(R::TABLE, Codec::VERSIONED)
}

fn pruned<R: AccountRow>(stored: Option<R>) -> R {
    let mut row = stored.unwrap_or_default();
    row.prune(Timestamp::now());
    row
}
