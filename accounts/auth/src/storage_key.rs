//! Keys with which the webmail encrypts what it stores in the browser.
//!
//! A key is derived from a secret of the cluster and the account's *origin*: its ID and creation
//! time. It depends on neither address nor password, and a backup of any age restores it.

use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{AccountRecord, MetaCommand},
};
use mailrook_types::AccountId;

use crate::BrowserLogins;

impl BrowserLogins {
    /// Returns the storage key of an account; `None` if the account has been removed.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn storage_key(&self, account: AccountId) -> Result<Option<[u8; 32]>, StoreError> {
        let Some(record) = self.directory.account_by_id(account).await? else {
            return Ok(None);
        };
        let origin = first_origin(&*self.directory, &origin_of(&record)).await?;
        Ok(Some(self.logins.fake_salts.storage_key(&origin)))
    }
}

/// Returns the command that gives a restored account, which has a new ID, the storage key of the
/// removed account with this `origin`.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn inherit_storage_key(
    directory: &dyn AccountDirectory,
    restored: &AccountRecord,
    origin: &str,
) -> Result<MetaCommand, StoreError> {
    Ok(MetaCommand::PutSetting {
        name: setting_name(&origin_of(restored)),
        value: Some(first_origin(directory, origin).await?),
    })
}

/// Returns the origin that an account had before all of its restores.
async fn first_origin(
    directory: &dyn AccountDirectory,
    origin: &str,
) -> Result<Vec<u8>, StoreError> {
    let inherited = directory.setting(&setting_name(origin)).await?;
    Ok(inherited.unwrap_or_else(|| origin.as_bytes().to_vec()))
}

fn origin_of(record: &AccountRecord) -> String {
    format!("{}-{}", record.id, record.created.0)
}

fn setting_name(origin: &str) -> String {
    format!("first-origin-{origin}")
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::{
        DirectoryCalls,
        meta::{NewAccount, meta_command},
    };

    use super::*;
    use crate::browser_tests::{Front, change, cluster, main_password, user};

    #[tokio::test]
    async fn storage_key_follows_the_owner_and_not_the_address() {
        let cluster = cluster().await;
        let current = async || cluster.account_by_address(&user()).await.unwrap().unwrap();
        let key = async || {
            let (node, id) = (Front::new(&cluster), current().await.id);
            node.logins.storage_key(id).await.unwrap().unwrap()
        };
        let first = key().await;
        let put = meta_command::put_credential(user(), main_password("another"));
        cluster.write(put).await.unwrap().unwrap();
        assert_eq!(key().await, first);
        for _ in 0..2 {
            let removed = current().await;
            change(&cluster, MetaCommand::RemoveAccount(user())).await;
            let new = NewAccount {
                address: user(),
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            };
            change(&cluster, MetaCommand::AddAccount(new)).await;
            assert_ne!(key().await, first);
            let (restored, origin) = (current().await, origin_of(&removed));
            let inherit = inherit_storage_key(&cluster, &restored, &origin).await;
            change(&cluster, inherit.unwrap()).await;
            assert_eq!(key().await, first);
        }
    }
}
