//! Marks on the mailboxes that have become Trash or Junk. Expiry takes a mark, and counts the age of
//! the mailbox's mail from then on.
//!
//! This module deletes no mail, and knows no expiry setting.

use std::time::Duration;

use mailrook_shared_state::{Codec, Table, table_ids::EXPIRY_STARTS};
use mailrook_store_api::{Mailstore, SharedTables, StoreError};
use mailrook_types::{AccountId, MailboxId, SpecialUse, Timestamp};

const MARKS: Table<bool> = Table::new(EXPIRY_STARTS, Codec::JSON);

/// Change of one mailbox's special use (RFC 6154).
#[derive(Clone, Copy, Debug)]
pub struct SpecialUseChange {
    /// Owner of the mailbox.
    pub account: AccountId,
    /// Mailbox that gets the special use.
    pub mailbox: MailboxId,
}

impl SpecialUseChange {
    /// Time for which a change is remembered.
    pub const LIFETIME: Duration = Duration::from_secs(3_650 * 86_400);

    /// Marks the mailbox if it is about to become Trash or Junk. Must precede the change.
    pub async fn mark(
        self,
        store: &(dyn Mailstore + 'static),
        tables: &dyn SharedTables,
        special_use: Option<SpecialUse>,
    ) -> Result<(), StoreError> {
        if !matches!(special_use, Some(SpecialUse::Trash | SpecialUse::Junk)) {
            return Ok(());
        }
        let list = store.mailboxes(self.account).await?.unwrap_or_default();
        let holder = list.mailboxes.iter().find(|it| it.special_use == special_use);
        // A client may repeat the assignment at every login.
        if holder.is_some_and(|it| it.status.id == self.mailbox) {
            return Ok(());
        }
        let expires = Some(Timestamp::now().saturating_add(Self::LIFETIME));
        MARKS.put(&self.key(), &true, expires).apply(tables).await
    }

    /// True if the mailbox has a mark.
    pub async fn is_marked(self, tables: &dyn SharedTables) -> Result<bool, StoreError> {
        Ok(MARKS.get(tables, &self.key()).await?.is_some())
    }

    /// Removes the mark.
    pub async fn unmark(self, tables: &dyn SharedTables) -> Result<(), StoreError> {
        MARKS.delete(&self.key()).apply(tables).await
    }

    fn key(self) -> Vec<u8> {
        [&self.account.0.to_be_bytes()[..], &self.mailbox.0.to_be_bytes()[..]].concat()
    }
}
