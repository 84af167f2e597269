//! Continuous archiving of all Raft logs, for point-in-time recovery between snapshots.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use mailrook_backup::RepositoryId;
use mailrook_types::{ShardId, Timestamp};
use tokio::task::spawn_blocking;
use tracing::warn;

use super::{
    access::BackupWorkers,
    error::TaskError,
    job::BackupJob,
    replicas::{BackedUpGroup, Replicas},
    snapshot::own_first,
    worker::ArchivedLog,
};

/// Number of logs archived concurrently.
const AT_ONCE: usize = 8;

/// Interval at which the Raft log archive is recorded as up to date while there are no new entries.
/// It is long because a versioned S3 bucket keeps every such record.
const IDLE_RECORD_EVERY: Duration = Duration::from_secs(15 * 60);

/// Duration after which an archiving round counts as stalled. A request to a hung bucket takes
/// minutes to fail.
const STALLED_AFTER: Duration = Duration::from_secs(45);

/// Returns the problem to report if an archiving round has been running for too long.
pub fn stall(running_for: Duration) -> Option<String> {
    (running_for >= STALLED_AFTER).then(|| {
        let seconds = STALLED_AFTER.as_secs();
        format!(
            "an attempt has been running for over {seconds}s; the repository is slow or not responding"
        )
    })
}

/// State of Raft log archiving, kept on the backup coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveState {
    /// Repository that this state refers to.
    repository: Option<RepositoryId>,
    /// Index of the last archived log entry of each Raft group.
    archived: BTreeMap<ShardId, u64>,
    /// The archived indexes as last recorded in the repository, and the time of that record.
    recorded: Option<(BTreeMap<ShardId, u64>, Instant)>,
    /// Time up to which all groups are archived.
    pub until: Option<Timestamp>,
    /// Raft groups whose archived log has a gap, each with the first and last missing index. The
    /// next snapshot closes the gap.
    pub gaps: BTreeMap<ShardId, (u64, u64)>,
    /// Reason why the last archiving round failed.
    pub problem: Option<String>,
}

impl ArchiveState {
    /// Archives the entries committed since the last round.
    pub async fn advance(&mut self, workers: &BackupWorkers, replicas: &Replicas, job: &BackupJob) {
        let begun = Timestamp::now();
        let round = async {
            self.follow_repository(workers, job).await?;
            self.archive_all(workers, replicas, job).await?;
            self.record_end(workers, job, begun).await
        };
        self.problem = match round.await {
            Ok(()) => {
                self.until = Some(begun);
                None
            }
            Err(problem) => Some(problem.to_string()),
        };
    }

    /// Resets the state if the target now holds a different repository, for example after a disk
    /// swap.
    async fn follow_repository(
        &mut self,
        workers: &BackupWorkers,
        job: &BackupJob,
    ) -> Result<(), TaskError> {
        let (worker, job) = (Arc::clone(&workers.own), job.clone());
        let found = spawn_blocking(move || worker.repository(&job));
        let repository = Some(found.await??);
        if self.repository != repository {
            *self = ArchiveState {
                repository,
                ..ArchiveState::default()
            };
        }
        Ok(())
    }

    fn is_record_due(&self) -> bool {
        let recorded = self.recorded.as_ref();
        recorded.is_none_or(|(entries, at)| {
            *entries != self.archived || at.elapsed() >= IDLE_RECORD_EVERY
        })
    }

    async fn record_end(
        &mut self,
        workers: &BackupWorkers,
        job: &BackupJob,
        until: Timestamp,
    ) -> Result<(), TaskError> {
        if !self.is_record_due() {
            return Ok(());
        }
        let (worker, job, entries) = (Arc::clone(&workers.own), job.clone(), self.archived.clone());
        let recorded = spawn_blocking(move || worker.record_all_archived(&job, until, &entries));
        recorded.await??;
        self.recorded = Some((self.archived.clone(), Instant::now()));
        Ok(())
    }

    async fn archive_all(
        &mut self,
        workers: &BackupWorkers,
        replicas: &Replicas,
        job: &BackupJob,
    ) -> Result<(), TaskError> {
        // A leaderless group must not block archiving of the others.
        let mut failure = Ok(());
        let mut groups = Vec::new();
        for group in replicas.each_group().await? {
            match group {
                Ok(group) => groups.push(group),
                Err(cause) => failure = failure.and(Err(cause)),
            }
        }
        if failure.is_ok() {
            // The log of a removed group is pruned, and must not be expected.
            self.archived
                .retain(|shard, _| groups.iter().any(|group| group.shard == *shard));
        }
        let archived = &self.archived;
        let behind = groups.iter().filter(|group| {
            let last = archived.get(&group.shard);
            last.is_none_or(|last| *last < group.committed_index)
        });
        let behind: Vec<&BackedUpGroup> = behind.collect();
        let mut results = Vec::new();
        for some in behind.chunks(AT_ONCE) {
            let work = some.iter().map(|group| {
                let after = archived.get(&group.shard).copied();
                archive_group(workers, job, group, after)
            });
            let shards = some.iter().map(|group| group.shard);
            results.extend(shards.zip(join_all(work).await));
        }
        for (shard, result) in results {
            match result {
                Ok(log) => self.note(shard, &log),
                Err(cause) => failure = failure.and(Err(cause)),
            }
        }
        failure
    }

    fn note(&mut self, shard: ShardId, log: &ArchivedLog) {
        self.archived.insert(shard, log.index);
        if let Some((first, last)) = log.gap {
            warn!(%shard, first, last, "part of the Raft log was purged before it could be archived, so that period cannot \
             be restored. A new snapshot starts now and closes the gap");
            self.gaps.insert(shard, (first, last));
        }
    }
}

/// Archives a group's log from one node, and falls back to another node on failure.
async fn archive_group(
    workers: &BackupWorkers,
    job: &BackupJob,
    group: &BackedUpGroup,
    after: Option<u64>,
) -> Result<ArchivedLog, TaskError> {
    let mut cause = TaskError::NoReplica(group.shard);
    for node in own_first(&group.nodes, job.only_seen_by(workers.own_id)) {
        let until = group.committed_index;
        match workers
            .archive_log(node, job, group.shard, after, until)
            .await
        {
            Ok(archived) => return Ok(archived),
            Err(error) => cause = error,
        }
    }
    Err(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_round_is_reported_within_a_minute() {
        assert_eq!(stall(Duration::from_secs(10)), None);
        assert!(stall(Duration::from_secs(60) - crate::service::ARCHIVE_EVERY).is_some());
    }

    #[test]
    fn an_idle_archive_does_not_rewrite_its_end() {
        let mut state = ArchiveState::default();
        assert!(state.is_record_due());
        state.recorded = Some((state.archived.clone(), Instant::now()));
        assert!(!state.is_record_due());
        state.note(
            ShardId(1),
            &ArchivedLog {
                index: 1,
                gap: None,
            },
        );
        assert!(state.is_record_due());
    }
}
