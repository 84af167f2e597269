//! Garbage collection of a node: it frees the space of deleted data, merges small files, and erases deleted
//! data within a deadline. See `docs/design/storage.md`.

mod collector;
mod erasure;
mod erasure_record;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mailrook_types::ShardId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(super) use collector::GarbageCollector;

use super::{Node, NodeOptions};

/// Most requests that wait, or whose outcome is remembered.
const REQUESTS_MAX: usize = 16;

/// Replicas that a forced erasure left out, each with the reason.
pub type ErasureFailures = BTreeMap<ShardId, String>;

/// Progress of a node's garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarbageStatus {
    /// Bytes that garbage collection has written since the start.
    pub written_bytes: u64,
    /// Running replicas, as of the collector's last pass.
    pub replicas: Vec<ReplicaGarbage>,
}

/// Garbage of one replica.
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
    /// Time before which deleted data is in no file, in milliseconds since 1970. Before the first erasure,
    /// the time from which its deadline counts.
    pub erased_until_ms: i64,
    /// True if that is longer ago than [`NodeOptions::erase_within`].
    pub is_overdue: bool,
    /// Reason why the erasure waits.
    pub waits_because: Option<String>,
    /// Error of the last attempt.
    pub error: Option<String>,
}

/// Intervals of garbage collection, which tests shorten.
#[derive(Clone, Copy)]
pub(super) struct GarbagePolicy {
    /// Interval of checks for garbage.
    pub(super) tick: Duration,
    /// Time for which one replica of a group may start steps, before it is the next one's turn.
    pub(super) turn: Duration,
    /// Time for which a forced erasure waits for a reader, a backup or a leader, and a late one for a backup.
    pub(super) forced_wait_max: Duration,
    /// Time that a node has for an overdue erasure before it is reported: it may have been switched off.
    pub(super) overdue_grace: Duration,
}

impl Default for GarbagePolicy {
    fn default() -> GarbagePolicy {
        GarbagePolicy {
            tick: Duration::from_secs(20),
            turn: Duration::from_secs(60),
            forced_wait_max: Duration::from_secs(60),
            overdue_grace: Duration::from_secs(600),
        }
    }
}

/// Settings and state that the collector shares with the node.
pub(super) struct GarbageCollection {
    policy: GarbagePolicy,
    bytes_per_second: u64,
    erase_within: Duration,
    written_bytes: AtomicU64,
    replicas: Mutex<BTreeMap<ShardId, ReplicaGarbage>>,
    requests: Mutex<VecDeque<ErasureRequest>>,
}

/// Forced erasure.
struct ErasureRequest {
    id: u64,
    indexes: BTreeMap<ShardId, u64>,
    /// `None` until it has ended.
    failures: Option<ErasureFailures>,
}

impl GarbageCollection {
    pub(super) fn new(policy: GarbagePolicy, options: &NodeOptions) -> GarbageCollection {
        GarbageCollection {
            policy,
            bytes_per_second: options.garbage_bytes_per_second.max(1),
            erase_within: options.erase_within,
            written_bytes: AtomicU64::new(0),
            replicas: Mutex::default(),
            requests: Mutex::default(),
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
    /// Erases all deleted data from this node's files, once each replica has applied its entry in `indexes`.
    ///
    /// The first call with an `id` starts the erasure. Calls return `None` until it has ended.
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
            // They end in order. If none has, a later call starts this one.
            requests.front()?.failures.as_ref()?;
            requests.pop_front();
        }
        requests.push_back(ErasureRequest {
            id,
            indexes: indexes.clone(),
            failures: None,
        });
        None
    }

    /// True if the quarantine holds files, which no erasure touches.
    ///
    /// # Errors
    /// Fails if its folder cannot be read.
    pub fn has_quarantined_files(&self) -> std::io::Result<bool> {
        match std::fs::read_dir(self.inner.dir.quarantine_path()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            entries => Ok(entries?.next().is_some()),
        }
    }
}
