//! Raises the feature level, of a cluster or of a standalone server.
//!
//! A higher level rules out a downgrade, so it is enabled only on request, or after a delay in
//! which a faulty version can show itself.

mod timer;

use std::{path::PathBuf, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_api::{UpcomingDefault, UpgradeStatus};
use mailrook_admin_host::AdminError;
use mailrook_admin_server::{UnsetDefaults, store_opt_outs};
use mailrook_cluster::RaftRole;
use mailrook_control::{ClusterState, NodeReport, fetch_cluster_state, node_records};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{NodeRecord, meta_command, meta_query},
};
use mailrook_types::{Feature, Timestamp, millis};

pub use self::timer::UpgradeTimer;
use crate::{LocalNode, refusals::nothing_to_raise};

/// Interval between runs of [`FeatureLevelUpgrade::tick`].
pub const UPGRADE_TICK: Duration = Duration::from_secs(5);

/// Reads and raises the feature level.
pub struct FeatureLevelUpgrade {
    /// This node's store and network.
    pub local: LocalNode,
    /// Highest level that this node supports.
    pub level_max: u32,
    /// File in which a standalone server remembers its level.
    pub level_file: PathBuf,
}

impl FeatureLevelUpgrade {
    /// Returns the level, and the time for which a downgrade remains possible.
    pub async fn status(&self) -> Result<UpgradeStatus, StoreError> {
        let directory = &self.local.looking;
        let (level, possible) = self.levels(directory).await?;
        let delay = timer::delay(directory).await?;
        let remaining = match possible {
            Some(to) => Some(timer::remaining(directory, to, delay, Timestamp::now()).await?),
            None => None,
        };
        let mut unset = match level < self.level_max {
            true => UnsetDefaults::read(directory).await?,
            false => UnsetDefaults::default(),
        };
        // A standalone server neither rebalances nor adds shards.
        for defaults in [&mut unset.upcoming, &mut unset.opt_outs] {
            defaults.retain(|it| self.local.peers.is_some() || *it == UpcomingDefault::KeptMail);
        }
        let ms = |time| millis(time).unsigned_abs();
        Ok(UpgradeStatus {
            feature_level: level,
            feature_level_possible: possible,
            upgrade_after_ms: ms(delay),
            remaining_ms: remaining.map(ms),
            upcoming_defaults: unset.upcoming,
            inferred_opt_outs: unset.opt_outs,
        })
    }

    /// Raises the level to the highest that all nodes support, and returns it.
    pub async fn raise_now(&self) -> Result<u32, AdminError> {
        let directory = &self.local.client;
        match self.levels(directory).await? {
            (_, Some(to)) => self.raise(to).await.map(|()| to),
            (level, None) => Err(nothing_to_raise(level, &node_records(directory).await?)),
        }
    }

    /// Raises the level if that is due. Runs on the meta group's leader.
    pub fn tick<'a>(
        &'a self,
        timer: &'a mut UpgradeTimer,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            // A run that fails leaves the timer reset, because the nodes' health is then unknown.
            let mut running = std::mem::take(timer);
            let directory = &self.local.client;
            let (level, possible) = self.levels(directory).await?;
            match possible {
                Some(to) => {
                    let is_healthy = self.are_nodes_healthy().await?;
                    let due = running.advance(directory, to, is_healthy, Timestamp::now());
                    if due.await? {
                        self.raise(to).await?;
                    }
                    *timer = running;
                }
                None if level < self.level_max => timer::reset(directory).await?,
                None => {}
            }
            Ok(())
        })
    }

    /// Returns the current level, and a higher one if all nodes support it.
    async fn levels(
        &self,
        directory: &dyn AccountDirectory,
    ) -> Result<(u32, Option<u32>), StoreError> {
        let settings = directory.read(meta_query::cluster_settings()).await?;
        let level = settings.feature_level;
        let possible = match self.local.peers {
            _ if level >= self.level_max => None,
            // After a downgrade, this node's record is too high until it registers again.
            Some(_) => highest_common_level(level, &node_records(directory).await?)
                .map(|common| common.min(self.level_max)),
            None => Some(self.level_max),
        };
        Ok((level, possible))
    }

    async fn are_nodes_healthy(&self) -> Result<bool, StoreError> {
        let local = &self.local;
        if local.peers.is_none() {
            return Ok(is_healthy(&NodeReport::from_node(&local.node)));
        }
        let view = fetch_cluster_state(&local.client, &local.node, &local.network).await?;
        Ok(are_members_healthy(&view))
    }

    pub(crate) async fn raise(&self, to: u32) -> Result<(), AdminError> {
        if to >= Feature::CommonDefaults.level() {
            Box::pin(store_opt_outs(&self.local.client)).await?;
        }
        let raise = meta_command::raise_feature_level(to);
        self.local.client.write(raise).await??;
        self.remember_level(to).await;
        tracing::info!(level = to, "raised the feature level");
        Ok(())
    }
}

/// Highest level that all members support, if it is above `level`.
pub fn highest_common_level(level: u32, nodes: &[NodeRecord]) -> Option<u32> {
    let members = nodes.iter().filter(|node| node.is_member());
    let common = members.map(|node| node.levels.highest).min()?;
    (common > level).then_some(common)
}

fn are_members_healthy(view: &ClusterState) -> bool {
    let mut members = view.nodes.iter().filter(|node| node.is_member());
    members.all(|node| view.reports.get(&node.id).is_some_and(is_healthy))
}

fn is_healthy(report: &NodeReport) -> bool {
    let mut replicas = report.groups.iter();
    !report.disk_full
        && report.degraded().is_none()
        && !replicas.any(|replica| matches!(replica.role, RaftRole::Stopped { .. }))
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::{ClusterSettings, FeatureLevels, NodeState};
    use mailrook_types::NodeId;

    use super::*;

    fn view(levels: &[u32]) -> ClusterState {
        let ids = (1..).map(NodeId);
        let nodes = ids.zip(levels).map(|(id, highest)| NodeRecord {
            id,
            name: id.to_string(),
            address: String::new(),
            zone: String::new(),
            state: NodeState::Active,
            joined: Timestamp(0),
            levels: FeatureLevels { lowest: 1, highest: *highest },
        });
        let nodes: Vec<NodeRecord> = nodes.collect();
        let report = NodeReport {
            disk_full: false,
            disk_free_bytes: 0,
            disk_usage: None,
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

    #[test]
    fn oldest_member_limits_the_level() {
        let common = |levels: &[u32]| highest_common_level(1, &view(levels).nodes);
        assert_eq!(common(&[2, 1, 2]), None);
        assert_eq!(common(&[2, 3, 2]), Some(2));
        assert_eq!(common(&[1, 1]), None);
    }

    #[test]
    fn full_or_unreachable_member_is_unhealthy() {
        let mut view = view(&[2, 2, 2]);
        assert!(are_members_healthy(&view));
        view.reports.get_mut(&NodeId(2)).unwrap().disk_full = true;
        assert!(!are_members_healthy(&view));
        view.reports.remove(&NodeId(2));
        assert!(!are_members_healthy(&view));
    }
}
