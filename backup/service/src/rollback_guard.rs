//! Detection of a rollback of the data directory, before the coordinator changes a repository.
//!
//! A rolled-back cluster reuses log indexes on the same timeline. Its archive would skip the new
//! entries, and later splice both histories. It therefore writes nothing until it has
//! [a new timeline](crate::rollback_recovery).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_backup::{BackupError, BackupWriter, RepositoryId};
use mailrook_types::{NodeId, ShardId, Timestamp};
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::{
    access::BackupWorkers,
    error::TaskError,
    generation::GenerationCounter,
    job::BackupJob,
    log_comparison::{BackupEnd, Continuity, compare_on_leader},
    peers,
    replicas::{BackedUpGroup, Replicas},
    rollback_record::{RollbackRecord, RollbackStage},
};

/// Delay before a comparison is repeated; long enough for a transfer of leadership.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Checks that the cluster continues the history in a repository. Each check fails with an error
/// that [is a rollback](TaskError::is_rollback) if it does not, and with another if that is unknown.
pub struct RollbackGuard<'a> {
    pub replicas: &'a Replicas,
    /// Last rollback, as of the time at which the guard was opened.
    pub record: RollbackRecord,
    job: &'a BackupJob,
    writer: Arc<BackupWriter>,
}

impl<'a> RollbackGuard<'a> {
    /// Opens the job's repository, and checks that no known rollback forbids writing to it.
    pub async fn open(
        workers: &BackupWorkers,
        replicas: &'a Replicas,
        job: &'a BackupJob,
    ) -> Result<RollbackGuard<'a>, TaskError> {
        let guard = RollbackGuard::open_unchecked(workers, replicas, job).await?;
        guard.check_stage()?;
        Ok(guard)
    }

    /// Opens the job's repository, even after a rollback.
    pub async fn open_unchecked(
        workers: &BackupWorkers,
        replicas: &'a Replicas,
        job: &'a BackupJob,
    ) -> Result<RollbackGuard<'a>, TaskError> {
        let (worker, opened) = (Arc::clone(&workers.own), job.clone());
        let writer = spawn_blocking(move || worker.archive(&opened)).await??;
        let repository = writer.repository().to_string();
        let record = RollbackRecord::read(&replicas.directory, &repository).await?;
        Ok(RollbackGuard { replicas, record, job, writer })
    }

    /// Checks the record of the last rollback.
    pub fn check_stage(&self) -> Result<(), TaskError> {
        let target = self.job.to.clone();
        match self.record.stage {
            RollbackStage::Absent | RollbackStage::Resumed(_) => Ok(()),
            RollbackStage::Detected => Err(BackupError::Diverged { target }.into()),
            RollbackStage::Cloned => Err(TaskError::Cloned(target)),
        }
    }

    /// Changes the record of the last rollback. Fails if another task has changed it.
    pub async fn update_record(
        &mut self,
        change: impl FnOnce(&mut RollbackRecord),
    ) -> Result<(), TaskError> {
        let mut next = self.record.clone();
        change(&mut next);
        self.store_record(&next).await?;
        self.record = next;
        Ok(())
    }

    /// Last positions of a group in the repository. Lists the group's whole archive.
    pub async fn backup_end(&self, shard: ShardId) -> Result<BackupEnd, TaskError> {
        let end = self.with_writer(move |writer| {
            Ok(BackupEnd {
                archive: writer.archived_to(shard.0)?,
                snapshot: writer.snapshot_position(shard.0)?,
            })
        });
        end.await
    }

    /// Id of the repository.
    pub fn repository(&self) -> RepositoryId {
        self.writer.repository()
    }

    /// True if the repository records another end of the archive than `recorded`.
    pub async fn has_other_end(
        &self,
        recorded: &BTreeMap<ShardId, u64>,
    ) -> Result<bool, TaskError> {
        let stored = self.with_writer(BackupWriter::all_archived).await?;
        let recorded = recorded.iter().map(|(shard, index)| (shard.0, *index));
        Ok(stored.is_some_and(|stored| !recorded.eq(stored)))
    }

    /// Checks the logs of `groups`, and the generation.
    pub async fn check_all(&self, groups: &[BackedUpGroup]) -> Result<(), TaskError> {
        for group in groups {
            self.check_log(group).await?;
        }
        self.check_generation(groups).await
    }

    /// Checks a group's log on its leader, which needs no access to the repository. Lists the
    /// group's whole archive.
    pub async fn check_log(&self, group: &BackedUpGroup) -> Result<(), TaskError> {
        let shard = group.shard;
        let end = self.backup_end(shard).await?;
        if end == BackupEnd::default() {
            return Ok(());
        }
        let mut compared = self.compare_on(group.leader, shard, end).await;
        if compared.is_err() && !self.replicas.is_alone {
            tokio::time::sleep(RETRY_PAUSE).await;
            let leader = self.replicas.leader(shard).await?;
            compared = self.compare_on(leader, shard, end).await;
        }
        self.enforce(compared?).await
    }

    /// Checks the generation. `groups` must include the meta group.
    pub async fn check_generation(&self, groups: &[BackedUpGroup]) -> Result<(), TaskError> {
        let Some(stored) = self.with_writer(BackupWriter::generation).await? else {
            return Ok(());
        };
        let counter = self.counter(groups)?;
        self.enforce(counter.compare(stored).await?).await?;
        // A quorum recovery of a copy from before the last rollback has skipped too few UIDs.
        if stored.timeline != counter.timeline {
            let counts = self.with_writer(BackupWriter::skip_counts).await?;
            if counts.current > self.record.skips {
                return self.enforce(Continuity::Diverged).await;
            }
        }
        Ok(())
    }

    /// Removes the repository's mark of divergence, if it has one. All checks must have just passed.
    pub async fn clear_mark(&self) -> Result<(), TaskError> {
        if self.with_writer(BackupWriter::is_diverged).await? {
            self.with_writer(BackupWriter::clear_diverged).await?;
        }
        Ok(())
    }

    /// Raises the generation, which must have just been checked. A failure is only logged, because
    /// a cluster that refuses writes must still be backed up. Returns true on success.
    pub async fn raise_generation(&self, groups: &[BackedUpGroup]) -> bool {
        let raise = async {
            let counter = self.counter(groups)?;
            let raised = counter.raise().await?;
            self.with_writer(move |writer| writer.record_generation(raised)).await
        };
        let raised = raise.await;
        if let Err(error) = &raised {
            warn!(%error, "cannot raise the generation of the backup repository; will retry");
        }
        raised.is_ok()
    }

    fn counter(&self, groups: &[BackedUpGroup]) -> Result<GenerationCounter<'a>, TaskError> {
        let meta = groups.iter().find(|group| group.shard == ShardId::META);
        Ok(GenerationCounter {
            directory: &self.replicas.directory,
            timeline: meta.ok_or(TaskError::NoLeader(ShardId::META))?.timeline,
            repository: self.repository().to_string(),
        })
    }

    async fn compare_on(
        &self,
        leader: NodeId,
        shard: ShardId,
        end: BackupEnd,
    ) -> Result<Continuity, TaskError> {
        let Replicas { node, network, .. } = self.replicas;
        if leader == node.node_id() {
            return compare_on_leader(node, shard, end).await;
        }
        Ok(peers::send(network, leader, peers::compare_log(shard, end)).await?)
    }

    async fn enforce(&self, continuity: Continuity) -> Result<(), TaskError> {
        if continuity == Continuity::Continuous {
            return Ok(());
        }
        let diverged = self.with_writer(|writer| Ok(writer.mark_diverged())).await?;
        if continuity == Continuity::Superseded {
            return Err(TaskError::Superseded(self.job.to.clone()));
        }
        let detected = RollbackRecord {
            stage: RollbackStage::Detected,
            detected_ms: Timestamp::now().0,
            ..RollbackRecord::default()
        };
        if let Err(error) = self.store_record(&detected).await {
            warn!(%error, "cannot record the rollback; will retry");
        }
        Err(diverged.into())
    }

    async fn store_record(&self, next: &RollbackRecord) -> Result<(), TaskError> {
        let (directory, repository) = (&self.replicas.directory, self.repository().to_string());
        Ok(self.record.replace(directory, &repository, next).await?)
    }

    /// Runs a blocking call on the repository.
    pub async fn with_writer<T: Send + 'static>(
        &self,
        call: impl FnOnce(&BackupWriter) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, TaskError> {
        let writer = Arc::clone(&self.writer);
        Ok(spawn_blocking(move || call(&writer)).await??)
    }
}
