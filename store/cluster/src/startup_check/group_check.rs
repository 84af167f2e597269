//! Checks a group's log against the hard state file and the state store.

use std::path::Path;

use mailrook_types::ShardId;
use thiserror::Error;

use crate::{
    NodeOpenError,
    data_dir::{GroupHardState, LogPosition, SavedVote, damage_error},
    group::raft::{LogId, log_position, to_saved_vote},
    log::{
        RaftLogError, RaftLogRecordKey, RaftLogStore, RaftLogWrite, decode_entry, decode_log_id,
        decode_vote, encode_log_id, visit_entries,
    },
};

/// Hard state and applied position against which a group's log is checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupEvidence {
    pub(crate) shard: ShardId,
    /// Content of the hard state file.
    pub(crate) hard_state: GroupHardState,
    /// Last log entry applied to the state store.
    pub(crate) applied: Option<LogId>,
}

/// Prefix of a group's log that must not be read, and is not needed because the state store already
/// contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogCompaction {
    group: u64,
    /// Last entry in the state store.
    upto: LogId,
    first_kept: u64,
}

impl LogCompaction {
    /// Returns the writes that compact the log. They must be applied atomically.
    pub(crate) fn log_writes(&self) -> [RaftLogWrite; 2] {
        let purged = RaftLogWrite::PutRecord {
            group: self.group,
            key: RaftLogRecordKey::LastPurged,
            value: encode_log_id(&self.upto),
        };
        let compacted = RaftLogWrite::Compact { group: self.group, first_kept: self.first_kept };
        [purged, compacted]
    }
}

/// Checks a group's log against its hard state and state store, and returns any compaction that
/// must run before openraft starts.
///
/// `dir` is the log's path, for error messages. With `reads_all`, every entry that is still needed
/// is read.
pub(crate) fn check_group(
    log: &dyn RaftLogStore,
    dir: &Path,
    evidence: &GroupEvidence,
    reads_all: bool,
) -> Result<Option<LogCompaction>, NodeOpenError> {
    let check = || -> Result<Option<LogCompaction>, LogDamage> {
        check_vote(log, evidence)?;
        let kept = KeptLog::read(log, evidence)?;
        if reads_all {
            kept.verify_unapplied_entries(log, evidence.applied)?;
        }
        let compaction = kept.find_compaction(log, evidence, reads_all)?;
        let last = kept.last_entry(log, compaction)?;
        kept.check_end(evidence, last)?;
        Ok(compaction)
    };
    check().map_err(|cause| damage_error(dir, format!("group {}: {cause}", evidence.shard)))
}

/// Reason why a group's log cannot be used.
#[derive(Debug, Error)]
enum LogDamage {
    #[error(transparent)]
    Unreadable(#[from] RaftLogError),
    #[error("the Raft log starts at entry {first}, but was only purged up to {purged_index}")]
    MissingStart { first: u64, purged_index: u64 },
    #[error("Raft log entry {index} differs from the entry that the database applied")]
    Diverged { index: u64 },
    #[error(
        "the Raft log ends at {}, but is known to have reached {}",
        describe_position(*end),
        describe_position(*durable)
    )]
    Truncated { end: Option<LogPosition>, durable: Option<LogPosition> },
    #[error(
        "the database ends at entry {applied_index}, but the Raft log was purged up to {purged_index}"
    )]
    StateBehindLog { applied_index: u64, purged_index: u64 },
    #[error(
        "the Raft log ends at {}, but the database has applied entry {applied_index}",
        describe_position(*end)
    )]
    LogBehindState { end: Option<LogPosition>, applied_index: u64 },
    #[error(
        "the Raft log's vote is out of date: the log has {}, but the hard state file has {}",
        describe_vote(*logged),
        describe_vote(*saved)
    )]
    StaleVote { logged: Option<SavedVote>, saved: Option<SavedVote> },
}

/// Part of a group's log that was not compacted.
struct KeptLog {
    group: u64,
    /// Last compacted entry.
    purged: Option<LogId>,
    /// Indexes of the first and last entry.
    entries: Option<(u64, u64)>,
    /// True if a crash occurred after a snapshot was installed but before the log was updated.
    snapshot_installed: bool,
}

impl KeptLog {
    fn read(log: &dyn RaftLogStore, evidence: &GroupEvidence) -> Result<KeptLog, LogDamage> {
        let group = log_group_id(evidence.shard);
        let record =
            |key| log.read_record(group, key).map(|bytes| decode_log_id(&bytes)).transpose();
        let purged = record(RaftLogRecordKey::LastPurged)?;
        let installing = record(RaftLogRecordKey::InstallingSnapshot)?;
        let kept = KeptLog {
            group,
            purged,
            entries: log.entry_bounds(group),
            snapshot_installed: installing.is_some() && installing == evidence.applied,
        };
        let purged_index = kept.purged_index();
        match kept.entries {
            Some((first, _)) if first > purged_index + 1 => {
                Err(LogDamage::MissingStart { first, purged_index })
            }
            _ => Ok(kept),
        }
    }

