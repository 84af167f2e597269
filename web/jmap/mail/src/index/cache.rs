//! Cache of the indexes of accounts in use.
//!
//! An index is loaded once, and then updated incrementally. Each request fetches the latest
//! changes, so it sees everything committed before it.
//!
//! Guests who can read only some mailboxes of an account have an index of only those mailboxes, shared among
//! all guests who can read the same set.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_store_api::{
    Mailstore, StoreError,
    shard::{EmailLocation, EmailRecord, MessageIndexEntry},
};
use mailrook_types::{AccountId, BatchSize, MailboxId, MessageId, ModSeq, ThreadId, Uid, UidSet};
use parking_lot::{RwLock, RwLockReadGuard};

use super::{AccountIndex, MailboxCounts};
use crate::sharing::ReadableMailboxes;

/// Time for which an unused index is kept.
const CACHE_IDLE: Duration = Duration::from_secs(30 * 60);

/// Number of changed emails read in one batch.
const CHANGES_PAGE: BatchSize = BatchSize::new(1_000);

/// Number of mailboxes that are read concurrently while an index is loaded.
const MAILBOX_READS_MAX: usize = 4;

/// A mailbox and its index entries.
type MailboxEntries = (MailboxId, Vec<MessageIndexEntry>);

/// Process-wide cache of account indexes.
#[derive(Debug)]
pub(crate) struct IndexCache(Cache<(AccountId, Option<ReadableMailboxes>), Arc<CurrentIndex>>);

/// An account's index, updated for each request.
#[derive(Debug, Default)]
pub(crate) struct CurrentIndex {
    /// Lock held while the index is updated, so that concurrent requests do not repeat the work.
    /// The value is true once the index is loaded.
    is_loaded: tokio::sync::Mutex<bool>,
    index: RwLock<AccountIndex>,
}

impl Default for IndexCache {
    fn default() -> IndexCache {
        let bytes = |_: &_, current: &Arc<CurrentIndex>| {
            u32::try_from(current.index.read().memory_bytes()).unwrap_or(u32::MAX)
        };
        let cache = Cache::builder()
            .max_capacity(MemoryShare::JmapIndexes.bytes())
            .max_entry_weight(MemoryShare::JmapIndexes.entry_bytes_max())
            .weigher(bytes);
        IndexCache(cache.time_to_idle(CACHE_IDLE).build())
    }
}

impl IndexCache {
    /// Adds an empty entry for the index of all of an account's mailboxes, which the next read
    /// loads. Returns false if the entry already existed.
    pub(crate) fn mark_used(&self, account: AccountId) -> bool {
        let mut is_new = false;
        self.0.get_with((account, None), || {
            is_new = true;
            Arc::default()
        });
        is_new
    }

    /// Returns the index of an account including every change committed before the call; `None` if there is no
    /// such account. It covers the `readable` mailboxes, or all mailboxes for `None`.
    pub(crate) async fn read(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        readable: Option<&ReadableMailboxes>,
    ) -> Result<Option<Arc<CurrentIndex>>, StoreError> {
        let key = (account, readable.cloned());
        let current = self.0.get_with(key.clone(), Arc::default);
        let mut is_loaded = current.is_loaded.lock().await;
        let bytes = current.index.read().memory_bytes();
        if *is_loaded {
            *is_loaded = current.update(store, account, readable).await?;
        }
        if !*is_loaded {
            let Some(index) = load(store, account, readable).await? else {
                self.0.invalidate(&key);
                return Ok(None);
            };
            *current.index.write() = index;
            *is_loaded = true;
        }
        drop(is_loaded);
        if current.index.read().memory_bytes() > bytes {
            // Reinsert, because the cache only weighs an entry on insertion.
            self.0.insert(key, Arc::clone(&current));
        }
        Ok(Some(current))
    }
}

impl CurrentIndex {
    /// Locks the index for reading. The guard must not be held across a store call.
    pub(crate) fn get(&self) -> RwLockReadGuard<'_, AccountIndex> {
        self.index.read()
    }

    /// Returns the email and thread counts of every non-empty mailbox.
    pub(crate) fn count(&self, trash: Option<MailboxId>) -> HashMap<MailboxId, MailboxCounts> {
        self.get().count(trash)
    }

    /// Overrides the index's MODSEQ, as if it had been loaded earlier.
    #[cfg(test)]
    pub(crate) fn relabel(&self, modseq: ModSeq) {
        self.index.write().modseq = modseq;
    }

    /// Applies the changes since the index's MODSEQ. Returns false if they are unavailable.
    async fn update(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        readable: Option<&ReadableMailboxes>,
    ) -> Result<bool, StoreError> {
        loop {
            let since = self.index.read().modseq;
            let changes = store.email_changes(account, since, CHANGES_PAGE.get_u32()).await?;
            let Some(changes) = changes else {
                return Ok(false);
            };
            let mut destroyed = changes.destroyed;
            let changed: Vec<MessageId> = [changes.created, changes.updated].concat();
            let mut emails = match changed.is_empty() {
                true => Vec::new(),
                false => {
                    let found = store.emails(account, changed.clone(), false).await?;
                    found.unwrap_or_default()
                }
            };
            if let Some(readable) = readable {
                readable.restrict(&mut emails);
            }
            // Find the emails that are hidden, or were destroyed between the two calls.
            let mut found: Vec<MessageId> = emails.iter().map(|email| email.message).collect();
            found.sort_unstable();
            let is_gone = |message: &MessageId| found.binary_search(message).is_err();
            destroyed.extend(changed.into_iter().filter(is_gone));
            if changes.modseq > since {
                let mut index = self.index.write();
                index.apply(changes.modseq, &emails, &destroyed);
            }
            if changes.is_complete {
                return Ok(true);
            }
        }
    }
}

