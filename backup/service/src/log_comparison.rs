//! Comparison of a group's backup with its Raft log, on the group's leader.
//!
//! A backup holds only committed entries, so a leader that passes a read barrier after the backup
//! was listed has all of them, unless it was rolled back. A follower or a deposed leader may not.

use std::{cmp::Ordering, sync::Arc};

use mailrook_backup::{GroupPosition, lacks_recovery, timeline_of};
use mailrook_cluster::{CommittedEntries, Node};
use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::error::TaskError;

/// Last positions of a group in a repository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupEnd {
    /// Last archived entry.
    pub archive: Option<GroupPosition>,
    /// Position in the newest snapshot. Its time is the log time, which may not be the entry's.
    pub snapshot: Option<GroupPosition>,
}

impl BackupEnd {
    /// Latest timeline; `None` if the group is not backed up.
    pub fn timeline(self) -> Option<u64> {
        let [archive, snapshot] =
            [self.archive, self.snapshot].map(|end| end.map(GroupPosition::timeline));
        archive.max(snapshot)
    }
}

/// Relation of the cluster's history to the one in a repository, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Continuity {
    /// Nothing in the repository contradicts the cluster's history.
    Continuous,
    /// The repository has a later quorum recovery, whose node may still be writing.
    Superseded,
    /// The repository has changes that the cluster has lost.
    Diverged,
}

/// Compares `end`, which must be read before this call, with this node's log.
///
/// # Errors
/// Fails unless this node is the group's leader, and can read its log.
pub async fn compare_on_leader(
    node: &Arc<Node>,
    shard: ShardId,
    end: BackupEnd,
) -> Result<Continuity, TaskError> {
    let group = node.group(shard).ok_or(TaskError::NoLeader(shard))?;
    group.read_barrier().await?;
    let (node, status) = (Arc::clone(node), group.status());
    let log = LeaderLog {
        timeline: timeline_of(status.term),
        last_index: status.last_index.max(status.applied_index),
        is_sole_voter: status.voters.len() == 1,
        read_after: move |after| Ok(node.export_log(shard, after, 1)?),
    };
    spawn_blocking(move || log.compare(end)).await?
}

/// A leader's log after a read barrier.
struct LeaderLog<F: Fn(u64) -> Result<CommittedEntries, TaskError>> {
    timeline: u64,
    last_index: u64,
    is_sole_voter: bool,
    read_after: F,
}

impl<F: Fn(u64) -> Result<CommittedEntries, TaskError>> LeaderLog<F> {
    fn compare(&self, end: BackupEnd) -> Result<Continuity, TaskError> {
        let archive = self.compare_at(end.archive, end.archive.map(|last| last.time_ms))?;
        Ok(archive.max(self.compare_at(end.snapshot, None)?))
    }

    fn compare_at(
        &self,
        position: Option<GroupPosition>,
        time_ms: Option<i64>,
    ) -> Result<Continuity, TaskError> {
        let Some(position) = position.filter(|position| position.index > 0) else {
            return Ok(Continuity::Continuous);
        };
        let is_superseded =
            lacks_recovery(self.timeline, position.timeline()) && !self.is_sole_voter;
        Ok(match position.timeline().cmp(&self.timeline) {
            // Restores can tell timelines apart.
            Ordering::Less => Continuity::Continuous,
            Ordering::Equal if self.may_contain(position, time_ms)? => Continuity::Continuous,
            // Nodes that were given up as lost can return, and form their old quorum.
            Ordering::Greater if is_superseded => Continuity::Superseded,
            Ordering::Equal | Ordering::Greater => Continuity::Diverged,
        })
    }

    fn may_contain(
        &self,
        position: GroupPosition,
        time_ms: Option<i64>,
    ) -> Result<bool, TaskError> {
        if position.index > self.last_index {
            return Ok(false);
        }
        // For a compacted log, only the generation can show a rollback.
        let CommittedEntries::Read(entries) = (self.read_after)(position.index - 1)? else {
            return Ok(true);
        };
        let entry = entries.first().ok_or(TaskError::ReplicaLagging)?;
        // A rolled-back node reuses terms, but not timestamps. Only commands have their own.
        let time_ms = time_ms.filter(|_| entry.command.is_some());
        Ok(entry.term == position.term && time_ms.is_none_or(|ms| ms == entry.time_ms.max(0)))
    }
}

#[cfg(test)]
mod tests {
    use mailrook_cluster::CommittedEntry;

    use super::{Continuity::*, *};

    const TIMELINE: u64 = 1 << 32;
    const TERM: u64 = TIMELINE + 3;

    /// Entries 11 to 20, whose time is their index. Entry 15 is blank, and 21 is not applied.
    fn log() -> LeaderLog<impl Fn(u64) -> Result<CommittedEntries, TaskError>> {
        let entry = |index: u64| CommittedEntry {
            index,
            term: TERM,
            time_ms: index.cast_signed(),
            command: (index != 15).then(|| "command".into()),
        };
        LeaderLog {
            timeline: timeline_of(TERM),
            last_index: 21,
            is_sole_voter: false,
            read_after: move |after: u64| {
                Ok(match after {
                    ..10 => CommittedEntries::Purged { last_index: 10 },
                    _ => CommittedEntries::Read((after + 1..=20).map(entry).collect()),
                })
            },
        }
    }

    fn archived(index: u64, term: u64, time_ms: i64) -> BackupEnd {
        BackupEnd { archive: Some(GroupPosition { index, term, time_ms }), snapshot: None }
    }

    #[test]
    fn every_prefix_of_the_log_is_continuous() {
        let prefixes = (0..=20_u64).map(|index| archived(index, TERM, index.cast_signed()));
        for end in prefixes.chain([BackupEnd::default(), archived(15, TERM, 14)]) {
            assert_eq!(log().compare(end).unwrap(), Continuous, "{end:?}");
        }
        assert!(log().compare(archived(21, TERM, 21)).is_err());
    }

    #[test]
    fn archive_that_is_ahead_or_differs_has_diverged() {
        for end in [
            archived(22, TERM, 22),
            // The timeline of an earlier rollback to the same copy.
            archived(18, TERM + mailrook_backup::first_term(1), 18),
            archived(18, TERM - 1, 18),
            archived(18, TERM, 17),
        ] {
            assert_eq!(log().compare(end).unwrap(), Diverged, "{end:?}");
        }
    }

    #[test]
    fn snapshot_is_compared_without_its_time() {
        let end = |index| BackupEnd {
            snapshot: archived(index, TERM, 99).archive,
            ..archived(12, TERM, 12)
        };
        assert_eq!(log().compare(end(18)).unwrap(), Continuous);
        assert_eq!(log().compare(end(22)).unwrap(), Diverged);
    }

    #[test]
    fn quorum_recovery_is_no_rollback() {
        let mut log = log();
        let [earlier, later] = [TERM - TIMELINE, TERM + TIMELINE].map(|term| archived(99, term, 0));
        assert_eq!(log.compare(earlier).unwrap(), Continuous);
        assert_eq!(log.compare(later).unwrap(), Superseded);
        log.is_sole_voter = true;
        assert_eq!(log.compare(later).unwrap(), Diverged);
    }
}
