//! Revocation of the mailbox rights that an account granted to all users of its domain. This must
//! happen before the account gets an address in another domain, whose users would otherwise inherit
//! those rights.

use mailrook_shard::{AccountOperation, AclGrantee, CommandRefusal, MailboxRef};
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{AccountId, MailboxId, Rights, RightsUpdate};

/// Rights to an account's mailboxes that were revoked from all users of its domain, kept so that
/// they can be restored.
#[derive(Debug)]
pub struct RevokedDomainAccess {
    owner: AccountId,
    rights: Vec<(MailboxId, Rights)>,
}

impl RevokedDomainAccess {
    /// Revokes the rights that all users of the domain have.
    ///
    /// # Errors
    /// The store cannot be reached; some of the rights may already have been revoked.
    pub async fn revoke(
        store: &dyn Mailstore,
        owner: AccountId,
    ) -> Result<RevokedDomainAccess, StoreError> {
        let shared = store.shared_mailboxes(owner, vec![AclGrantee::Anyone]);
        let shared = shared.await?.unwrap_or_default();
        let rights = shared.iter().map(|shared| (shared.info.status.id, shared.rights)).collect();
        let shares = RevokedDomainAccess { owner, rights };
        shares.set_domain_rights(store, |_| Rights::NONE).await?;
        Ok(shares)
    }

    /// Restores the revoked rights, if the account's domain was not changed after all.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn restore(&self, store: &dyn Mailstore) -> Result<(), StoreError> {
        self.set_domain_rights(store, |rights| rights).await
    }

    async fn set_domain_rights(
        &self,
        store: &dyn Mailstore,
        new: impl Fn(Rights) -> Rights,
    ) -> Result<(), StoreError> {
        if self.rights.is_empty() {
            return Ok(());
        }
        let mut sequence = store.open_operation_sequence().await?;
        for (mailbox, rights) in &self.rights {
            let change = AccountOperation::SetAcl {
                mailbox: MailboxRef::Id(*mailbox),
                grantee: AclGrantee::Anyone,
                update: RightsUpdate::Replace,
                rights: new(*rights),
            };
            match store.execute_operation(&mut sequence, self.owner, change).await? {
                // A mailbox that was deleted in the meantime has no rights to change.
                Ok(_) | Err(CommandRefusal::NoSuchMailbox) => {}
                Err(refusal) => return Err(StoreError::Unavailable(refusal.to_string())),
            }
        }
        Ok(())
    }
}
