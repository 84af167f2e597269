//! Incremental erasure of deleted data from one replica's files.
//!
//! A round erases everything that was deleted up to the log entry at which it started. It compacts
//! the SST files, rotates the blob files up to the newest one with garbage, waits for obsolete
//! files to disappear, purges the word index, and compacts the log. Finally, the collector rewrites
//! the log files, which all groups share.

use std::{fs, io, time::Duration};

use mailrook_kv::KeySpace;

use super::erasure_record::{ErasureRecord, ErasureRound};
use crate::{
    ConsensusGroup,
    group::raft::RaftGroup,
    node::NodeInner,
    startup_check::log_group_id,
    state::{CompactionError, check_room},
};

const OLD_READER: &str = "a backup, a scrub or another long read still uses the old files";

/// Priority of an erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// No erasure is due.
    None,
    /// Half of the deadline has passed. The erasure waits for other replicas and for backups.
    Due,
    /// An administrator is waiting for the erasure. It is delayed only by backups and by running
    /// catch-ups.
    Forced,
    /// Three quarters of the deadline have passed. The erasure waits only for backups, and only
    /// briefly.
    Late,
}

impl Urgency {
    /// Returns the urgency based on the deadline alone.
    pub(super) fn of(record: &ErasureRecord, now_ms: i64, erase_within: Duration) -> Urgency {
        let Ok(age_ms) = u64::try_from(now_ms.saturating_sub(record.erased_ms)) else {
            // The clock was ahead, so the record's age is unknown.
            return Urgency::Due;
        };
        match Duration::from_millis(age_ms) {
            age if age >= erase_within / 4 * 3 => Urgency::Late,
            age if age >= erase_within / 2 || record.round.is_some() => Urgency::Due,
            _ => Urgency::None,
        }
    }
}

/// Result of one step of an erasure.
pub(super) enum ErasureStep {
    /// The step made progress. Carries the number of bytes written.
    Wrote(u64),
    /// The step is blocked. Carries the reason.
    Waits(&'static str),
    /// Only the log files remain to be rewritten.
    NeedsLogRewrite,
}

/// Erasure of deleted data from one replica's files.
pub(super) struct Erasure<'a> {
    pub(super) inner: &'a NodeInner,
    pub(super) group: &'a RaftGroup,
    pub(super) record: ErasureRecord,
    pub(super) urgency: Urgency,
    /// The round must cover all deletions up to this log index.
    pub(super) index_min: u64,
    pub(super) room_bytes: u64,
    /// True if the erasure has waited longer than a healthy backup needs to archive the log.
    pub(super) has_waited: bool,
}

