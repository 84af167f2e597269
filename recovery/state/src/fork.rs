//! Forks of the site's history: what it has gone on without, and has yet to merge.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{
        SETTING_ABANDONED_HISTORIES, SETTING_FORMER_PRIMARY, SETTING_SUPERSEDED_NODES, meta_list,
    },
};
use mailrook_types::{NodeId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

/// Time of the last recovery, until the groups have been reconciled with each other.
pub const UNRECONCILED: Setting<'static, Timestamp> = Setting::new("unreconciled", Codec::JSON);

const IN_BACKUP: Setting<'static, Vec<AbandonedHistory>> =
    Setting::new(SETTING_ABANDONED_HISTORIES, Codec::VERSIONED);
const ON_NODE: Setting<'static, StoredPrimary> =
    Setting::new(SETTING_FORMER_PRIMARY, Codec::VERSIONED);
const SUPERSEDED: Setting<'static, BTreeSet<NodeId>> =
    Setting::new(SETTING_SUPERSEDED_NODES, Codec::JSON);

/// The backup service's records of rollbacks, by repository.
const ROLLBACKS: Setting<'static, BTreeMap<String, SkipProgress>> =
    Setting::new("backup-rollbacks", Codec::JSON);

/// Maximum number of candidates in one history, so that several histories fit into a setting.
const CANDIDATES_MAX: usize = 1000;

/// History that awaits its merge. A takeover can leave one in the backup, and one on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fork {
    /// It is in the backup, and `mailrook recover` merges it.
    Backup(AbandonedHistory),
    /// It is in the tables of a member, which merges it when it returns.
    Node {
        /// The former primary.
        node: NodeId,
        /// Number of the takeover.
        takeover: u64,
    },
    /// It is in the tables of a member that has lost to reverted nodes, and which merges it at once.
    Superseded(NodeId),
}

/// Place of a history in the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedHistory {
    /// Point in time at which a restore reads all of it, in Unix milliseconds.
    pub end_ms: i64,
    /// Groups that have forked, each with its candidates, latest first. The list may be empty.
    pub forks: BTreeMap<ShardId, Vec<ForkCandidate>>,
}

/// Position in the cluster's own log. The fork is after the latest one that the backup has too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkCandidate {
    /// Index of the entry.
    pub index: u64,
    /// Log time at the entry, in Unix milliseconds.
    pub time_ms: i64,
}

/// Stored form of [`Fork::Node`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct StoredPrimary {
    node: NodeId,
    takeover: u64,
    /// Place in which 0.5.0 has stored the takeover's [`Fork::Backup`].
    history: Option<AbandonedHistory>,
}

/// Part of the record of a rollback.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct SkipProgress {
    history_end_ms: Option<i64>,
    is_skip_complete: bool,
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

/// Has the backup service judge again whether this site is a clone.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn unmark_clone(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    let reset = |mut all: Option<BTreeMap<String, SkipProgress>>| {
        let stages = all.iter_mut().flatten().filter_map(|(_, of)| of.rest.get_mut("stage"));
        stages.filter(|stage| **stage == "cloned").for_each(|stage| *stage = "absent".into());
        Ok::<_, StoreError>(all)
    };
    ROLLBACKS.update(directory, reset).await.map(drop)
}

impl AbandonedHistory {
    /// Lists the histories in a stored value of their setting; none if it is unreadable.
    pub fn from_stored(stored: Option<&[u8]>) -> Vec<Self> {
        IN_BACKUP.decode(stored).ok().flatten().unwrap_or_default()
    }
}

/// Each function fails if the directory is unavailable.
impl Fork {
    /// Lists all forks. The history of a node that has been removed is given up.
    pub async fn list(directory: &dyn AccountDirectory) -> Result<Vec<Fork>, StoreError> {
        let stored = IN_BACKUP.get(directory).await?.into_iter().flatten();
        let mut forks = Vec::from_iter(stored.map(Fork::Backup));
        if let Some(StoredPrimary { node, takeover, history }) = ON_NODE.get(directory).await? {
            forks.extend(history.map(Fork::Backup));
            forks.push(Fork::Node { node, takeover });
        }
        forks.extend(SUPERSEDED.get(directory).await?.into_iter().flatten().map(Fork::Superseded));
        if forks.iter().any(|fork| fork.node().is_some()) {
            let nodes = Box::pin(directory.list(meta_list::nodes()).all()).await?;
            let is_member = |node| nodes.iter().any(|of| of.id == node && of.is_member());
            forks.retain(|fork| fork.node().is_none_or(is_member));
        }
        Ok(forks)
    }

