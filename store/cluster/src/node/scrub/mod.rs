//! Background scrub: reads each local replica from disk at a limited rate, so that damage is
//! repaired before other replicas fail too.
//!
//! A single task alternates between repairing known damage and reading one slice (a short batch of
//! reads) of the replica with the highest priority.

mod donors;
mod pacer;
pub(super) mod peer_calls;
mod progress;
mod repair;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::Mutex;

pub use donors::ChunkDonors;
pub use repair::{ScrubPeers, ScrubRequest, ScrubResponse};

use self::{
    pacer::Pacer,
    progress::{ScrubProgress, ScrubRecord},
    repair::with_state,
};
use super::{
    Node, NodeInner,
    garbage::{give_up_log_only_replica, give_up_replica},
};
use crate::{
    CHECKED_ELSEWHERE, ConsensusGroup, StateStore, group::raft::RaftGroup, simulation::run_blocking,
};

/// Interval between checks for work.
const TICK: Duration = Duration::from_secs(1);

/// Schedule and rate of the scrub.
#[derive(Clone, Copy, Debug)]
pub struct ScrubOptions {
    /// Interval between scrub passes over each replica; zero to scrub only on request.
    pub every: Duration,
    /// Rate limit; zero for none.
    pub bytes_per_second: u64,
}

/// State of the scrub on a node.
#[derive(Clone, Debug)]
pub struct ScrubReport {
    /// Scrub state of each running replica.
    pub replicas: Vec<ReplicaScrubReport>,
    /// Bytes read since startup.
    pub read_bytes: u64,
    /// Chunks repaired since startup.
    pub repaired_chunks: u64,
}

/// State of one replica's scrub.
#[derive(Clone, Debug)]
pub struct ReplicaScrubReport {
    /// Shard of the replica.
    pub shard: ShardId,
    /// Start of the last complete pass.
    pub last_pass: Option<Timestamp>,
    /// Time since the start of the last complete pass or, if there is none, of the first pass.
    pub unverified_for: Duration,
    /// True if a pass is due or running.
    pub is_pending: bool,
    /// Damage that is not repaired yet.
    pub damage: Option<ScrubDamage>,
}

/// Unrepaired damage of a replica.
#[derive(Clone, Debug)]
pub struct ScrubDamage {
    /// Error message from RocksDB.
    pub cause: String,
    /// Reason why the damage has not been repaired, phrased as a clause.
    pub obstacle: &'static str,
    /// Keys of the body chunks that cannot be read.
    pub chunk_keys: Vec<Vec<u8>>,
    /// True if more than these chunks is damaged.
    pub has_file_damage: bool,
}

/// Scrubs all replicas on a node.
pub struct Scrubber {
    node: Weak<NodeInner>,
    node_id: NodeId,
    options: ScrubOptions,
    peers: Arc<dyn ScrubPeers>,
    replicas: Mutex<BTreeMap<ShardId, Arc<ScrubbedReplica>>>,
    read_bytes: AtomicU64,
    repaired_chunks: AtomicU64,
}

/// Returns the file damage and the number of damaged chunks that the scrub has recorded for the
/// state store in `folder`.
pub(super) fn recorded_damage(folder: &Path) -> (Option<String>, usize) {
    let record = ScrubRecord::load(folder);
    (record.file_damage, record.chunks.len())
}

/// Scrub state for one state store. It is replaced when the replica is recreated or installs a
/// snapshot.
struct ScrubbedReplica {
    store: Weak<dyn StateStore>,
    folder: PathBuf,
    progress: Mutex<ScrubProgress>,
    /// Keys of the body chunks that were last repaired.
    last_repaired: Mutex<Vec<Vec<u8>>>,
}

impl ScrubbedReplica {
    fn load(group: &RaftGroup) -> Option<ScrubbedReplica> {
        let store = Arc::downgrade(&group.state().store().ok()?);
        let folder = group.state().current_folder().ok()?;
        let progress = Mutex::new(ScrubProgress::new(ScrubRecord::load(&folder)));
        Some(ScrubbedReplica { store, folder, progress, last_repaired: Mutex::default() })
    }

    /// True if `group` still uses this state store.
    fn is_of(&self, group: &RaftGroup) -> bool {
        let store = group.state().store();
        group.is_serving() && store.is_ok_and(|store| self.store.ptr_eq(&Arc::downgrade(&store)))
    }

    /// Collects damage reported by other components, and tells the replica whether any damage
    /// remains to be repaired.
    fn sync_damage(&self, group: &RaftGroup) {
        let (mut progress, tracker) = (self.progress.lock(), &group.state().damage);
        for damage in tracker.take_reports() {
            progress.record_report(damage);
        }
        tracker.set_scrub_result(progress.record.damage().is_some());
        tracker.set_table_damage(progress.confirmed_file_damage());
    }

    async fn save(&self, group: &RaftGroup) {
        if !self.is_of(group) {
            return;
        }
        let (record, folder) = (self.progress.lock().record.clone(), self.folder.clone());
        if let Ok(Err(error)) = run_blocking(move || record.save(&folder)).await {
            tracing::warn!(shard = %group.shard(), %error, "cannot save the scrub position");
        }
    }
}

impl Scrubber {
    /// Creates a node's scrubber, which is idle until [`Scrubber::run`] is called.
    pub fn new(node: &Node, options: ScrubOptions, peers: Arc<dyn ScrubPeers>) -> Scrubber {
        *node.inner.scrub_peers.lock() = Some(Arc::downgrade(&peers));
        Scrubber {
            node: Arc::downgrade(&node.inner),
            node_id: node.node_id(),
            options,
            peers,
            replicas: Mutex::default(),
            read_bytes: AtomicU64::new(0),
            repaired_chunks: AtomicU64::new(0),
        }
    }

