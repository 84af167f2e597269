//! Prefetching of bodies from the local replica, whether or not it is the leader.
//!
//! While the bytes are cached, a download has one thread at a time, which reads a whole batch. While
//! reads wait for the disk, each thread gets about a millisecond of ranges. A batch is decoded in a
//! turn of the bulk pool, after its reads have released the store. On an otherwise idle server,
//! further batches run on [`SpareCores`]. A batch reads its cold parts together, and holds no thread,
//! slot or turn meanwhile.

mod disk_slots;

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_mailbox::{LoadedChunk, has_cold_parts, load_body_range};
use mailrook_store_api::{BodyPrefetcher, TierWait, decode_body_range};
use mailrook_types::{AccountId, ShardId};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    task::JoinSet,
    time::timeout,
};

pub(crate) use self::disk_slots::DiskSlots;
use self::disk_slots::{AccountSlots, ReadTimer};
use crate::{
    StoreClient,
    body_reads::BodyRange,
    group_client::cold_reads::fill_cold_parts,
    read_offload::{start, with_follower_timeout},
};

/// Wait for the bulk pool after which a batch, about a millisecond of work, is decoded on a runtime
/// worker. The search of one huge message can occupy the pool's only thread for seconds.
const POOL_WAIT_MAX: Duration = Duration::from_millis(50);

/// Time without requests of other accounts after which a download may use [`SpareCores`].
const QUIET_TIME_MIN: Duration = Duration::from_secs(1);

/// The same for requests of other nodes. It is shorter, because idle nodes run background jobs too.
const PEER_QUIET_TIME_MIN: Duration = Duration::from_millis(100);

/// Cores outside the bulk pool. Each is lent for one batch, so other accounts soon have them back.
pub(crate) struct SpareCores(Arc<Semaphore>);

impl Default for SpareCores {
    fn default() -> SpareCores {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        SpareCores(Arc::new(Semaphore::new(cores / 2)))
    }
}

/// Stored bytes of consecutive ranges; `None` for a read that has failed.
type StoredRanges = Vec<Option<Vec<LoadedChunk>>>;

/// Prefetcher of one command.
pub(crate) struct Download {
    client: StoreClient,
    account: AccountId,
    slots: Arc<AccountSlots>,
    /// Closes when the latest batch lets the next one begin.
    previous: Option<oneshot::Receiver<()>>,
    /// True from the first cold part on, until the tier fails.
    is_tier_bound: Arc<AtomicBool>,
}

struct Batch {
    client: StoreClient,
    account: AccountId,
    shard: ShardId,
    replica: Arc<dyn ConsensusGroup>,
    slots: Arc<AccountSlots>,
    ranges: Vec<BodyRange>,
    is_tier_bound: Arc<AtomicBool>,
    /// True once the batch has left the replica for the cold tier.
    awaits_tier: AtomicBool,
}

/// Result of a thread that reads ranges one after another.
enum SequentialRead {
    Stored(StoredRanges),
    /// The whole batch.
    Decoded(Vec<Bytes>),
}

impl Download {
    pub(crate) fn new(client: StoreClient, account: AccountId) -> Download {
        let slots = client.inner.prefetch_slots.of(account);
        Download { slots, client, account, previous: None, is_tier_bound: Arc::default() }
    }
}

impl BodyPrefetcher for Download {
    fn start(&mut self, ranges: Vec<BodyRange>) -> Option<BoxFuture<'static, Vec<Bytes>>> {
        let shard = self.client.last_known_shard(self.account)?;
        let replica = self.client.inner.groups.local_replica(shard)?;
        let batch = Arc::new(Batch {
            client: self.client.clone(),
            account: self.account,
            shard,
            replica: Arc::clone(&replica),
            slots: Arc::clone(&self.slots),
            ranges,
            is_tier_bound: Arc::clone(&self.is_tier_bound),
            awaits_tier: AtomicBool::new(false),
        });
        let (next, closed) = oneshot::channel();
        // Dropping the set cancels the reads that have not started.
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&batch).run(self.previous.replace(closed), next));
        let bodies = async move {
            let in_time =
                with_follower_timeout(replica, async { Ok(task.join_next().await) }).await;
            let joined = match in_time {
                Ok(joined) => joined,
                // The leader would be no faster.
                Err(_) if batch.awaits_tier.load(Ordering::Relaxed) => task.join_next().await,
                Err(_) => None,
            };
            joined.and_then(Result::ok).and_then(Result::ok).unwrap_or_default()
        };
        Some(bodies.boxed())
    }

    fn is_disk_bound(&self) -> bool {
        self.slots.is_disk_slow() || self.is_tier_bound.load(Ordering::Relaxed)
    }
}

