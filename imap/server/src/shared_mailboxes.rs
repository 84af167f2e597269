//! Mailboxes that other users share (RFC 2342, RFC 4314), with names such as
//! `Other Users/bob@example.org/Projects`.

mod guest;

use std::{sync::Arc, time::Duration};

use mailrook_imap_proto::response::ImapResponseCode;
use mailrook_namespaces::check_new_name;
pub(crate) use mailrook_sharing::guest_access::{
    OTHER_USERS, permitted_flags, permitted_system_flags,
};
use mailrook_sharing::guest_access::{SharedByOwner, parse_shared_name};
use mailrook_store_api::{
    Mailstore, StoreError,
    meta::{AccountRecord, PolicySubject},
    shard::{MailboxRef, MailboxStatus, SharedMailbox},
};
use mailrook_types::{AccountId, MailboxId, MailboxName, Rights};
use tokio::time::timeout;

pub(crate) use self::guest::GuestAccess;
use crate::{
    command_result::{CommandError, TaggedResponse},
    session::ImapSession,
};

/// Any of these rights allows a user to know that the mailbox exists (RFC 4314 §4, MYRIGHTS).
pub(crate) const VISIBILITY_RIGHTS: Rights = Rights::LOOKUP
    .union(Rights::READ)
    .union(Rights::INSERT)
    .union(Rights::CREATE)
    .union(Rights::DELETE_MAILBOX)
    .union(Rights::ADMINISTER);

/// Rights that are needed to remove messages with one command, as MOVE (RFC 6851 §4.4) and REPLACE
/// do.
pub(crate) const REMOVAL_RIGHTS: Rights = Rights::DELETE_MESSAGES.union(Rights::EXPUNGE);

/// Time after which the session's own namespaces are used, so that a user's own mailboxes do not
/// depend on the directory. A leader election takes a few hundred milliseconds.
pub(crate) const LAYOUT_TIMEOUT: Duration = Duration::from_secs(1);

/// Mailbox that a command names, whether or not it exists.
#[derive(Clone, Debug)]
pub(crate) struct MailboxTarget {
    /// Account that the mailbox belongs to.
    pub(crate) owner: AccountId,
    /// Name of the mailbox in the owner's account.
    pub(crate) name: MailboxName,
    /// The user's access to the owner's account; `None` for the user's own mailboxes.
    pub(crate) guest: Option<GuestAccess>,
}

impl MailboxTarget {
    /// Returns a target in the user's own account.
    pub(crate) fn own(owner: AccountId, name: MailboxName) -> MailboxTarget {
        MailboxTarget { owner, name, guest: None }
    }

    /// Mailbox name with the owner's prefix, before any translation for the client.
    pub(crate) fn internal_name(&self) -> Result<MailboxName, CommandError> {
        match &self.guest {
            None => Ok(self.name.clone()),
            Some(guest) => Ok(MailboxName::parse(&format!("{}{}", guest.prefix, self.name))?),
        }
    }

    /// Reads the user's rights to the mailbox; none if it does not exist.
    pub(crate) async fn rights(&self, store: &dyn Mailstore) -> Result<Rights, CommandError> {
        let mailbox = MailboxRef::Name(self.name.clone());
        match &self.guest {
            None => Ok(Rights::ALL),
            Some(guest) => guest.rights(store, self.owner, mailbox).await,
        }
    }

    /// Fails unless the user has the `needed` rights. Returns all rights of the user.
    pub(crate) async fn require_rights(
        &self,
        store: &dyn Mailstore,
        needed: Rights,
    ) -> Result<Rights, CommandError> {
        let rights = self.rights(store).await?;
        require_rights(rights, needed)?;
        Ok(rights)
    }

    /// Fails unless the user has the `needed` rights to the mailbox with this id, regardless of its
    /// current name.
    pub(crate) async fn require_rights_by_id(
        &self,
        store: &dyn Mailstore,
        mailbox: MailboxId,
        needed: Rights,
    ) -> Result<Rights, CommandError> {
        let Some(guest) = &self.guest else {
            return Ok(Rights::ALL);
        };
        let mailbox = MailboxRef::Id(mailbox);
        let rights = guest.rights(store, self.owner, mailbox).await?;
        require_rights(rights, needed)?;
        Ok(rights)
    }

