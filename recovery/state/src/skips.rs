//! The skip that keeps a group's numbers from getting a second meaning after a fork.

use mailrook_store_api::{
    meta::{IDS_SKIPPED, MetaCommand},
    shard::ShardCommand,
};
use mailrook_types::ShardId;

/// Encodes the commands with which a group skips the UIDs and IDs that `times` other histories may
/// have assigned.
pub fn skip_commands(group: ShardId, times: u32) -> Vec<Vec<u8>> {
    match group {
        ShardId::META => vec![MetaCommand::SkipIds { by: IDS_SKIPPED * u64::from(times) }.encode()],
        _ => vec![ShardCommand::SkipNumbers.encode(); times as usize],
    }
}
