//! Registers this node in the directory, and maintains its local member list.

use std::{sync::Arc, time::Duration};

use mailrook_cluster::{
    Node, REPEATED_WARNING_INTERVAL, RaftRole, simulation, simulation::run_blocking,
};
use mailrook_meta::{
    MetaCommand, MetaRefusal, NodeRecord, NodeState, ShardPlacement, meta_command, meta_query,
};
use mailrook_pacing::LogLimiter;
use mailrook_store_api::{DirectoryCalls, StoreError};
use mailrook_types::{NodeId, ShardId, Timestamp};

use super::ClusterController;
use crate::{
    FileError, ca_rotation::to_ca_key_pair, cluster_state, member_list_digest::MemberListDigest,
    site_settings::register_witness,
};

/// Result of refreshing the member list.
pub(super) struct RefreshedMemberList {
    /// False if the directory has a different configuration for this node.
    pub(super) is_registered: bool,
    /// Digest of the member list, if it has been saved to disk.
    pub(super) digest: Option<MemberListDigest>,
}

/// Lifetime of the token with which a node repeats its join.
const TOKEN_LIFETIME: Duration = Duration::from_secs(60);

impl ClusterController {
    /// Registers this node in the directory, along with the CA and groups that it created as the
    /// cluster's first node, and any groups that it recovered.
    pub(super) async fn register_node(&self, node: &Node) -> Result<(), StoreError> {
        let announced = match self.announce_self(node.node_id()).await? {
            Err(MetaRefusal::NotJoined(_)) => self.join_again(node.node_id()).await?,
            announced => announced,
        };
        if let Err(refusal) = announced {
            tracing::error!(%refusal, "the cluster rejected this node's configuration");
            return Err(StoreError::Unacceptable(refusal.to_string()));
        }
        self.upload_first_ca().await?;
        self.record_first_groups(node).await?;
        self.record_recovered_groups(node).await?;
        let is_witness = self.node_config.is_witness;
        register_witness(&*self.directory, node.node_id(), is_witness).await
    }

    async fn announce_self(
        &self,
        own: NodeId,
    ) -> Result<Result<Box<NodeRecord>, MetaRefusal>, StoreError> {
        let member = &self.node_config;
        let node = member.to_description(own);
        let Some(roles) = member.front else {
            return self.directory.write(meta_command::announce_node(node)).await;
        };
        self.directory.write(meta_command::announce_storeless_node(node, roles)).await
    }

    /// Repeats this node's join, which a recovered directory has lost. The token grants nothing new: the
    /// node's certificate shows that it had one, and a removed node keeps its record.
    async fn join_again(
        &self,
        own: NodeId,
    ) -> Result<Result<Box<NodeRecord>, MetaRefusal>, StoreError> {
        let (member, mut secret_hash) = (&self.node_config, [0; 32]);
        simulation::fill_random(&mut secret_hash)
            .map_err(|error| StoreError::Internal(error.to_string()))?;
        let expires = Timestamp::now().saturating_add(TOKEN_LIFETIME);
        self.command(MetaCommand::AddJoinToken { secret_hash, expires }).await?;
        let node = member.to_description(own);
        let join = match member.front {
            None => meta_command::join_node(secret_hash, node),
            Some(roles) => meta_command::join_storeless_node(secret_hash, node, roles),
        };
        self.directory.write(join).await
    }

    async fn upload_first_ca(&self) -> Result<(), StoreError> {
        let files = self.credentials.files();
        let internal = |error: FileError| StoreError::Internal(error.to_string());
        let Some(ca) = files.first_ca().map_err(internal)? else {
            return Ok(());
        };
        // A new site starts at the highest level: until there is a CA, no older node can have
        // joined. A restored or formerly standalone site keeps its level, and so its way back.
        if cluster_state::cluster_settings(&*self.directory).await?.is_at_first_level() {
            let to = self.node_config.levels.highest;
            self.command(MetaCommand::RaiseFeatureLevel { to }).await?;
        }
        let put =
            meta_command::put_cluster_ca(0, vec![ca.certificate().pem()], to_ca_key_pair(&ca));
        // A refusal means that this node has already stored the CA.
        let _ = self.directory.write(put).await?;
        files.forget_first_ca().map_err(internal)
    }

    /// Records the placement of the groups that were created with the cluster, because a group
    /// without a record could be mistaken for a new one.
    async fn record_first_groups(&self, node: &Node) -> Result<(), StoreError> {
        let own = node.node_id();
        let records = self.placement_records(None).await?;
        for group in node.groups() {
            let status = group.status();
            let unplaced =
                !(records.iter()).any(|record| record.shard == status.shard && record.epoch > 0);
            if unplaced && status.voters == [own.0] {
                self.record_placement(status.shard, 0, vec![own]).await?;
            }
        }
        Ok(())
    }