    /// Fails, as for a missing right, if a mailbox that is hidden from the user has this name.
    pub(crate) async fn require_not_hidden(
        &self,
        store: &dyn Mailstore,
    ) -> Result<(), CommandError> {
        let mailbox = MailboxRef::Name(self.name.clone());
        let is_hidden = self.guest.is_some()
            && store.status(self.owner, mailbox).await?.is_some()
            && !self.rights(store).await?.contains(Rights::LOOKUP);
        match is_hidden {
            true => Err(no_permission().into()),
            false => Ok(()),
        }
    }

    /// Fails unless the user may create this mailbox.
    pub(crate) async fn require_create_right(
        &self,
        store: &dyn Mailstore,
    ) -> Result<(), CommandError> {
        let may_create_anywhere =
            |guest: &GuestAccess| guest.grants.account_rights.contains(Rights::CREATE);
        if self.guest.as_ref().is_none_or(may_create_anywhere) {
            return Ok(());
        }
        let Some(parent) = self.name.parent() else {
            return Err(no_permission().into());
        };
        let parent = MailboxTarget { name: parent, ..self.clone() };
        parent.require_rights(store, Rights::CREATE).await?;
        Ok(())
    }
}

/// Mailbox of another user to which the user has rights.
pub(crate) struct AccessibleMailbox {
    pub(crate) target: MailboxTarget,
    pub(crate) rights: Rights,
    pub(crate) status: MailboxStatus,
}

/// Fails unless the rights include `needed`. Users without any right to see the mailbox are told
/// that it does not exist (RFC 4314 §6).
pub(crate) fn require_rights(rights: Rights, needed: Rights) -> Result<(), TaggedResponse> {
    match (rights.contains(needed), rights.has_any(VISIBILITY_RIGHTS)) {
        (true, _) => Ok(()),
        (false, true) => Err(no_permission()),
        (false, false) => Err(no_such_mailbox()),
    }
}

pub(crate) fn no_such_mailbox() -> TaggedResponse {
    TaggedResponse::no("no such mailbox").with_code(ImapResponseCode::NonExistent)
}

pub(crate) fn no_permission() -> TaggedResponse {
    TaggedResponse::no("permission denied: the mailbox owner has not granted you this right")
        .with_code(ImapResponseCode::NoPerm)
}

impl ImapSession {
    /// Resolves the name for a new or renamed mailbox. Fails if that mailbox would hide a shared
    /// one from its owner, or if the owner's clients could not use the name.
    pub(crate) async fn resolve_new_target(
        &mut self,
        name: &str,
    ) -> Result<MailboxTarget, CommandError> {
        let target = self.resolve_target(name).await?;
        let (context, owner) = (Arc::clone(&self.context), PolicySubject::Account(target.owner));
        let read = Box::pin(context.namespaces.layout(&*context.directory, &owner));
        let layout = match timeout(LAYOUT_TIMEOUT, read).await {
            Ok(Ok(layout)) => layout,
            _ => self.namespaces().map(|view| view.layout.clone()),
        };
        match check_new_name(&target.name, layout.as_ref()) {
            Ok(()) => Ok(target),
            Err(why) => {
                Err(TaggedResponse::no(why.to_string()).with_code(ImapResponseCode::Cannot).into())
            }
        }
    }

    /// Resolves a mailbox name to the owner and the name within the owner's account.
    ///
    /// If the user's own account has a mailbox with that exact name, for example one migrated from
    /// another server, it takes precedence. A name whose owner part is not a local user also refers
    /// to the user's own account.
    pub(crate) async fn resolve_target(
        &mut self,
        name: &str,
    ) -> Result<MailboxTarget, CommandError> {
        let name = MailboxName::parse(name)?;
        let own = self.account()?.id;
        let Some((address, mailbox)) = parse_shared_name(name.as_str()) else {
            return Ok(MailboxTarget::own(own, name));
        };
        let mailbox = MailboxName::parse(mailbox)?;
        if self.find_mailbox(&name).await?.is_some() {
            return Ok(MailboxTarget::own(own, name));
        }
        let directory = Arc::clone(&self.context.directory);
        let owner = directory.account_by_address(&address).await?;
        let Some(owner) = owner.filter(|owner| owner.id != own) else {
            return Ok(MailboxTarget::own(own, name));
        };
        let user = self.own_record().await?;
        Ok(MailboxTarget {
            owner: owner.id,
            name: mailbox,
            guest: Some(GuestAccess::read(&*directory, &user, &owner).await?),
        })
    }

