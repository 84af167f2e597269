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

use mailrook_store_api::{
    AccountDirectory, Mailstore, StoreError,
    delegation::DelegatedAccess,
    meta::{AccountRecord, PolicySubject},
    shard::{AclGrantee, MailboxRef, effective_rights},
};
use mailrook_types::{AccountId, MailboxName, Rights};
use tokio::time::Instant;

use super::OTHER_USERS;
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
    /// Grantees in the owner's ACLs that apply to the user.
    pub(super) subjects: Vec<AclGrantee>,
    /// Grants in the directory, as last read.
    delegated: DelegatedAccess,
    /// Rights to every mailbox of the owner.
    pub(super) account_rights: Rights,
    /// Time at which the user's rights were last read.
    checked_at: Instant,
}

impl GuestAccess {
    pub(super) fn new(
        user: &AccountRecord,
        owner: &AccountRecord,
        delegated: DelegatedAccess,
    ) -> GuestAccess {
        let mut subjects = vec![AclGrantee::Account(user.id)];
        if owner.address.domain == user.address.domain {
            subjects.push(AclGrantee::Anyone);
        }
        subjects.extend(&delegated.groups);
        GuestAccess {
            prefix: format!("{OTHER_USERS}{}/", owner.address),
            user: user.id,
            subjects,
            // While the account lives elsewhere, its mail here is a migration's incomplete copy.
            // The shard hides the ACLs for the same reason.
            account_rights: match owner.home.is_here() {
                true => delegated.rights,
                false => Rights::NONE,
            },
            delegated,
            checked_at: Instant::now(),
        }
    }

    /// Reads the user's access to the owner's account from the directory.
    pub(super) async fn read(
        directory: &dyn AccountDirectory,
        user: &AccountRecord,
        owner: &AccountRecord,
    ) -> Result<GuestAccess, StoreError> {
        let member = PolicySubject::Account(user.id);
        let delegated = DelegatedAccess::to(directory, member, owner.id).await?;
        Ok(GuestAccess::new(user, owner, delegated))
    }

    /// Refreshes the ACL grantees that apply to the user, because either account may have moved to
    /// another domain, and the grants in the directory.
    async fn refresh_subjects(
        &mut self,
        directory: &dyn AccountDirectory,
        owner: AccountId,
    ) -> Result<(), StoreError> {
        let (user, owner) = futures::try_join!(
            directory.account_by_id(self.user),
            directory.account_by_id(owner)
        )?;
        let (Some(user), Some(owner)) = (user, owner) else {
            (self.subjects, self.account_rights) = (Vec::new(), Rights::NONE);
            return Ok(());
        };
        let current = GuestAccess::read(directory, &user, &owner).await?;
        self.subjects = current.subjects;
        self.delegated = current.delegated;
        self.account_rights = current.account_rights;
        Ok(())
    }

    /// Waits until the grants in the directory have changed, and the cached rights have expired.
    /// Never returns if the user's access depends on no such grant. Cancel-safe.
    pub(crate) async fn wait_for_changed_grants(
        &self,
        directory: &dyn AccountDirectory,
        owner: AccountId,
    ) {
        if self.delegated == DelegatedAccess::default() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(RIGHTS_KEPT).await;
            // After an error, the rights are still read before anything is sent.
            let current = DelegatedAccess::to(directory, PolicySubject::Account(self.user), owner);
            if current.await.is_ok_and(|current| current != self.delegated) {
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
        let entries = store.access_list(owner, mailbox).await?;
        Ok(entries.map_or(Rights::NONE, |entries| {
            self.account_rights | effective_rights(&entries, &self.subjects)
        }))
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
        let mailbox = MailboxRef::Id(self.id);
        guest
            .refresh_subjects(&*self.directory, self.account)
            .await?;
        self.rights = guest.rights(store, self.account, mailbox).await?;
        guest.checked_at = Instant::now();
        match self.rights.contains(Rights::READ) {
            true => Ok(()),
            false => Err(CommandError::CloseSession(
                "the selected mailbox is no longer shared with you",
            )),
        }
    }
}
