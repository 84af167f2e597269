//! Continuous archiving of all Raft logs, for point-in-time recovery between snapshots.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use mailrook_backup::{BackupWriter, RepositoryId};
use mailrook_types::{NodeId, ShardId, Timestamp};
use tokio::task::spawn_blocking;
use tracing::warn;

use super::{
    access::BackupWorkers,
    error::TaskError,
    job::BackupJob,
    replicas::{BackedUpGroup, Replicas},
    retention_marks::marks_by_node,
    rollback_guard::RollbackGuard,
    rollback_record::RollbackStage,
    rollback_recovery::{RollbackRecovery, renew_moved},
    snapshot::own_first,
    worker::{ArchivedLog, GapCause},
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
    /// Timeline and leader to which each of these indexes refers.
    timelines: BTreeMap<ShardId, (u64, NodeId)>,
    /// The archived indexes as last recorded in the repository, and the time of that record.
    recorded: Option<(BTreeMap<ShardId, u64>, Instant)>,
    /// Last entry of each Raft group that does not follow the last generation.
    generation_covers: BTreeMap<ShardId, u64>,
    /// Time up to which all groups are archived.
    pub until: Option<Timestamp>,
    /// Raft groups whose archived log has a gap, each with its description. The next snapshot
    /// closes the gap.
    pub gaps: BTreeMap<ShardId, String>,
    /// Reason why the last archiving round failed.
    pub problem: Option<String>,
    /// True if that reason is a rollback of the cluster's data.
    pub is_diverged: bool,
    /// Time at which backups resumed after the last rollback, in Unix milliseconds.
    resumed_ms: Option<i64>,
    /// Ends of the histories that rollbacks have abandoned, until they are dismissed.
    pub abandoned_ms: Vec<i64>,
    recovery: RollbackRecovery,
}

impl ArchiveState {
    /// Archives the entries committed since the last round, or continues the recovery from a
    /// rollback. `started` is the start time of this process.
    pub async fn advance(
        &mut self,
        workers: &BackupWorkers,
        replicas: &Replicas,
        job: &BackupJob,
        started: Timestamp,
    ) {
        let mut result = self.run_round(workers, replicas, job).await;
        if result.as_ref().is_err_and(TaskError::is_rollback)
            && let Ok(mut guard) = RollbackGuard::open_unchecked(workers, replicas, job).await
            && guard.record.stage == RollbackStage::Detected
        {
            let recovered = Box::pin(self.recovery.advance(&mut guard, started)).await;
            result = match recovered {
                Ok(()) => {
                    *self = ArchiveState::default();
                    self.run_round(workers, replicas, job).await
                }
                Err(cause) if cause.is_rollback() => Err(cause),
                Err(cause) => {
                    Err(TaskError::RolledBack(format!("backups cannot resume yet: {cause}")))
                }
            };
        }
        if matches!(result, Err(TaskError::Cloned(_) | TaskError::Superseded(_)))
            && let Ok(mut guard) = RollbackGuard::open_unchecked(workers, replicas, job).await
            && let Err(error) = Box::pin(self.recovery.skip(&mut guard, started)).await
        {
            result = result.map_err(|refusal| {
                TaskError::RolledBack(format!("{refusal}. UIDs may still be reused: {error}"))
            });
        }
        self.is_diverged = result.as_ref().is_err_and(TaskError::is_rollback);
        self.problem = result.err().map(|problem| problem.to_string());
    }

    /// True if the present cannot be restored from the last snapshot, taken at `last_ms`.
    pub fn needs_snapshot(&self, last_ms: Option<i64>) -> bool {
        // A time in the future comes from a wrong clock, and no snapshot would pass it.
        let resumed_ms = self.resumed_ms.filter(|ms| *ms <= Timestamp::now().0);
        !self.gaps.is_empty() || resumed_ms > last_ms
    }

    async fn run_round(
        &mut self,
        workers: &BackupWorkers,
        replicas: &Replicas,
        job: &BackupJob,
    ) -> Result<(), TaskError> {
        let begun = Timestamp::now();
        // A stalled move must not stop backups.
        if let Err(error) = Box::pin(renew_moved(replicas)).await {
            warn!(%error, "cannot renew the UIDVALIDITY of moved accounts after a rollback; will retry");
        }
        let mut guard = RollbackGuard::open_unchecked(workers, replicas, job).await?;
        self.follow_repository(&guard).await?;
        guard.check_stage()?;
        Box::pin(self.recovery.answer_claim(&mut guard)).await?;
        if let RollbackStage::Resumed(time_ms) = guard.record.stage
            && (self.resumed_ms != Some(time_ms) || !self.abandoned_ms.is_empty())
        {
            self.abandoned_ms = guard.with_writer(BackupWriter::abandoned_ends).await?;
            self.resumed_ms = Some(time_ms);
        }
        self.archive_all(workers, replicas, job, &guard).await?;
        self.record_end(workers, job, begun).await?;
        self.until = Some(begun);
        self.recovery.note_archived(begun);
        Ok(())
    }