    /// Resolves a name like [`ImapSession::resolve_target`]. If the mailbox exists and is visible
    /// to the user, the result has its stored name, which may be normalised differently.
    pub(crate) async fn resolve_existing_target(
        &mut self,
        name: &str,
    ) -> Result<MailboxTarget, CommandError> {
        let target = self.resolve_target(name).await?;
        if target.name.as_str().is_ascii() {
            return Ok(target);
        }
        let Some((name, _)) = self.find_mailbox_in(target.owner, &target.name).await? else {
            return Ok(target);
        };
        let found = MailboxTarget { name, ..target.clone() };
        // The stored spelling would reveal that the mailbox exists.
        let rights = found.rights(&*self.context.store).await?;
        Ok(match rights.has_any(VISIBILITY_RIGHTS) {
            true => found,
            false => target,
        })
    }

    /// Resolves a name like [`ImapSession::resolve_target`], and returns the mailbox's status if it
    /// exists.
    pub(crate) async fn find_target(
        &mut self,
        name: &str,
    ) -> Result<(MailboxTarget, Option<MailboxStatus>), CommandError> {
        let target = self.resolve_target(name).await?;
        Ok(match self.find_mailbox_in(target.owner, &target.name).await? {
            Some((name, status)) => (MailboxTarget { name, ..target }, Some(status)),
            None => (target, None),
        })
    }

    /// Lists other users' mailboxes to which the user has any right, grouped by owner and sorted
    /// within each group.
    pub(crate) async fn list_shared_mailboxes(
        &mut self,
    ) -> Result<Vec<AccessibleMailbox>, CommandError> {
        let mut found = Vec::new();
        let context = Arc::clone(&self.context);
        let Some(tables) = context.shared_tables() else {
            return Ok(found);
        };
        let user = self.own_record().await?;
        let owners = SharedByOwner::list(&*context.directory, &*context.store, tables, &user);
        for shared in owners.await? {
            let guest = GuestAccess::new(user.id, &shared.owner, shared.grants);
            found.extend(accessible(&guest, shared.owner.id, shared.mailboxes));
        }
        Ok(found)
    }

    /// Reads the mailboxes of an owner to which the user has any right.
    pub(crate) async fn list_shared_by(
        &mut self,
        owner: &AccountRecord,
    ) -> Result<Vec<AccessibleMailbox>, CommandError> {
        let user = self.own_record().await?;
        let guest = GuestAccess::read(&*self.context.directory, &user, owner).await?;
        let shared = guest.grants.mailboxes(&*self.context.store, owner.id);
        Ok(accessible(&guest, owner.id, shared.await?))
    }

    /// Reads the user's account again, as its address may have changed since the login.
    pub(crate) async fn own_record(&mut self) -> Result<Arc<AccountRecord>, CommandError> {
        let id = self.account()?.id;
        let record = self.context.directory.account_by_id(id).await?;
        let missing = || StoreError::Unavailable("account not found in the directory".to_owned());
        Ok(record.map(Arc::from).ok_or_else(missing)?)
    }

    /// Refreshes the user's rights to the selected mailbox, if it is another user's.
    pub(crate) async fn refresh_rights(&mut self) -> Result<(), CommandError> {
        match self.selected.as_deref_mut() {
            Some(selected) => selected.refresh_rights(&*self.context.store).await,
            None => Ok(()),
        }
    }
}

fn accessible(
    guest: &GuestAccess,
    owner: AccountId,
    shared: Vec<SharedMailbox>,
) -> Vec<AccessibleMailbox> {
    let to_shared = |shared: SharedMailbox| AccessibleMailbox {
        target: MailboxTarget { owner, name: shared.info.name, guest: Some(guest.clone()) },
        rights: shared.rights,
        status: shared.info.status,
    };
    shared.into_iter().map(to_shared).collect()
}
