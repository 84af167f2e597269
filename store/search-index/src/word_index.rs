//! State that lookups, indexing and erasure share.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::{Cache, EvictionPolicy};
use mailrook_mailbox::stored_messages::{self, MessageCounters};
use mailrook_types::{AccountId, ShardId};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    account_index::{AccountIndex, Comparison, numbered_entries, remove_dir},
    deferred::DeferredMessages,
    erasure::ErasureCursor,
    extraction::ExtractionState,
    host::{IndexHost, Replica, blocking},
    segment::{Content, Segment},
    work_queue::WorkQueue,
};

/// Number of locks that the accounts share, which also bounds the threads in use.
const LOCKS: usize = 61;

/// Number of concurrent steps that write segments, for the background jobs and searches together.
const WRITERS_MAX: usize = 2;

/// Maximum number of damaged files that one call discards.
const DISCARDS_MAX: usize = 64;

/// Time for which the indexing of an account fails before the status reports it.
const FAILURE_GRACE: Duration = Duration::from_secs(15);

pub(crate) type AccountKey = (ShardId, AccountId);

type AccountState = Option<(u64, MessageCounters)>;
type SharedAccount = Arc<Mutex<AccountIndex>>;

/// Time of the first failure and the latest cause, by account.
type Failures = BTreeMap<AccountKey, (Instant, String)>;

/// Word index of a node, in the directories `SHARD/ACCOUNT`. Clones share everything.
#[derive(Clone)]
pub struct WordIndex(pub(crate) Arc<Shared>);

/// Arrays are indexed by [`Content`].
pub(crate) struct Shared {
    dir: PathBuf,
    pub(crate) host: Arc<dyn IndexHost>,
    locks: Vec<Arc<tokio::sync::Mutex<()>>>,
    /// Loaded accounts with their weights, by the epoch of their replica.
    loaded: Cache<(AccountKey, u64), (SharedAccount, u32)>,
    /// Epoch of each replica. Within one, a message ID keeps its meaning.
    pub(crate) epochs: Mutex<BTreeMap<ShardId, u64>>,
    next_epoch: AtomicU64,
    sizes: Mutex<BTreeMap<AccountKey, [u64; 2]>>,
    /// Accounts that changed since the last check, in any way.
    changed: Mutex<BTreeSet<AccountKey>>,
    /// Epoch and counters of each account at its last check, unless it was gone.
    checked: Mutex<BTreeMap<AccountKey, AccountState>>,
    pub(crate) queues: [WorkQueue; 2],
    pub(crate) failures: [Mutex<Failures>; 2],
    /// Accounts that were searched with a backlog, and the time until which searches wait for it.
    pub(crate) searched: Mutex<BTreeMap<AccountKey, Instant>>,
    pub(crate) writers: Arc<Semaphore>,
    pub(crate) extraction: ExtractionState,
    pub(crate) deferred: DeferredMessages,
    pub(crate) erasures: Mutex<BTreeMap<ShardId, ErasureCursor>>,
    pub(crate) indexed_messages: AtomicU64,
}

/// Progress and size of a [`WordIndex`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexStatus {
    /// Accounts that await a check or indexing, plus those that await extraction.
    pub backlog: usize,
    /// Size of the files, in the order of [`Content::ALL`].
    pub bytes: [u64; 2],
    /// Messages indexed since startup.
    pub indexed_messages: u64,
    /// Cause of a lasting failure.
    pub failure: Option<String>,
}