    fn purged_index(&self) -> u64 {
        self.purged.map_or(0, |id| id.index)
    }

    fn verify_unapplied_entries(
        &self,
        log: &dyn RaftLogStore,
        applied: Option<LogId>,
    ) -> Result<(), LogDamage> {
        let Some((_, last)) = self.entries else {
            return Ok(());
        };
        let applied_index = applied.map_or(0, |id| id.index);
        let first = self.purged_index().max(applied_index) + 1;
        Ok(visit_entries(log, self.group, first, last, drop)?)
    }

    /// Determines the compaction needed to discard damaged or conflicting entries that the state
    /// store already covers.
    fn find_compaction(
        &self,
        log: &dyn RaftLogStore,
        evidence: &GroupEvidence,
        reads_all: bool,
    ) -> Result<Option<LogCompaction>, LogDamage> {
        let (Some(applied), Some((_, last))) = (evidence.applied, self.entries) else {
            return Ok(None);
        };
        let first = self.purged_index() + 1;
        if !(first..=last).contains(&applied.index) {
            return Ok(None);
        }
        let compaction =
            |first_kept| Ok(Some(LogCompaction { group: self.group, upto: applied, first_kept }));
        let verified = match reads_all {
            true => visit_entries(log, self.group, first, applied.index, drop),
            false => Ok(()),
        };
        match verified.and_then(|()| read_log_id(log, self.group, applied.index)) {
            Ok(found) if found == applied => Ok(None),
            // Discard a deposed leader's uncommitted entries, and everything after them.
            Ok(_) if self.snapshot_installed => compaction(last + 1),
            Ok(_) => Err(LogDamage::Diverged { index: applied.index }),
            Err(error) => {
                tracing::warn!(shard = %evidence.shard, %error, "discarding a damaged part of the Raft log that the database already contains");
                compaction(applied.index + 1)
            }
        }
    }

    /// Last entry of the log after the compaction.
    fn last_entry(
        &self,
        log: &dyn RaftLogStore,
        compaction: Option<LogCompaction>,
    ) -> Result<Option<LogId>, LogDamage> {
        match (compaction, self.entries) {
            (Some(compaction), Some((_, last))) if last < compaction.first_kept => {
                Ok(Some(compaction.upto))
            }
            (_, Some((_, last))) if last > self.purged_index() => {
                Ok(Some(read_log_id(log, self.group, last)?))
            }
            _ => Ok(self.purged),
        }
    }

    /// Checks that the last positions in the log, the hard state file and the state store are
    /// consistent.
    fn check_end(&self, evidence: &GroupEvidence, last: Option<LogId>) -> Result<(), LogDamage> {
        let position = last.map(|id| log_position(&id));
        if position < evidence.hard_state.last_durable {
            return Err(LogDamage::Truncated {
                end: position,
                durable: evidence.hard_state.last_durable,
            });
        }
        let applied_index = evidence.applied.map_or(0, |id| id.index);
        let purged_index = self.purged_index();
        if applied_index < purged_index {
            return Err(LogDamage::StateBehindLog { applied_index, purged_index });
        }
        if applied_index > last.map_or(0, |id| id.index) && !self.snapshot_installed {
            return Err(LogDamage::LogBehindState { end: position, applied_index });
        }
        Ok(())
    }
}

fn check_vote(log: &dyn RaftLogStore, evidence: &GroupEvidence) -> Result<(), LogDamage> {
    let bytes = log.read_record(log_group_id(evidence.shard), RaftLogRecordKey::Vote);
    let vote = bytes.map(|bytes| decode_vote(&bytes)).transpose()?;
    let vote = vote.map(|vote| to_saved_vote(&vote));
    if vote < evidence.hard_state.vote {
        return Err(LogDamage::StaleVote { logged: vote, saved: evidence.hard_state.vote });
    }
    Ok(())
}

fn read_log_id(log: &dyn RaftLogStore, group: u64, index: u64) -> Result<LogId, RaftLogError> {
    let missing =
        || RaftLogError::corruption("reading entries", format!("entry {index} is missing"));
    let encoded =
        log.read_entries(group, index, index + 1, usize::MAX)?.pop().ok_or_else(missing)?;
    Ok(decode_entry(encoded)?.log_id)
}

fn describe_vote(vote: Option<SavedVote>) -> String {
    vote.map_or("none".into(), |vote| format!("a vote in term {}", vote.term))
}

fn describe_position(position: Option<LogPosition>) -> String {
    position.map_or("nothing".into(), |position| {
        format!("entry {} of term {}", position.index, position.term)
    })
}

/// Id of a group in the log. Zero is reserved by raft-engine.
pub(crate) fn log_group_id(shard: ShardId) -> u64 {
    u64::from(shard.0) + 1
}
