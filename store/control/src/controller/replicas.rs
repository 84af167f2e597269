//! Executes planned placement steps, and removes stray and damaged replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::BoxFuture;
use mailrook_placement::{PlacementAction, PlannedAction};
use mailrook_supervisor::catch_panic;
use mailrook_transport::NodeName;
use mailrook_types::{NodeId, ShardId};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::{ClusterController, STEP_MAX};
use crate::{
    cluster_state::ClusterState,
    placement_executor::{PlacementExecutor, PlacementStepError},
    replica_repair::{self, next_removal_step},
    wire::ControlRequest,
};

/// Placement steps in flight, at most one per group.
#[derive(Default)]
pub(super) struct ReplicaSteps {
    groups_with_step: Arc<Mutex<BTreeSet<ShardId>>>,
    tasks: JoinSet<()>,
    /// Replicas that were missing in the previous pass, although their nodes are group members.
    missing_replicas: BTreeSet<(ShardId, NodeId)>,
    /// Step reasons that have been logged for the current plan, so that none is logged twice.
    logged_reasons: BTreeSet<String>,
}

impl ReplicaSteps {
    /// Clears the logged reasons, so that later plans log them again.
    pub(super) fn forget_logged_reasons(&mut self) {
        self.logged_reasons.clear();
    }

    /// Starts the steps of a plan.
    pub(super) fn start_plan(
        &mut self,
        context: &ClusterController,
        cluster: &ClusterState,
        plan: Vec<PlannedAction>,
    ) {
        while self.tasks.try_join_next().is_some() {}
        self.logged_reasons.retain(|reason| plan.iter().any(|step| step.reason == *reason));
        for step in plan {
            self.start_step(context, cluster, step);
        }
    }

    /// Starts a planned step, unless its group already has one in flight.
    fn start_step(
        &mut self,
        context: &ClusterController,
        cluster: &ClusterState,
        step: PlannedAction,
    ) {
        let shard = step.action.shard();
        if let PlacementAction::AddLearner { shard, node } = step.action
            && cluster.has_stray_replica(shard, node)
        {
            // The stray replica must be dropped first, because it may predate a recovery of the
            // group.
            return;
        }
        if !self.groups_with_step.lock().insert(shard) {
            return;
        }
        if self.logged_reasons.insert(step.reason.clone()) {
            tracing::info!(%shard, action = ?step.action, reason = step.reason, "executing a placement action");
        }
        let executor = placement_executor(context, cluster, shard);
        let status = executor.group.as_ref().and_then(|group| group.status.as_ref());
        let replicas = status.map_or(0, |status| status.voters.len() + status.learners.len());
        let may_be_slow = verifies_whole_replica(&step.action, replicas);
        let executed = Box::pin(async move { executor.execute(step.action).await });
        self.spawn_with(shard, may_be_slow, executed);
    }

    fn spawn(&mut self, shard: ShardId, step: BoxFuture<'static, Result<(), PlacementStepError>>) {
        self.spawn_with(shard, false, step);
    }

    fn spawn_with(
        &mut self,
        shard: ShardId,
        may_be_slow: bool,
        step: BoxFuture<'static, Result<(), PlacementStepError>>,
    ) {
        let busy = Arc::clone(&self.groups_with_step);
        self.tasks.spawn(async move {
            match tokio::time::timeout(STEP_MAX, catch_panic("placement-step", step)).await {
                Ok(Some(Ok(())) | None) => {}
                Ok(Some(Err(cause))) => {
                    tracing::warn!(%shard, cause = cause.to_string(), "a placement action failed; replanning")
                }
                Err(_) if may_be_slow => {
                    tracing::info!(%shard, "the shard's only replica is still being verified before its first copy")
                }
                Err(_) => tracing::warn!(%shard, "a placement action timed out; replanning"),
            }
            busy.lock().remove(&shard);
        });
    }

