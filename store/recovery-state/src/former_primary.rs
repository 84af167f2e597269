//! The node of a pair that the other has taken over from, until its history is merged.

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{SETTING_FORMER_PRIMARY, meta_list},
};
use mailrook_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::AbandonedHistory;

const RECORD: Setting<'static, FormerPrimary> =
    Setting::new(SETTING_FORMER_PRIMARY, Codec::VERSIONED);

/// Node whose tables may have mail and revocations that the cluster lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerPrimary {
    /// ID of the node.
    pub node: NodeId,
    /// Number of the takeover.
    pub takeover: u64,
    /// Part of its history that the backup may have. It is needed only if the node never returns.
    pub history: Option<AbandonedHistory>,
}

/// True while an abandoned history, or a former primary that is still a member, awaits its merge.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn has_unmerged_history(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
    Ok(FormerPrimary::settle(directory).await?.is_some()
        || !AbandonedHistory::list(directory).await?.is_empty())
}

impl FormerPrimary {
    /// Reads the record. Its node may have been removed since.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<Option<Self>, StoreError> {
        RECORD.get(directory).await
    }

    /// Reads the record if its node is a member. Otherwise forgets it, and leaves its history to
    /// `mailrook recover`.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn settle(directory: &dyn AccountDirectory) -> Result<Option<Self>, StoreError> {
        let Some(former) = FormerPrimary::read(directory).await? else {
            return Ok(None);
        };
        let nodes = directory.list(meta_list::nodes()).all().await?;
        if nodes.iter().any(|node| node.id == former.node && node.is_member()) {
            return Ok(Some(former));
        }
        if let Some(history) = former.history {
            history.record(directory).await?;
        }
        FormerPrimary::forget(directory, former.node).await.map(|()| None)
    }

    /// Stores the record. A history that is already recorded stays.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn record(self, directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        let replace = |known: Option<Self>| {
            let history = known.and_then(|known| known.history).or(self.history.clone());
            Ok::<_, StoreError>(Some(FormerPrimary { history, ..self.clone() }))
        };
        RECORD.update(directory, replace).await.map(drop)
    }

    /// Forgets the record, if it is that of `node`.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn forget(directory: &dyn AccountDirectory, node: NodeId) -> Result<(), StoreError> {
        let remove = |known: Option<Self>| Ok::<_, StoreError>(known.filter(|of| of.node != node));
        RECORD.update(directory, remove).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::{FeatureLevels, NodeDescription, meta_command};
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::ShardId;

    use super::*;
    use crate::unknown_recipient_deferral;

    #[tokio::test]
    async fn backup_is_needed_only_if_the_former_primary_is_no_member() {
        let store = MemoryCluster::new();
        let member = NodeDescription {
            id: NodeId(1),
            name: "a".to_owned(),
            address: "a:7424".to_owned(),
            zone: String::new(),
            levels: FeatureLevels { lowest: 1, highest: u32::MAX },
        };
        store.write(meta_command::announce_node(member)).await.unwrap().unwrap();
        let history = AbandonedHistory { end_ms: 1, forks: [(ShardId::META, Vec::new())].into() };
        let former = |node| FormerPrimary { node, takeover: 1, history: Some(history.clone()) };

        former(NodeId(1)).record(&store).await.unwrap();
        assert!(has_unmerged_history(&store).await.unwrap());
        assert_eq!(unknown_recipient_deferral(&store).await.unwrap(), None);
        FormerPrimary::forget(&store, NodeId(1)).await.unwrap();
        assert!(!has_unmerged_history(&store).await.unwrap());

        former(NodeId(2)).record(&store).await.unwrap();
        assert!(has_unmerged_history(&store).await.unwrap());
        assert_eq!(AbandonedHistory::list(&store).await.unwrap(), [history]);
        assert_eq!(FormerPrimary::read(&store).await.unwrap(), None);
    }
}
