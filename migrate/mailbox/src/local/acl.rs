//! ACLs of folders (RFC 4314), with grantees by address.

use std::collections::BTreeMap;

use mailrook_sharing::{
    MailboxRecreation, SHARING_OWNERS_MAX, ShareAudience, SharingOwners, delegation::AccountShares,
};
use mailrook_store_api::shard::{AclEntry, AclGrantee, adoption_change, adoption_query};
use mailrook_types::{Address, MailboxId, MailboxName, Rights};

use super::LocalAccount;
use crate::{FolderShares, Grantee, MailError};

impl LocalAccount {
    pub(super) async fn acl(&self, id: MailboxId) -> Result<Vec<(Grantee, Rights)>, MailError> {
        let mut named = Vec::new();
        for AclEntry { grantee, rights } in self.stored_acl(id).await? {
            match grantee {
                AclGrantee::Anyone => named.push((Grantee::Anyone, rights)),
                // Groups have no counterpart in other servers and file formats.
                AclGrantee::Group(_) => {}
                AclGrantee::Account(user) => {
                    // A removed account has no rights.
                    let user = self.stores.directory.account_by_id(user).await?;
                    named.extend(user.map(|user| (Grantee::User(user.address), rights)));
                }
            }
        }
        Ok(named)
    }

    pub(super) async fn shares(&self, id: MailboxId) -> Result<FolderShares, MailError> {
        let (directory, mut shares) = (&*self.stores.directory, FolderShares::default());
        for AclEntry { grantee, rights } in self.stored_acl(id).await? {
            let entry = |address: &Address| (Grantee::User(address.to_lowercase()), rights);
            match grantee {
                AclGrantee::Anyone => shares.acl.push((Grantee::Anyone, rights)),
                AclGrantee::Account(user) => {
                    let user = directory.account_by_id(user).await?;
                    shares.acl.extend(user.map(|user| entry(&user.address)));
                }
                AclGrantee::Group(group) => {
                    let groups = AccountShares::read(directory, self.id).await?.groups;
                    shares.groups.extend(groups.get(&group).map(entry));
                }
            }
        }
        Ok(shares)
    }

    pub(super) async fn set_acl(
        &self,
        id: MailboxId,
        entries: Vec<(Grantee, Rights)>,
    ) -> Result<Vec<(Grantee, String)>, MailError> {
        let stored = self.stored_acl(id).await?.into_iter();
        let mut stale: BTreeMap<_, _> = stored.map(|of| (of.grantee, of.rights)).collect();
        let mut skipped = Vec::new();
        for (named, rights) in entries {
            let Some((grantee, audience)) = self.resolve(&named).await? else {
                skipped.push((named, "there is no such account in this cluster".to_owned()));
                continue;
            };
            let before = stale.remove(&grantee).unwrap_or(Rights::NONE);
            if before == rights || grantee == AclGrantee::Account(self.id) {
                continue;
            }
            // Record the share first, so that anyone who has rights can find the folder.
            if !SharingOwners::record_owner(&*self.stores.tables, &audience, self.id).await? {
                let why = format!(
                    "{SHARING_OWNERS_MAX} accounts already share folders with this grantee, which is the limit"
                );
                skipped.push((named, why));
                continue;
            }
            match self.change(adoption_change::set_acl(id, grantee, rights)).await {
                Ok(()) => {}
                Err(MailError::Refused(why)) => skipped.push((named, why)),
                Err(error) => return Err(error),
            }
        }
        for grantee in stale.into_keys() {
            let revoke = adoption_change::set_acl(id, grantee, Rights::NONE);
            self.change(revoke).await?;
        }
        Ok(skipped)
    }

    /// Ensures that a folder that is about to be opened inherits no ACL.
    pub(super) async fn prevent_inheritance(&self, name: &MailboxName) -> Result<(), MailError> {
        if self.recreation(name, &[]).would_inherit().await? {
            self.recreate(name, Vec::new()).await?;
        }
        Ok(())
    }

    pub(super) async fn recreate(
        &self,
        name: &MailboxName,
        entries: Vec<(Grantee, Rights)>,
    ) -> Result<bool, MailError> {
        let (mut sequence, mut acl) = (self.take_sequence().await?, Vec::new());
        for (named, rights) in entries {
            if let Some((grantee, audience)) = self.resolve(&named).await?
                && grantee != AclGrantee::Account(self.id)
                && SharingOwners::record_owner(&*self.stores.tables, &audience, self.id).await?
            {
                acl.push(AclEntry { grantee, rights });
            }
        }
        let recreation = self.recreation(name, &acl);
        let reply = Box::pin(recreation.run(&mut sequence)).await?;
        self.sequences.lock().push(sequence);
        Ok(reply?)
    }

    fn recreation<'a>(
        &'a self,
        name: &'a MailboxName,
        acl: &'a [AclEntry],
    ) -> MailboxRecreation<'a> {
        MailboxRecreation {
            store: self.store(),
            account: self.id,
            token: self.token,
            name,
            special_use: None,
            acl,
        }
    }

    async fn stored_acl(&self, id: MailboxId) -> Result<Vec<AclEntry>, MailError> {
        self.query(adoption_query::acl(self.id, id)).await
    }

    /// Looks a grantee up; `None` for an unknown user.
    async fn resolve(
        &self,
        grantee: &Grantee,
    ) -> Result<Option<(AclGrantee, ShareAudience)>, MailError> {
        let directory = &self.stores.directory;
        Ok(match grantee {
            Grantee::Anyone => {
                let owner = directory.account_by_id(self.id).await?;
                let domain = owner.ok_or(MailError::NoSuchAccount)?.address.domain;
                Some((AclGrantee::Anyone, ShareAudience::Domain(domain)))
            }
            Grantee::User(address) => {
                let user = directory.account_by_address(address).await?;
                user.map(|user| (AclGrantee::Account(user.id), ShareAudience::Account(user.id)))
            }
        })
    }
}