    /// Drops replicas that no placement record lists. These remain when a node was unreachable
    /// while it was removed from a group.
    pub(super) fn drop_stray_replicas(
        &mut self,
        context: &ClusterController,
        cluster: &ClusterState,
    ) {
        // A large cluster has thousands of groups.
        let placed = cluster.records.iter().filter(|record| record.epoch > 0);
        let placed: BTreeMap<ShardId, _> = placed.map(|record| (record.shard, record)).collect();
        for (id, report) in &cluster.reports {
            for status in &report.groups {
                let Some(record) = placed.get(&status.shard) else {
                    continue;
                };
                if record.replicas.contains(id)
                    || !self.groups_with_step.lock().insert(status.shard)
                {
                    continue;
                }
                let executor = placement_executor(context, cluster, status.shard);
                let (shard, id) = (status.shard, *id);
                tracing::info!(%shard, node = %NodeName(id), "dropping a replica that is no longer needed");
                let dropped = Box::pin(async move { executor.drop_replica(shard, id).await });
                self.spawn(shard, dropped);
            }
        }
    }

    /// Removes damaged and missing replicas from their groups, so that the planner replaces them.
    pub(super) fn remove_damaged_replicas(
        &mut self,
        context: &ClusterController,
        cluster: &ClusterState,
    ) {
        let missing = replica_repair::missing_replicas(cluster);
        // A pass may fall between two steps, so act only on replicas that are missing in two
        // consecutive passes.
        let missing_twice = missing.intersection(&self.missing_replicas).copied();
        let missing_twice =
            missing_twice.map(|(shard, id)| (shard, id, "the node has no replica".to_owned()));
        let damaged: Vec<_> =
            replica_repair::stopped_replicas(cluster).chain(missing_twice).collect();
        for (shard, id, cause) in damaged {
            let group = cluster.groups.iter().find(|group| group.shard == shard);
            let Some(action) = group.and_then(|group| next_removal_step(group, id)) else {
                continue;
            };
            if !self.groups_with_step.lock().insert(shard) {
                continue;
            }
            tracing::warn!(%shard, node = %NodeName(id), cause, ?action, "removing a damaged or missing replica from its group so that it can be replaced");
            let executor = placement_executor(context, cluster, shard);
            self.spawn(shard, Box::pin(async move { executor.execute(action).await }));
        }
        for (shard, id) in replica_repair::uncreated_groups(cluster) {
            if !self.missing_replicas.contains(&(shard, id))
                || !self.groups_with_step.lock().insert(shard)
            {
                continue;
            }
            tracing::warn!(%shard, node = %NodeName(id), "creating a group that a previous controller assigned but did not create");
            let executor = placement_executor(context, cluster, shard);
            let begun = Box::pin(async move {
                executor.call_node(id, ControlRequest::CreateGroup(shard)).await
            });
            self.spawn(shard, begun);
        }
        self.missing_replicas =
            missing.into_iter().chain(replica_repair::uncreated_groups(cluster)).collect();
    }
}

/// True if the leader first reads all its data, which can take many times [`STEP_MAX`].
fn verifies_whole_replica(action: &PlacementAction, replicas: usize) -> bool {
    replicas == 1 && matches!(action, PlacementAction::AddLearner { .. })
}

fn placement_executor(
    context: &ClusterController,
    cluster: &ClusterState,
    shard: ShardId,
) -> PlacementExecutor {
    let group = cluster.groups.iter().find(|group| group.shard == shard);
    PlacementExecutor {
        own: context.network.node_id(),
        directory: Arc::clone(&context.directory),
        network: Arc::clone(&context.network),
        control_service: Arc::clone(&context.control_service),
        group: group.cloned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_copy_may_time_out_without_a_warning() {
        let (shard, node) = (ShardId(1), NodeId(2));
        let add = PlacementAction::AddLearner { shard, node };
        assert!(verifies_whole_replica(&add, 1) && !verifies_whole_replica(&add, 2));
        assert!(!verifies_whole_replica(&PlacementAction::DropReplica { shard, node }, 1));
    }
}
