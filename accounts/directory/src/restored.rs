//! Links from removed accounts to those that were restored from them.
//!
//! Queued mail names an account by ID, and a restored account has a new one. Each link is a setting
//! in the directory, and leads to a higher ID. A second setting leads back.
//!
//! This module knows only account IDs, and nothing of backups.

use mailrook_meta::AccountRecord;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{AccountId, Timestamp};

/// Looks up an account or, if it was removed, the one that was restored from it.
pub async fn current_account(
    directory: &dyn AccountDirectory,
    id: AccountId,
) -> Result<Option<Box<AccountRecord>>, StoreError> {
    Ok(follow(directory, id).await?.1)
}

/// Like [`current_account`], for an ID that was recorded with the account's creation time.
pub async fn bound_account(
    directory: &dyn AccountDirectory,
    (id, created): (AccountId, Timestamp),
) -> Result<Option<Box<AccountRecord>>, StoreError> {
    // After a restore into another cluster, a stranger may have the ID.
    if let Some(record) = directory.account_by_id(id).await?.filter(|it| it.created == created) {
        return Ok(Some(record));
    }
    // The origin has the format of the admin API's `restore_origin`.
    let restored = directory.setting(&origin_setting(&format!("{id}-{}", created.0))).await?;
    match restored.and_then(|value| AccountId::parse(&String::from_utf8_lossy(&value))) {
        Some(restored) => current_account(directory, restored).await,
        None => Ok(current_account(directory, id).await?.filter(|it| it.id != id)),
    }
}

/// Name of the directory setting that holds the ID of the account restored from `origin`, which may
/// be an account of another cluster.
pub fn origin_setting(origin: &str) -> String {
    format!("restored-{origin}")
}

/// Links `removed`, and its earlier restores that were removed too, to `restored`.
pub async fn link(
    directory: &dyn AccountDirectory,
    removed: AccountId,
    restored: AccountId,
) -> Result<(), StoreError> {
    let (last, None) = follow(directory, removed).await? else {
        return Ok(());
    };
    // First, because a repeated call ends above once the link exists.
    let name = backlink_name(restored);
    let backlink = Setting::<u64>::new(&name, Codec::JSON);
    backlink.put(directory, Some(&last.0)).await?;
    let name = setting_name(last);
    let setting = Setting::<u64>::new(&name, Codec::JSON);
    setting.put(directory, Some(&restored.0)).await
}

/// Lists an account's ID, and those of the removed accounts that are linked to it.
pub async fn linked_ids(
    directory: &dyn AccountDirectory,
    mut id: AccountId,
) -> Result<Vec<AccountId>, StoreError> {
    let mut ids = Vec::new();
    loop {
        ids.push(id);
        let name = backlink_name(id);
        let backlink = Setting::<u64>::new(&name, Codec::JSON);
        match backlink.get(directory).await? {
            Some(earlier) if earlier < id.0 => id = AccountId(earlier),
            _ => return Ok(ids),
        }
    }
}

/// Follows the links up to an existing account, or else to the last ID.
async fn follow(
    directory: &dyn AccountDirectory,
    mut id: AccountId,
) -> Result<(AccountId, Option<Box<AccountRecord>>), StoreError> {
    loop {
        if let Some(record) = directory.account_by_id(id).await? {
            return Ok((id, Some(record)));
        }
        let name = setting_name(id);
        let setting = Setting::<u64>::new(&name, Codec::JSON);
        match setting.get(directory).await? {
            Some(next) if next > id.0 => id = AccountId(next),
            _ => return Ok((id, None)),
        }
    }
}

fn backlink_name(restored: AccountId) -> String {
    format!("restore-backlink-{restored}")
}

fn setting_name(removed: AccountId) -> String {
    format!("restore-link-{removed}")
}