    /// Resets the state if the target now holds a different repository, for example after a disk
    /// swap. Forgets the archived indexes if another coordinator has written since, which after
    /// the revert of a running VM was this process itself.
    async fn follow_repository(&mut self, guard: &RollbackGuard<'_>) -> Result<(), TaskError> {
        let repository = Some(guard.repository());
        if self.repository != repository {
            *self = ArchiveState { repository, ..ArchiveState::default() };
        }
        if let Some((recorded, _)) = &self.recorded
            && guard.has_other_end(recorded).await?
        {
            self.archived.clear();
            self.recorded = None;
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
        guard: &RollbackGuard<'_>,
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
            self.archived.retain(|shard, _| groups.iter().any(|group| group.shard == *shard));
        }
        for group in &groups {
            // A shard can be recovered on another node while this one keeps running. Two recoveries
            // from different replicas get the same timeline, but not the same leader.
            let current = (group.timeline, group.leader);
            if self.timelines.insert(group.shard, current) != Some(current) {
                self.archived.remove(&group.shard);
                self.generation_covers.remove(&group.shard);
            }
        }
        // Check all groups before any is archived: a rollback may show in only one of them.
        let mut behind = Vec::new();
        for group in &groups {
            match self.archived.get(&group.shard) {
                Some(last) if *last >= group.committed_index => {}
                Some(_) => behind.push(group),
                None => match guard.check_log(group).await {
                    Ok(()) => behind.push(group),
                    Err(cause) if cause.is_rollback() => return Err(cause),
                    Err(cause) => failure = failure.and(Err(cause)),
                },
            }
        }
        let is_generation_due = self.is_generation_due(&groups);
        if behind.is_empty() && (failure.is_err() || !is_generation_due) {
            // A node that has restarted retains its entire log again.
            workers.announce_archived(&job.to, marks_by_node(&groups, &self.archived));
            return failure;
        }
        guard.check_generation(&groups).await?;
        if is_generation_due && guard.raise_generation(&groups).await {
            self.note_generation(&groups);
        }
        let archived = &self.archived;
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
        workers.announce_archived(&job.to, marks_by_node(&groups, &self.archived));
        failure
    }

    /// True if a rollback could undo an entry without also undoing a generation. It would go
    /// unnoticed once the log is compacted.
    fn is_generation_due(&self, groups: &[BackedUpGroup]) -> bool {
        let covered = |group: &BackedUpGroup| self.generation_covers.get(&group.shard).copied();
        groups.iter().any(|group| covered(group) < Some(group.committed_index))
    }

    fn note_generation(&mut self, groups: &[BackedUpGroup]) {
        // The generation's own entry must not keep an idle archive busy.
        let covered = |group: &BackedUpGroup| {
            (group.shard, group.committed_index + u64::from(group.shard == ShardId::META))
        };
        self.generation_covers = groups.iter().map(covered).collect();
    }

    fn note(&mut self, shard: ShardId, log: &ArchivedLog) {
        self.archived.insert(shard, log.index);
        let Some((first, last)) = log.gap else {
            return;
        };
        let gap = if log.cause == Some(GapCause::Recovery) {
            warn!(%shard, "the shard was recovered or rolled back; its backup continues on a new timeline, and a new snapshot starts now");
            format!("shard {shard} has no snapshot on its new timeline yet")
        } else {
            warn!(%shard, first, last, "part of the Raft log was purged before it could be archived, so that period cannot \
             be restored. A new snapshot starts now and closes the gap");
            let (entries, verb) = match first == last {
                true => (format!("entry {first}"), "was"),
                false => (format!("entries {first} to {last}"), "were"),
            };
            format!(
                "{entries} of the Raft log of shard {shard} {verb} purged before being \
                 archived; the next snapshot closes the gap"
            )
        };
        self.gaps.insert(shard, gap);
    }
}

/// Archives a group's log after index `after`, or else after the end of its archive.
///
/// # Errors
/// Fails if no replica can archive the log.
pub async fn archive_group(
    workers: &BackupWorkers,
    job: &BackupJob,
    group: &BackedUpGroup,
    after: Option<u64>,
) -> Result<ArchivedLog, TaskError> {
    let (shard, until) = (group.shard, group.committed_index);
    let nodes = own_first(&group.nodes, job.only_seen_by(workers.own_id));
    let archive = |node, after| workers.archive_log(node, job, shard, after, until);
    archive_from_replicas(shard, nodes, group.learners.clone(), after, archive).await
}