/// Reads all emails of an account, mailbox by mailbox. The next update picks up concurrent
/// changes, including the removal of an email newer than the index's MODSEQ.
async fn load(
    store: &dyn Mailstore,
    account: AccountId,
    readable: Option<&ReadableMailboxes>,
) -> Result<Option<AccountIndex>, StoreError> {
    let Some(changes) = store.account_changes(account, ModSeq::MAX).await? else {
        return Ok(None);
    };
    let Some(list) = store.mailboxes(account).await? else {
        return Ok(None);
    };
    // Collect first, because the compiler cannot infer the closure's lifetime through the stream.
    let reads: Vec<_> = (list.mailboxes.iter())
        .map(|mailbox| mailbox.status.id)
        .filter(|id| readable.is_none_or(|readable| readable.contains(*id)))
        .map(|id| read_entries(store, account, id))
        .collect();
    let entries = stream::iter(reads)
        .buffer_unordered(MAILBOX_READS_MAX)
        .try_collect::<Vec<MailboxEntries>>();
    let (entries, threads) = futures::try_join!(entries, read_threads(store, account))?;
    Ok(Some(build(changes.modseq, &entries, &threads)))
}

/// Joins the index entries of mailboxes with `threads`, which is sorted by message.
fn build(
    modseq: ModSeq,
    mailboxes: &[MailboxEntries],
    threads: &[(MessageId, ThreadId)],
) -> AccountIndex {
    let count = mailboxes.iter().map(|(_, entries)| entries.len()).sum();
    let mut copies: Vec<(MailboxId, &MessageIndexEntry)> = Vec::with_capacity(count);
    for (mailbox, entries) in mailboxes {
        copies.extend(entries.iter().map(|entry| (*mailbox, entry)));
    }
    copies.sort_by_key(|(mailbox, entry)| (entry.message, *mailbox, entry.uid));
    let by_email = copies.chunk_by(|(_, one), (_, other)| one.message == other.message);
    let emails = by_email.filter_map(|copies| {
        let (_, first) = copies.first()?;
        let found = threads.binary_search_by_key(&first.message, |(message, _)| *message);
        // An email that arrived during the load is picked up by the next update.
        let (message, thread) = threads[found.ok()?];
        let locations = copies.iter().map(|(mailbox, entry)| EmailLocation {
            mailbox: *mailbox,
            uid: entry.uid,
            flags: entry.flags.clone(),
        });
        Some(EmailRecord {
            message,
            thread,
            received: first.internal_date,
            size: first.size,
            crlf_growth: first.crlf_growth,
            locations: locations.collect(),
            detail: None,
        })
    });
    AccountIndex::new(modseq, emails)
}

/// Reads all index entries of a mailbox; none if it was deleted.
async fn read_entries(
    store: &dyn Mailstore,
    account: AccountId,
    mailbox: MailboxId,
) -> Result<MailboxEntries, StoreError> {
    let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
    let entries = store.index(account, mailbox, all, u32::MAX).await?;
    Ok((mailbox, entries.unwrap_or_default()))
}

/// Reads the threads of all messages, ascending by message.
async fn read_threads(
    store: &dyn Mailstore,
    account: AccountId,
) -> Result<Vec<(MessageId, ThreadId)>, StoreError> {
    let mut threads: Vec<(MessageId, ThreadId)> = Vec::new();
    loop {
        let next = threads.last().map_or(0, |(message, _)| message.0 + 1);
        let page = store.thread_ids(account, MessageId(next), u32::MAX).await?;
        let page = page.unwrap_or_default();
        if page.is_empty() {
            return Ok(threads);
        }
        threads.extend(page);
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::{Flags, Timestamp};

    use super::*;

    fn entries(mailbox: u64, messages: &[u64]) -> MailboxEntries {
        let entry = |message: &u64| MessageIndexEntry {
            uid: Uid::MIN,
            modseq: ModSeq(1),
            flags: Flags::default(),
            internal_date: Timestamp(0),
            saved: Timestamp(0),
            size: 1,
            crlf_growth: 0,
            message: MessageId(*message),
        };
        (MailboxId(mailbox), messages.iter().map(entry).collect())
    }

    #[test]
    fn build_keeps_the_emails_that_have_a_copy_and_a_thread() {
        let mailboxes = [entries(2, &[5, 2, 7]), entries(1, &[3, 5, 6])];
        let threads = [1, 2, 4, 5, 6].map(|id| (MessageId(id), ThreadId(id * 10)));
        let index = build(ModSeq(1), &mailboxes, &threads);
        let rows: Vec<_> = (index.by_received())
            .map(|row| (row.message.0, row.thread.0, index.mailboxes(row).to_vec()))
            .collect();
        let expected = [
            (2, 20, vec![MailboxId(2)]),
            (5, 50, vec![MailboxId(1), MailboxId(2)]),
            (6, 60, vec![MailboxId(1)]),
        ];
        assert_eq!(rows, expected);
    }
}
