//! Gate that delays single-voter groups until a peer has accepted this node.
//!
//! The data directory may be an old copy, or the node may have been removed or replaced while it
//! was down. In a group with several voters, the other voters detect this. A group whose only voter
//! is this node would elect itself and serve immediately, so it first waits a limited time for any
//! peer to accept this node's handshake. It does not wait for nodes that are down.
//!
//! In a pair with a primary, only the partner counts, and there is no time limit: it may have taken
//! over.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// One-shot gate. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct PeerContactGate(Arc<AtomicBool>);

impl PeerContactGate {
    /// Creates a gate, which starts open if there are no other nodes.
    pub(crate) fn new(has_others: bool) -> PeerContactGate {
        PeerContactGate(Arc::new(AtomicBool::new(!has_others)))
    }

    /// True if single-voter groups may start.
    pub(crate) fn is_open(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Opens the gate permanently. Returns false if it was open already.
    pub(crate) fn open(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }
}