impl WordIndex {
    /// Creates the index. Files are read and created only when they are needed.
    pub fn new(dir: PathBuf, host: Arc<dyn IndexHost>) -> WordIndex {
        let loaded = Cache::<(AccountKey, u64), (SharedAccount, u32)>::builder()
            .max_capacity(MemoryShare::WordIndex.bytes() / 4 * 3)
            .max_entry_weight(MemoryShare::WordIndex.entry_bytes_max())
            .eviction_policy(EvictionPolicy::Lru)
            .weigher(|_, (_, weight)| *weight)
            .build();
        WordIndex(Arc::new(Shared {
            dir,
            host,
            locks: (0..LOCKS).map(|_| Arc::default()).collect(),
            loaded,
            epochs: Mutex::default(),
            next_epoch: AtomicU64::new(1),
            sizes: Mutex::default(),
            changed: Mutex::default(),
            checked: Mutex::default(),
            queues: Default::default(),
            failures: Default::default(),
            searched: Mutex::default(),
            writers: Arc::new(Semaphore::new(WRITERS_MAX)),
            extraction: ExtractionState::new(MemoryShare::WordIndex.bytes() / 4),
            deferred: DeferredMessages::default(),
            erasures: Mutex::default(),
            indexed_messages: AtomicU64::new(0),
        }))
    }

    /// Notes a changed account for [`WordIndex::check_changes`].
    pub fn note_change(&self, shard: ShardId, account: AccountId) {
        self.0.changed.lock().insert((shard, account));
    }

    /// Queues the changed accounts that gained or lost messages. Call it every few seconds.
    pub async fn check_changes(&self) {
        let (changed, index) = (mem::take(&mut *self.0.changed.lock()), self.clone());
        if !changed.is_empty() {
            let check = blocking(move || {
                for key in changed.into_iter().filter(|key| index.has_new_counters(*key)) {
                    index.0.queues[Content::Words as usize].add(key);
                }
                Ok(())
            });
            let _ = check.await;
        }
    }

    /// Also true if the account is gone or unreadable, which its indexing step deals with.
    fn has_new_counters(&self, key: AccountKey) -> bool {
        let epoch = self.0.epochs.lock().get(&key.0).copied();
        let counters = self.replica(key.0).read(|view| stored_messages::counters(view, key.1));
        let state = epoch.zip(counters.ok().flatten());
        self.0.checked.lock().insert(key, state) != Some(state) || state.is_none()
    }

    /// Compares all accounts of a replica with their files again, in the background or at their
    /// next search. Call it when the replica starts, or its state may have been replaced.
    pub async fn rescan(&self, shard: ShardId) -> io::Result<()> {
        let epoch = self.0.next_epoch.fetch_add(1, Ordering::Relaxed);
        self.0.epochs.lock().insert(shard, epoch);
        let index = self.clone();
        blocking(move || {
            let mut accounts = index.replica(shard).read(stored_messages::accounts)?;
            // Indexing reports a directory that cannot be read.
            accounts.extend(index.accounts_on_disk(shard).unwrap_or_default());
            for account in accounts {
                index.0.queues[Content::Words as usize].add((shard, account));
            }
            Ok(())
        })
        .await
    }

    /// Lists the shards that have files. Blocks.
    pub fn shards_on_disk(&self) -> io::Result<Vec<ShardId>> {
        let entries = numbered_entries(&self.0.dir)?.into_iter();
        Ok(entries.map(|(number, _)| ShardId(number as u32)).collect())
    }

    /// Deletes the files of a replica that this node no longer has. Blocks.
    pub fn remove_shard(&self, shard: ShardId) -> io::Result<()> {
        self.0.epochs.lock().remove(&shard);
        // Waits for the steps in progress. Later ones cannot read the replica.
        for lock in &self.0.locks {
            drop(lock.blocking_lock());
        }
        self.0.sizes.lock().retain(|key, _| key.0 != shard);
        self.0.checked.lock().retain(|key, _| key.0 != shard);
        self.0.searched.lock().retain(|key, _| key.0 != shard);
        remove_dir(&self.shard_dir(shard))
    }

    /// Returns the current status, without reading the disk.
    pub fn status(&self) -> IndexStatus {
        let failure = self.0.failures.iter().find_map(|failures| {
            let (since, cause) = failures.lock().values().min().cloned()?;
            (since.elapsed() >= FAILURE_GRACE).then_some(cause)
        });
        let waiting = self.0.changed.lock().len() + self.0.deferred.queue.backlog();
        let sizes = self.0.sizes.lock();
        IndexStatus {
            backlog: waiting + self.0.queues.iter().map(WorkQueue::backlog).sum::<usize>(),
            bytes: std::array::from_fn(|at| sizes.values().map(|bytes| bytes[at]).sum()),
            indexed_messages: self.0.indexed_messages.load(Ordering::Relaxed),
            failure,
        }
    }

