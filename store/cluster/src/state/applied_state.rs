//! The state store's record of the last applied entry.

use mailrook_kv::{decode, encode};
use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

use crate::{
    group::raft::{LogId, StoredMembership},
    log::{
        RaftLogError, RaftLogRecordKey, RaftLogStore, decode_log_id, decode_membership,
        encode_log_id, encode_membership,
    },
    startup_check::log_group_id,
};

/// Position of a group's state in its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AppliedState {
    /// Last applied entry.
    pub(crate) log_id: Option<LogId>,
    /// Membership at the last applied entry.
    pub(crate) membership: StoredMembership,
    /// Log time at the last applied entry.
    pub(crate) time_ms: i64,
}

#[derive(Serialize, Deserialize)]
enum StoredAppliedState {
    V1 { log_id: Option<Vec<u8>>, membership: Vec<u8>, time_ms: i64 },
}

impl AppliedState {
    /// Index of the last applied entry; 0 for none.
    pub(crate) fn index(&self) -> u64 {
        self.log_id.map_or(0, |id| id.index)
    }

    /// Reads the log's copy of a flushed position. Returns `None` if later entries are purged,
    /// because they may have changed the membership.
    pub(crate) fn recorded_in(log: &dyn RaftLogStore, shard: ShardId) -> Option<AppliedState> {
        let read = |key| log.read_record(log_group_id(shard), key);
        let flushed = match read(RaftLogRecordKey::Flushed) {
            Some(bytes) => AppliedState::decode(&bytes).ok()?,
            None => AppliedState::default(),
        };
        let purged = read(RaftLogRecordKey::LastPurged).map(|bytes| decode_log_id(&bytes));
        (purged.transpose().ok()? <= flushed.log_id).then_some(flushed)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(&StoredAppliedState::V1 {
            log_id: self.log_id.as_ref().map(encode_log_id),
            membership: encode_membership(&self.membership),
            time_ms: self.time_ms,
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<AppliedState, RaftLogError> {
        let StoredAppliedState::V1 { log_id, membership, time_ms } =
            decode(bytes).map_err(|error| {
                RaftLogError::corruption("reading the applied position", error.to_string())
            })?;
        Ok(AppliedState {
            log_id: log_id.map(|bytes| decode_log_id(&bytes)).transpose()?,
            membership: decode_membership(&membership)?,
            time_ms,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_is_unchanged() {
        let applied = crate::state::tests::at(7);
        assert_eq!(hex::encode(applied.encode()), "0001040001010704000000000e");
        assert_eq!(AppliedState::decode(&applied.encode()).unwrap(), applied);
    }
}