impl Erasure<'_> {
    /// Runs the next erasure step, and saves the progress.
    pub(super) fn step(self) -> Result<ErasureStep, CompactionError> {
        let state = self.group.state();
        if state.applied_index() < self.index_min {
            return Ok(ErasureStep::Waits("the replica lags behind its leader"));
        }
        let folder = state.current_folder()?;
        let folder = folder.file_name().unwrap_or_default().to_string_lossy();
        let round = self.record.round.clone();
        let round = round.filter(|round| round.folder == folder && round.index >= self.index_min);
        let Some(mut round) = round else {
            let round = self.begin(folder.into_owned())?;
            return self.save(round, 0);
        };
        if let Some(space) = KeySpace::ALL.get(round.spaces_done) {
            if state.has_reader_before(round.sequence)? {
                return Ok(ErasureStep::Waits(OLD_READER));
            }
            let written = state.compact_tables(*space, self.room_bytes)?;
            round.spaces_done += 1;
            if round.spaces_done == KeySpace::ALL.len() {
                let files = state.blob_files()?;
                let last = files.iter().rfind(|file| file.garbage_bytes > 0);
                round.last_blob_file = last.map_or(0, |file| file.number);
                round.last_file = state.last_file_number()?;
            }
            return self.save(round, written);
        }
        let oldest = state.blob_files()?.first().map(|file| file.number);
        if oldest.is_some_and(|number| number <= round.last_blob_file) {
            let written = state.rotate_blob_files(round.last_blob_file, self.room_bytes)?;
            return Ok(ErasureStep::Wrote(written));
        }
        if state.has_obsolete_files(round.last_file)? {
            return Ok(ErasureStep::Waits(OLD_READER));
        }
        if self.has_snapshot_files(&round)? {
            return Ok(ErasureStep::Waits("a snapshot transfer still uses the old files"));
        }
        if let Some(erase) = self.inner.garbage.index_eraser.get()
            && let Some(written) = erase(self.group.shard(), round.index)?
        {
            return Ok(ErasureStep::Wrote(written));
        }
        self.compact_log(&round)
    }

    fn begin(&self, folder: String) -> Result<ErasureRound, CompactionError> {
        let state = self.group.state();
        let started_ms = self.inner.clock.now_ms();
        // Order matters: the sequence number must cover the entry, and the flush must cover both.
        let index = state.applied_index();
        let sequence = state.last_sequence()?;
        check_room(state.unflushed_bytes(), self.room_bytes)?;
        state.flush()?;
        let is_unchanged = index == self.record.erased_index;
        Ok(ErasureRound {
            started_ms,
            index,
            folder,
            sequence,
            spaces_done: if is_unchanged { KeySpace::ALL.len() } else { 0 },
            last_blob_file: 0,
            last_file: 0,
        })
    }

    fn save(mut self, round: ErasureRound, written: u64) -> Result<ErasureStep, CompactionError> {
        self.record.round = Some(round);
        self.record.save(&self.inner.dir.group_path(self.group.shard()))?;
        Ok(ErasureStep::Wrote(written))
    }

    /// True if the group has a checkpoint, a replaced state or a partly received snapshot.
    fn has_snapshot_files(&self, round: &ErasureRound) -> io::Result<bool> {
        for entry in fs::read_dir(self.inner.dir.group_path(self.group.shard()))? {
            let entry = entry?;
            if entry.file_type()?.is_dir() && entry.file_name() != round.folder.as_str() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn compact_log(&self, round: &ErasureRound) -> Result<ErasureStep, CompactionError> {
        let log = self.inner.log.store()?;
        let bounds = log.entry_bounds(log_group_id(self.group.shard()));
        if bounds.is_none_or(|(first, _)| first > round.index) {
            return Ok(ErasureStep::NeedsLogRewrite);
        }
        let flushed = self.group.state().flushed();
        let yields_to_backup = self.urgency < Urgency::Late || !self.has_waited;
        if yields_to_backup && self.group.archived_before_flushed().is_some() {
            return Ok(ErasureStep::Waits("the backup has not archived the Raft log yet"));
        }
        let status = self.group.status();
        let mut others = status.progress.iter();
        let has_lagging = others.any(|other| other.matched_index < status.flushed_index);
        let is_pinned = self.inner.snapshots.log_pins.is_pinned(status.shard);
        if self.urgency < Urgency::Forced && has_lagging
            || self.urgency < Urgency::Late && is_pinned
        {
            return Ok(ErasureStep::Waits("another replica still needs the Raft log"));
        }
        self.group.purge_log(flushed);
        Ok(ErasureStep::Waits("the Raft log is not compacted yet"))
    }
}

/// Records the completion of a replica's round, after the log files have been rewritten. Returns
/// the new [`ErasureRecord::erased_ms`].
pub(super) fn complete(inner: &NodeInner, group: &RaftGroup) -> io::Result<i64> {
    let dir = inner.dir.group_path(group.shard());
    let before = ErasureRecord::load(&dir, inner.clock.now_ms())?;
    let Some(round) = before.round else {
        return Ok(before.erased_ms);
    };
    tracing::info!(shard = %group.shard(), index = round.index, "erased deleted data");
    let record =
        ErasureRecord { erased_ms: round.started_ms, erased_index: round.index, round: None };
    record.save(&dir).map(|()| record.erased_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erasure_is_due_at_half_of_the_deadline_and_after_a_clock_jump() {
        let record = ErasureRecord { erased_ms: 1_000, ..ErasureRecord::default() };
        for (now_ms, urgency) in [
            (1_049, Urgency::None),
            (1_050, Urgency::Due),
            (1_075, Urgency::Late),
            (999, Urgency::Due),
        ] {
            assert_eq!(Urgency::of(&record, now_ms, Duration::from_millis(100)), urgency);
        }
    }
}
