//! Export of a replica for backups: its state at a given log entry, and the log after a given
//! entry.
//!
//! Neither export blocks the group. The state is read from a snapshot of the state store. The log
//! retains entries that the backup still needs only [for a limited time](super::archive_wait).
//! After that they are purged as usual, and the backup has a gap until its next snapshot of the
//! group.

use std::sync::Arc;

use bytes::Bytes;
use mailrook_kv::ReadView;
use mailrook_types::ShardId;
use openraft::EntryPayload;

use super::{Node, NodeInner};
use crate::{
    GroupError,
    group::raft::{Entry, RaftGroup},
    state::AppliedState,
};

/// Position of an exported state in its group's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExportPosition {
    /// Index of the last applied entry; 0 for none.
    pub index: u64,
    /// Term of the last applied entry.
    pub term: u64,
    /// Log time at the last applied entry, in Unix milliseconds.
    pub time_ms: i64,
}

impl From<&AppliedState> for ExportPosition {
    fn from(applied: &AppliedState) -> ExportPosition {
        ExportPosition {
            index: applied.index(),
            term: applied.log_id.map_or(0, |id| id.leader_id.term),
            time_ms: applied.time_ms,
        }
    }
}

/// Committed entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// Index in the group's log.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Timestamp that the leader assigned to the command, in Unix milliseconds. An entry without a
    /// command uses the timestamp of an adjacent entry. Log time is the maximum of all timestamps
    /// so far.
    pub time_ms: i64,
    /// Command for the state machine; `None` for an entry that is internal to Raft.
    pub command: Option<Bytes>,
}

impl CommittedEntry {
    /// Decodes consecutive entries. Those before the first command get `time_ms`.
    fn read_all(entries: Vec<Entry>, mut time_ms: i64) -> Vec<CommittedEntry> {
        let decode = |entry: Entry| {
            time_ms = command_time_ms(&entry).unwrap_or(time_ms);
            CommittedEntry {
                index: entry.log_id.index,
                term: entry.log_id.leader_id.term,
                time_ms,
                command: match entry.payload {
                    EntryPayload::Normal(command) => Some(command.bytes),
                    EntryPayload::Blank | EntryPayload::Membership(_) => None,
                },
            }
        };
        entries.into_iter().map(decode).collect()
    }
}

fn command_time_ms(entry: &Entry) -> Option<i64> {
    match &entry.payload {
        EntryPayload::Normal(command) => Some(command.time_ms),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

/// Part of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommittedEntries {
    /// Consecutive entries; empty if there are no newer ones.
    Read(Vec<CommittedEntry>),
    /// The requested entries have been purged. Their effects are in the state.
    Purged {
        /// Last purged entry.
        last_index: u64,
    },
}

impl Node {
    /// Calls `visit` once with a snapshot of this node's replica and its position.
    ///
    /// The replica may lag behind the leader. The call blocks, and its reads do not populate the
    /// caches. The snapshot keeps deleted data on disk until `visit` returns.
    ///
    /// # Errors
    /// Fails if there is no running replica, or if it cannot be read.
    pub fn export_state(
        &self,
        shard: ShardId,
        visit: &mut dyn FnMut(&dyn ReadView, ExportPosition),
    ) -> Result<(), GroupError> {
        self.exported_replica(shard)?
            .visit_with_applied(&mut |state, applied| visit(state, applied.into()))
    }

    /// Reads committed entries after index `after`: at least one, and up to `bytes_max`.
    ///
    /// # Errors
    /// Fails if there is no running replica, or if its log cannot be read.
    pub fn export_log(
        &self,
        shard: ShardId,
        after: u64,
        bytes_max: usize,
    ) -> Result<CommittedEntries, GroupError> {
        let group = self.exported_replica(shard)?;
        // Only committed entries are applied.
        let applied = group.state().applied();
        let read = |after, bytes_max| {
            let read = group.log().read_after(after, applied.index(), bytes_max);
            read.map_err(|error| GroupError::Stopped { cause: error.to_string() })
        };
        let Some(entries) = read(after, bytes_max)? else {
            let last_index = group.log().deleted_index();
            return Ok(CommittedEntries::Purged { last_index });
        };
        // A restore stops at the first entry after its target time, so a batch without commands
        // must not be dated later than the next command.
        let mut time_ms = entries.iter().find_map(command_time_ms);
        let mut index = after + entries.len() as u64;
        while time_ms.is_none() && index < applied.index() {
            time_ms = read(index, 1)?.iter().flatten().find_map(command_time_ms);
            index += 1;
        }
        let time_ms = time_ms.unwrap_or(applied.time_ms);
        Ok(CommittedEntries::Read(CommittedEntry::read_all(entries, time_ms)))
    }

    /// Position of a replica's tables when this process opened them.
    pub fn position_at_start(&self, shard: ShardId) -> Option<ExportPosition> {
        self.inner.positions_at_start.get(&shard).copied()
    }

    /// Retains the entries after `archived` for a backup, as long as the log is within its size
    /// limit. `None` releases them. Does nothing if there is no replica.
    pub fn keep_log_after(&self, shard: ShardId, archived: Option<u64>) {
        if let Some(group) = self.inner.group(shard) {
            group.set_archived_index(archived);
        }
    }

    /// Moves a group that this node leads to `term` or a later one, by an election, so that a backup
    /// can tell its later entries from those of an abandoned history.
    ///
    /// # Errors
    /// Fails if this node is not the leader, or is not elected again.
    pub async fn raise_term(&self, shard: ShardId, term: u64) -> Result<(), GroupError> {
        let group = self.exported_replica(shard)?;
        group.raise_term(term).await
    }

    /// Size of all writes to the Raft log since startup, in percent of the log's size limit.
    pub fn log_written_percent(&self) -> u64 {
        self.inner.log_written_percent()
    }

    fn exported_replica(&self, shard: ShardId) -> Result<Arc<RaftGroup>, GroupError> {
        let group = self.inner.group(shard).filter(|group| group.is_serving());
        group.ok_or_else(|| GroupError::Stopped {
            cause: "this node has no running replica of the group".into(),
        })
    }
}

impl NodeInner {
    pub(super) fn log_written_percent(&self) -> u64 {
        self.log.written_bytes() / (self.log_bytes_max / 100).max(1)
    }
}
