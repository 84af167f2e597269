//! Application of a stopped replica's log to its tables, without Raft.

use mailrook_kv::{ApplyError, KvError, ReadView, StateMachine, WriteOverlay};
use openraft::EntryPayload;

use super::{ImportPosition, SurvivingReplica};
use crate::{group::raft::StoredMembership, log::RaftLogError, startup_check::log_group_id};

/// Size of the entries that are read and written at once, as in a running replica.
const BATCH_BYTES: usize = 4 << 20;

impl SurvivingReplica {
    /// Applies the entries of all terms below `term_end`, committed or not, and flushes the tables.
    /// Returns their position. No other history may overwrite those entries afterwards.
    ///
    /// # Errors
    /// Fails if the tables or the log cannot be read or written. Earlier batches stay applied.
    pub fn apply_log(
        &self,
        machine: &dyn StateMachine,
        term_end: u64,
    ) -> Result<ImportPosition, ApplyError> {
        let unreadable = |error: RaftLogError| KvError::Engine(error.to_string());
        let bounds = self.log.store().map_err(unreadable)?.entry_bounds(log_group_id(self.shard));
        let tables = self.state.store()?;
        loop {
            let mut applied = self.state.applied();
            let next = applied.log_id.map(|id| id.index + 1).or(bounds.map(|(first, _)| first));
            let mut entries =
                self.entries_from(next.unwrap_or(0), BATCH_BYTES).map_err(unreadable)?;
            entries.retain(|entry| entry.log_id.leader_id.term < term_end);
            if entries.is_empty() {
                self.state.flush()?;
                return Ok(self.state.position());
            }
            let mut view = WriteOverlay::new(&*tables as &dyn ReadView);
            for entry in entries {
                applied.log_id = Some(entry.log_id);
                match entry.payload {
                    EntryPayload::Blank => {}
                    EntryPayload::Membership(members) => {
                        applied.membership = StoredMembership::new(applied.log_id, members);
                    }
                    EntryPayload::Normal(command) => {
                        let (stamp_ms, bytes) = (command.time_ms, &command.bytes);
                        applied.time_ms = machine.log_time_at(applied.time_ms, stamp_ms, bytes);
                        machine.apply(&mut view, applied.time_ms, bytes)?;
                    }
                }
                if view.value_bytes() >= BATCH_BYTES {
                    break;
                }
            }
            self.state.commit(view.into_batch(), applied)?;
        }
    }
}
