//! Application of a stopped replica's log to its tables, without Raft.

use mailrook_kv::{
    ApplyError, KvError, KvWriteBatch, ReadView, StateMachine, StateView, WriteOverlay,
};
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

    /// Applies the log in memory only. `judge` gets the state at `index`, or at the applied entry if that
    /// is later, and the writes of the entries after it. It is not called if there are none.
    ///
    /// # Errors
    /// Fails if the tables or the log cannot be read.
    pub fn try_entries_after<T: Default>(
        &self,
        machine: &dyn StateMachine,
        index: u64,
        judge: impl FnOnce(&dyn ReadView, &KvWriteBatch) -> Result<T, KvError>,
    ) -> Result<T, ApplyError> {
        let read = |from: u64, bytes_max| {
            self.entries_from(from + 1, bytes_max)
                .map_err(|error| KvError::Engine(error.to_string()))
        };
        if index == u64::MAX || read(index, 1)?.is_empty() {
            return Ok(T::default());
        }
        let (tables, applied) = (self.state.store()?, self.state.applied());
        let (mut last, mut time_ms) = (applied.index(), applied.time_ms);
        let mut apply_until = |view: &mut StateView<'_>, end: u64| loop {
            let mut entries = read(last, BATCH_BYTES)?;
            entries.retain(|entry| entry.log_id.index <= end);
            if entries.is_empty() {
                return Ok::<_, ApplyError>(());
            }
            for entry in entries {
                last = entry.log_id.index;
                if let EntryPayload::Normal(command) = entry.payload {
                    time_ms = machine.log_time_at(time_ms, command.time_ms, &command.bytes);
                    machine.apply(view, time_ms, &command.bytes)?;
                }
            }
        };
        let mut before = WriteOverlay::new(&*tables as &dyn ReadView);
        apply_until(&mut before, index)?;
        let mut after = WriteOverlay::new(&before as &dyn ReadView);
        apply_until(&mut after, u64::MAX)?;
        Ok(judge(&before, &after.into_batch())?)
    }
}
