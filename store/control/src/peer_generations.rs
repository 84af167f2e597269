//! Last known generation of every peer, used to detect a node that runs from an old copy of its
//! data directory.
//!
//! Each node counts the writes to its hard state file, and sends that count, its *generation*, in
//! every hello and ping. The count alone cannot expose a copy made while the node was stopped,
//! because the node itself resumed from the same count. So every startup increments it, and hellos
//! carry the generation at which the directory was opened, plus a random process ID, the *run ID*.
//! If the node has already been seen with a different run ID and a higher generation, it is running
//! from an old copy.
//!
//! A peer's run ID is saved to disk before the peer counts as connected. So regardless of later
//! restarts and crashes, every node that has been in contact with a peer since its last startup
//! rejects any copy made before that startup. The generation of a running peer is saved within
//! [`SAVED_EVERY`].
//!
//! Stored as a versioned record in the file `heard` in the cluster directory.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_cluster::{REPEATED_WARNING_INTERVAL, simulation};
use mailrook_kv::{decode, encode};
use mailrook_pacing::LogLimiter;
use mailrook_types::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use crate::{
    files::{self, FileError, damaged},
    unreported_starts::{UNREPORTED_STARTS_FILE, UnreportedStarts},
};

/// Minimum interval between saves of running peers' generations. Under load, each peer reports a
/// new generation every second.
const SAVED_EVERY: Duration = Duration::from_secs(1);

/// Maximum time to wait for a peer's run ID to be saved before admitting the peer anyway. A slow or
/// full disk must not lock peers out; this node cannot vote for them until it has written its own
/// log either.
const SAVED_WITHIN: Duration = Duration::from_millis(500);

/// Startup information that a process sends in its hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeStart {
    /// Random id of the process.
    pub(crate) run_id: u64,
    /// Generation (hard state write count) of the data directory when it was opened.
    pub(crate) generation: u64,
}

/// The latest generation reported by one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PeerGeneration {
    /// Highest generation received.
    generation: u64,
    /// Run ID of the process that reported the generation. Older versions send none.
    run_id: Option<u64>,
}

type GenerationsByNode = BTreeMap<NodeId, PeerGeneration>;

#[derive(Serialize, Deserialize)]
enum StoredGenerations {
    V1(GenerationsByNode),
}

/// Generations of all peers, in memory and on disk.
#[derive(Debug)]
pub(crate) struct PeerGenerations {
    path: PathBuf,
    /// Current generation of each peer. The lock is never held during disk writes, because the
    /// connection reader tasks need it.
    current: Mutex<GenerationsByNode>,
    /// The generations as last saved to disk.
    saved: Mutex<GenerationsByNode>,
    /// This node's own starts, which are saved with the generations.
    pub(crate) own_starts: UnreportedStarts,
    /// Serialises writes of the files.
    writing: Mutex<()>,
    /// True while a write is scheduled.
    is_save_scheduled: AtomicBool,
    /// True while an immediate save has been requested but has not started.
    is_save_starting: AtomicBool,
    /// Result of the last save. Receivers are notified after each save.
    save_results: watch::Sender<bool>,
}

impl PeerGenerations {
    /// Loads the file at `path`, if it exists. `known` holds the generations from the member list,
    /// which may be more recent if an older version of Mailrook wrote them.
    pub(crate) fn open(
        path: PathBuf,
        known: impl Iterator<Item = (NodeId, u64)>,
    ) -> Result<PeerGenerations, FileError> {
        let saved = match files::read(&path)? {
            Some(bytes) => {
                let StoredGenerations::V1(all) =
                    decode(&bytes).map_err(|error| damaged(&path, error))?;
                all
            }
            None => GenerationsByNode::new(),
        };
        let mut current = saved.clone();
        for (node, generation) in known {
            let last = current.entry(node).or_default();
            if generation > last.generation {
                // The run ID for that generation is unknown.
                *last = PeerGeneration { generation, run_id: None };
            }
        }
        Ok(PeerGenerations {
            own_starts: UnreportedStarts::open(path.with_file_name(UNREPORTED_STARTS_FILE))?,
            path,
            current: Mutex::new(current),
            saved: Mutex::new(saved),
            writing: Mutex::default(),
            is_save_scheduled: AtomicBool::new(false),
            is_save_starting: AtomicBool::new(false),
            save_results: watch::Sender::new(true),
        })
    }

