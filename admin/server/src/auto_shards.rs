//! The number of shards that automatic rebalancing grows a cluster to.

use mailrook_admin_api::ClusterStatus;
use mailrook_store_api::meta::{MetaCommand, SHARDS_MAX};

use crate::cluster::{shard_capacity, storage_nodes};

/// Setting that lets automatic rebalancing add shards. Persisted; must not change.
pub(super) const SETTING_AUTO_SHARDS: &str = "auto-shards";

/// Shards per storage node, with which the leaders spread evenly.
const SHARDS_PER_NODE: usize = 2;

/// Limit on a shard's average size: one damaged table means copying the whole shard.
const AVERAGE_BYTES_MAX: u64 = 250_000_000_000;

/// Builds the directory command that turns the addition of shards on or off.
pub(super) fn auto_shards_command(is_on: bool) -> MetaCommand {
    let (name, value) = (SETTING_AUTO_SHARDS.to_owned(), is_on.then(|| b"on".to_vec()));
    MetaCommand::PutSetting { name, value }
}

/// Returns the number of shards to grow to; `None` if there are enough, or no more fit.
pub(super) fn shards_wanted(cluster: &ClusterStatus) -> Option<u32> {
    let shards = || cluster.groups.iter().filter(|group| group.shard != 0);
    let (nodes, bytes) = (storage_nodes(cluster), shards().filter_map(|it| it.bytes).sum::<u64>());
    let by_size = usize::try_from(bytes / AVERAGE_BYTES_MAX + 1).unwrap_or(usize::MAX);
    let limit = shard_capacity(nodes, cluster.copies, false).min(SHARDS_MAX);
    let wanted = by_size.max(SHARDS_PER_NODE * nodes).min(limit);
    u32::try_from(wanted).ok().filter(|_| wanted > shards().count())
}
