//! Reads the message data needed for sorting and threading: dates, sizes and header texts, but no
//! bodies.

use mailrook_store_api::{Mailstore, ParsedMessageDetail, shard::MessageIndexEntry};
use mailrook_types::{AccountId, BlobHash, MailboxId, Timestamp, Uid, UidSet};

use crate::{
    command_result::{CommandError, MAILBOX_GONE},
    detail_pages::{DetailPages, decode_detail},
    uid_pages::uid_pages,
};

/// Number of messages to read at a time: usually a megabyte. Small in tests, so that there are
/// several pages.
const PAGE: u32 = if cfg!(test) { 5 } else { 1_024 };

/// Number of messages to process before yielding to other tasks: less than half a millisecond.
pub(crate) const MESSAGES_PER_TURN: usize = 64;

/// Fields to read for each message.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SummaryFields {
    /// True to read the received date and size.
    pub(crate) entries: bool,
    /// True to read the sent date.
    pub(crate) dates: bool,
    /// True to read the envelope.
    pub(crate) texts: bool,
}

/// The requested fields of one message.
#[derive(Debug)]
pub(crate) struct MessageSummary {
    pub(crate) uid: Uid,
    pub(crate) received: Timestamp,
    pub(crate) size: u32,
    /// Sent date, or else the received date (RFC 5256 §2.2).
    pub(crate) sent: Timestamp,
    /// Details that are stored beside the body; present if dates or texts are requested.
    pub(crate) detail: Option<SummaryDetail>,
}

/// Details of a message, and the location of its body.
#[derive(Debug)]
pub(crate) struct SummaryDetail {
    pub(crate) detail: ParsedMessageDetail,
    /// Hash that identifies the body.
    pub(crate) hash: BlobHash,
    /// Size of the body in bytes.
    pub(crate) body_size: u32,
}

/// Account and mailbox.
type MailboxLocation = (AccountId, MailboxId);

/// Reads message summaries from a mailbox in ascending UID order, skipping expunged messages.
pub(crate) struct MessageSummaryPages {
    location: MailboxLocation,
    wants: SummaryFields,
    uids: Box<dyn Iterator<Item = UidSet> + Send + Sync>,
    /// Details of the current page, and its index entries.
    current_page: Option<(DetailPages, Vec<MessageIndexEntry>)>,
}

impl MessageSummaryPages {
    pub(crate) fn new(
        account: AccountId,
        mailbox: MailboxId,
        uids: &UidSet,
        wants: SummaryFields,
    ) -> MessageSummaryPages {
        MessageSummaryPages {
            location: (account, mailbox),
            wants,
            uids: Box::new(uid_pages(uids, PAGE)),
            current_page: None,
        }
    }

    /// Reads the next page, which may be empty; `None` after the last.
    pub(crate) async fn next(
        &mut self,
        store: &dyn Mailstore,
    ) -> Result<Option<Vec<MessageSummary>>, CommandError> {
        loop {
            if let Some((details, entries)) = &mut self.current_page {
                if let Some(page) = details.next(store).await? {
                    let mut messages = decoded(page).await?;
                    let received = match self.wants.dates && !self.wants.entries {
                        true => received(store, self.location, &messages).await?,
                        false => Vec::new(),
                    };
                    messages.retain_mut(|message| {
                        message.add_index_data(entries, &received, self.wants)
                    });
                    return Ok(Some(messages));
                }
                self.current_page = None;
            }
            let Some(uids) = self.uids.next() else {
                return Ok(None);
            };
            let entries = match self.wants.entries {
                true => index(store, self.location, uids.clone()).await?,
                false => Vec::new(),
            };
            if !self.wants.dates && !self.wants.texts {
                return Ok(Some(entries.iter().map(MessageSummary::of_index).collect()));
            }
            let details = DetailPages::new(self.location.0, self.location.1, uids, PAGE);
            self.current_page = Some((details, entries));
        }
    }
}

/// Reads the index entries of messages without a sent date.
async fn received(
    store: &dyn Mailstore,
    location: MailboxLocation,
    messages: &[MessageSummary],
) -> Result<Vec<MessageIndexEntry>, CommandError> {
    let undated = messages.iter().filter(|message| message.sent == UNDATED);
    let undated: UidSet = undated.map(|message| message.uid).collect();
    match undated.is_empty() {
        true => Ok(Vec::new()),
        false => index(store, location, undated).await,
    }
}

async fn index(
    store: &dyn Mailstore,
    (account, mailbox): MailboxLocation,
    uids: UidSet,
) -> Result<Vec<MessageIndexEntry>, CommandError> {
    let entries = store.index(account, mailbox, uids, PAGE).await?;
    entries.ok_or(MAILBOX_GONE)
}

/// Placeholder for the sent date until the index is read.
const UNDATED: Timestamp = Timestamp(i64::MIN);

async fn decoded(
    page: Vec<mailrook_store_api::shard::MessageDetail>,
) -> Result<Vec<MessageSummary>, CommandError> {
    let mut messages = Vec::with_capacity(page.len());
    for (at, stored) in page.into_iter().enumerate() {
        if at % MESSAGES_PER_TURN == MESSAGES_PER_TURN - 1 {
            tokio::task::yield_now().await;
        }
        let uid = stored.uid;
        let detail = decode_detail(&stored)?;
        messages.push(MessageSummary {
            uid,
            received: UNDATED,
            size: 0,
            sent: detail.sent.map_or(UNDATED, |sent| sent.at),
            detail: Some(SummaryDetail { detail, hash: stored.hash, body_size: stored.body_size }),
        });
    }
    Ok(messages)
}

impl MessageSummary {
    fn of_index(entry: &MessageIndexEntry) -> MessageSummary {
        MessageSummary {
            uid: entry.uid,
            received: entry.internal_date,
            size: entry.size,
            sent: entry.internal_date,
            detail: None,
        }
    }

    /// Adds the data of the index entry. Returns false for a message that was expunged meanwhile.
    fn add_index_data(
        &mut self,
        entries: &[MessageIndexEntry],
        received: &[MessageIndexEntry],
        wants: SummaryFields,
    ) -> bool {
        let find = |entries: &[MessageIndexEntry]| {
            let at = entries.binary_search_by_key(&self.uid, |entry| entry.uid);
            at.ok().map(|at| (entries[at].internal_date, entries[at].size))
        };
        if let Some((date, size)) = find(entries).or_else(|| find(received)) {
            (self.received, self.size) = (date, size);
            if self.sent == UNDATED {
                self.sent = date;
            }
            return true;
        }
        let is_undated = wants.dates && self.sent == UNDATED;
        !(wants.entries || is_undated)
    }
}
