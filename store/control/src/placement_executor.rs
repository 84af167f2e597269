//! Executes planned steps by updating placement records and sending requests to nodes.

use std::sync::Arc;

use mailrook_cluster::CommitPosition;
use mailrook_meta::{MetaRefusal, meta_command};
use mailrook_placement::PlacementAction;
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_transport::{ClusterNetwork, NodeName};
use mailrook_types::{NodeId, ShardId};
use thiserror::Error;
use tokio::time::Instant;

use crate::{
    cluster_state::ReportedGroup,
    control_call::{self, ControlCallError},
    control_error::ControlError,
    control_service::ControlService,
    controller::STEP_MAX,
    wire::ControlRequest,
};

/// Executes one placement step.
pub(crate) struct PlacementExecutor {
    pub(crate) own: NodeId,
    pub(crate) directory: Arc<dyn AccountDirectory>,
    pub(crate) network: Arc<dyn ClusterNetwork>,
    pub(crate) control_service: Arc<ControlService>,
    /// State of the group at the time of planning.
    pub(crate) group: Option<ReportedGroup>,
}

/// Reason why a placement step failed. The controller replans in every case.
#[derive(Debug, Error)]
pub(crate) enum PlacementStepError {
    #[error("there is no shard {0}")]
    NoSuchShard(ShardId),
    #[error("the group has no leader")]
    NoLeader,
    #[error("no replica has reported the group's commit position")]
    NoCommitPosition,
    #[error(transparent)]
    Refused(#[from] MetaRefusal),
    #[error(transparent)]
    Directory(#[from] StoreError),
    #[error(transparent)]
    Local(#[from] ControlError),
    #[error(transparent)]
    Remote(#[from] ControlCallError),
}

impl PlacementExecutor {
    pub(crate) async fn execute(self, action: PlacementAction) -> Result<(), PlacementStepError> {
        match action {
            PlacementAction::CreateGroup { shard, node } => {
                self.update_placement(shard, |_| vec![node]).await?;
                self.call_node(node, ControlRequest::CreateGroup(shard)).await
            }
            PlacementAction::AddLearner { shard, node } => {
                let with = |mut replicas: Vec<NodeId>| {
                    replicas.push(node);
                    replicas
                };
                let status = self.group.as_ref().and_then(|group| group.status.as_ref());
                let reached = status.map(CommitPosition::from);
                let reached = reached.ok_or(PlacementStepError::NoCommitPosition)?;
                self.update_placement(shard, with).await?;
                self.call_node(node, ControlRequest::AddReplica(shard, reached)).await?;
                self.call_leader(ControlRequest::AddLearner(shard, node)).await
            }
            PlacementAction::ChangeVoters { shard, voters } => {
                self.call_leader(ControlRequest::ChangeVoters(shard, voters)).await
            }
            PlacementAction::RemoveLearner { shard, node } => {
                self.call_leader(ControlRequest::RemoveLearner(shard, node)).await
            }
            PlacementAction::DropReplica { shard, node } => {
                let without = |mut replicas: Vec<NodeId>| {
                    replicas.retain(|replica| *replica != node);
                    replicas
                };
                self.update_placement(shard, without).await?;
                // An unreachable node drops its replica when it returns.
                if let Err(cause) = self.drop_replica(shard, node).await {
                    tracing::info!(%shard, node = %NodeName(node), cause = cause.to_string(), "cannot ask the node to drop its replica; it will drop the replica when it is back online");
                }
                Ok(())
            }
            PlacementAction::TransferLeader { shard, to } => {
                self.call_leader(ControlRequest::TransferLeader(shard, to)).await
            }
        }
    }

    /// Updates the group's assigned nodes, provided that its record is unchanged since planning.
    /// The record's epoch is incremented even if the nodes stay the same, so that older plans fail.
    async fn update_placement(
        &self,
        shard: ShardId,
        change: impl FnOnce(Vec<NodeId>) -> Vec<NodeId>,
    ) -> Result<(), PlacementStepError> {
        let record = self.group.as_ref().and_then(|group| group.record.as_ref());
        let record = record.ok_or(PlacementStepError::NoSuchShard(shard))?;
        let mut replicas = change(record.replicas.clone());
        replicas.sort();
        replicas.dedup();
        let set = meta_command::set_replicas(shard, record.epoch, replicas);
        self.directory.write(set).await??;
        Ok(())
    }

    pub(crate) async fn call_leader(
        &self,
        request: ControlRequest,
    ) -> Result<(), PlacementStepError> {
        match self.group.as_ref().and_then(|group| group.leader) {
            Some(leader) => self.call_node(leader, request).await,
            None => Err(PlacementStepError::NoLeader),
        }
    }
}

impl PlacementExecutor {
    /// Tells a node to drop a replica that its group no longer needs. Without a report from the
    /// leader, the replica is quarantined instead of deleted.
    pub(crate) async fn drop_replica(
        &self,
        shard: ShardId,
        node: NodeId,
    ) -> Result<(), PlacementStepError> {
        let led = self.group.as_ref().filter(|group| group.leader.is_some());
        let status = led.and_then(|group| group.status.as_ref());
        // A node that is still a member of the group never has its data deleted, only
        // quarantined: the record may come from a recovered directory.
        let status = status.filter(|status| {
            let mut members = status.voters.iter().chain(&status.learners);
            !status.changing && members.all(|member| *member != node.0)
        });
        let request = match status.map(CommitPosition::from) {
            Some(reached) => ControlRequest::RemoveReplica(shard, reached),
            None => ControlRequest::DropReplica(shard),
        };
        self.call_node(node, request).await
    }

    /// Sends a request to a node, or executes it locally if the target is this node.
    pub(crate) async fn call_node(
        &self,
        node: NodeId,
        request: ControlRequest,
    ) -> Result<(), PlacementStepError> {
        if node == self.own {
            return Ok(self.control_service.change_group(request).await?);
        }
        let deadline = Instant::now() + STEP_MAX;
        control_call::send_request(&*self.network, node, &request, deadline).await?;
        Ok(())
    }
}
