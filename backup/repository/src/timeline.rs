//! Timelines: the histories of a Raft group that quorum recoveries and rollbacks separate.
//!
//! A recovery continues from one replica's last entry, and reuses the indexes of the entries that
//! this replica lacked. Those entries stay in the archive, on the abandoned timeline. Timelines are
//! derived from terms and timestamps; no file records them.
//!
//! A rolled-back group has already reused indexes and terms when it starts its timeline. Those
//! entries are never archived, so that timeline can be restored only from its own snapshots.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::{
    ArchivedEntry, BackupError, GroupPosition, SnapshotSummary,
    archive::{GroupLog, LogFile},
};

/// Low bits of a term, which count the elections on one timeline.
const ELECTION_BITS: u32 = 20;

/// Low bits of a timeline, which count the rollbacks since the last quorum recovery. The store counts
/// recoveries in the high half of its terms.
const ROLLBACK_BITS: u32 = 32 - ELECTION_BITS;

/// Timeline of a Raft term.
pub fn timeline_of(term: u64) -> u64 {
    term >> ELECTION_BITS
}

/// First Raft term of a timeline.
pub fn first_term(timeline: u64) -> u64 {
    timeline << ELECTION_BITS
}

/// Number of quorum recoveries up to a timeline.
pub fn recovery_count(timeline: u64) -> u64 {
    timeline >> ROLLBACK_BITS
}

/// True if `other` follows a quorum recovery that `timeline` does not.
pub fn lacks_recovery(timeline: u64, other: u64) -> bool {
    recovery_count(other) > recovery_count(timeline)
}

/// True if a rollback has started the timeline.
pub fn follows_rollback(timeline: u64) -> bool {
    timeline.trailing_zeros() < ROLLBACK_BITS
}

/// Position at `index` that only entries of `timeline` or a later one can follow.
pub(crate) fn position_on(timeline: u64, index: u64) -> GroupPosition {
    GroupPosition { index, term: first_term(timeline), time_ms: 0 }
}

/// Cache of forks by group and new timeline, because locating one decrypts up to two log files.
pub(crate) type ForkCache = Mutex<HashMap<(u32, u64), Fork>>;

/// Start of a timeline.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fork {
    /// Last entry that the timeline shares with its parent; `None` if the archive does not show it.
    pub(crate) shared: Option<GroupPosition>,
    /// First time at which restores follow the timeline.
    begin_ms: i64,
}

/// The part of a group's archive that leads from a position to a point in time.
pub(crate) struct History {
    pub(crate) log: GroupLog,
    /// The next timeline, if it had begun by that time but does not descend from the position.
    /// `log` then ends in a gap.
    pub(crate) unreachable: Option<u64>,
}

/// All timelines of one group.
pub(crate) struct Timelines<'a> {
    pub(crate) group: u32,
    pub(crate) log: &'a GroupLog,
    pub(crate) snapshots: &'a [SnapshotSummary],
}

/// Callback that decrypts a log file.
type FileReader<'a> = &'a dyn Fn(LogFile) -> Result<Vec<ArchivedEntry>, BackupError>;

