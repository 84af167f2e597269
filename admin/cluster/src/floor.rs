//! Raises an older site to the lowest feature level at which this version serves.

use mailrook_admin_host::AdminError;
use mailrook_admin_server::prepare_name_sweep;
use mailrook_control::{fetch_cluster_state, node_records};
use mailrook_store_api::{
    AccountDirectory as _, DirectoryCalls as _, StoreError,
    meta::{NodeRecord, SETTING_POSTMASTER_CURSOR, meta_command, meta_query},
};
use mailrook_types::feature::LEVEL_FLOOR;

use crate::{FeatureLevelUpgrade, refusals::groups_without_quorum};

impl FeatureLevelUpgrade {
    /// Raises a new site to the highest level, and an older one to exactly [`LEVEL_FLOOR`], from
    /// which it can still go back to the previous release. A new site must be founded first.
    ///
    /// # Errors
    /// Names the obstacle, with a remedy. The caller must not serve, and should try again.
    pub async fn raise_to_floor(&self) -> Result<(), AdminError> {
        let directory = &self.local.client;
        let settings = directory.read(meta_query::cluster_settings()).await?;
        let (level, floor) = (settings.feature_level, LEVEL_FLOOR.min(self.level_max));
        if settings.is_at_first_level() {
            self.raise(self.level_max).await?;
        } else if level < floor {
            let mut behind = node_records(directory).await?;
            behind.retain(|node| node.is_member() && node.levels.highest < floor);
            if !behind.is_empty() {
                return Err(AdminError::Unavailable(self.describe_missing(&behind).await?));
            }
            prepare_name_sweep(directory, level).await?;
            self.raise(floor).await?;
        }
        // Each repetition of the command gives further domains their postmaster alias.
        while directory.setting(SETTING_POSTMASTER_CURSOR).await?.is_some() {
            directory.write(meta_command::raise_feature_level(floor)).await??;
        }
        Ok(())
    }

    /// Names the members that have not registered a recent version, and the command that gives
    /// them up.
    async fn describe_missing(&self, behind: &[NodeRecord]) -> Result<String, StoreError> {
        let local = &self.local;
        if local.peers.is_none() {
            return Ok("the data is a cluster node's: start it with cluster.listen set".to_owned());
        }
        let others = Vec::from_iter(behind.iter().filter(|node| node.id != local.node.node_id()));
        if others.is_empty() {
            return Ok("this node has not registered its version yet".to_owned());
        }
        let view = fetch_cluster_state(&local.looking, &local.node, &local.network).await?;
        let names = Vec::from_iter(others.iter().map(|node| node.name.as_str()));
        let has_quorum = others.iter().all(|node| groups_without_quorum(&view, node.id).is_empty());
        let commands = match has_quorum {
            true => {
                Vec::from_iter(names.iter().map(|name| format!("`mailrook node replace {name}`")))
            }
            false => vec![format!("`mailrook recover --lost {}`", names.join(","))],
        };
        Ok(format!(
            "start {} with Mailrook {} or, if lost for good, run {}",
            names.join(" and "),
            env!("CARGO_PKG_VERSION"),
            commands.join(" and ")
        ))
    }
}
