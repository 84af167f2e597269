//! The drain record of a node. It is stored in the directory, so that it survives restarts and can
//! be set from any node.

use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{MetaCommand, meta_query},
};
use mailrook_types::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// Marks a node that should get no new clients. Stored as JSON, so that fields can be added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientDrain {
    /// Time at which the remaining sessions are closed; `None` leaves them open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions_until: Option<Timestamp>,
}

impl ClientDrain {
    /// Reads a node's drain record; `None` if the node accepts clients.
    ///
    /// # Errors
    /// Fails if the directory cannot be reached.
    pub async fn fetch(
        directory: &dyn AccountDirectory,
        node: NodeId,
    ) -> Result<Option<ClientDrain>, StoreError> {
        let stored = directory.read(meta_query::setting(name(node))).await?;
        // An unreadable record was written by a newer version, and still means that the node is
        // drained.
        Ok(stored.map(|value| serde_json::from_slice(&value).unwrap_or_default()))
    }

    /// Builds the command that stores a node's drain record, or removes it.
    pub fn command(node: NodeId, drain: Option<ClientDrain>) -> MetaCommand {
        let value = drain.map(|drain| serde_json::json!(drain).to_string().into_bytes());
        MetaCommand::PutSetting { name: name(node), value }
    }
}

/// Name of the directory setting that holds a node's drain record. Persisted; must not change.
fn name(node: NodeId) -> String {
    format!("client-drain-{}", node.0)
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn each_node_has_a_record_of_its_own_until_it_is_taken_back() {
        let directory = MemoryCluster::new();
        let (first, second) = (NodeId(1), NodeId(2));
        let fetch = async |node| ClientDrain::fetch(&directory, node).await.unwrap();
        assert_eq!(fetch(first).await, None);
        let drain = ClientDrain { sessions_until: Some(Timestamp(1_700_000_000_000)) };
        for (node, drain) in [(first, drain), (second, ClientDrain::default())] {
            let command = ClientDrain::command(node, Some(drain));
            directory.command(command).await.unwrap();
            assert_eq!(fetch(node).await, Some(drain));
        }
        let command = ClientDrain::command(first, None);
        directory.command(command).await.unwrap();
        assert_eq!(fetch(first).await, None);
        assert!(fetch(second).await.is_some());
    }

    #[tokio::test]
    async fn a_newer_program_s_record_is_believed() {
        let directory = MemoryCluster::new();
        for (stored, until) in [
            ("{\"reason\":\"disk\",\"sessions_until\":5}", Some(Timestamp(5))),
            ("\"drained\"", None),
        ] {
            let put = MetaCommand::PutSetting {
                name: "client-drain-7".to_owned(),
                value: Some(stored.into()),
            };
            directory.command(put).await.unwrap();
            let found = ClientDrain::fetch(&directory, NodeId(7)).await.unwrap();
            assert_eq!(found.unwrap().sessions_until, until, "{stored}");
        }
    }
}