impl Timelines<'_> {
    /// Returns the last known position of each timeline, oldest first, with the latest time of any
    /// file or snapshot up to there.
    pub(crate) fn ends(&self) -> Vec<GroupPosition> {
        let mut ends: Vec<GroupPosition> = self.positions().collect();
        ends.sort_by_key(|end| (end.term, end.index));
        ends.dedup_by(|later, end| {
            later.time_ms = later.time_ms.max(end.time_ms);
            let is_same = later.timeline() == end.timeline();
            if is_same {
                *end = *later;
            }
            is_same
        });
        ends
    }

    /// Selects the log files that lead from `start` to the state that was valid at `until_ms`.
    pub(crate) fn history(
        &self,
        start: GroupPosition,
        until_ms: i64,
        cache: &ForkCache,
        read: FileReader<'_>,
    ) -> Result<History, BackupError> {
        let ends = self.ends();
        let mut history = History { log: self.log.clone(), unreachable: None };
        // Once a timeline has begun, so have its ancestors, even those without a write.
        let mut has_begun = false;
        for pair in ends.windows(2).rev() {
            let (parent, timeline) = (pair[0], pair[1].timeline());
            if start.timeline() > parent.timeline() {
                break;
            }
            let mut shared = None;
            if has_begun || until_ms > parent.time_ms {
                let cached = cache.lock().get(&(self.group, timeline)).copied();
                let fork = cached.map_or_else(|| self.fork(parent, timeline, read), Ok)?;
                cache.lock().insert((self.group, timeline), fork);
                has_begun |= fork.begin_ms <= until_ms;
                shared = fork.shared;
            }
            let is_ancestor =
                shared.is_some_and(|last| start.index <= last.index && start.term <= last.term);
            if !has_begun || !is_ancestor {
                history.log = self.log.up_to_timeline(parent.timeline());
                history.unreachable = has_begun.then_some(timeline);
                history.log.expected_last = has_begun.then(|| {
                    let resumes = self.log.start_of(timeline).unwrap_or_default();
                    resumes.index.max(parent.index + 1)
                });
            }
        }
        Ok(history)
    }

    /// Ends of the log files, and the group's positions in snapshots with the snapshots' times.
    fn positions(&self) -> impl Iterator<Item = GroupPosition> {
        let in_snapshots = self.snapshots.iter().filter_map(|snapshot| {
            let found = snapshot.groups.iter().find(|of| of.group == self.group)?;
            Some(GroupPosition { time_ms: snapshot.recovery_point_ms(), ..found.position })
        });
        let files = self.log.files().iter();
        files.map(|(file, _)| file.last).chain(in_snapshots)
    }

    /// Locates the start of `timeline`, whose parent ends at `parent`.
    ///
    /// The recovery's own entries carry the log time of the stale replica, so the timeline begins
    /// with its first later entry or snapshot. If entries before that are missing, it begins right
    /// after its parent, so that restores report the gap.
    fn fork(
        &self,
        parent: GroupPosition,
        timeline: u64,
        read: FileReader<'_>,
    ) -> Result<Fork, BackupError> {
        if follows_rollback(timeline) {
            let own = self.positions().filter(|at| at.timeline() == timeline);
            let times = own.map(|at| at.time_ms).filter(|ms| *ms > parent.time_ms);
            return Ok(Fork { shared: None, begin_ms: times.min().unwrap_or(i64::MAX) });
        }
        let read = |file: Option<LogFile>| match file.map(read).transpose() {
            Err(error) if error.is_damage() => Ok(Vec::new()),
            read => read.map(Option::unwrap_or_default),
        };
        let files = || self.log.files_of(timeline);
        let first_entries = read(files().next())?;
        let mut fork = Fork {
            shared: last_shared(&first_entries, parent),
            begin_ms: parent.time_ms.saturating_add(1),
        };
        let Some(shared) = fork.shared else {
            return Ok(fork);
        };
        // A deposed leader's uncommitted entries can be more recent than the parent's last entry.
        let stale_ms = match shared.term < parent.term {
            true => parent.time_ms.max(shared.time_ms),
            false => parent.time_ms,
        };
        // So can those of a reverted replica that is behind it. The recovery's first command has their time.
        let own = first_entries.iter().filter(|entry| entry.term == first_term(timeline));
        let skip = own.take(2).find(|entry| !entry.command.is_empty());
        let stale_ms = skip
            .filter(|_| shared.index < parent.index)
            .map_or(stale_ms, |skip| skip.time_ms.max(stale_ms));
        let is_later = |at: &GroupPosition| at.timeline() == timeline && at.time_ms > stale_ms;
        let later = self.positions().filter(is_later);
        match later.min_by_key(|at| at.time_ms) {
            None => fork.begin_ms = i64::MAX,
            Some(first) if self.log.gap(parent, first).is_none() => {
                let file = files().find(|file| is_later(&file.last));
                let times = read(file)?.into_iter().map(|entry| entry.time_ms);
                match times.filter(|time_ms| *time_ms > stale_ms).min() {
                    Some(time_ms) => fork.begin_ms = time_ms.min(first.time_ms),
                    None if file.is_none() => fork.begin_ms = first.time_ms,
                    None => {}
                }
            }
            Some(_) => {}
        }
        Ok(fork)
    }
}

/// Finds the last entry before the recovery, given the first log file of the new timeline.
fn last_shared(entries: &[ArchivedEntry], parent: GroupPosition) -> Option<GroupPosition> {
    let count = entries.partition_point(|entry| timeline_of(entry.term) <= parent.timeline());
    if let Some(before) = LogFile::of(&entries[..count]) {
        return Some(before.last);
    }
    // A recovery starts with a membership change, which has no command.
    let first = entries.first()?;
    (first.command.is_empty() && first.time_ms <= parent.time_ms)
        .then(|| GroupPosition { index: first.index.saturating_sub(1), ..parent })
}
