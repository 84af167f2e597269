//! Real addresses of the accounts that a restore fills under a temporary one.
//!
//! An entry counts only while its temporary account exists, so a restore need not remove it.

use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::Address;

use crate::SiteState;

/// Defers the mail for `address` for as long as the existing account `staged` has that name.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn defer_while_staged(
    directory: &dyn AccountDirectory,
    address: &Address,
    staged: &Address,
) -> Result<(), StoreError> {
    prune_staged(directory).await?;
    let entry = (address.to_lowercase(), staged.clone());
    let add = |state: &mut SiteState| {
        state.staged.retain(|(_, known)| known != staged);
        state.staged.push(entry.clone());
    };
    SiteState::update(directory, add).await.map(drop)
}

/// Removes the entries of restores that have ended.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn prune_staged(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    for entry in SiteState::read(directory).await?.staged {
        if directory.account_by_address(&entry.1).await?.is_none() {
            SiteState::update(directory, |state| state.staged.retain(|it| *it != entry)).await?;
        }
    }
    Ok(())
}

/// True if `address` will lead to an account that is being restored.
pub(crate) async fn is_staged(
    directory: &dyn AccountDirectory,
    state: &SiteState,
    address: &Address,
) -> Result<bool, StoreError> {
    if state.staged.is_empty() {
        return Ok(false);
    }
    for user in users(directory, address).await? {
        if directory.account_by_address(&user).await?.is_some() {
            break;
        }
        if let Some((_, staged)) = state.staged.iter().find(|(real, _)| *real == user) {
            return Ok(directory.account_by_address(staged).await?.is_some());
        }
    }
    Ok(false)
}

/// Lists the accounts or aliases that `address` may name, in lower case and best match first.
pub(crate) async fn users(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<Vec<Address>, StoreError> {
    let address = directory.canonical_address(address).await?;
    let bases = directory.recipient_delimiters().await?.users(&address);
    Ok([address].iter().chain(&bases).map(Address::to_lowercase).collect())
}