    fn node(&self) -> Option<NodeId> {
        match self {
            Fork::Backup(_) => None,
            Fork::Node { node, .. } | Fork::Superseded(node) => Some(*node),
        }
    }

    /// Lists the members whose tables await their merge.
    pub async fn unmerged_nodes(
        directory: &dyn AccountDirectory,
    ) -> Result<Vec<NodeId>, StoreError> {
        Ok(Fork::list(directory).await?.iter().filter_map(Fork::node).collect())
    }

    /// Lists the histories in the backup.
    pub async fn in_backup(
        directory: &dyn AccountDirectory,
    ) -> Result<Vec<AbandonedHistory>, StoreError> {
        let history = |fork| if let Fork::Backup(history) = fork { Some(history) } else { None };
        Ok(Fork::list(directory).await?.into_iter().filter_map(history).collect())
    }

    /// Returns the former primary that awaits its merge, with the number of the takeover.
    pub async fn on_node(
        directory: &dyn AccountDirectory,
    ) -> Result<Option<(NodeId, u64)>, StoreError> {
        let node = |fork| {
            if let Fork::Node { node, takeover } = fork { Some((node, takeover)) } else { None }
        };
        Ok(Fork::list(directory).await?.into_iter().find_map(node))
    }

    /// True while the cluster may still assign UIDs that a history in the backup has used.
    pub async fn awaits_skip(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
        let histories = Fork::in_backup(directory).await?;
        let is_listed = |end_ms| histories.iter().any(|history| history.end_ms == end_ms);
        let rollbacks = ROLLBACKS.get(directory).await?.unwrap_or_default();
        Ok(rollbacks
            .values()
            .any(|of| !of.is_skip_complete && of.history_end_ms.is_some_and(is_listed)))
    }

    /// Records this fork. A history in the backup with the same end stays as it is.
    pub async fn record(self, directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        match self {
            Fork::Backup(history) => add_history(directory, history).await,
            Fork::Node { node, takeover } => {
                migrate(directory).await?;
                let stored = StoredPrimary { node, takeover, history: None };
                ON_NODE
                    .update(directory, |_| Ok::<_, StoreError>(Some(stored.clone())))
                    .await
                    .map(drop)
            }
            Fork::Superseded(node) => set_superseded(directory, node, true).await,
        }
    }

    /// Forgets the history in the backup that has this end, or all of them.
    pub async fn forget_backup(
        directory: &dyn AccountDirectory,
        end_ms: Option<i64>,
    ) -> Result<(), StoreError> {
        migrate(directory).await?;
        let remove = |all: Option<Vec<AbandonedHistory>>| {
            let mut all = all.unwrap_or_default();
            all.retain(|known| end_ms.is_some_and(|end_ms| known.end_ms != end_ms));
            Ok::<_, StoreError>((!all.is_empty()).then_some(all))
        };
        IN_BACKUP.update(directory, remove).await.map(drop)
    }

    /// Forgets the history of this node, if it has one.
    pub async fn forget_node(
        directory: &dyn AccountDirectory,
        node: NodeId,
    ) -> Result<(), StoreError> {
        migrate(directory).await?;
        set_superseded(directory, node, false).await?;
        let remove =
            |known: Option<StoredPrimary>| Ok::<_, StoreError>(known.filter(|of| of.node != node));
        ON_NODE.update(directory, remove).await.map(drop)
    }
}

