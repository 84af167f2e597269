//! Mailboxes that other users share, by the same ACLs as in IMAP (RFC 4314, RFC 9670).
//!
//! Each owner appears as an additional JMAP account. `view` holds what a guest may see of it,
//! `changes` computes changes that reveal nothing else, and `accounts` lists the accounts for the
//! session object.

mod accounts;
mod changes;
mod rights;
mod view;

use std::sync::Arc;

use mailrook_namespaces::NamespaceCache;
use mailrook_sharing::{guest_access::GuestGrants, subscriptions::SharedSubscriptions};
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables, StoreError};
use mailrook_types::AccountId;

pub use self::accounts::SharedMailAccounts;
use self::{accounts::AccountLists, changes::KnownCopies};
pub(crate) use self::{
    rights::{RIGHTS, flag_rights, forbidden, rights_object},
    view::{GuestView, ReadableMailboxes},
};

/// Capability that adds `shareWith` and `mayShare` to mailboxes (draft-ietf-jmap-mail-sharing).
pub const MAIL_SHARE_CAPABILITY: &str = "urn:ietf:params:jmap:mail:share";

/// Services and caches for shared mailboxes.
pub(crate) struct Sharing {
    pub(crate) directory: Arc<dyn AccountDirectory>,
    pub(crate) tables: Arc<dyn SharedTables>,
    pub(crate) known_copies: KnownCopies,
    pub(crate) lists: AccountLists,
    pub(crate) namespaces: NamespaceCache,
}

impl Sharing {
    pub(crate) fn new(
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
    ) -> Sharing {
        Sharing {
            directory,
            tables,
            known_copies: KnownCopies::default(),
            lists: AccountLists::default(),
            namespaces: NamespaceCache::default(),
        }
    }

    pub(crate) fn subscriptions<'a>(
        &'a self,
        store: &'a (dyn Mailstore + 'static),
        user: AccountId,
    ) -> SharedSubscriptions<'a> {
        SharedSubscriptions { directory: &*self.directory, store, tables: &*self.tables, user }
    }

    /// Reads a user's view of another account; `None` if the user sees no mailbox there.
    pub(crate) async fn read_view(
        &self,
        store: &dyn Mailstore,
        user: AccountId,
        owner: AccountId,
    ) -> Result<Option<GuestView>, StoreError> {
        let directory = &*self.directory;
        let records =
            futures::try_join!(directory.account_by_id(user), directory.account_by_id(owner))?;
        let mut view = None;
        if let (Some(guest), Some(record)) = records {
            let grants = GuestGrants::read(directory, &guest, &record).await?;
            let mailboxes = grants.mailboxes(store, owner).await?;
            view = GuestView::new(user, record.address, grants.account_rights, mailboxes);
        }
        self.lists.note_access(user, owner, view.is_some());
        Ok(view)
    }
}