    /// Records this node as the sole host of each group that it recovered, because the replicas on
    /// other nodes are stale.
    async fn record_recovered_groups(&self, node: &Node) -> Result<(), StoreError> {
        let own = node.node_id();
        for shard in self.recovered_groups.shards() {
            let status = node.group(shard).map(|group| group.status());
            // The status names the former voters until the first election has committed the new ones.
            let status = status.filter(|status| status.changing || status.voters == [own.0]);
            let Some(status) = status else {
                tracing::warn!(%shard, "cannot recover the group: this node is not its only member");
                self.forget_recovered_group(shard)?;
                continue;
            };
            if status.role != RaftRole::Leader || status.changing {
                let text = format!("group {shard} has not elected this node as leader yet");
                return Err(StoreError::Unavailable(text));
            }
            let epoch = self.placement_records(Some(shard)).await?.pop();
            let epoch = epoch.map_or(0, |record| record.epoch);
            self.record_placement(shard, epoch, vec![own]).await?;
            tracing::warn!(%shard, "recovered the group from this node's replica alone");
            self.forget_recovered_group(shard)?;
        }
        Ok(())
    }

    fn forget_recovered_group(&self, shard: ShardId) -> Result<(), StoreError> {
        let forgotten = self.recovered_groups.forget(shard);
        forgotten.map_err(|error| StoreError::Internal(error.to_string()))
    }

    /// Refreshes the member list from the directory.
    pub(super) async fn refresh_member_list(&self) -> Result<RefreshedMemberList, StoreError> {
        let records = cluster_state::node_records(&*self.directory).await?;
        let settings = cluster_state::cluster_settings(&*self.directory).await?;
        let level = settings.feature_level;
        let records = self.save_member_list(level, records).await;
        for record in &records {
            let book = self.member_list.address_book();
            if record.is_member() {
                // A node whose address has changed may not have registered the new one yet.
                let advertised = book.address(record.id);
                let address = advertised.as_ref().unwrap_or(&record.address);
                self.addresses.set(record.id, address);
            } else {
                book.forget(record.id);
                self.addresses.forget(record.id);
            }
        }
        // An earlier process may have registered this node with a different configuration.
        let own = self.network.node_id();
        let record = records.iter().find(|record| record.id == own);
        let is_saved = self.member_list.is_up_to_date(level, &records);
        Ok(RefreshedMemberList {
            is_registered: record.is_none_or(|record| self.is_registered_as(record)),
            digest: is_saved.then(|| MemberListDigest::new(level, &records)),
        })
    }

    /// Saves the member list and feature level from the directory to disk, before they take effect.
    async fn save_member_list(&self, level: u32, records: Vec<NodeRecord>) -> Vec<NodeRecord> {
        let member_list = Arc::clone(&self.member_list);
        if member_list.is_up_to_date(level, &records) {
            return records;
        }
        let saved = run_blocking(move || {
            let saved = member_list.save_feature_level(level);
            let saved = member_list.update_from_records(&records).and(saved);
            // Rate-limit the warning, which a full disk would trigger every second.
            static UNSAVED: LogLimiter = LogLimiter::once_per(REPEATED_WARNING_INTERVAL);
            if let Err(error) = saved
                && UNSAVED.is_due()
            {
                tracing::warn!(%error, "cannot save the member list");
            }
            records
        });
        // This fails only when the runtime is shutting down; return no nodes in that case.
        saved.await.unwrap_or_default()
    }

    fn is_registered_as(&self, record: &NodeRecord) -> bool {
        let member = &self.node_config;
        let front = match record.state {
            NodeState::Storeless(roles) => Some(roles),
            // Roles of a removed node do not matter.
            NodeState::Removed { .. } => member.front,
            NodeState::Active | NodeState::Draining => None,
        };
        front == member.front
            && record.name.eq_ignore_ascii_case(&member.name)
            && record.address == member.address
            && record.zone == member.zone
            && record.levels == member.levels
    }

    async fn placement_records(
        &self,
        shard: Option<ShardId>,
    ) -> Result<Vec<ShardPlacement>, StoreError> {
        self.directory.read(meta_query::placement(shard)).await
    }

    async fn record_placement(
        &self,
        shard: ShardId,
        epoch_before: u64,
        replicas: Vec<NodeId>,
    ) -> Result<(), StoreError> {
        // A recovered or reverted directory may be older than the shard.
        if self.placement_records(Some(shard)).await?.is_empty() {
            self.command(MetaCommand::AddShards { to: shard.0 }).await?;
        }
        let set = meta_command::set_replicas(shard, epoch_before, replicas);
        let recorded = self.directory.write(set).await?;
        recorded.map(drop).map_err(|refusal| StoreError::Unacceptable(refusal.to_string()))
    }
}
