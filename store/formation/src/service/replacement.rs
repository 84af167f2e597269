//! Removes the former identity of a node that has returned empty.

use std::{collections::BTreeSet, time::Duration};

use mailrook_control::ClusterState;
use mailrook_placement::{MaskedFaults, ReplacementObstacle, replacement_obstacle};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{NodeRecord, meta_command},
};
use mailrook_transport::LinkRoute;
use mailrook_types::{NodeId, Timestamp};

use super::{FORMING, FaultSource, RunningMember};
use crate::{FormationError, protocol::failed, revocation::keep_secret_at_removal};

/// Time for a node that has just joined to become reachable. It exceeds the timeout of a formation
/// request, so that a node's own late request cannot remove it.
const STARTING_MS: u64 = 15_000;

impl RunningMember {
    /// Members that this node reaches neither directly nor through a relay.
    pub(super) fn unreached(&self, nodes: &[NodeRecord]) -> BTreeSet<NodeId> {
        let members = nodes.iter().filter(|node| node.is_member()).map(|node| node.id);
        members.filter(|node| self.network.route(*node) == LinkRoute::Unreached).collect()
    }

    /// Checks that `former` has been gone for long enough, and that no group needs it.
    pub(super) async fn check_replaceable(
        &self,
        former: &NodeRecord,
        absent_for: Duration,
        source: Option<&FaultSource>,
    ) -> Result<(), FormationError> {
        let state = self.cluster_state().await?;
        let mut input = state.to_planner_view(|_| Duration::ZERO);
        let heal_after = Duration::from_millis(input.heal_after_ms);
        // A cluster that is still forming holds no mail, and runs no scrub.
        let may_hold_mail = FORMING.get(&*self.directory).await?.is_none();
        if may_hold_mail {
            let source = source.ok_or_else(|| failed("it is starting"))?;
            let faults = source(state.clone()).await;
            input.masked_faults = distrust_silent_nodes(faults, &state);
        }
        let is_running = state.reports.contains_key(&former.id)
            || self.network.route(former.id) != LinkRoute::Unreached;
        let obstacle = match is_running {
            true => Some(ReplacementObstacle::Reachable),
            false => replacement_obstacle(&input, former.id),
        };
        let cause = match obstacle {
            Some(ReplacementObstacle::Reachable) => format!(
                "it is still running at {}: stop it, or give this node another cluster.name",
                former.address
            ),
            Some(ReplacementObstacle::NoQuorum(shard)) => format!(
                "shard {shard} has no quorum without it: start the other members, or bring back its disk"
            ),
            Some(ReplacementObstacle::NoIntactReplica(shard)) => format!(
                "shard {shard} has no intact replica without it: see `mailrook status` on a member, \
                 or bring back its disk"
            ),
            None if may_hold_mail && former.has_store() && absent_for < heal_after => format!(
                "it has not been unreachable for --heal-after ({} s) yet, and its data may be intact: \
                 mount its disk and restart it. If the data is lost, run `mailrook node replace {} \
                 --keep-secret` on a member to end this wait",
                heal_after.as_secs(),
                former.name
            ),
            None if may_be_starting(former, &state) => {
                "it has just joined, and may be starting".to_owned()
            }
            None => return Ok(()),
        };
        let text = format!("cannot replace the former node {}: {cause}", former.name);
        Err(FormationError::Refused(text))
    }

    /// Removes a node without revoking the secret.
    pub(super) async fn remove_former(
        &self,
        former: &NodeRecord,
        nodes: &[NodeRecord],
    ) -> Result<(), FormationError> {
        keep_secret_at_removal(&*self.directory, former.id, nodes).await?;
        let remove = meta_command::remove_lost_node(former.id);
        self.directory.write(remove).await??;
        tracing::warn!(node = %former.id, name = former.name, "a node returned empty; replacing its former identity");
        Ok(())
    }
}

/// Counts the replicas of nodes that did not report their faults as damaged. Those that did are
/// listed as relays.
fn distrust_silent_nodes(mut faults: MaskedFaults, state: &ClusterState) -> MaskedFaults {
    for (node, report) in &state.reports {
        if !faults.relays.contains_key(node) {
            let replicas = report.groups.iter().map(|group| (group.shard, *node));
            faults.damaged_replicas.extend(replicas);
        }
    }
    faults
}

fn may_be_starting(node: &NodeRecord, state: &ClusterState) -> bool {
    // Only a node that has been reachable gets replicas.
    let has_run = state.records.iter().any(|record| record.replicas.contains(&node.id));
    !has_run && node.joined.0.abs_diff(Timestamp::now().0) < STARTING_MS
}
