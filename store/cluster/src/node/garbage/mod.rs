//! Garbage collection: reclaims the space of deleted data, merges small files, and erases deleted
//! data within a deadline. See `docs/design/storage.md`.

mod collector;
mod erasure;
mod erasure_record;
mod replacement;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_types::ShardId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(super) use collector::GarbageCollector;
pub(super) use replacement::{give_up_log_only_replica, give_up_replica};

use super::{Node, NodeOptions};
use crate::group::raft::catch_up::SpaceShortage;

/// Maximum number of erasure requests that are pending or whose results are retained.
const REQUESTS_MAX: usize = 16;

/// Replicas that a forced erasure skipped, each with the reason.
pub type ErasureFailures = BTreeMap<ShardId, String>;

/// Step that erases, from an index outside the store, what a replica deleted up to a log index.
/// Returns the number of bytes written, or `None` once nothing is left.
type IndexEraser = Box<dyn Fn(ShardId, u64) -> std::io::Result<Option<u64>> + Send + Sync>;

/// Progress of a node's garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarbageStatus {
    /// Bytes written by garbage collection since startup.
    pub written_bytes: u64,
    /// Running replicas, as of the collector's last pass.
    pub replicas: Vec<ReplicaGarbage>,
}

/// Garbage collection statistics of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaGarbage {
    /// Shard of the replica.
    pub shard: ShardId,
    /// Number of blob files.
    pub blob_files: u64,
    /// Size of the blob files, including garbage.
    pub blob_bytes: u64,
    /// Bytes in the blob files that are known to be deleted.
    pub garbage_bytes: u64,
    /// Data deleted before this time, in Unix milliseconds, is no longer in any file. Before the
    /// first erasure, this is the time from which the erasure deadline is measured.
    pub erased_until_ms: i64,
    /// True if `erased_until_ms` is further in the past than [`NodeOptions::erase_within`] allows.
    pub is_overdue: bool,
    /// Reason why the erasure is blocked.
    pub waits_because: Option<String>,
    /// Error of the last attempt.
    pub error: Option<String>,
}

/// Garbage collection intervals, which tests shorten.
#[derive(Clone, Copy)]
pub(super) struct GarbagePolicy {
    /// Interval between checks for garbage.
    pub(super) tick: Duration,
    /// Length of the time slot in which one replica of a group may start garbage collection steps.
    pub(super) turn: Duration,
    /// Maximum time that a forced erasure waits for a reader, a backup or a leader, and that a late
    /// erasure waits for a backup.
    pub(super) forced_wait_max: Duration,
    /// Grace period before an overdue erasure is reported, because the node may have been powered
    /// off.
    pub(super) overdue_grace: Duration,
    /// Grace period before a replica that lacks disk space is replaced, because other replicas may
    /// free some.
    pub(super) shortage_grace: Duration,
}

impl Default for GarbagePolicy {
    fn default() -> GarbagePolicy {
        GarbagePolicy {
            tick: Duration::from_secs(20),
            turn: Duration::from_secs(60),
            forced_wait_max: Duration::from_secs(60),
            overdue_grace: Duration::from_secs(600),
            shortage_grace: Duration::from_secs(60),
        }
    }
}

/// Settings and state that the collector shares with the node.
pub(super) struct GarbageCollection {
    policy: GarbagePolicy,
    bytes_per_second: u64,
    erase_within: Duration,
    written_bytes: AtomicU64,
    index_eraser: OnceLock<IndexEraser>,
    replicas: Mutex<BTreeMap<ShardId, ReplicaGarbage>>,
    requests: Mutex<VecDeque<ErasureRequest>>,
    /// Replicas whose space can be reclaimed only by replacing them, ordered by reclaimable space,
    /// largest first.
    to_replace: Mutex<Vec<(ShardId, SpaceShortage)>>,
}

/// Request for a forced erasure.
struct ErasureRequest {
    id: u64,
    indexes: BTreeMap<ShardId, u64>,
    /// Replicas that the erasure skipped; `None` until the erasure has finished.
    failures: Option<ErasureFailures>,
}

impl GarbageCollection {
    pub(super) fn new(policy: GarbagePolicy, options: &NodeOptions) -> GarbageCollection {
        GarbageCollection {
            policy,
            bytes_per_second: options.garbage_bytes_per_second.max(1),
            erase_within: options.erase_within,
            written_bytes: AtomicU64::new(0),
            index_eraser: OnceLock::new(),
            replicas: Mutex::default(),
            requests: Mutex::default(),
            to_replace: Mutex::default(),
        }
    }

    pub(super) fn status(&self) -> GarbageStatus {
        GarbageStatus {
            written_bytes: self.written_bytes.load(Ordering::Relaxed),
            replicas: self.replicas.lock().values().cloned().collect(),
        }
    }
}

impl Node {
    /// Includes an index in every erasure. The collector's thread calls `eraser` with a shard and
    /// a log index, until it returns `None` instead of a number of written bytes.
    pub fn set_index_eraser(&self, eraser: IndexEraser) {
        let _ = self.inner.garbage.index_eraser.set(eraser);
    }

    /// True if the data directory holds a replica of the shard, running or not. Blocks.
    pub fn has_replica_files(&self, shard: ShardId) -> bool {
        self.inner.dir.group_path(shard).exists()
    }

    /// Free disk space above the reserve.
    pub fn spare_disk_bytes(&self) -> u64 {
        let reserve = &self.inner.reserve;
        match reserve.is_full() {
            true => 0,
            false => reserve.free_bytes().saturating_sub(reserve.reserve_bytes()),
        }
    }

    /// Erases all deleted data from this node's files, once each replica has applied its entry in `indexes`.
    ///
    /// The first call with a given `id` starts the erasure. Calls return `None` until it has
    /// finished.
    pub fn poll_erasure(
        &self,
        id: u64,
        indexes: &BTreeMap<ShardId, u64>,
    ) -> Option<ErasureFailures> {
        let mut requests = self.inner.garbage.requests.lock();
        if let Some(request) = requests.iter().find(|request| request.id == id) {
            return request.failures.clone();
        }
        if requests.len() >= REQUESTS_MAX {
            // Requests finish in order. If none has finished yet, a later call enqueues this one.
            requests.front()?.failures.as_ref()?;
            requests.pop_front();
        }
        requests.push_back(ErasureRequest { id, indexes: indexes.clone(), failures: None });
        None
    }

    /// True if the quarantine contains files. Erasure never touches quarantined files.
    ///
    /// # Errors
    /// Fails if the quarantine directory cannot be read.
    pub fn has_quarantined_files(&self) -> std::io::Result<bool> {
        match std::fs::read_dir(self.inner.dir.quarantine_path()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            entries => Ok(entries?.next().is_some()),
        }
    }
}