    /// Records the startup of a peer process. Fails with the peer's last known generation if it
    /// started from an old copy of its data directory.
    pub(crate) fn record_start(&self, node: NodeId, start: NodeStart) -> Result<(), u64> {
        let mut current = self.current.lock();
        let last = current.entry(node).or_default();
        if last.run_id.is_some_and(|run| run != start.run_id) && start.generation < last.generation
        {
            return Err(last.generation);
        }
        last.run_id = Some(start.run_id);
        Ok(())
    }

    /// Records a peer's current generation. Fails with the last known generation if that is higher.
    pub(crate) fn record_generation(
        self: &Arc<Self>,
        node: NodeId,
        generation: u64,
    ) -> Result<(), u64> {
        let mut current = self.current.lock();
        let last = current.entry(node).or_default();
        if generation < last.generation {
            return Err(last.generation);
        }
        if generation == last.generation {
            return Ok(());
        }
        last.generation = generation;
        drop(current);
        self.schedule_save();
        Ok(())
    }

    /// Returns the highest generation seen from a node; 0 if it has never been seen.
    pub(crate) fn generation(&self, node: NodeId) -> u64 {
        let current = self.current.lock();
        current.get(&node).map_or(0, |last| last.generation)
    }

    fn schedule_save(self: &Arc<Self>) {
        if simulation::is_active() {
            return drop(self.save());
        }
        if self.is_save_scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        let generations = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(SAVED_EVERY).await;
            generations.is_save_scheduled.store(false, Ordering::Release);
            generations.spawn_save();
        });
    }

    fn spawn_save(self: &Arc<Self>) {
        if simulation::is_active() {
            return drop(self.save());
        }
        if self.is_save_starting.swap(true, Ordering::AcqRel) {
            return;
        }
        let generations = Arc::clone(self);
        tokio::task::spawn_blocking(move || {
            // Rate-limit the warning, which a full disk would trigger every second.
            static UNSAVED: LogLimiter = LogLimiter::once_per(REPEATED_WARNING_INTERVAL);
            if let Err(error) = generations.save()
                && UNSAVED.is_due()
            {
                tracing::warn!(%error, "cannot save the data directory generations of other nodes");
            }
        });
    }

    /// Writes any changes to disk, blocking until they are durable, and returns the saved
    /// generations.
    pub(crate) fn save(&self) -> Result<BTreeMap<NodeId, u64>, FileError> {
        let _one = self.writing.lock();
        // Any later report needs another save.
        self.is_save_starting.store(false, Ordering::Release);
        let current = self.current.lock().clone();
        let is_saved = current == *self.saved.lock();
        let written = match is_saved {
            true => Ok(()),
            false => files::replace(&self.path, &encode(&StoredGenerations::V1(current.clone()))),
        };
        if written.is_ok() {
            self.saved.lock().clone_from(&current);
        }
        let written = written.and(self.own_starts.save());
        self.save_results.send_replace(written.is_ok());
        written?;
        Ok(current.into_iter().map(|(id, last)| (id, last.generation)).collect())
    }

    /// Waits until the node's run ID and the contact with it are on disk, for at most [`SAVED_WITHIN`].
    pub(crate) async fn wait_until_run_saved(self: Arc<Self>, node: NodeId) {
        self.own_starts.mark_reported(node);
        let saving = async {
            let mut save_results = self.save_results.subscribe();
            while !self.is_run_saved(node) {
                self.spawn_save();
                if save_results.changed().await.is_err() || !*save_results.borrow_and_update() {
                    return;
                }
            }
        };
        if timeout(SAVED_WITHIN, saving).await.is_err() {
            tracing::warn!(
                "the disk is slow: saving the data directory generations of other nodes is taking a long time"
            );
        }
    }

    fn is_run_saved(&self, node: NodeId) -> bool {
        let run =
            |all: &Mutex<GenerationsByNode>| all.lock().get(&node).and_then(|last| last.run_id);
        run(&self.current) == run(&self.saved) && self.own_starts.is_saved()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn open(dir: &tempfile::TempDir) -> Arc<PeerGenerations> {
        let generations = PeerGenerations::open(dir.path().join("heard"), std::iter::empty());
        Arc::new(generations.unwrap())
    }

    fn start(run: u64, generation: u64) -> NodeStart {
        NodeStart { run_id: run, generation }
    }

    #[tokio::test]
    async fn a_copy_older_than_the_last_start_is_rejected_after_any_crash() {
        let dir = tempfile::tempdir().unwrap();
        let generations = open(&dir);
        // The copy is made at generation 7, before this start.
        generations.record_start(NODE, start(1, 7)).unwrap();
        generations.record_generation(NODE, 8).unwrap();
        Arc::clone(&generations).wait_until_run_saved(NODE).await;
        drop(generations);
        let generations = open(&dir);
        // The same process continues; the copy is rejected although it has counted up as well.
        generations.record_start(NODE, start(1, 7)).unwrap();
        assert_eq!(generations.record_start(NODE, start(3, 7)), Err(8));
        // A start from the last known generation is accepted.
        generations.record_start(NODE, start(4, 8)).unwrap();
        assert_eq!(generations.record_generation(NODE, 7), Err(8));
    }

    #[tokio::test(start_paused = true)]
    async fn generations_of_a_running_node_are_on_the_disk_a_second_later() {
        let dir = tempfile::tempdir().unwrap();
        let generations = open(&dir);
        for generation in 1..=3 {
            generations.record_generation(NODE, generation).unwrap();
        }
        let mut save_results = generations.save_results.subscribe();
        save_results.changed().await.unwrap();
        assert_eq!(open(&dir).record_generation(NODE, 2), Err(3));
    }

    #[tokio::test]
    #[expect(
        clippy::await_holding_lock,
        reason = "as a disk that does not answer; only a thread beside waits for it"
    )]
    async fn a_hanging_disk_does_not_disconnect_nodes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing").join("heard");
        let generations = Arc::new(PeerGenerations::open(path, std::iter::empty()).unwrap());
        generations.record_start(NODE, start(1, 7)).unwrap();
        Arc::clone(&generations).wait_until_run_saved(NODE).await;
        // A disk that hangs.
        let writing = generations.writing.lock();
        Arc::clone(&generations).wait_until_run_saved(NODE).await;
        for generation in 1..=1000 {
            generations.record_generation(NODE, generation).unwrap();
        }
        drop(writing);
    }

    #[test]
    fn generations_written_by_older_programs_have_no_run_id() {
        let dir = tempfile::tempdir().unwrap();
        let generations = open(&dir);
        generations.record_start(NODE, start(1, 7)).unwrap();
        generations.current.lock().entry(NODE).or_default().generation = 9;
        generations.save().unwrap();
        let path = dir.path().join("heard");
        let again = |generation| {
            PeerGenerations::open(path.clone(), [(NODE, generation)].into_iter()).unwrap()
        };
        assert_eq!(again(9).record_start(NODE, start(2, 8)), Err(9));
        // It was opened at 12, and has reported 20 to a program that knows no run ids.
        let later = again(20);
        later.record_start(NODE, start(2, 12)).unwrap();
        assert_eq!(Arc::new(later).record_generation(NODE, 19), Err(20));
    }
}
