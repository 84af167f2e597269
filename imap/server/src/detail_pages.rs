//! Reads message details in pages, because the details of a message with a huge header can take 256
//! KB.

use mailrook_store_api::{Mailstore, ParsedMessageDetail, StoreError, shard::MessageDetail};
use mailrook_types::{AccountId, MailboxId, Uid, UidSet};

use crate::{
    command_result::{CommandError, MAILBOX_GONE},
    uid_pages::uid_pages,
};

/// Reads the details of a mailbox's messages in ascending UID order, skipping expunged messages.
pub(crate) struct DetailPages {
    account: AccountId,
    mailbox: MailboxId,
    /// UIDs that are still to be read.
    left: UidSet,
    page: u32,
    preloaded: Option<Vec<MessageDetail>>,
}

impl DetailPages {
    /// Creates a reader with pages of at most `page` messages. The store returns fewer if the
    /// details are large.
    pub(crate) fn new(
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        page: u32,
    ) -> DetailPages {
        DetailPages { account, mailbox, left: uids, page, preloaded: None }
    }

    /// Reads the page that [`DetailPages::next`] will return.
    pub(crate) async fn preload(&mut self, store: &dyn Mailstore) -> Result<(), CommandError> {
        self.preloaded = self.next(store).await?;
        Ok(())
    }

    /// Makes details that were read elsewhere the only page.
    pub(crate) fn supply(&mut self, details: Vec<MessageDetail>) {
        self.left = UidSet::new();
        self.preloaded = (!details.is_empty()).then_some(details);
    }

    /// Reads the next non-empty page; `None` after the last.
    pub(crate) async fn next(
        &mut self,
        store: &dyn Mailstore,
    ) -> Result<Option<Vec<MessageDetail>>, CommandError> {
        if let Some(details) = self.preloaded.take() {
            return Ok(Some(details));
        }
        while let Some(requested) = uid_pages(&self.left, self.page).next() {
            let details = store
                .details(self.account, self.mailbox, requested.clone(), self.page)
                .await?
                .ok_or(MAILBOX_GONE)?;
            let last = details.last().map(|detail| detail.uid).or(requested.last());
            let read = UidSet::from_range(Uid::MIN..=last.unwrap_or(Uid::MAX));
            self.left = self.left.difference(&read);
            if !details.is_empty() {
                return Ok(Some(details));
            }
        }
        Ok(None)
    }
}

/// Decodes the stored details of a message.
pub(crate) fn decode_detail(stored: &MessageDetail) -> Result<ParsedMessageDetail, StoreError> {
    ParsedMessageDetail::decode_copy(&stored.prefix, &stored.detail).map_err(|error| {
        let uid = stored.uid;
        StoreError::Internal(format!("cannot read the details of message {uid}: {error}"))
    })
}
