//! Reads a mailbox's changed messages in pages, so that memory use is bounded and each change is
//! read once.

use mailrook_store_api::{
    Mailstore,
    shard::{MailboxChangeCursor, MailboxChanges, MessageIndexEntry},
};
use mailrook_types::{AccountId, BatchSize, MailboxId, ModSeq, UidSet};

use crate::command_result::{CommandError, MAILBOX_GONE};

/// Number of changed messages held at a time: less than a megabyte. Small in tests, so that there
/// are several pages.
pub(crate) const CHANGES_PAGE: BatchSize = BatchSize::new(if cfg!(test) { 8 } else { 4096 });

/// Reads the messages changed after a MODSEQ, in MODSEQ order.
pub(crate) struct ChangedMessagePages {
    account: AccountId,
    mailbox: MailboxId,
    since: ModSeq,
    /// Messages to consider; all of them if `None`.
    uids: Option<UidSet>,
    position: PagePosition,
}

enum PagePosition {
    Start,
    After {
        last: MailboxChangeCursor,
        /// MODSEQ at which reading stops, so that reading a busy mailbox terminates. Later changes
        /// are reported separately.
        until: ModSeq,
    },
    End,
}

impl ChangedMessagePages {
    pub(crate) fn new(
        account: AccountId,
        mailbox: MailboxId,
        since: ModSeq,
        uids: Option<UidSet>,
    ) -> ChangedMessagePages {
        ChangedMessagePages { account, mailbox, since, uids, position: PagePosition::Start }
    }

    /// Reads the next page; `None` after the last.
    pub(crate) async fn next(
        &mut self,
        store: &dyn Mailstore,
    ) -> Result<Option<Vec<MessageIndexEntry>>, CommandError> {
        Ok(self.next_with_status(store).await?.map(|page| page.changed))
    }

    /// Reads the next page with the mailbox's status and expunged messages; `None` after the last.
    pub(crate) async fn next_with_status(
        &mut self,
        store: &dyn Mailstore,
    ) -> Result<Option<MailboxChanges>, CommandError> {
        let after = match self.position {
            PagePosition::Start => None,
            PagePosition::After { last, .. } => Some(last),
            PagePosition::End => return Ok(None),
        };
        let (uids, range) = (self.uids.clone(), (after, CHANGES_PAGE.get_u32()));
        let page = store
            .changes(self.account, self.mailbox, self.since, uids, range)
            .await?
            .ok_or(MAILBOX_GONE)?;
        Ok(Some(self.advance(page)))
    }

    /// Moves past the next page, which has been read, and returns it without the later changes.
    pub(crate) fn advance(&mut self, mut page: MailboxChanges) -> MailboxChanges {
        let until = match self.position {
            PagePosition::After { until, .. } => until,
            PagePosition::Start | PagePosition::End => page.status.highest_modseq,
        };
        page.changed.retain(|entry| entry.modseq <= until);
        self.position = match page.next.filter(|last| last.modseq <= until) {
            Some(last) => PagePosition::After { last, until },
            None => PagePosition::End,
        };
        page
    }
}
