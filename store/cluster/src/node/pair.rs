//! A node's part in a pair with a primary and a standby.
//!
//! The node acts as the primary for each group whose only voter it is, so both nodes do during a
//! switch-over. It must know of the pair before it has a directory, so the file `pair` exists while
//! the mode is on. It holds the partner's node id in decimal, or nothing while there is no partner.

use std::{
    fs, io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_transport::LinkState;
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Node, NodeInner, NodeOpenError};
use crate::{
    data_dir::{io_error, replace_file, sync_dir},
    group::raft::{RaftGroup, StandbyMode},
    simulation::run_blocking,
};

const FILE: &str = "pair";

/// A node's membership of a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The other storage node; `None` until a replaced one has a successor.
    pub partner: Option<NodeId>,
}

/// State of one node of a pair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairState {
    /// The other storage node.
    pub partner: Option<NodeId>,
    /// True while a starting primary waits for the standby to accept it.
    pub awaits_standby: bool,
    /// Groups in which this node acknowledges commands that the standby may lack.
    pub unprotected: Vec<ShardId>,
}

/// The content of the file, and what follows from it.
#[derive(Default)]
pub(super) struct Pairing {
    saved: Mutex<Option<Pair>>,
    /// Held from reading the directory until the file is written, so that no older value wins.
    update: tokio::sync::Mutex<()>,
    is_released: AtomicBool,
    pub(super) mode: Arc<StandbyMode>,
}

impl Pairing {
    /// Reads the file in the data directory at `root`.
    pub(super) fn load(root: &Path) -> Result<Pairing, NodeOpenError> {
        let (path, pairing) = (root.join(FILE), Pairing::default());
        match fs::read_to_string(&path) {
            Ok(text) => pairing.set(Some(Pair { partner: text.trim().parse().ok().map(NodeId) })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io_error("reading", &path, error)),
        }
        Ok(pairing)
    }

    fn save(&self, root: &Path, pair: Option<Pair>) -> io::Result<()> {
        let path = root.join(FILE);
        match pair {
            Some(Pair { partner }) => {
                let text = partner.map_or(String::new(), |id| id.0.to_string());
                replace_file(&path, text.as_bytes())?;
            }
            None if path.exists() => fs::remove_file(&path).and_then(|()| sync_dir(root))?,
            None => {}
        }
        self.set(pair);
        Ok(())
    }

    fn set(&self, pair: Option<Pair>) {
        *self.saved.lock() = pair;
        self.mode.set_paired(pair.is_some());
    }

    fn get(&self) -> Option<Pair> {
        *self.saved.lock()
    }
}

impl Node {
    /// Durably makes this node one of a pair, or of none, as `fetch` finds. Calls take turns.
    ///
    /// # Errors
    /// Fails if `fetch` does, or with the inner error if the data directory cannot be written.
    pub async fn update_pair<E>(
        &self,
        fetch: impl Future<Output = Result<Option<Pair>, E>>,
    ) -> Result<io::Result<()>, E> {
        let _one = self.inner.pairing.update.lock().await;
        let (pair, inner) = (fetch.await?, Arc::clone(&self.inner));
        if pair == inner.pairing.get() {
            return Ok(Ok(()));
        }
        Ok(run_blocking(move || inner.pairing.save(inner.dir.root(), pair)).await.flatten())
    }

    /// Returns this node's state, if it is one of a pair.
    pub fn pair_state(&self) -> Option<PairState> {
        let inner = &self.inner;
        let Pair { partner } = inner.pairing.get()?;
        let mut groups = inner.primary_groups();
        let awaits_standby = !inner.peer_contact.is_open() && !groups.is_empty();
        let is_alone = !inner.pairing.mode.is_waiting();
        groups.retain(|group| is_alone || group.is_ahead_of_standby());
        let unprotected = groups.iter().map(|group| group.shard()).collect();
        Some(PairState { partner, awaits_standby, unprotected })
    }

    /// True if this node is one of a pair, and serves the directory whatever its partner does.
    pub fn is_primary(&self) -> bool {
        let meta = self.inner.group(ShardId::META);
        self.inner.pairing.get().is_some()
            && meta.is_some_and(|meta| meta.is_sole_voter() && meta.is_leader())
    }

    /// Lets this node go on alone as the primary, because its partner was declared lost. It waits for
    /// the partner again once that has caught up. Does nothing unless the node is one of a pair.
    pub fn release_primary(&self) {
        if self.inner.pairing.get().is_some() {
            self.inner.pairing.is_released.store(true, Ordering::Release);
            // The time of the decision comes from the groups' clock.
            let _runtime = self.inner.runtime.enter();
            self.inner.pairing.mode.go_alone("the other node was declared lost");
            self.inner.open_peer_contact_gate();
        }
    }

    /// True from [`Node::release_primary`] until [`Node::confirm_release`]. Meanwhile the directory
    /// may still name the lost node as the primary.
    pub fn is_released(&self) -> bool {
        self.inner.pairing.is_released.load(Ordering::Acquire)
    }

    /// Records that the directory no longer names the lost node as the primary.
    pub fn confirm_release(&self) {
        self.inner.pairing.is_released.store(false, Ordering::Release);
    }

    /// On a standby, the time up to which it has all that the primary committed, in each of its
    /// replicas. `None` if it has not caught up since this process started.
    pub fn standby_synced_at(&self) -> Option<Timestamp> {
        let followed = self.inner.groups().into_iter().filter(|group| !group.is_sole_voter());
        // `None` is the lowest value.
        let age = followed.map(|group| group.synced_at()).min()??.elapsed();
        let now_ms = self.wall_clock_ms().saturating_add(self.inner.clock_correction.get());
        Some(Timestamp(now_ms.saturating_sub(i64::try_from(age.as_millis()).ok()?)))
    }
}

impl NodeInner {
    /// The node that must accept this one at its start, because it may have taken over.
    pub(super) fn awaited_partner(&self) -> Option<NodeId> {
        self.pairing.get()?.partner.filter(|partner| self.known_nodes.contains(partner))
    }

    /// Goes on alone if the standby's process has ended, and waits again once it keeps up.
    pub(super) fn watch_standby(&self) {
        let Some(Pair { partner }) = self.pairing.get().filter(|_| self.peer_contact.is_open())
        else {
            return;
        };
        let (groups, mode) = (self.primary_groups(), &self.pairing.mode);
        let kept_up = groups.iter().filter_map(|group| group.observe_standby()).min();
        match partner.map(|partner| self.network.link_state(partner)) {
            Some(LinkState::Up) => mode.resume_if_due(kept_up.unwrap_or(Duration::MAX)),
            Some(LinkState::Refused) if !groups.is_empty() => {
                mode.go_alone("the standby is not running");
            }
            _ => {}
        }
    }

    fn primary_groups(&self) -> Vec<Arc<RaftGroup>> {
        let mut groups = self.groups();
        groups.retain(|group| group.is_sole_voter() && group.is_running());
        groups
    }
}
