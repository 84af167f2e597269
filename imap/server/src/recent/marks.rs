//! Each mailbox's mark: the first UID that no session has been told of.
//!
//! An account's marks are one row of a shared table, so they can be read before the mailbox's ID is
//! known, and change no MODSEQ. A mark rises in memory at once, and in the table in the background.
//! After a lost write, messages are recent again, as RFC 3501 §2.3.2 recommends in doubt.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use mailrook_shared_state::{Codec, Table, UPDATE_ATTEMPTS_MAX, table_ids::RECENT_MARKS};
use mailrook_store_api::{
    SharedTables, StoreError,
    shard::{SharedTableOp, SharedTableReply},
};
use mailrook_types::{AccountId, MailboxId, Timestamp, Uid, UidValidity};
use parking_lot::Mutex;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

/// Mailbox to which a mark applies.
pub(crate) type MarkKey = (MailboxId, UidValidity);

/// Marks, each with the day on which it last rose.
type Row = BTreeMap<MarkKey, (Uid, i64)>;

const ROWS: Table<Row> = Table::new(RECENT_MARKS, Codec::VERSIONED);

/// Maximum number of marks of an account, about 12 KB. The oldest are dropped.
const MARKS_MAX: usize = 1024;

/// Time after its last write at which a row expires, so that removed accounts leave none.
const ROW_LIFETIME: Duration = Duration::from_secs(400 * 86_400);

/// Time limit of a read, and of the wait for a write. The table's shard may be down while the
/// account's is not.
pub(super) const TABLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time that a command waits for a read.
pub(super) const READ_WAIT_MAX: Duration = Duration::from_millis(250);

/// Time after a late read for which an account's commands do not wait for the table.
const BYPASS_PERIOD: Duration = Duration::from_secs(30);

/// Minimum interval between an account's reads that may prove unnecessary.
const PREFETCH_INTERVAL: Duration = Duration::from_millis(500);

/// Minimum time for which marks stay in memory after a read.
const CACHE_LIFETIME: Duration = Duration::from_secs(600);

/// Minimum interval between a node's batched writes.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of rows in one write: less than 2 MB, and usually a few KB.
const BATCH_ROWS_MAX: usize = 64;

/// A node's access to the marks.
pub(crate) struct RecentMarks {
    tables: Arc<dyn SharedTables>,
    /// Accounts in use. A reader takes its reference first, so it misses no write of this node.
    accounts: Mutex<HashMap<AccountId, Arc<Mutex<State>>>>,
    /// Accounts for the next batch; `None` unless a task is writing batches.
    batch: Mutex<Option<HashMap<AccountId, Arc<AccountMarks>>>>,
}

/// Marks of one account, shared by its sessions on this node.
pub(crate) struct AccountMarks {
    node: Arc<RecentMarks>,
    account: AccountId,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    marks: Row,
    /// The table's row as last seen.
    stored: Option<Vec<u8>>,
    /// Start of the last read.
    read_at: Option<Instant>,
    /// Time of the last late read; `None` after a prompt one.
    late_at: Option<Instant>,
}

fn is_within(period: Duration, since: Option<Instant>) -> bool {
    since.is_some_and(|since| since.elapsed() < period)
}

impl RecentMarks {
    pub(crate) fn new(tables: Arc<dyn SharedTables>) -> Arc<RecentMarks> {
        Arc::new(RecentMarks { tables, accounts: Mutex::default(), batch: Mutex::default() })
    }

    pub(super) fn of(self: &Arc<Self>, account: AccountId) -> Arc<AccountMarks> {
        let mut accounts = self.accounts.lock();
        if accounts.len() == accounts.capacity() {
            accounts.retain(|_, state| {
                Arc::strong_count(state) > 1 || is_within(CACHE_LIFETIME, state.lock().read_at)
            });
            let live = accounts.len();
            accounts.reserve(live);
        }
        Arc::new(AccountMarks {
            node: Arc::clone(self),
            account,
            state: Arc::clone(accounts.entry(account).or_default()),
        })
    }

    async fn write_batches(self: Arc<Self>) {
        while let Some(batch) = self.take_batch() {
            for accounts in batch.chunks(BATCH_ROWS_MAX) {
                // A shard that is down must not hold up later batches.
                tokio::spawn(Arc::clone(&self).write(accounts.to_vec()));
            }
            sleep(BATCH_INTERVAL).await;
        }
    }

    fn take_batch(&self) -> Option<Vec<Arc<AccountMarks>>> {
        let mut batch = self.batch.lock();
        let accounts = batch.take().filter(|accounts| !accounts.is_empty())?;
        *batch = Some(HashMap::new());
        Some(accounts.into_values().collect())
    }

    async fn write(self: Arc<Self>, accounts: Vec<Arc<AccountMarks>>) {
        if let Err(error) = self.try_write(accounts).await {
            tracing::debug!(%error, "cannot record which messages are no longer recent");
        }
    }