    /// Runs the scrub and repair loop until it is cancelled.
    pub async fn run(&self) -> Infallible {
        let mut blocked_since = None;
        loop {
            self.repair_known_damage().await;
            if let Some(node) = self.node.upgrade() {
                give_up_replica(node, &*self.peers).await;
            }
            give_up_log_only_replica(&self.node, &*self.peers, &mut blocked_since).await;
            match self.most_urgent() {
                Some((group, replica)) => self.read_slice(&group, &replica).await,
                None => tokio::time::sleep(TICK).await,
            }
        }
    }

    /// Starts a pass over all replicas. A running pass starts over.
    pub fn start_pass(&self) {
        for (_, replica) in self.running_replicas() {
            replica.progress.lock().request();
        }
    }

    /// Returns the current state of the scrub.
    pub fn report(&self) -> ScrubReport {
        let now = Timestamp::now();
        let replicas = self.running_replicas().into_iter().map(|(group, replica)| {
            let progress = replica.progress.lock();
            let record = &progress.record;
            ReplicaScrubReport {
                shard: group.shard(),
                last_pass: record.last_pass_ms.map(Timestamp),
                unverified_for: record.unverified_for(now),
                is_pending: progress.is_pending(self.options.every, now),
                damage: record.damage().map(|cause| ScrubDamage {
                    cause,
                    obstacle: self.obstacle(&group.status(), &progress),
                    chunk_keys: record.chunks.iter().map(|chunk| chunk.key.clone()).collect(),
                    has_file_damage: record.file_damage.is_some(),
                }),
            }
        });
        ScrubReport {
            replicas: replicas.collect(),
            read_bytes: self.read_bytes.load(Ordering::Relaxed),
            repaired_chunks: self.repaired_chunks.load(Ordering::Relaxed),
        }
    }

    /// Returns a shard's running replica and its scrub state, updated with all reported damage.
    fn replica(&self, shard: ShardId) -> Option<(Arc<RaftGroup>, Arc<ScrubbedReplica>)> {
        let group = self.node.upgrade()?.group(shard).filter(|group| group.is_serving())?;
        let mut replicas = self.replicas.lock();
        if !replicas.get(&shard).is_some_and(|replica| replica.is_of(&group)) {
            replicas.insert(shard, Arc::new(ScrubbedReplica::load(&group)?));
        }
        let replica = Arc::clone(replicas.get(&shard)?);
        replica.sync_damage(&group);
        Some((group, replica))
    }

    fn running_replicas(&self) -> Vec<(Arc<RaftGroup>, Arc<ScrubbedReplica>)> {
        let groups = self.node.upgrade().map_or_else(Vec::new, |node| node.groups());
        let has_replica = |shard: &ShardId| groups.iter().any(|group| group.shard() == *shard);
        self.replicas.lock().retain(|shard, _| has_replica(shard));
        groups.iter().filter_map(|group| self.replica(group.shard())).collect()
    }

    fn most_urgent(&self) -> Option<(Arc<RaftGroup>, Arc<ScrubbedReplica>)> {
        let now = Timestamp::now();
        let mut replicas = self.running_replicas();
        replicas.retain(|(_, replica)| {
            let progress = replica.progress.lock();
            progress.is_pending(self.options.every, now) && progress.read_backoff.is_over()
        });
        replicas.into_iter().min_by_key(|(_, replica)| replica.progress.lock().rank())
    }

    async fn repair_known_damage(&self) {
        for (group, replica) in self.running_replicas() {
            let is_due = {
                let progress = replica.progress.lock();
                progress.record.damage().is_some() && progress.repair_backoff.is_over()
            };
            if is_due {
                self.repair(&group, &replica).await;
                replica.save(&group).await;
            }
        }
    }

    async fn read_slice(&self, group: &Arc<RaftGroup>, replica: &ScrubbedReplica) {
        let from = replica.progress.lock().begin_slice(Timestamp::now());
        // Dropped together with this future, which cancels the reader thread.
        let awaited = Arc::new(());
        let (waiter, reading) = (Arc::downgrade(&awaited), Arc::clone(group));
        let mut pacer = Pacer::new(self.options.bytes_per_second);
        let read = with_state(group, move |state| {
            let is_cancelled = || waiter.strong_count() == 0 || !reading.is_serving();
            let body_keys = reading.body_key_decoder();
            let slice =
                state.scrub(from, body_keys, &mut |bytes| pacer.pace(bytes, is_cancelled))?;
            Ok((slice, pacer.read_bytes))
        });
        let read = read.await;
        // If the replica was removed in the meantime, its files would appear damaged.
        if !replica.is_of(group) {
            return;
        }
        let shard = group.shard();
        match read {
            Ok((slice, read_bytes)) => {
                self.read_bytes.fetch_add(read_bytes, Ordering::Relaxed);
                let chunk = slice.chunks.first().map(|chunk| chunk.cause.to_string());
                if let Some(cause) = slice.file_damage.clone().or(chunk) {
                    tracing::error!(target: CHECKED_ELSEWHERE, %shard, %cause, "the scrub found damage");
                }
                replica.progress.lock().end_slice(slice);
            }
            Err(error) => {
                tracing::warn!(%shard, %error, "the scrub failed; will retry");
                replica.progress.lock().read_backoff.extend();
            }
        }
        replica.save(group).await;
    }
}