/// Archives from the first node that succeeds, and asks the others, and then the learners, for the
/// entries that it lacks.
async fn archive_from_replicas<F: Future<Output = Result<ArchivedLog, TaskError>>>(
    shard: ShardId,
    nodes: Vec<NodeId>,
    learners: Vec<NodeId>,
    after: Option<u64>,
    archive: impl Fn(NodeId, Option<u64>) -> F,
) -> Result<ArchivedLog, TaskError> {
    let mut result: Result<ArchivedLog, TaskError> = Err(TaskError::NoReplica(shard));
    let mut nodes = nodes.into_iter();
    for node in nodes.by_ref() {
        result = archive(node, after).await;
        if result.is_ok() {
            break;
        }
    }
    let mut log = result?;
    for node in nodes.chain(learners) {
        match (log.gap, log.cause) {
            (Some((first, last)), Some(GapCause::Purged)) => {
                if let Ok(other) = archive(node, Some(first.saturating_sub(1))).await {
                    let gap = other.gap.map(|(from, to)| (from, to.min(last)));
                    log.gap = gap.filter(|(from, to)| from <= to);
                }
            }
            // Only the recovered replica has the start of the timeline. A snapshot is due anyway.
            (Some(_), Some(GapCause::Recovery)) => drop(archive(node, Some(0)).await),
            _ => break,
        }
    }
    Ok(log)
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
        state.note(ShardId(1), &ArchivedLog::up_to(1));
        assert!(state.is_record_due());
    }

    #[test]
    fn every_change_but_its_own_raises_the_generation() {
        let groups = |meta, mail| {
            [(ShardId::META, meta), (ShardId(1), mail)].map(|(shard, committed_index)| {
                BackedUpGroup {
                    shard,
                    committed_index,
                    timeline: 0,
                    leader: NodeId(1),
                    nodes: Vec::new(),
                    learners: Vec::new(),
                    members: Vec::new(),
                }
            })
        };
        let mut state = ArchiveState::default();
        assert!(state.is_generation_due(&groups(5, 9)));
        state.note_generation(&groups(5, 9));
        for (meta, mail, is_due) in [(6, 9, false), (7, 9, true), (6, 10, true)] {
            assert_eq!(state.is_generation_due(&groups(meta, mail)), is_due);
        }
    }

    /// Archives from replicas that send these responses; `null` is a failure. Returns the remaining
    /// gap, and the index after which each replica was asked to archive.
    async fn archive(responses: &[&str]) -> (Option<(u64, u64)>, Vec<Option<u64>>) {
        let asked = std::cell::RefCell::new(Vec::new());
        let nodes = (0..responses.len() as u64).map(NodeId).collect();
        let log = archive_from_replicas(ShardId(1), nodes, Vec::new(), None, |node, after| {
            asked.borrow_mut().push(after);
            let log = serde_json::from_str(responses[node.0 as usize]);
            std::future::ready(log.map_err(|_| TaskError::ReplicaLagging))
        });
        let gap = log.await.unwrap().gap;
        (gap, asked.into_inner())
    }

    const COMPLETE: &str = r#"{"index":30}"#;

    #[tokio::test]
    async fn other_replicas_fill_the_gap_of_a_new_one() {
        let new = r#"{"index":30,"gap":[11,20],"cause":"purged"}"#;
        let older = r#"{"index":30,"gap":[11,15],"cause":"purged"}"#;
        let filled = archive(&["null", new, older, COMPLETE, COMPLETE]).await;
        assert_eq!(filled, (None, vec![None, None, Some(10), Some(10)]));
        assert_eq!(archive(&[new, older, new, "null"]).await.0, Some((11, 15)));
    }

    #[tokio::test]
    async fn a_learner_fills_a_gap_but_does_not_replace_the_archiver() {
        let (primary, standby) = (NodeId(1), NodeId(2));
        let caught_up = r#"{"index":30,"gap":[11,20],"cause":"purged"}"#;
        for (response, expected) in [(caught_up, Some(None)), ("null", None)] {
            let archive = |node: NodeId, _after: Option<u64>| {
                let response = if node == primary { response } else { COMPLETE };
                let log = serde_json::from_str::<ArchivedLog>(response);
                std::future::ready(log.map_err(|_| TaskError::ReplicaLagging))
            };
            let log =
                archive_from_replicas(ShardId(1), vec![primary], vec![standby], None, archive);
            assert_eq!(log.await.ok().map(|log| log.gap), expected);
        }
    }

    #[tokio::test]
    async fn other_replicas_do_not_hide_a_recovery() {
        let recovered = r#"{"index":30,"gap":[40,40],"cause":"recovery"}"#;
        let kept = archive(&[recovered, COMPLETE]).await;
        assert_eq!(kept, (Some((40, 40)), vec![None, Some(0)]));
    }
}