impl Batch {
    /// Reads and decodes the ranges once `previous` has closed. Drops `next` when the following batch
    /// may begin.
    async fn run(
        self: Arc<Self>,
        previous: Option<oneshot::Receiver<()>>,
        next: oneshot::Sender<()>,
    ) -> Result<Vec<Bytes>, GroupError> {
        if let Some(previous) = previous {
            let _closed = previous.await;
        }
        let mut spare_core = self.borrow_spare_core();
        let next = spare_core.is_none().then_some(next);
        let mut reads: Vec<BoxFuture<'static, Result<StoredRanges, GroupError>>> = Vec::new();
        let mut at = 0;
        while at < self.ranges.len() {
            let slot = self.slots.acquire().await;
            let (batch, core) = (Arc::clone(&self), spare_core.take());
            if self.slots.is_disk_bound() {
                let end = self.ranges.len().min(at + self.slots.ranges_per_thread());
                reads.push(start(slot, move || batch.read(at..end, |_| false)));
                at = end;
                continue;
            }
            let has_core = core.is_some();
            match start((slot, core), move || batch.read_sequentially(at, has_core)).await? {
                SequentialRead::Decoded(bodies) => return Ok(bodies),
                SequentialRead::Stored(stored) => {
                    at += stored.len();
                    reads.push(std::future::ready(Ok(stored)).boxed());
                }
            }
        }
        let next = next.filter(|_| !self.slots.is_disk_bound());
        let mut stored = Vec::with_capacity(at);
        for read in reads {
            stored.extend(read.await?);
        }
        if needs_tier(&stored) {
            drop(next);
            self.read_cold_parts(&mut stored).await;
        }
        let pool = self.client.inner.bulk_pool.clone();
        let turn = timeout(POOL_WAIT_MAX, pool.turn(self.account, self.raw_len())).await;
        match turn {
            Ok(turn) => start(turn, move || Ok(self.decode(stored))).await,
            Err(_elapsed) => Ok(self.decode(stored)),
        }
    }

    /// Fills the ranges that have cold parts, or marks them as failed.
    async fn read_cold_parts(&self, stored: &mut [Option<Vec<LoadedChunk>>]) {
        self.awaits_tier.store(true, Ordering::Relaxed);
        self.is_tier_bound.store(true, Ordering::Relaxed);
        let chunks = Vec::from_iter(stored.iter_mut().flatten().flatten());
        let cold = self.client.cold().for_unconfirmed_locations();
        if fill_cold_parts(&cold, self.account, TierWait::Brief, chunks).await.is_err() {
            self.is_tier_bound.store(false, Ordering::Relaxed);
            for range in stored {
                range.take_if(|chunks| has_cold_parts(chunks));
            }
        }
    }

    /// Takes a spare core if nobody else needs it.
    fn borrow_spare_core(&self) -> Option<OwnedSemaphorePermit> {
        let inner = &self.client.inner;
        let is_idle = !self.slots.is_disk_bound()
            && inner.loads.is_alone(self.account, QUIET_TIME_MIN)
            && inner.loads.are_peers_quiet(PEER_QUIET_TIME_MIN);
        if !is_idle {
            return None;
        }
        Arc::clone(&inner.spare_cores.0).try_acquire_owned().ok()
    }

    /// Reads from range `first` on. If that completes the batch, also decodes it on its spare core
    /// or in a free turn of the bulk pool, which saves two thread switches. This call blocks.
    fn read_sequentially(
        &self,
        first: usize,
        has_core: bool,
    ) -> Result<SequentialRead, GroupError> {
        let stored = self.read(first..self.ranges.len(), AccountSlots::is_disk_bound)?;
        if stored.len() == self.ranges.len() && !needs_tier(&stored) {
            let pool = &self.client.inner.bulk_pool;
            let turn = match has_core {
                true => None,
                false => pool.turn(self.account, self.raw_len()).now_or_never(),
            };
            if has_core || turn.is_some() {
                return Ok(SequentialRead::Decoded(self.decode(stored)));
            }
        }
        Ok(SequentialRead::Stored(stored))
    }

    /// Reads the first of these ranges, and further ones until `should_stop`. This call blocks.
    fn read(
        &self,
        numbers: Range<usize>,
        should_stop: fn(&AccountSlots) -> bool,
    ) -> Result<StoredRanges, GroupError> {
        self.replica.read_with_time(|state, _time_ms| {
            let (mut stored, mut timer) = (Vec::new(), ReadTimer::start());
            for (hash, range) in &self.ranges[numbers] {
                stored.push(load_body_range(state, hash, range).ok().flatten());
                self.client.count_body_read();
                self.slots.record_read(timer.lap());
                if should_stop(&self.slots) {
                    break;
                }
            }
            stored
        })
    }

    /// Decodes the ranges before the first failure, and counts them as the account's load.
    fn decode(&self, stored: StoredRanges) -> Vec<Bytes> {
        let chunks = stored.iter().flatten().flatten();
        let bytes = chunks.map(LoadedChunk::stored_len).sum();
        let loads = &self.client.inner.loads;
        loads.record_request(self.account, self.shard, bytes);
        let read = stored.into_iter().zip(&self.ranges);
        read.map_while(|(chunks, (_, range))| decode_body_range(chunks?, range.clone()).ok())
            .map(Bytes::from)
            .collect()
    }

    fn raw_len(&self) -> usize {
        self.ranges.iter().map(|(_, range)| range.len()).sum()
    }
}

fn needs_tier(stored: &[Option<Vec<LoadedChunk>>]) -> bool {
    stored.iter().flatten().any(|chunks| has_cold_parts(chunks))
}