    pub(crate) fn replica(&self, shard: ShardId) -> Replica {
        let host = Arc::clone(&self.0.host);
        Replica { host, shard }
    }

    fn shard_dir(&self, shard: ShardId) -> PathBuf {
        self.0.dir.join(shard.0.to_string())
    }

    pub(crate) fn accounts_on_disk(&self, shard: ShardId) -> io::Result<Vec<AccountId>> {
        let entries = numbered_entries(&self.shard_dir(shard))?.into_iter();
        Ok(entries.map(|(number, _)| AccountId(number)).collect())
    }

    pub(crate) fn lock_of(&self, account: AccountId) -> &Arc<tokio::sync::Mutex<()>> {
        &self.0.locks[account.0 as usize % LOCKS]
    }

    /// Runs [`WordIndex::with_locked_account`] on another thread. Cancel-safe: the thread keeps the
    /// lock.
    pub(crate) async fn with_account<T: Send + 'static>(
        &self,
        key: AccountKey,
        run: impl Fn(&mut AccountIndex) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let guard = Arc::clone(self.lock_of(key.1)).lock_owned().await;
        let index = self.clone();
        blocking(move || {
            let _guard = guard;
            index.with_locked_account(key, &run)
        })
        .await
    }

    /// Calls `run` with the refreshed index of an account, and again after a file was lost.
    pub(crate) fn with_locked_account<T>(
        &self,
        key: AccountKey,
        run: &dyn Fn(&mut AccountIndex) -> io::Result<T>,
    ) -> io::Result<T> {
        let is_lost_file = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound)
        };
        let mut discards = 0;
        loop {
            let epoch = self.0.epochs.lock().get(&key.0).copied();
            let shared = self.take_account(key, epoch);
            let mut account = shared.lock();
            account.deferred = self.0.deferred.ids(key);
            match account.refresh().and_then(|()| run(&mut account)) {
                Ok(value) => {
                    let weight = self.record_state(key, &account);
                    if let Some(epoch) = epoch {
                        self.0.loaded.insert((key, epoch), (Arc::clone(&shared), weight));
                    }
                    return Ok(value);
                }
                Err(error) if is_lost_file(&error) && discards < DISCARDS_MAX => discards += 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes an account out of the cache, so that an error or a panic leaves no stale state.
    fn take_account(&self, key: AccountKey, epoch: Option<u64>) -> SharedAccount {
        if let Some(epoch) = epoch
            && let Some((account, _)) = self.0.loaded.get(&(key, epoch))
        {
            self.0.loaded.invalidate(&(key, epoch));
            return account;
        }
        let (shard, account) = key;
        let dir = self.shard_dir(shard).join(account.0.to_string());
        Arc::new(Mutex::new(AccountIndex::new(self.replica(shard), account, dir)))
    }

    /// Queues the account's remaining work and notes its size. Returns its weight in the cache.
    fn record_state(&self, key: AccountKey, account: &AccountIndex) -> u32 {
        let (mut is_complete, mut bytes) = (true, [0_u64; 2]);
        for content in Content::ALL {
            let at = content as usize;
            bytes[at] = account.segments[at].iter().map(|one| one.bytes).sum();
            if !account.pending(content).is_empty() {
                self.0.queues[at].add(key);
                is_complete = false;
            }
        }
        if account.comparison == Comparison::Due {
            self.0.queues[Content::Words as usize].add(key);
        }
        if is_complete {
            self.0.searched.lock().remove(&key);
        }
        match bytes {
            [0, 0] => self.0.sizes.lock().remove(&key),
            _ => self.0.sizes.lock().insert(key, bytes),
        };
        let segments = account.segments.iter().flatten();
        let weight = 2_048 + segments.map(Segment::memory_bytes).sum::<usize>();
        u32::try_from(weight).unwrap_or(u32::MAX)
    }
}
