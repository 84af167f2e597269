//! Facts of the server process that the quota sweep needs.

use futures::future::BoxFuture;
use mailrook_admin_api::ServerStatus;
use mailrook_config::QuotaConfig;
use mailrook_directory::sweep::SweepError;
use mailrook_quota_sweep::{FullDisks, QuotaHost, QuotaServices};
use mailrook_types::AccountId;

use crate::RequestHandler;

impl RequestHandler {
    /// Returns the dependencies of the quota sweep, whose steps some requests take at once.
    pub fn quota_services(&self) -> QuotaServices<'_> {
        let (directory, mailstore, tables) = (&*self.directory, &*self.mailstore, &*self.tables);
        QuotaServices { directory, mailstore, tables, host: self }
    }
}

impl QuotaHost for RequestHandler {
    fn quota_config(&self) -> QuotaConfig {
        self.host.quota_config()
    }

    fn full_disks(&self) -> BoxFuture<'_, Option<FullDisks>> {
        Box::pin(async { full_disks(&self.host.cached_status().await) })
    }

    fn is_migrating(&self, account: AccountId) -> BoxFuture<'_, Result<bool, SweepError>> {
        Box::pin(async move {
            let Some(migrations) = self.host.migrations() else { return Ok(false) };
            let found = migrations.is_migrating(account).await;
            found.map_err(|error| SweepError::Unavailable(error.to_string()))
        })
    }
}

/// Finds the full disks, if there are any. Other nodes are taken to have this node's reserve.
fn full_disks(status: &ServerStatus) -> Option<FullDisks> {
    let resume_bytes = status.node["disk_resume_bytes"].as_u64().unwrap_or(0);
    let Some(cluster) = &status.cluster else {
        let is_full = status.node["disk_full"] == true && status.cluster_unreached.is_none();
        let replicas = status.node["disk_usage"]["replica_bytes"].as_object();
        let sizes = replicas.into_iter().flatten().filter_map(|(_, bytes)| bytes.as_u64());
        let free_bytes = status.node["disk_free_bytes"].as_u64().filter(|_| is_full)?;
        let missing_bytes = resume_bytes.saturating_sub(free_bytes);
        return Some(FullDisks { shards: None, stored_bytes: sizes.sum(), missing_bytes });
    };
    let full = || cluster.nodes.iter().filter(|node| node.disk_full);
    let is_full = |name: &String| full().any(|node| node.name == *name);
    let mut groups = Vec::from_iter(&cluster.groups);
    groups.retain(|group| group.voters.iter().chain(&group.learners).any(is_full));
    let free_bytes = full().filter_map(|node| node.disk_free_bytes).min()?;
    Some(FullDisks {
        shards: Some(groups.iter().map(|group| group.shard).collect()),
        stored_bytes: groups.iter().filter_map(|group| group.bytes).sum(),
        missing_bytes: resume_bytes.saturating_sub(free_bytes),
    })
}
