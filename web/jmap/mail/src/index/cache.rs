//! Cache of the indexes of accounts in use.
//!
//! An index is loaded once, and then updated incrementally. Each request fetches the latest
//! changes, so it sees everything committed before it.
//!
//! Guests who can read only some mailboxes of an account have an index of only those mailboxes, shared among
//! all guests who can read the same set.

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_store_api::{
    Mailstore, StoreError,
    shard::{EmailLocation, EmailRecord, MessageIndexEntry},
};
use mailrook_types::{AccountId, MailboxId, MessageId, ModSeq, ThreadId, Uid, UidSet};
use moka::sync::Cache;
use parking_lot::{RwLock, RwLockReadGuard};

use super::{AccountIndex, MailboxCounts};
use crate::sharing::ReadableMailboxes;

/// Memory limit for all indexes; enough for five million emails.
const CACHE_BYTES_MAX: u64 = 256 << 20;

/// Time for which an unused index is kept.
const CACHE_IDLE: Duration = Duration::from_secs(30 * 60);

/// Number of changed emails read in one batch.
const CHANGES_PAGE: u32 = 1_000;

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
            .max_capacity(CACHE_BYTES_MAX)
            .weigher(bytes);
        IndexCache(cache.time_to_idle(CACHE_IDLE).build())
    }
}

impl IndexCache {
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
            let changes = store.email_changes(account, since, CHANGES_PAGE).await?;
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

/// Reads all emails of an account, one mailbox at a time. The next update picks up concurrent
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
    let copies = async {
        let mut copies = Vec::new();
        for mailbox in &list.mailboxes {
            let id = mailbox.status.id;
            if readable.is_some_and(|readable| !readable.contains(id)) {
                continue;
            }
            let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
            let entries = store.index(account, id, all, u32::MAX).await?;
            copies.extend(
                entries
                    .unwrap_or_default()
                    .into_iter()
                    .map(|entry| (id, entry)),
            );
        }
        copies.sort_by_key(|(mailbox, entry)| (entry.message, *mailbox, entry.uid));
        Ok::<_, StoreError>(copies)
    };
    let (copies, threads) = futures::try_join!(copies, read_threads(store, account))?;
    let same_email = |(_, one): &(_, MessageIndexEntry), (_, other): &(_, MessageIndexEntry)| {
        one.message == other.message
    };
    let email = |copies: &[(MailboxId, MessageIndexEntry)]| {
        let (_, first) = copies.first()?;
        let thread = threads.binary_search_by_key(&first.message, |(message, _)| *message);
        let location = |(mailbox, entry): &(MailboxId, MessageIndexEntry)| EmailLocation {
            mailbox: *mailbox,
            uid: entry.uid,
            flags: entry.flags.clone(),
        };
        Some(EmailRecord {
            message: first.message,
            // An email that arrived during the load is picked up by the next update.
            thread: threads[thread.ok()?].1,
            received: first.internal_date,
            size: first.size,
            crlf_growth: first.crlf_growth,
            locations: copies.iter().map(location).collect(),
            detail: None,
        })
    };
    let emails = copies.chunk_by(same_email).filter_map(email);
    Ok(Some(AccountIndex::new(changes.modseq, emails)))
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
