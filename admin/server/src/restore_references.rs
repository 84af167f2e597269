//! Moves other accounts' references from a removed account to the one that was restored from it.
//!
//! ACLs and forwarding keep the ID of a removed account. Only these live entries are rebound, so
//! nothing returns that its owner has revoked or replaced.

use std::{collections::BTreeMap, time::Duration};

use futures::TryFutureExt;
use mailrook_admin_api::{RestoreReply, RestoredAccount, ShareGrantee, restore_origin};
use mailrook_directory::restored as restored_accounts;
use mailrook_directory::sweep::visit_accounts;
use mailrook_sharing::{ShareAudience, SharingOwners};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{AccountRecord, MetaCommand, RecipientResolution, meta_query},
    shard::{AclGrantee, MailboxRef},
};
use mailrook_types::{AccountId, Address, Rights};

use super::request_handler::{AdminError, PAGE, RequestHandler};

/// Timeout for one account's forwarding: longer than a failover.
const ACCOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// Name of the directory setting that holds the origin (ID and creation time) of a removed account.
fn last_owner_setting(id: AccountId) -> String {
    format!("removed-{id}")
}

impl RequestHandler {
    pub(super) async fn record_last_owner(
        &self,
        removed: &AccountRecord,
    ) -> Result<(), AdminError> {
        let name = last_owner_setting(removed.id);
        let value = Some(restore_origin(removed.id, removed.created).into_bytes());
        self.change(MetaCommand::PutSetting { name, value }).await?;
        Ok(())
    }

    /// True if an ID is unused, and `user` was restored from its recorded last owner. In another
    /// cluster, that ID was someone else's.
    pub(super) async fn is_last_owner(
        &self,
        removed: AccountId,
        user: AccountId,
    ) -> Result<bool, AdminError> {
        let Some(origin) = self.directory.setting(&last_owner_setting(removed)).await? else {
            return Ok(false);
        };
        let name = restored_accounts::origin_setting(&String::from_utf8_lossy(&origin));
        let restored = self.directory.setting(&name).await?;
        Ok(restored == Some(user.to_string().into_bytes())
            && self.directory.account_by_id(removed).await?.is_none())
    }

    pub(super) async fn rebind_shares(
        &self,
        removed: u64,
        user: &AccountRecord,
    ) -> Result<RestoreReply, AdminError> {
        let removed = AccountId(removed);
        if !self.is_last_owner(removed, user.id).await? {
            return Ok(RestoreReply::Done);
        }
        restored_accounts::link(&*self.directory, removed, user.id).await?;
        let (mut references, next) = (Vec::new(), None);
        let index = SharingOwners::read(&*self.tables, &ShareAudience::Account(removed)).await?;
        let owners: Vec<AccountId> = index.owners().collect();
        for owner in owners {
            if let Some(owner) = self.directory.account_by_id(owner).await? {
                references.extend(self.rebind_acls(&owner, removed, user).await?);
            }
        }
        Ok(RestoreReply::Rebound { references, next })
    }

    pub(super) async fn rebind_forwarding(
        &self,
        accounts: Vec<RestoredAccount>,
        after: Option<Address>,
    ) -> Result<RestoreReply, AdminError> {
        let mut ids = BTreeMap::new();
        for RestoredAccount { removed, user } in accounts {
            let removed = AccountId(removed);
            let user = self.known_account(&user).await?.id;
            if self.is_last_owner(removed, user).await? {
                ids.insert(removed, user);
            }
        }
        let records = self.directory.read(meta_query::accounts(None, after, PAGE)).await?;
        let results = visit_accounts(&records, ACCOUNT_TIMEOUT, |record| {
            self.sieve.rebind_forwarding(record.id, &ids).err_into::<AdminError>()
        });
        let mut references = Vec::new();
        for (record, targets) in records.iter().zip(results.await) {
            for target in targets? {
                references.push(format!("forwarding of {} to {target}", record.address));
            }
        }
        let next = records.last().map(|last| last.address.clone());
        Ok(RestoreReply::Rebound { references, next })
    }

    /// Lists the accounts and remote addresses that get the mail for `address`.
    pub(super) async fn final_recipients(
        &self,
        address: &Address,
    ) -> Result<Vec<Address>, AdminError> {
        match self.directory.resolve(address).await? {
            RecipientResolution::Local { accounts, elsewhere: mut all, external } => {
                all.extend(accounts.into_iter().map(|to| to.address));
                for to in external {
                    let record = match to.account {
                        Some(id) => self.directory.account_by_id(id).await?,
                        None => None,
                    };
                    all.push(record.map_or(to.address, |record| record.address));
                }
                Ok(all)
            }
            RecipientResolution::NotLocal => Ok(vec![address.clone()]),
            RecipientResolution::NoSuchUser | RecipientResolution::TooManyTargets => Ok(Vec::new()),
        }
    }

    async fn rebind_acls(
        &self,
        owner: &AccountRecord,
        removed: AccountId,
        user: &AccountRecord,
    ) -> Result<Vec<String>, AdminError> {
        let (old, new) = (AclGrantee::Account(removed), AclGrantee::Account(user.id));
        let with = ShareGrantee::User(user.address.clone());
        let list = self.mailstore.mailboxes_by_prefix(owner.id, "").await?;
        let mut references = Vec::new();
        for info in list.unwrap_or_default().mailboxes {
            let (id, name) = (info.status.id, info.name.as_str());
            let acl = self.mailstore.access_list(owner.id, MailboxRef::Id(id));
            let acl = acl.await?.unwrap_or_default();
            let Some(entry) = acl.iter().find(|entry| entry.grantee == old) else {
                continue;
            };
            if acl.iter().all(|entry| entry.grantee != new) {
                let (owner, rights) = (&owner.address, entry.rights.to_string());
                self.share(owner, name, &with, &rights).await?;
                references.push(format!("share of {name} of {owner} for {with} ({rights})"));
            }
            self.replace_acl_entry(owner.id, id, old, Rights::NONE).await?;
        }
        Ok(references)
    }
}
