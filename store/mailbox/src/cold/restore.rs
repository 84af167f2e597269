//! Shards that are rebuilt from a backup. The backup has the bytes of all parts, and the packs may be
//! gone or belong to another cluster, so such a shard knows no pack.

use mailrook_kv::{
    ApplyError, ApplyResult, BodyKeyDecoder, KeySpace, KvError, StateMachine, StateView,
};

use crate::{ShardCommand, ShardReply, ShardStateMachine, key, part::PartRecord};

/// Converts a record of a snapshot for a restored shard; `None` if it is left out.
///
/// # Errors
/// The record is damaged.
pub fn restored_record(
    space: KeySpace,
    key: &[u8],
    value: &[u8],
) -> Result<Option<Vec<u8>>, KvError> {
    Ok(match (space, key.first()) {
        (KeySpace::Index, Some(&key::PACK)) => None,
        (KeySpace::Index, Some(&key::PART)) => {
            Some(PartRecord { location: None, ..PartRecord::decode(value)? }.encode())
        }
        _ => Some(value.to_vec()),
    })
}

/// [`ShardStateMachine`] for the replay of an archived log. It leaves out the commands of the cold
/// tier, so every part stays local.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoredShardStateMachine;

impl StateMachine for RestoredShardStateMachine {
    fn apply(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError> {
        match ShardCommand::decode(command)? {
            ShardCommand::Cold(_) => {
                Ok(ApplyResult { reply: ShardReply::Done.encode(), ..ApplyResult::default() })
            }
            command => Ok(crate::apply::apply(view, time_ms, &command)?),
        }
    }

    fn frees_space(&self, command: &[u8]) -> bool {
        ShardStateMachine.frees_space(command)
    }

    fn body_key_decoder(&self) -> Option<BodyKeyDecoder> {
        ShardStateMachine.body_key_decoder()
    }

    fn rewinds_time(&self, command: &[u8]) -> bool {
        ShardStateMachine.rewinds_time(command)
    }
}
