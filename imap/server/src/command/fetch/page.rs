//! Reads the store's records for one page of a FETCH.

use mailrook_store_api::{Mailstore, shard::MessageIndexEntry};
use mailrook_types::{AccountId, BatchSize, MailboxId, SystemFlags, UidSet};

use crate::{
    command_result::{CommandError, MAILBOX_GONE},
    detail_pages::DetailPages,
};

/// Number of messages whose envelopes and structures are read at a time: usually a megabyte, and
/// never more than the store returns at once. Each page costs up to four round trips between nodes.
pub(super) const DETAIL_PAGE: BatchSize = BatchSize::new(1024);

/// Maximum size of the messages that are marked `\Seen` together before they are sent. Linux's socket
/// buffer can hold as much, so a broken connection may lose that in any case.
const SEEN_BYTES_MAX: u64 = 4 << 20;

/// Messages that are read together.
pub(super) struct Page {
    /// Number of requested messages, some of which may no longer exist.
    pub(super) requested: u64,
    /// Index entries in ascending order; `None` if no item needs them.
    pub(super) entries: Option<Vec<MessageIndexEntry>>,
    pub(super) details: DetailPages,
}

impl Page {
    /// True if the page has several messages, which may be too large to be marked as seen at once.
    pub(super) fn is_large(&self) -> bool {
        let sizes = self.entries.iter().flatten().map(|entry| u64::from(entry.size));
        self.requested > 1 && sizes.sum::<u64>() > SEEN_BYTES_MAX
    }
}

/// Source of a command's pages.
#[derive(Clone, Copy)]
pub(super) struct PageReader<'s> {
    pub(super) store: &'s dyn Mailstore,
    pub(super) account: AccountId,
    pub(super) mailbox: MailboxId,
    pub(super) reads_index: bool,
    /// True to read the details together with the index entries, instead of on first use.
    pub(super) preloads_details: bool,
}

impl PageReader<'_> {
    /// Reads the page with these messages; `None` after the last page.
    pub(super) async fn read(self, uids: Option<UidSet>) -> Result<Option<Page>, CommandError> {
        let Some(uids) = uids else {
            return Ok(None);
        };
        let requested = uids.len();
        let mut details = self.details(uids.clone());
        let read_index = async {
            if !self.reads_index {
                return Ok(None);
            }
            let limit = u32::try_from(requested).unwrap_or(u32::MAX);
            let entries = self.store.index(self.account, self.mailbox, uids, limit);
            Ok::<_, CommandError>(Some(entries.await?.ok_or(MAILBOX_GONE)?))
        };
        let read_details = async {
            match self.preloads_details {
                true => details.preload(self.store).await,
                false => Ok(()),
            }
        };
        let (entries, ()) = futures::future::try_join(read_index, read_details).await?;
        Ok(Some(Page { requested, entries, details }))
    }

    /// Builds the page of index entries that have already been read.
    pub(super) fn with_entries(self, entries: Vec<MessageIndexEntry>) -> Page {
        Page {
            requested: entries.len() as u64,
            details: self.details(entries.iter().map(|entry| entry.uid).collect()),
            entries: Some(entries),
        }
    }

    /// Removes the first messages from a page that is too large to be marked as seen at once.
    /// Returns `None` if it is not.
    pub(super) fn split_unseen(self, page: &mut Page) -> Option<Page> {
        let entries = page.entries.as_mut()?;
        let mut bytes = 0;
        let len = entries.iter().enumerate().position(|(index, entry)| {
            bytes += u64::from(entry.size);
            index > 0 && bytes > SEEN_BYTES_MAX && !entry.flags.system.contains(SystemFlags::SEEN)
        })?;
        let first = self.with_entries(entries.drain(..len).collect());
        page.details = self.details(entries.iter().map(|entry| entry.uid).collect());
        page.requested -= first.requested;
        Some(first)
    }

    pub(super) fn details(self, uids: UidSet) -> DetailPages {
        DetailPages::new(self.account, self.mailbox, uids, DETAIL_PAGE.get_u32())
    }
}
