//! The preferred leader zone and witness nodes: their settings in the directory, and the
//! controller's view of them.
//!
//! Both are generic settings, which every version can store. Each witness has its own setting, so
//! that nodes that register concurrently do not overwrite each other.

use std::{collections::BTreeMap, time::Duration};

use futures::future::{try_join_all, try_join3};
use mailrook_meta::{NodeRecord, SETTING_PREFERRED_ZONE, meta_command};
use mailrook_placement::{LeaderPreference, PlacementInput, fail_back_delay_ms};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_types::NodeId;
use tokio::time::Instant;

/// Interval at which the controller reloads the settings, at a cost of one read per node.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Reads the preferred zone and the primary, and determines which of `nodes` are witnesses. This takes
/// one read per node, so `directory` should be [cached](mailrook_store_client::CachedDirectory).
///
/// # Errors
/// Fails if the meta group is unreachable.
pub async fn fetch_leader_preference(
    directory: &dyn AccountDirectory,
    nodes: &[NodeRecord],
) -> Result<LeaderPreference, StoreError> {
    let stores: Vec<NodeId> =
        (nodes.iter().filter(|node| node.has_store())).map(|node| node.id).collect();
    let marks = try_join_all(stores.iter().map(|id| directory.setting(&witness_setting(*id))));
    let zone = directory.text_setting(SETTING_PREFERRED_ZONE);
    let (marks, zone, primary) = try_join3(marks, zone, crate::fetch_primary(directory)).await?;
    Ok(LeaderPreference {
        zone,
        primary,
        witnesses: (stores.into_iter().zip(marks))
            .filter_map(|(id, mark)| mark.map(|_| id))
            .collect(),
        ..LeaderPreference::default()
    })
}

/// Records in the directory whether a node is a witness.
pub(crate) async fn register_witness(
    directory: &dyn AccountDirectory,
    node: NodeId,
    is_witness: bool,
) -> Result<(), StoreError> {
    let name = witness_setting(node);
    if directory.setting(&name).await?.is_some() == is_witness {
        return Ok(());
    }
    let value = is_witness.then(|| b"1".to_vec());
    let written = directory.write(meta_command::put_setting(name, value)).await?;
    written.map_err(|refusal| StoreError::Internal(refusal.to_string()))
}

/// Returns the name of the setting that marks a witness. The name is persisted, and must never
/// change.
fn witness_setting(node: NodeId) -> String {
    format!("witness-node-{}", node.0)
}

/// The controller's cached leader preference settings, and its record of node health.
#[derive(Default)]
pub(crate) struct LeaderPreferenceTracker {
    preference: LeaderPreference,
    fetched_at: Option<Instant>,
    /// Time at which each node last became healthy. Empty for a new controller.
    healthy_since: BTreeMap<NodeId, Instant>,
}

impl LeaderPreferenceTracker {
    /// Reloads the settings if the refresh interval has elapsed.
    pub(crate) async fn refresh(
        &mut self,
        directory: &dyn AccountDirectory,
        nodes: &[NodeRecord],
    ) -> Result<(), StoreError> {
        if self.fetched_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            self.preference = fetch_leader_preference(directory, nodes).await?;
            self.fetched_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Updates node health from the planner's input, and adds the leader preference to that input.
    pub(crate) fn apply(&mut self, mut input: PlacementInput) -> PlacementInput {
        let delay = Duration::from_millis(fail_back_delay_ms(input.heal_after_ms));
        input.leader_preference = self.preference.clone();
        for node in &input.nodes {
            if node.unreachable_for_ms.is_some() || node.disk_full || node.degraded.is_some() {
                self.healthy_since.remove(&node.id);
                continue;
            }
            let since = self.healthy_since.entry(node.id).or_insert_with(Instant::now);
            if since.elapsed() < delay {
                input.leader_preference.recently_returned.insert(node.id);
            }
        }
        input
    }
}

#[cfg(test)]
mod tests {
    use mailrook_meta::{ClusterSettings, NodeState};
    use mailrook_types::Timestamp;

    use super::*;
    use crate::{ClusterState, FEATURE_LEVELS};

    #[test]
    fn stored_names_do_not_change() {
        assert_eq!(witness_setting(NodeId(7)), "witness-node-7");
        assert_eq!(SETTING_PREFERRED_ZONE, "preferred-zone");
    }

    #[tokio::test(start_paused = true)]
    async fn a_flapping_node_never_counts_as_returned() {
        let record = NodeRecord {
            id: NodeId(1),
            name: "east".to_owned(),
            address: String::new(),
            zone: "east".to_owned(),
            state: NodeState::Active,
            joined: Timestamp(0),
            levels: FEATURE_LEVELS,
        };
        let settings = ClusterSettings::default();
        let state = ClusterState::new(settings, vec![record], [].into(), Vec::new(), [].into());
        let down = state.to_planner_view(|_| Duration::ZERO);
        let mut up = down.clone();
        up.nodes[0].unreachable_for_ms = None;
        let mut tracker = LeaderPreferenceTracker::default();
        let mut waits = |input: &PlacementInput| {
            let preference = tracker.apply(input.clone()).leader_preference;
            preference.recently_returned.contains(&NodeId(1))
        };
        for _ in 0..5 {
            assert!(waits(&up));
            tokio::time::advance(Duration::from_secs(59)).await;
            assert!(waits(&up));
            waits(&down);
        }
        assert!(waits(&up));
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(!waits(&up));
    }
}
