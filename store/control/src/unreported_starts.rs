//! For each peer, the first start of this node since the two were last in contact.
//!
//! Reverted nodes that form a majority raise their generations beyond those that an absent peer has
//! seen. Only the start that followed the revert shows it, so every later process reports that start to
//! the peer instead of its own. Its run ID stays too, because the peer may have accepted it just before
//! a crash.
//!
//! Stored as a versioned record in the file `unreported` in the cluster directory.

use std::{collections::BTreeMap, path::PathBuf};

use mailrook_kv::{Versioned, decode, encode};
use mailrook_types::NodeId;
use parking_lot::Mutex;

use crate::{
    files::{self, FileError},
    peer_generations::NodeStart,
};

pub(crate) const UNREPORTED_STARTS_FILE: &str = "unreported";

/// Each start has the peer's last known generation. Another one shows that a release which ignores the
/// file has been in contact with the peer.
type Starts = BTreeMap<NodeId, (NodeStart, u64)>;

/// Starts that this process reports.
#[derive(Debug)]
pub(crate) struct UnreportedStarts {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Start that each peer gets until the process ends.
    sent: Starts,
    /// Those of the peers that have not been in contact yet.
    unreported: Starts,
    saved: Starts,
}

impl UnreportedStarts {
    pub(crate) fn open(path: PathBuf) -> Result<UnreportedStarts, FileError> {
        // A damaged file hides only a revert that nothing else would show.
        let stored = files::read(&path)?.and_then(|bytes| decode(&bytes).ok());
        let saved = stored.map_or_else(Starts::new, |Versioned::V1(starts)| starts);
        let state = State { sent: Starts::new(), unreported: saved.clone(), saved };
        Ok(UnreportedStarts { path, state: Mutex::new(state) })
    }

    /// Takes this process's start, and the last known generation of each peer.
    pub(crate) fn begin(&self, own: NodeStart, peers: impl Iterator<Item = (NodeId, u64)>) {
        let state = &mut *self.state.lock();
        let start = |(peer, generation)| {
            let earlier = state.saved.get(&peer).filter(|(_, known)| *known == generation);
            (peer, earlier.copied().unwrap_or((own, generation)))
        };
        state.sent = peers.map(start).collect();
        state.unreported = state.sent.clone();
    }

    /// Start to report to a peer; `None` if that has joined since [`UnreportedStarts::begin`].
    pub(crate) fn get(&self, peer: NodeId) -> Option<NodeStart> {
        self.state.lock().sent.get(&peer).map(|(start, _)| *start)
    }

    /// Records a handshake with a peer.
    pub(crate) fn mark_reported(&self, peer: NodeId) {
        self.state.lock().unreported.remove(&peer);
    }

    pub(crate) fn is_saved(&self) -> bool {
        let state = self.state.lock();
        state.unreported == state.saved
    }

    /// Writes any change, and blocks until it is durable. Calls must not overlap.
    pub(crate) fn save(&self) -> Result<(), FileError> {
        let unreported = self.state.lock().unreported.clone();
        if unreported != self.state.lock().saved {
            files::replace(&self.path, &encode(&Versioned::V1(&unreported)))?;
            self.state.lock().saved = unreported;
        }
        Ok(())
    }
}
