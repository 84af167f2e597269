//! Creation of a mailbox with exactly a given ACL, for import, migration and restore.
//!
//! CREATE copies the parent's ACL (RFC 4314 §4). Revoking that afterwards would be unsafe: after an
//! interruption, the inherited rights would pass for the owner's choice. RENAME copies no ACL, not
//! even to the parents that it creates. The mailbox is therefore created at the top level, given its
//! ACL, and renamed into place: it never has other rights under its own name.

use std::iter;

use mailrook_shard::{
    AccountOperation, AclEntry, AdoptionChange, AdoptionOperation, CommandRefusal, MailboxRef,
    NewMailbox, adoption_query,
};
use mailrook_store_api::{Mailstore, MailstoreCalls, OperationTracker, StoreError};
use mailrook_types::{AccountId, MailboxId, MailboxName, Rights, RightsUpdate, SpecialUse};

/// Mailbox that an import, a migration or a restore creates.
pub struct MailboxRecreation<'a> {
    /// Store that holds the account.
    pub store: &'a (dyn Mailstore + 'static),
    /// Owner of the mailbox.
    pub account: AccountId,
    /// Fencing token of a migration.
    pub token: Option<u64>,
    /// Full name.
    pub name: &'a MailboxName,
    /// Special use (RFC 6154).
    pub special_use: Option<SpecialUse>,
    /// Rights of other users. Entries beyond the limits on shares are left out.
    pub acl: &'a [AclEntry],
}

impl MailboxRecreation<'_> {
    /// Creates the mailbox with its ACL, and its missing parents with none. Returns false if the
    /// mailbox exists, in which case it keeps its rights. Idempotent.
    pub async fn run(
        &self,
        sequence: &mut OperationTracker,
    ) -> Result<Result<bool, CommandRefusal>, StoreError> {
        if self.find(self.name).await?.is_some() {
            return Ok(Ok(false));
        }
        let created = if self.acl.is_empty() && !self.would_inherit().await? {
            self.execute(sequence, self.create(self.name)).await?
        } else {
            self.create_staged(sequence).await?
        };
        Ok(match created {
            Ok(()) => Ok(true),
            // Another writer may have created the mailbox meanwhile.
            Err(refusal) => self.find(self.name).await?.map(|_| false).ok_or(refusal),
        })
    }

    /// True if the mailbox is missing, and one of its ancestors is shared.
    pub async fn would_inherit(&self) -> Result<bool, StoreError> {
        let ancestors = Vec::from_iter(iter::successors(self.name.parent(), MailboxName::parent));
        if ancestors.is_empty() || self.find(self.name).await?.is_some() {
            return Ok(false);
        }
        for ancestor in ancestors {
            if let Some(id) = self.find(&ancestor).await?
                && !self.stored_acl(id).await?.is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn create_staged(
        &self,
        sequence: &mut OperationTracker,
    ) -> Result<Result<(), CommandRefusal>, StoreError> {
        let staging = staging_name(self.name);
        let created = self.execute(sequence, self.create(&staging)).await?;
        let Some(id) = self.find(&staging).await? else {
            return Ok(created.and(Err(CommandRefusal::NoSuchMailbox)));
        };
        // An interrupted run may have had another ACL.
        let mut changes = self.stored_acl(id).await?;
        for stale in &mut changes {
            stale.rights = Rights::NONE;
        }
        changes.extend_from_slice(self.acl);
        for entry in changes {
            match self.execute(sequence, self.set_acl(id, entry)).await? {
                Ok(()) | Err(CommandRefusal::Limit(_)) => {}
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        let (from, to) = (staging.clone(), self.name.clone());
        let rename = self.fenced(AdoptionChange::RenameMailbox(from.clone(), to.clone()));
        let rename = rename.unwrap_or(AccountOperation::RenameMailbox { from, to });
        let Err(refusal) = self.execute(sequence, rename).await? else {
            return Ok(Ok(()));
        };
        let leftover = self.store.status(self.account, MailboxRef::Name(staging.clone()));
        if leftover.await?.is_some_and(|status| status.messages == 0) {
            let delete = self.fenced(AdoptionChange::DeleteMailbox(staging.clone(), id));
            let delete = delete.unwrap_or(AccountOperation::DeleteMailbox(staging));
            // A refusal leaves only an empty mailbox.
            let _ = self.execute(sequence, delete).await?;
        }
        Ok(Err(refusal))
    }

    fn create(&self, name: &MailboxName) -> AccountOperation {
        let open = AdoptionChange::OpenMailbox {
            name: name.clone(),
            special_use: self.special_use,
            numbers: None,
        };
        let new =
            NewMailbox { name: name.clone(), special_use: self.special_use, subscribed: false };
        self.fenced(open).unwrap_or(AccountOperation::CreateMailbox(new))
    }

    fn set_acl(&self, id: MailboxId, AclEntry { grantee, rights }: AclEntry) -> AccountOperation {
        let fenced = self.fenced(AdoptionChange::SetAcl(id, grantee, rights));
        fenced.unwrap_or(AccountOperation::SetAcl {
            mailbox: MailboxRef::Id(id),
            grantee,
            update: RightsUpdate::Replace,
            rights,
        })
    }

    /// Returns the operation that a migration uses; `None` for other writers.
    fn fenced(&self, change: AdoptionChange) -> Option<AccountOperation> {
        let token = Some(self.token?);
        Some(AccountOperation::Adopt(AdoptionOperation { token, change }))
    }

    async fn execute(
        &self,
        sequence: &mut OperationTracker,
        operation: AccountOperation,
    ) -> Result<Result<(), CommandRefusal>, StoreError> {
        let reply = self.store.execute_operation(sequence, self.account, operation);
        Ok(reply.await?.map(drop))
    }

    async fn find(&self, name: &MailboxName) -> Result<Option<MailboxId>, StoreError> {
        let status = self.store.status(self.account, MailboxRef::Name(name.clone()));
        Ok(status.await?.map(|status| status.id))
    }

    async fn stored_acl(&self, id: MailboxId) -> Result<Vec<AclEntry>, StoreError> {
        let (store, account) = (self.store, self.account);
        let acl = match self.token {
            None => store.access_list(account, MailboxRef::Id(id)).await?,
            // An exclusive fence hides ACLs from the ordinary query.
            Some(_) => store.read_account(account, adoption_query::acl(account, id)).await?,
        };
        Ok(acl.unwrap_or_default())
    }
}

/// Derives the top-level name from the final one, so that a rerun picks up an interrupted creation.
fn staging_name(name: &MailboxName) -> MailboxName {
    let digest = blake3::hash(name.as_str().as_bytes()).to_hex();
    MailboxName::parse(&format!("Being created {}", &digest[..16]))
        .expect("letters, digits and spaces are a valid name")
}
