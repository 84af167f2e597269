//! The accounts that the names in an old server's ACLs stand for.
//!
//! The old server keeps a user's name after the cutover, while here the address can pass to a
//! successor. The address is therefore bound to the account that it first named.

use std::time::Duration;

use mailrook_directory::restored::current_account;
use mailrook_shared_state::{Codec, Table, table_ids::SYNC_CHECKPOINTS};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, Address, Timestamp};

use crate::SyncStores;

/// Account IDs by the digest of an address. The keys of checkpoints are shorter.
const BINDINGS: Table<u64> = Table::new(SYNC_CHECKPOINTS, Codec::VERSIONED);

/// Lifetime of a binding: longer than the migration of a site.
const LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// Returns the current address of the account that the old server knows as `address`.
pub(crate) async fn locate(
    stores: &SyncStores,
    address: &Address,
) -> Result<Option<Address>, StoreError> {
    let record = stores.directory.account_by_address(address).await?;
    // An account at a back end is that server's user, whoever had the address before.
    if record.as_ref().is_none_or(|record| record.home.is_here())
        && let Some(id) = BINDINGS.get(&*stores.tables, &key(address)).await?
    {
        let bound = current_account(&*stores.directory, AccountId(id)).await?;
        return Ok(bound.map(|record| record.address));
    }
    if let Some(record) = &record {
        bind(stores, address, record.id).await?;
    }
    Ok(record.map(|record| record.address))
}

/// Records that the old server's user with this address has `account`.
pub(crate) async fn bind(
    stores: &SyncStores,
    address: &Address,
    account: AccountId,
) -> Result<(), StoreError> {
    let (tables, key) = (&*stores.tables, key(address));
    if BINDINGS.get(tables, &key).await? == Some(account.0) {
        return Ok(());
    }
    let expires = Timestamp::now().saturating_add(LIFETIME);
    BINDINGS.put(&key, &account.0, Some(expires)).apply(tables).await
}

fn key(address: &Address) -> [u8; 32] {
    *blake3::hash(address.to_lowercase().to_string().as_bytes()).as_bytes()
}
