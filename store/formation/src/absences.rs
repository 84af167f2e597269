//! Times for which this member has not reached the other nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mailrook_types::NodeId;
use tokio::time::Instant;

/// Start of each node's absence. Kept in memory, so a restart only lengthens a wait.
#[derive(Default)]
pub(crate) struct Absences(BTreeMap<NodeId, Instant>);

impl Absences {
    /// Records that exactly these nodes are unreachable now.
    pub(crate) fn observe(&mut self, absent: &BTreeSet<NodeId>) {
        self.0.retain(|node, _| absent.contains(node));
        for node in absent {
            self.0.entry(*node).or_insert_with(Instant::now);
        }
    }

    /// Time for which `node` has been unreachable at every observation.
    pub(crate) fn of(&self, node: NodeId) -> Duration {
        self.0.get(&node).map_or(Duration::ZERO, Instant::elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn absence_starts_again_after_a_return() {
        let mut absences = Absences::default();
        for (is_absent, seconds) in [(true, 60), (true, 120), (false, 0), (true, 60)] {
            absences.observe(&is_absent.then_some(NodeId(2)).into_iter().collect());
            tokio::time::advance(Duration::from_secs(60)).await;
            assert_eq!(absences.of(NodeId(2)).as_secs(), seconds);
        }
    }
}
