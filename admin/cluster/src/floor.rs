//! Raises a site to the lowest feature level at which it may serve.
//!
//! A recovery can take the directory back, while the shards keep data of a higher level. So each node
//! remembers the level outside the directory: in its member list or, if standalone, in a file.

use std::{fs, io, sync::Arc};

use mailrook_admin_host::AdminError;
use mailrook_cluster::{replace_file, simulation::run_blocking};
use mailrook_control::{ClusterState, fetch_cluster_state, node_records};
use mailrook_sieve_store::prepare_name_sweep;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls as _, StoreError,
    meta::{
        FeatureLevels, NodeDescription, NodeRecord, NodeState, SETTING_POSTMASTER_CURSOR,
        meta_command, meta_query,
    },
};
use mailrook_types::feature::LEVEL_FLOOR;

use crate::{FeatureLevelUpgrade, refusals::groups_without_quorum};

impl FeatureLevelUpgrade {
    /// Lowest level at which the site serves: [`LEVEL_FLOOR`], or a higher one that it has reached.
    pub fn floor(&self) -> u32 {
        LEVEL_FLOOR.max(self.remembered_level()).min(self.level_max)
    }

    /// Raises a new site to the highest level, and an older one to exactly its [floor](Self::floor),
    /// so that it keeps any way back to the previous release. A new site must be founded first.
    ///
    /// # Errors
    /// Names the obstacle, with a remedy. The caller must not serve, and should try again.
    pub async fn raise_to_floor(&self) -> Result<(), AdminError> {
        // In this order, a floor above the level means that the directory went back.
        let (directory, floor) = (&self.local.client, self.floor());
        let settings = directory.read(meta_query::cluster_settings()).await?;
        let level = settings.feature_level;
        if settings.is_at_first_level() {
            self.raise(self.level_max).await?;
        } else if level < floor {
            let mut behind = node_records(directory).await?;
            behind.retain(|node| node.is_member() && node.levels.highest < floor);
            if !behind.is_empty() && self.remembered_level() < floor {
                return Err(AdminError::Unavailable(self.describe_missing(&behind).await?));
            }
            for node in behind {
                record_support(directory, node, floor).await?;
            }
            prepare_name_sweep(directory, level).await?;
            self.raise(floor).await?;
        } else if level > self.remembered_level() {
            self.remember_level(level).await;
        }
        // Each repetition of the command gives further domains their postmaster alias.
        while directory.setting(SETTING_POSTMASTER_CURSOR).await?.is_some() {
            directory.write(meta_command::raise_feature_level(floor)).await??;
        }
        Ok(())
    }

    /// Highest level that this node has seen the site reach; 0 if it is unknown.
    fn remembered_level(&self) -> u32 {
        match &self.local.peers {
            Some(peers) => peers.book.feature_level(),
            None => fs::read_to_string(&self.level_file).map_or(0, |it| it.parse().unwrap_or(0)),
        }
    }

    /// Saves a level that the directory has reached. A full disk must not stop the server, so a
    /// failure is only logged, and the next start tries again.
    pub(crate) async fn remember_level(&self, level: u32) {
        let members = self.local.peers.as_ref().map(|peers| Arc::clone(&peers.book));
        let path = self.level_file.clone();
        let saved = run_blocking(move || match members {
            Some(members) => members.save_feature_level(level).map_err(io::Error::other),
            None => replace_file(&path, level.to_string().as_bytes()),
        });
        if let Err(error) = saved.await.flatten() {
            tracing::warn!(%error, "cannot save the feature level");
        }
    }

    /// Explains why the members in `behind` have not registered a recent version.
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
        Ok(missing_advice(&view, &others))
    }
}

/// Corrects a member's record from before the site reached `level`. Every member has supported the
/// level since, so one that is down, such as a pair's former primary, need not be waited for.
async fn record_support(
    directory: &dyn AccountDirectory,
    record: NodeRecord,
    level: u32,
) -> Result<(), AdminError> {
    let NodeRecord { id, name, address, zone, state, levels, .. } = record;
    let levels = FeatureLevels { highest: level, ..levels };
    let node = NodeDescription { id, name, address, zone, levels };
    let announce = match state {
        NodeState::Storeless(roles) => meta_command::announce_storeless_node(node, roles),
        _ => meta_command::announce_node(node),
    };
    directory.write(announce).await??;
    Ok(())
}

/// Names the missing members, and the command that gives them up.
fn missing_advice(view: &ClusterState, missing: &[&NodeRecord]) -> String {
    let names = Vec::from_iter(missing.iter().map(|node| node.name.as_str()));
    let has_quorum = missing.iter().all(|node| groups_without_quorum(view, node.id).is_empty());
    let commands = match has_quorum {
        true => Vec::from_iter(names.iter().map(|name| format!("`mailrook node replace {name}`"))),
        false => vec![format!("`mailrook recover --lost {}`", names.join(","))],
    };
    format!(
        "start {} with Mailrook {} or, if lost for good, run {}",
        names.join(" and "),
        env!("CARGO_PKG_VERSION"),
        commands.join(" and ")
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mailrook_store_api::meta::StorelessNodeRoles;
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::{NodeId, Timestamp};

    use super::*;
    use crate::refusals::tests::cluster;

    #[test]
    fn recovery_is_advised_if_a_shard_has_no_quorum() {
        let view = cluster(&[1, 2]);
        let advice = missing_advice(&view, &[&view.nodes[2]]);
        assert!(advice.ends_with("run `mailrook node replace n3`"), "{advice}");
        let view = cluster(&[1]);
        let advice = missing_advice(&view, &[&view.nodes[1], &view.nodes[2]]);
        assert!(advice.ends_with("run `mailrook recover --lost n2,n3`"), "{advice}");
    }

    #[tokio::test]
    async fn corrected_records_let_the_level_rise_and_keep_their_roles() {
        let store = MemoryCluster::with_directory_at(16);
        let directory: &dyn AccountDirectory = &store;
        let node = |id: u64| NodeDescription {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("n{id}.test:7424"),
            zone: "a".to_owned(),
            levels: FeatureLevels { lowest: 1, highest: 16 },
        };
        directory.write(meta_command::announce_node(node(1))).await.unwrap().unwrap();
        let expires = Timestamp::now().saturating_add(Duration::from_secs(3_600));
        directory.write(meta_command::add_join_token([1; 32], expires)).await.unwrap().unwrap();
        let roles = StorelessNodeRoles { front: true, proxy: false };
        let join = meta_command::join_storeless_node([1; 32], node(2), roles);
        directory.write(join).await.unwrap().unwrap();
        assert!(directory.write(meta_command::raise_feature_level(17)).await.unwrap().is_err());

        for record in node_records(directory).await.unwrap() {
            record_support(directory, record, 17).await.unwrap();
        }
        directory.write(meta_command::raise_feature_level(17)).await.unwrap().unwrap();
        let records = node_records(directory).await.unwrap();
        let states = Vec::from_iter(records.into_iter().map(|record| record.state));
        assert_eq!(states, [NodeState::Active, NodeState::Storeless(roles)]);
    }
}
