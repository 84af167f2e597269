//! Raises the cluster's feature level automatically.
//!
//! The upgrade is delayed, because it rules out a downgrade to the previous version, and a faulty
//! version usually shows problems early.

use std::time::Duration;

use mailrook_cluster::RaftRole;
use tokio::time::Instant;

use crate::cluster_state::ClusterState;

/// Time for which all nodes must accept writes and support the higher level before it is enabled.
pub const FEATURE_LEVEL_DELAY: Duration = Duration::from_secs(10 * 60);

/// Tracks the next feature level, and the time since which it has been available.
#[derive(Debug, Default)]
pub(crate) struct FeatureLevelUpgrade {
    possible: Option<(u32, Instant)>,
}

impl FeatureLevelUpgrade {
    /// Returns the level to raise the cluster to, once the delay has elapsed.
    pub(crate) fn due_level(&mut self, view: &ClusterState) -> Option<u32> {
        let Some(to) = highest_common_level(view).filter(|_| can_all_members_write(view)) else {
            self.possible = None;
            return None;
        };
        match self.possible {
            Some((level, since)) if level == to => {
                (since.elapsed() >= FEATURE_LEVEL_DELAY).then_some(to)
            }
            _ => {
                self.possible = Some((to, Instant::now()));
                None
            }
        }
    }
}

/// Highest level that all members support, if it is above the cluster's.
pub fn highest_common_level(view: &ClusterState) -> Option<u32> {
    let members = view.nodes.iter().filter(|node| node.is_member());
    let common = members.map(|node| node.levels.highest).min()?;
    (common > view.settings.feature_level).then_some(common)
}

fn can_all_members_write(view: &ClusterState) -> bool {
    let mut members = view.nodes.iter().filter(|node| node.is_member());
    members.all(|node| {
        view.reports.get(&node.id).is_some_and(|report| {
            let mut replicas = report.groups.iter();
            !report.disk_full
                && report.degraded().is_none()
                && !replicas.any(|replica| matches!(replica.role, RaftRole::Stopped { .. }))
        })
    })
}

#[cfg(test)]
mod tests {
    use mailrook_meta::{ClusterSettings, FeatureLevels, NodeRecord, NodeState};
    use mailrook_types::{NodeId, Timestamp};

    use super::*;
    use crate::NodeReport;

    fn view(levels: &[u32]) -> ClusterState {
        let ids = (1..).map(NodeId);
        let nodes = ids.zip(levels).map(|(id, highest)| NodeRecord {
            id,
            name: id.to_string(),
            address: String::new(),
            zone: String::new(),
            state: NodeState::Active,
            joined: Timestamp(0),
            levels: FeatureLevels {
                lowest: 1,
                highest: *highest,
            },
        });
        let nodes: Vec<NodeRecord> = nodes.collect();
        let report = NodeReport {
            disk_full: false,
            disk_free_bytes: 0,
            groups: Vec::new(),
            health: None,
            repairs: Vec::new(),
        };
        let reports = nodes.iter().map(|node| (node.id, report.clone())).collect();
        ClusterState {
            settings: ClusterSettings::default(),
            nodes,
            reports,
            records: Vec::new(),
            shards_with_accounts: Default::default(),
            groups: Vec::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_level_is_raised_after_all_nodes_have_supported_it_for_a_while() {
        let mut upgrade = FeatureLevelUpgrade::default();
        assert_eq!(upgrade.due_level(&view(&[2, 1, 2])), None);
        tokio::time::advance(FEATURE_LEVEL_DELAY).await;
        assert_eq!(upgrade.due_level(&view(&[2, 1, 2])), None);
        let all = view(&[2, 3, 2]);
        assert_eq!(upgrade.due_level(&all), None, "not at once");
        tokio::time::advance(FEATURE_LEVEL_DELAY).await;
        let mut one_away = all.clone();
        one_away.reports.remove(&NodeId(2));
        assert_eq!(upgrade.due_level(&one_away), None);
        assert_eq!(upgrade.due_level(&all), None, "it begins anew");
        tokio::time::advance(FEATURE_LEVEL_DELAY).await;
        assert_eq!(upgrade.due_level(&all), Some(2));
        let mut one_full = all.clone();
        one_full.reports.get_mut(&NodeId(2)).unwrap().disk_full = true;
        assert_eq!(upgrade.due_level(&one_full), None);
        assert_eq!(upgrade.due_level(&view(&[1, 1])), None);
    }
}
