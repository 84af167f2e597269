//! Directory queries shared by several modules of this crate.

use mailrook_directory::domain_controls::is_suspended;
use mailrook_store_api::{AccountDirectory, StoreError, meta::AccountRecord};
use mailrook_types::AccountId;

/// Number of accounts read concurrently; concurrent reads share one read barrier.
pub(crate) const READ_AHEAD: usize = 64;

/// Reads the account of a session; `None` if it was removed or its domain is suspended.
pub(crate) async fn unsuspended_account(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<Option<Box<AccountRecord>>, StoreError> {
    match directory.account_by_id(account).await? {
        Some(record) if !is_suspended(directory, &record.address.domain).await? => Ok(Some(record)),
        _ => Ok(None),
    }
}
