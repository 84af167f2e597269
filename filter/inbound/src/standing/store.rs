//! Histories in the table [`SENDER_HISTORY`].
//!
//! An account has two rows, whose keys are its id and a letter: `h` is the history, and `r` a copy
//! of its revision, which is written second. A message reads the revision, and the history only if
//! that has changed, so every node sees a change at once.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use mailrook_cache::Cache;
use mailrook_shared_state::{Change, Codec, Edit, Table, table_ids::SENDER_HISTORY};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, Timestamp};
use tokio::time::{Instant, timeout_at};

use super::{CONCURRENT_READS_MAX, history::SenderHistory};
use crate::reputation::cache_bytes;

pub(super) const HISTORIES: Table<SenderHistory> = Table::new(SENDER_HISTORY, Codec::VERSIONED);
const REVISIONS: Table<i64> = Table::new(SENDER_HISTORY, Codec::COUNTER);

/// Lifetime of a history after its last change; enough for mail that comes once a year.
const RETENTION: Duration = Duration::from_secs(400 * 24 * 3600);

/// Time after which a message is judged with the cached histories.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Histories of those recipients of a message who have one.
#[derive(Default)]
pub(crate) struct RecipientHistories {
    pub(super) found: Vec<(AccountId, Arc<SenderHistory>)>,
    pub(super) is_incomplete: bool,
}

/// Cache of histories, each with the revision that was read before it.
pub(crate) struct HistoryCache {
    tables: Arc<dyn SharedTables>,
    known: Cache<AccountId, (i64, Arc<SenderHistory>)>,
}

impl HistoryCache {
    pub(crate) fn new(tables: Arc<dyn SharedTables>) -> HistoryCache {
        let weigh = |_: &AccountId, known: &(i64, Arc<SenderHistory>)| {
            u32::try_from(known.1.memory()).unwrap_or(u32::MAX)
        };
        let known = Cache::builder().weigher(weigh).max_capacity(cache_bytes()).build();
        HistoryCache { tables, known }
    }

    /// Reads the accounts' histories concurrently, so that the reads share their barriers.
    pub(crate) async fn read_all(&self, accounts: Vec<AccountId>) -> RecipientHistories {
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let mut reads = stream::iter(accounts)
            .map(|account| async move { (account, timeout_at(deadline, self.read(account)).await) })
            .buffer_unordered(CONCURRENT_READS_MAX)
            .boxed();
        let mut all = RecipientHistories::default();
        while let Some((account, read)) = reads.next().await {
            let history = read.ok().and_then(Result::ok).unwrap_or_else(|| {
                all.is_incomplete = true;
                self.known.get(&account).map(|(_, history)| history)
            });
            all.found.extend(history.map(|history| (account, history)));
        }
        all
    }

    pub(super) async fn read(
        &self,
        account: AccountId,
    ) -> Result<Option<Arc<SenderHistory>>, StoreError> {
        let Some(revision) = REVISIONS.get(&*self.tables, &key(account, b'r')).await? else {
            return Ok(None);
        };
        if let Some((known, history)) = self.known.get(&account)
            && known == revision
        {
            return Ok(Some(history));
        }
        let history = HISTORIES.get(&*self.tables, &key(account, b'h')).await?;
        let history = Arc::new(history.unwrap_or_default());
        self.known.insert(account, (revision, Arc::clone(&history)));
        Ok(Some(history))
    }
}

/// Changes a history atomically. After an error, repeating the change completes it.
pub(super) async fn edit_history<R>(
    tables: &dyn SharedTables,
    account: AccountId,
    change: impl Fn(&mut SenderHistory) -> R,
) -> Result<R, StoreError> {
    let now = Timestamp::now();
    let expires = Some(now.saturating_add(RETENTION));
    let edit = |stored: Option<SenderHistory>| {
        let before = stored.unwrap_or_default();
        let mut history = before.clone();
        let result = change(&mut history);
        if history == before {
            return (Edit::Keep, (before.revision, result));
        }
        let revision = now.0.max(before.revision + 1);
        history.revision = revision;
        (Edit::Put(history, expires), (revision, result))
    };
    let (revision, result) = HISTORIES.update(tables, &key(account, b'h'), edit).await?;
    let publish = |published: Option<i64>| match published.unwrap_or(0) == revision {
        true => (Edit::Keep, ()),
        false => (Edit::Put(revision, expires), ()),
    };
    REVISIONS.update(tables, &key(account, b'r'), publish).await?;
    Ok(result)
}

/// Forgets the senders and texts that a user has reported or rescued.
///
/// # Errors
/// Fails if the store cannot be reached.
pub async fn forget_reports(
    tables: &dyn SharedTables,
    account: AccountId,
) -> Result<(), StoreError> {
    edit_history(tables, account, |history| history.verdicts.clear()).await
}

/// Deletes the reports, rescues and correspondents of a removed account.
///
/// # Errors
/// Fails if the store cannot be reached. The rows then expire by themselves.
pub async fn remove_sender_history(
    tables: &dyn SharedTables,
    account: AccountId,
) -> Result<(), StoreError> {
    let rows = vec![HISTORIES.delete(&key(account, b'h')), REVISIONS.delete(&key(account, b'r'))];
    Change::apply_all(tables, rows).await.map(drop)
}

fn key(account: AccountId, row: u8) -> Vec<u8> {
    [&account.0.to_be_bytes()[..], &[row]].concat()
}