async fn set_superseded(
    directory: &dyn AccountDirectory,
    node: NodeId,
    is_superseded: bool,
) -> Result<(), StoreError> {
    let change = |all: Option<BTreeSet<NodeId>>| {
        let others = all.into_iter().flatten().filter(|known| *known != node);
        let all = BTreeSet::from_iter(others.chain(is_superseded.then_some(node)));
        Ok::<_, StoreError>((!all.is_empty()).then_some(all))
    };
    SUPERSEDED.update(directory, change).await.map(drop)
}

async fn add_history(
    directory: &dyn AccountDirectory,
    mut history: AbandonedHistory,
) -> Result<(), StoreError> {
    let each = CANDIDATES_MAX / history.forks.len().max(1);
    history.forks.values_mut().for_each(|candidates| candidates.truncate(each));
    let add = |all: Option<Vec<AbandonedHistory>>| {
        let mut all = all.unwrap_or_default();
        if let Err(at) = all.binary_search_by_key(&history.end_ms, |known| known.end_ms) {
            all.insert(at, history.clone());
        }
        Ok::<_, StoreError>(Some(all))
    };
    IN_BACKUP.update(directory, add).await.map(drop)
}

/// Moves a history that 0.5.0 has stored with its former primary to the others in the backup.
async fn migrate(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    if let Some(history) = ON_NODE.get(directory).await?.and_then(|stored| stored.history) {
        add_history(directory, history).await?;
        let clear = |known: Option<StoredPrimary>| {
            Ok::<_, StoreError>(known.map(|of| StoredPrimary { history: None, ..of }))
        };
        ON_NODE.update(directory, clear).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::{FeatureLevels, NodeDescription, meta_command};
    use mailrook_store_memory::MemoryCluster;

    use super::*;
    use crate::Permissions;

    async fn with_member() -> MemoryCluster {
        let store = MemoryCluster::new();
        let member = NodeDescription {
            id: NodeId(1),
            name: "a".to_owned(),
            address: "a:7424".to_owned(),
            zone: String::new(),
            levels: FeatureLevels { lowest: 1, highest: u32::MAX },
        };
        store.write(meta_command::announce_node(member)).await.unwrap().unwrap();
        store
    }

    #[tokio::test]
    async fn former_primary_restricts_the_site_while_it_is_a_member() {
        let store = with_member().await;
        for (node, is_free) in [(1, false), (2, true)] {
            Fork::Node { node: NodeId(node), takeover: 1 }.record(&store).await.unwrap();
            let may = Permissions::read(&store).await.unwrap();
            assert_eq!([may.delete, may.reject, may.send], [is_free, is_free, true]);
        }
    }

    #[tokio::test]
    async fn superseded_node_restricts_the_site_whichever_merge_ends_first() {
        for nodes in [[1, 2], [2, 1]] {
            let store = with_member().await;
            for node in nodes {
                Fork::Superseded(NodeId(node)).record(&store).await.unwrap();
            }
            for (merged, is_free) in [(2, false), (1, true)] {
                Fork::forget_node(&store, NodeId(merged)).await.unwrap();
                let may = Permissions::read(&store).await.unwrap();
                assert_eq!([may.delete, may.reject], [is_free; 2]);
            }
        }
    }

    #[tokio::test]
    async fn takeover_of_0_5_0_is_two_forks_that_end_separately() {
        let history = AbandonedHistory { end_ms: 1, forks: [(ShardId::META, Vec::new())].into() };
        let stored = StoredPrimary { node: NodeId(1), takeover: 3, history: Some(history.clone()) };
        let forks = [Fork::Backup(history), Fork::Node { node: NodeId(1), takeover: 3 }];
        for left in &forks {
            let store = with_member().await;
            ON_NODE.update(&store, |_| Ok::<_, StoreError>(Some(stored.clone()))).await.unwrap();
            assert_eq!(Fork::list(&store).await.unwrap(), forks);
            match left {
                Fork::Backup(_) => Fork::forget_node(&store, NodeId(1)).await.unwrap(),
                _ => Fork::forget_backup(&store, Some(1)).await.unwrap(),
            }
            assert_eq!(Fork::list(&store).await.unwrap(), std::slice::from_ref(left));
        }
    }
}
