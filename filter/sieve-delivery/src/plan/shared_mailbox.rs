//! `fileinto` and `mailboxexists` for the mailboxes that other users share.
//!
//! The mailbox may be on another shard, so the copy is queued with the delivery, like a redirect.
//! If it cannot be stored, the queue returns it to the script's owner.

use std::sync::Arc;

use mailrook_sharing::guest_access::{
    FILING_RIGHTS, GuestGrants, is_reserved_name, parse_shared_name, permitted_flags,
};
use mailrook_sieve::{Action, Store};
use mailrook_sieve_mail::split_delivery_fields;
use mailrook_store_api::{
    StoreError,
    meta::AccountRecord,
    shard::{DirectFiling, LocalTarget, MailboxRef},
};
use mailrook_types::{MailboxName, Rights};

use super::{
    EDITS_REFUSED, Planner, edited_header::without_delivery_fields, event::Event, flags,
    targets::Target,
};
use crate::delivery::Attempt;

/// Another user's mailbox to which the recipient may add messages.
pub(crate) struct SharedDestination {
    owner: Box<AccountRecord>,
    /// Name in the owner's account.
    mailbox: MailboxName,
    rights: Rights,
}

impl Attempt<'_> {
    /// Looks up a shared mailbox by its internal name. The inner error says
    /// why a script cannot file into it, and does not reveal whether it exists (RFC 4314 §6).
    pub(crate) async fn shared_destination(
        &self,
        name: &MailboxName,
    ) -> Result<Result<SharedDestination, &'static str>, StoreError> {
        let denied = Ok(Err("is not shared with you with the right to add messages"));
        let Some((owner, Ok(mailbox))) = parse_shared_name(name.as_str())
            .map(|(owner, mailbox)| (owner, MailboxName::parse(mailbox)))
        else {
            return denied;
        };
        let dependencies = &self.service.dependencies;
        let directory = &*dependencies.directory;
        let user = directory.account_by_id(self.copy.account).await?;
        let owner = directory.account_by_address(&owner).await?;
        let Some((user, owner)) = user.zip(owner).filter(|(user, owner)| user.id != owner.id)
        else {
            return denied;
        };
        let grants = GuestGrants::read(directory, &user, &owner).await?;
        let named = MailboxRef::Name(mailbox.clone());
        let rights = grants.rights(&*dependencies.mailstore, owner.id, named);
        let rights = rights.await?;
        if !rights.has_any(FILING_RIGHTS) {
            return denied;
        }
        Ok(Ok(SharedDestination { owner, mailbox, rights }))
    }
}

impl Planner<'_> {
    /// True if a `fileinto` means another user's mailbox. As in IMAP, an existing personal mailbox
    /// of that name takes precedence.
    pub(super) async fn is_shared(
        &self,
        name: &MailboxName,
        store: &Store,
    ) -> Result<bool, StoreError> {
        if !is_reserved_name(name) {
            return Ok(false);
        }
        if self.knowledge.missing_mailboxes.contains(name) {
            return Ok(true);
        }
        // The shard looks for the special use first, and reports the name as missing otherwise.
        if store.special_use.is_some() {
            return Ok(false);
        }
        let (account, name) = (self.attempt.copy.account, MailboxRef::Name(name.clone()));
        let mailstore = &self.attempt.service.dependencies.mailstore;
        Ok(mailstore.status(account, name).await?.is_none())
    }

    /// Queues a copy for a shared mailbox. Returns false, and records the failure, if the account
    /// may not file into it.
    pub(super) async fn file_shared(
        &mut self,
        action: &Action,
        store: &Store,
        name: MailboxName,
    ) -> Result<bool, StoreError> {
        let attempt = self.attempt;
        let destination = match attempt.shared_destination(&name).await? {
            Ok(destination) => destination,
            Err(why) => {
                self.fail(action, &format!("the mailbox {:?} {why}", store.mailbox));
                return Ok(false);
            }
        };
        let mut envelope = self.local_envelope(attempt.mail.provenance, true);
        let mut body = None;
        match &action.header {
            Some(header) if self.may_edit => {
                let header =
                    Arc::<[u8]>::from(without_delivery_fields(header, &attempt.copy.prefix));
                body = Some(self.edited(&header).await?);
            }
            header => {
                if header.is_some() {
                    self.fail(action, EDITS_REFUSED);
                }
                let prefix = &attempt.copy.prefix;
                envelope.prefix = split_delivery_fields(prefix).1.to_vec();
            }
        }
        let target = LocalTarget {
            account: destination.owner.id,
            filing: Some(DirectFiling {
                mailbox: Some(destination.mailbox),
                flags: permitted_flags(destination.rights, &flags(&store.flags)),
            }),
        };
        let mut to = self.recipients([Target::by_address(destination.owner.address)]);
        to[0].target = Some(target);
        self.queue(&envelope, to, body);
        self.plan.events.push(Event::Filed(name));
        Ok(true)
    }
}
