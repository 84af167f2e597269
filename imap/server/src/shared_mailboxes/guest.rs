//! A user's rights to the mailboxes of another account.
//!
//! The session checks the user's rights against the mailbox's ACL, which it reads from the owner's
//! shard. It does so for every command that names the mailbox, and for the selected mailbox
//! whenever the cached rights are older than [`RIGHTS_KEPT`]. An ACL change wakes all sessions that
//! have the mailbox selected.
//!
//! The directory adds the user's groups and shares of whole accounts. A change there wakes nobody,
//! so a waiting session that depends on them polls it.

use std::time::Duration;

use mailrook_sharing::{
    delegation::DelegatedAccess,
    guest_access::{GuestGrants, owner_prefix},
};
use mailrook_store_api::{
    AccountDirectory, Mailstore, StoreError,
    meta::{AccountRecord, PolicySubject},
    shard::MailboxRef,
};
use mailrook_types::{AccountId, MailboxName, Rights};
use tokio::time::Instant;

use crate::{command_result::CommandError, session::SelectedMailbox};

/// Time for which rights to the selected mailbox are cached, and thus remain usable after being
/// revoked.
const RIGHTS_KEPT: Duration = Duration::from_secs(1);

/// Access of a user to another user's shared mailboxes.
#[derive(Clone, Debug)]
pub(crate) struct GuestAccess {
    /// Namespace prefix under which the user sees the owner's mailboxes.
    pub(super) prefix: String,
    user: AccountId,
    /// Grants that apply to the user, as last read.
    pub(super) grants: GuestGrants,
    /// Time at which the user's rights were last read.
    checked_at: Instant,
}

impl GuestAccess {
    pub(super) fn new(user: AccountId, owner: &AccountRecord, grants: GuestGrants) -> GuestAccess {
        GuestAccess {
            prefix: owner_prefix(&owner.address),
            user,
            grants,
            checked_at: Instant::now(),
        }
    }

    /// Reads the user's access to the owner's account from the directory.
    pub(super) async fn read(
        directory: &dyn AccountDirectory,
        user: &AccountRecord,
        owner: &AccountRecord,
    ) -> Result<GuestAccess, StoreError> {
        let grants = GuestGrants::read(directory, user, owner).await?;
        Ok(GuestAccess::new(user.id, owner, grants))
    }

    /// Refreshes the ACL grantees that apply to the user, because either account may have moved to
    /// another domain, and the grants in the directory.
    async fn refresh_subjects(
        &mut self,
        directory: &dyn AccountDirectory,
        owner: AccountId,
    ) -> Result<(), StoreError> {
        let (user, owner) =
            futures::try_join!(directory.account_by_id(self.user), directory.account_by_id(owner))?;
        self.grants = match (user, owner) {
            (Some(user), Some(owner)) => GuestGrants::read(directory, &user, &owner).await?,
            _ => GuestGrants::default(),
        };
        Ok(())
    }

    /// Waits until the grants in the directory have changed, and the cached rights have expired.
    /// Never returns if the user's access depends on no such grant. Cancel-safe.
    pub(crate) async fn wait_for_changed_grants(
        &self,
        directory: &dyn AccountDirectory,
        owner: AccountId,
    ) {
        if self.grants.delegated == DelegatedAccess::default() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(RIGHTS_KEPT).await;
            // After an error, the rights are still read before anything is sent.
            let current = DelegatedAccess::to(directory, PolicySubject::Account(self.user), owner);
            if current.await.is_ok_and(|current| current != self.grants.delegated) {
                return;
            }
        }
    }

    /// Name of the owner's quota root.
    pub(crate) fn quota_root(&self) -> &str {
        self.prefix.trim_end_matches(MailboxName::SEPARATOR)
    }

    pub(super) async fn rights(
        &self,
        store: &dyn Mailstore,
        owner: AccountId,
        mailbox: MailboxRef,
    ) -> Result<Rights, CommandError> {
        Ok(self.grants.rights(store, owner, mailbox).await?)
    }
}

impl SelectedMailbox {
    /// Refreshes the user's rights unless they were checked recently. If the read right has been
    /// revoked, the session is closed as if the mailbox had been deleted.
    pub(crate) async fn refresh_rights(
        &mut self,
        store: &dyn Mailstore,
    ) -> Result<(), CommandError> {
        let Some(guest) = &mut self.guest else {
            return Ok(());
        };
        if guest.checked_at.elapsed() < RIGHTS_KEPT {
            return Ok(());
        }
        let (mailbox, begun) = (MailboxRef::Id(self.id), Instant::now());
        guest.refresh_subjects(&*self.directory, self.account).await?;
        self.rights = guest.rights(store, self.account, mailbox).await?;
        guest.checked_at = begun;
        match self.rights.contains(Rights::READ) {
            true => Ok(()),
            false => {
                Err(CommandError::CloseSession("the selected mailbox is no longer shared with you"))
            }
        }
    }
}
