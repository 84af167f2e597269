//! The primary of a pair of storage nodes: its setting in the directory, which both nodes follow and
//! the controller keeps in line with the members.

use mailrook_cluster::{Node, Pair};
use mailrook_meta::{NodeRecord, meta_command};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_transport::{ClusterNetwork, NodeName};
use mailrook_types::NodeId;
use tokio::time::Instant;

use crate::{
    ClusterController, ClusterState, control_call, controller::STEP_MAX, node_records,
    wire::ControlRequest,
};

/// Setting with the primary's node id, in decimal.
pub const SETTING_PRIMARY: &str = "primary-node";

/// Reads the primary; `None` if the cluster has none.
///
/// # Errors
/// Fails if the meta group is unreachable.
pub async fn fetch_primary(directory: &dyn AccountDirectory) -> Result<Option<NodeId>, StoreError> {
    Ok(directory.setting(SETTING_PRIMARY).await?.and_then(decode))
}

/// Names the primary, or ends the mode with `None`. The caller checks the feature level.
///
/// # Errors
/// Fails if the meta group is unreachable.
pub async fn set_primary(
    directory: &dyn AccountDirectory,
    primary: Option<NodeId>,
) -> Result<(), StoreError> {
    let value = primary.map(|node| node.0.to_string().into_bytes());
    let written = directory.write(meta_command::put_setting(SETTING_PRIMARY.into(), value)).await?;
    written.map_err(|refusal| StoreError::Internal(refusal.to_string()))
}

/// Like [`set_primary`], but returns only once the reachable storage nodes have saved the mode, so
/// that they know it at their next start.
///
/// # Errors
/// Fails if the meta group is unreachable, or a node does not confirm.
pub async fn announce_primary(
    directory: &dyn AccountDirectory,
    node: &Node,
    network: &dyn ClusterNetwork,
    cluster: &ClusterState,
    primary: Option<NodeId>,
) -> Result<(), StoreError> {
    set_primary(directory, primary).await?;
    let deadline = Instant::now() + STEP_MAX;
    let mut reachable = store_ids(&cluster.nodes);
    reachable.retain(|id| cluster.reports.contains_key(id));
    for id in reachable {
        if id == node.node_id() {
            follow_primary(directory, node).await?;
            continue;
        }
        let sent =
            control_call::send_request(network, id, &ControlRequest::FollowPrimary, deadline);
        sent.await.map_err(|error| {
            StoreError::Unavailable(format!("{} has not confirmed: {error}", NodeName(id)))
        })?;
    }
    Ok(())
}

/// Tells the node whether it is one of a pair.
pub(crate) async fn follow_primary(
    directory: &dyn AccountDirectory,
    node: &Node,
) -> Result<(), StoreError> {
    let (own, unsaved) = (node.node_id(), "cannot save the node's role in the pair");
    let fetch = async {
        let stores = match fetch_primary(directory).await? {
            Some(_) => store_ids(&node_records(directory).await?),
            None => Vec::new(),
        };
        let pair = Pair { partner: stores.iter().copied().find(|id| *id != own) };
        Ok::<_, StoreError>((stores.len() <= 2 && stores.contains(&own)).then_some(pair))
    };
    let saved = node.update_pair(fetch).await?;
    saved.map_err(|error| StoreError::Internal(format!("{unsaved}: {error}")))
}

impl ClusterController {
    /// Corrects the setting after a change of members or a failover, and returns the primary.
    pub(crate) async fn maintain_primary(
        &self,
        node: &Node,
        nodes: &[NodeRecord],
    ) -> Result<Option<NodeId>, StoreError> {
        let is_released = node.is_released();
        let named = fetch_primary(&*self.settings).await?;
        let due = due_primary(named, &store_ids(nodes), node.node_id(), is_released);
        if due != named {
            set_primary(&*self.directory, due).await?;
            match due {
                Some(_) => tracing::info!("this node is now the primary"),
                None => tracing::info!("the cluster has a third storage node, and no primary"),
            }
        }
        if is_released {
            node.confirm_release();
        }
        Ok(due)
    }
}

/// Returns the value that the setting should have. `own` leads the meta group, and `is_released` if
/// its partner was declared lost.
fn due_primary(
    named: Option<NodeId>,
    stores: &[NodeId],
    own: NodeId,
    is_released: bool,
) -> Option<NodeId> {
    let named = named.filter(|_| stores.len() <= 2)?;
    Some(if is_released || !stores.contains(&named) { own } else { named })
}

fn store_ids(nodes: &[NodeRecord]) -> Vec<NodeId> {
    nodes.iter().filter(|node| node.has_store()).map(|node| node.id).collect()
}

fn decode(value: Vec<u8>) -> Option<NodeId> {
    String::from_utf8(value).ok()?.parse().ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn stored_setting_does_not_change() {
        let directory = MemoryCluster::new();
        set_primary(&directory, Some(NodeId(17))).await.unwrap();
        assert_eq!(directory.setting("primary-node").await.unwrap().unwrap(), b"17");
        assert_eq!(fetch_primary(&directory).await.unwrap(), Some(NodeId(17)));
        set_primary(&directory, None).await.unwrap();
        assert_eq!(fetch_primary(&directory).await.unwrap(), None);
    }

    #[test]
    fn setting_follows_members_and_failovers() {
        let due = |named: Option<u64>, stores: &[u64], is_released| {
            let stores = Vec::from_iter(stores.iter().copied().map(NodeId));
            due_primary(named.map(NodeId), &stores, NodeId(1), is_released).map(|id| id.0)
        };
        assert_eq!(due(None, &[1, 2], true), None, "an existing pair stays as it is");
        assert_eq!(due(Some(2), &[1, 2], false), Some(2), "a switch-over");
        assert_eq!(due(Some(2), &[1, 2], true), Some(1), "a failover");
        assert_eq!(due(Some(2), &[1], false), Some(1), "the primary was replaced");
        assert_eq!(due(Some(1), &[1], false), Some(1), "the standby was replaced");
        assert_eq!(due(Some(1), &[1, 2, 3], false), None);
    }
}
