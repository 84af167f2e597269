//! The number of shards that automatic rebalancing grows a cluster to.

use mailrook_admin_api::ClusterStatus;
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{MetaCommand, SHARDS_MAX},
};

use crate::cluster::{shard_capacity, storage_nodes};

/// Setting that lets automatic rebalancing add shards. Persisted; must not change.
const SETTING_ON: &str = "auto-shards";
/// Setting that forbids it, unless [`SETTING_ON`] exists, whose value 0.5.0 ignores. Persisted; must
/// not change.
const SETTING_OFF: &str = "auto-shards-off";

/// Shards per storage node, with which the leaders spread evenly.
const SHARDS_PER_NODE: usize = 2;

/// Limit on a shard's average size: one damaged table means copying the whole shard.
const AVERAGE_BYTES_MAX: u64 = 250_000_000_000;

/// Reads whether shards are added; `None` if nobody has chosen.
pub(super) async fn stored_auto_shards(
    directory: &dyn AccountDirectory,
) -> Result<Option<bool>, StoreError> {
    let (on, off) =
        futures::try_join!(directory.setting(SETTING_ON), directory.setting(SETTING_OFF))?;
    Ok(on.map(|_| true).or(off.map(|_| false)))
}

/// Builds the directory commands that turn the addition of shards on or off.
pub(super) fn auto_shards_commands(is_on: bool) -> Vec<MetaCommand> {
    let put = |name: &str, value| MetaCommand::PutSetting { name: name.to_owned(), value };
    match is_on {
        true => vec![put(SETTING_ON, Some(b"on".to_vec()))],
        false => vec![put(SETTING_OFF, Some(b"off".to_vec())), put(SETTING_ON, None)],
    }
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