    async fn try_write(&self, mut accounts: Vec<Arc<AccountMarks>>) -> Result<(), StoreError> {
        let expires = Some(Timestamp::now().saturating_add(ROW_LIFETIME));
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let (mut changes, mut sent) = (Vec::new(), Vec::new());
            for marks in std::mem::take(&mut accounts) {
                let (expected, value) = marks.stored_and_current();
                if expected.as_ref() != Some(&value) {
                    let change =
                        SharedTableOp::CompareAndPut { expected, value: value.clone(), expires };
                    changes.push((RECENT_MARKS, marks.row_key(), change));
                    sent.push((marks, value));
                }
            }
            if changes.is_empty() {
                break;
            }
            let replies = self.tables.update(changes).await?;
            for ((marks, value), reply) in sent.into_iter().zip(replies) {
                if let SharedTableReply::Mismatch(found) = reply {
                    marks.merge(found);
                    accounts.push(marks);
                } else {
                    marks.state.lock().stored = Some(value);
                }
            }
        }
        Ok(())
    }
}

impl AccountMarks {
    /// Starts reading the marks of other nodes. A call in the session's own task would end the
    /// sharing of its read barrier.
    pub(super) fn refresh(self: &Arc<Self>) -> JoinHandle<()> {
        let (marks, start) = (Arc::clone(self), Instant::now());
        self.state.lock().read_at = Some(start);
        tokio::spawn(async move {
            let read = marks.node.tables.get(RECENT_MARKS, marks.row_key());
            let result = timeout(TABLE_TIMEOUT, read).await;
            if let Ok(Ok(stored)) = result {
                marks.merge(stored);
            }
            marks.set_late(start.elapsed() > READ_WAIT_MAX);
        })
    }

    /// Starts a read that may prove unnecessary, unless another has just started.
    pub(super) fn prefetch(self: &Arc<Self>) -> Option<JoinHandle<()>> {
        let read_at = self.state.lock().read_at;
        (!is_within(PREFETCH_INTERVAL, read_at)).then(|| self.refresh())
    }

    /// Returns true if commands should not wait for the table.
    pub(super) fn is_late(&self) -> bool {
        is_within(BYPASS_PERIOD, self.state.lock().late_at)
    }

    pub(super) fn set_late(&self, is_late: bool) {
        self.state.lock().late_at = is_late.then(Instant::now);
    }

    pub(super) fn get(&self, key: MarkKey) -> Option<Uid> {
        self.state.lock().marks.get(&key).map(|(uid, _)| *uid)
    }

    /// Raises a mark in memory, and returns its previous value.
    pub(super) fn raise(&self, key: MarkKey, to: Uid) -> Option<Uid> {
        let mut state = self.state.lock();
        let previous = state.marks.get(&key).map(|(uid, _)| *uid);
        if previous < Some(to) {
            let today = Timestamp::now().as_secs() / 86_400;
            state.marks.insert(key, (to, today));
        }
        previous
    }

    /// Starts writing the marks.
    pub(super) fn write_now(self: &Arc<Self>) -> JoinHandle<()> {
        tokio::spawn(Arc::clone(&self.node).write(vec![Arc::clone(self)]))
    }

    /// Writes the marks with the node's next batch, which is at once if the node has been quiet.
    pub(super) fn write_batched(self: &Arc<Self>) {
        let mut batch = self.node.batch.lock();
        if batch.is_none() {
            tokio::spawn(Arc::clone(&self.node).write_batches());
        }
        batch.get_or_insert_default().insert(self.account, Arc::clone(self));
    }

    fn row_key(&self) -> Vec<u8> {
        self.account.0.to_be_bytes().to_vec()
    }

    fn merge(&self, stored: Option<Vec<u8>>) {
        let mut state = self.state.lock();
        if state.stored == stored {
            return;
        }
        let row = ROWS.decode(stored.as_deref()).ok().flatten();
        for (key, mark) in row.unwrap_or_default() {
            let known = state.marks.entry(key).or_insert(mark);
            *known = mark.max(*known);
        }
        state.stored = stored;
    }

    fn stored_and_current(&self) -> (Option<Vec<u8>>, Vec<u8>) {
        let mut state = self.state.lock();
        if state.marks.len() > MARKS_MAX {
            let mut marks = Vec::from_iter(std::mem::take(&mut state.marks));
            marks.sort_by_key(|(_, (_, day))| std::cmp::Reverse(*day));
            state.marks = marks.into_iter().take(MARKS_MAX).collect();
        }
        (state.stored.clone(), ROWS.encode(&state.marks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_marks_keep_their_format() {
        let row = Row::from([((MailboxId(7), UidValidity::MIN), (Uid::new(5).unwrap(), 3))]);
        assert_eq!(ROWS.encode(&row), [0, 1, 7, 1, 5, 6]);
    }
}
