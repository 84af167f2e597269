//! An account as the user of a call may see it.
//!
//! Methods find emails, mailboxes and blobs only through [`MailAccount`], which omits everything
//! that is hidden from a guest (a user with whom the account is shared). They access the store
//! directly only for objects that they have found that way.

use std::sync::Arc;

use mailrook_jmap::{CallContext, Id, MethodError, MethodErrorType};
use mailrook_store_api::{StoreError, shard::EmailRecord};
use mailrook_types::{AccountId, MessageId};

use crate::{
    MailMethods,
    error::{store_error, unknown_account},
    index::CurrentIndex,
    sharing::{GuestView, ReadableMailboxes},
};

/// The user's own account, or the part of another account that is shared with the user.
pub(crate) struct MailAccount<'m> {
    pub(crate) methods: &'m MailMethods,
    pub(crate) id: AccountId,
    /// Rights of the user; `None` in the user's own account.
    pub(crate) guest: Option<GuestView>,
}

impl MailMethods {
    /// Opens the account that a method call specifies. A guest's rights are read for each call, so
    /// that a revocation applies at once on every node.
    ///
    /// # Errors
    /// `accountNotFound` if the account does not exist or shares nothing with the user.
    pub(crate) async fn open(
        &self,
        context: &CallContext,
        id: &Id,
    ) -> Result<MailAccount<'_>, MethodError> {
        if let Ok(own) = context.account(id) {
            return Ok(self.open_own(own));
        }
        let user = context.accounts.first().ok_or_else(unknown_account)?;
        let owner = AccountId::parse(id.as_str()).ok_or_else(unknown_account)?;
        let shared = self.open_shared(user.account, owner).await;
        shared.map_err(store_error)?.ok_or_else(unknown_account)
    }

    /// Opens the source account of a `/copy` call.
    pub(crate) async fn open_source(
        &self,
        context: &CallContext,
        id: &Id,
    ) -> Result<MailAccount<'_>, MethodError> {
        let opened = self.open(context, id).await;
        opened.map_err(|error| match error.kind {
            MethodErrorType::AccountNotFound => MethodErrorType::FromAccountNotFound.into(),
            _ => error,
        })
    }

    pub(crate) fn open_own(&self, id: AccountId) -> MailAccount<'_> {
        MailAccount { methods: self, id, guest: None }
    }

    /// Opens another user's account; `None` if it shares nothing with the user.
    pub(crate) async fn open_shared(
        &self,
        user: AccountId,
        owner: AccountId,
    ) -> Result<Option<MailAccount<'_>>, StoreError> {
        let Some(sharing) = self.sharing.as_ref().filter(|_| user != owner) else {
            return Ok(None);
        };
        let view = sharing.read_view(&*self.store, user, owner).await?;
        Ok(view.map(|view| MailAccount { methods: self, id: owner, guest: Some(view) }))
    }
}

impl MailAccount<'_> {
    /// Reads a guest's mailboxes and rights again, as after a change.
    pub(crate) async fn refresh(&mut self) -> Result<(), MethodError> {
        let Some(view) = &mut self.guest else {
            return Ok(());
        };
        let current = self.methods.open_shared(view.user, self.id).await;
        let current = current.map_err(store_error)?;
        match current.and_then(|account| account.guest) {
            Some(current) => *view = current,
            None => view.revoke(),
        }
        Ok(())
    }

    /// Account that holds the user's uploads. It is always the user's own account.
    pub(crate) fn uploader(&self) -> AccountId {
        self.guest.as_ref().map_or(self.id, |view| view.user)
    }

    /// Mailboxes that the user can read; `None` for all, including future ones.
    pub(crate) fn readable(&self) -> Option<&ReadableMailboxes> {
        self.guest.as_ref()?.readable.as_ref()
    }

    /// Returns the guest's view if the user is a guest who can read only some of the mailboxes.
    pub(crate) fn partial_view(&self) -> Option<&GuestView> {
        self.guest.as_ref().filter(|view| view.readable.is_some())
    }

    /// State string of emails and threads. For a guest who can read only some mailboxes, it is the
    /// state at the time their view was read.
    pub(crate) async fn state(&self) -> Result<String, MethodError> {
        match self.partial_view() {
            Some(view) => Ok(view.email_state()),
            None => self.methods.state(self.id).await,
        }
    }

    /// State string of emails and threads after the call's own changes.
    pub(crate) async fn new_state(&mut self) -> Result<String, MethodError> {
        if self.partial_view().is_some() {
            self.refresh().await?;
        }
        self.state().await
    }

    /// Reads emails in the given order, each with only the copies that the user can read. Emails
    /// without a readable copy are omitted.
    pub(crate) async fn emails(
        &self,
        messages: Vec<MessageId>,
        with_details: bool,
    ) -> Result<Option<Vec<EmailRecord>>, StoreError> {
        let emails = self.methods.store.emails(self.id, messages, with_details);
        Ok(emails.await?.map(|emails| self.restrict(emails)))
    }

    /// Reads emails without their details. Unknown ones are left out.
    pub(crate) async fn read_emails(
        &self,
        messages: Vec<MessageId>,
    ) -> Result<Vec<EmailRecord>, MethodError> {
        let emails = self.emails(messages, false).await;
        Ok(emails.map_err(store_error)?.unwrap_or_default())
    }

    /// Removes the copies that the user cannot read, and the emails that have no copy left.
    pub(crate) fn restrict(&self, mut emails: Vec<EmailRecord>) -> Vec<EmailRecord> {
        if let Some(readable) = self.readable() {
            readable.restrict(&mut emails);
            if let Some(sharing) = &self.methods.sharing {
                sharing.known_copies.record(self.id, &emails);
            }
        }
        emails
    }

    /// Index of the emails that the user can read.
    pub(crate) async fn index(&self) -> Result<Arc<CurrentIndex>, MethodError> {
        let MailMethods { store, indexes, .. } = self.methods;
        let index = indexes.read(&**store, self.id, self.readable()).await;
        index.map_err(store_error)?.ok_or_else(unknown_account)
    }
}
