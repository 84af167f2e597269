//! Peers that this node refuses, because their release is before the previous one or does not
//! support the cluster's feature level.
//!
//! Only a peer's own hello counts. Its record in the directory may predate its upgrade.

use std::{collections::BTreeMap, time::Duration};

use mailrook_types::{NodeId, feature::LEVEL_FROZEN};
use tokio::time::Instant;

/// Time after its last hello for which a peer counts as running. Links are retried every second.
const RUNNING_FOR: Duration = Duration::from_secs(5);

/// True if a version that supports levels up to `highest` is older than the previous release.
pub(crate) fn is_outdated(highest: u32) -> bool {
    highest < LEVEL_FROZEN
}

/// Time of the last hello of each outdated peer.
#[derive(Debug, Default)]
pub(crate) struct OutdatedPeers(BTreeMap<NodeId, Instant>);

impl OutdatedPeers {
    pub(crate) fn record_hello(&mut self, peer: NodeId, is_outdated: bool) {
        match is_outdated {
            true => self.0.insert(peer, Instant::now()),
            false => self.0.remove(&peer),
        };
    }

    /// Returns those that are running.
    pub(crate) fn running(&self) -> Vec<NodeId> {
        let recent = self.0.iter().filter(|(_, at)| at.elapsed() < RUNNING_FOR);
        recent.map(|(peer, _)| *peer).collect()
    }
}
