//! Dispatches backup work: by direct call on this node, and by network request to other nodes.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_supervisor::meter_blocking;
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId};

use super::{
    error::{ServiceError, TaskError},
    job::BackupJob,
    peers,
    retention_marks::RetentionMark,
    worker::{ArchivedLog, BackupWorker, GroupProgress},
};

/// Access to the backup workers of all nodes.
#[derive(Clone)]
pub struct BackupWorkers {
    pub own: Arc<BackupWorker>,
    pub own_id: NodeId,
    pub network: Arc<dyn ClusterNetwork>,
}

impl BackupWorkers {
    /// Starts the backup of a replica on a node, or polls its progress.
    ///
    /// # Errors
    /// Fails if the node is unreachable.
    pub async fn back_up(
        &self,
        node: NodeId,
        job: &BackupJob,
        run: &str,
        shard: ShardId,
    ) -> Result<GroupProgress, ServiceError> {
        if node == self.own_id {
            return Ok(self.own.back_up(job, run, shard));
        }
        peers::send(&self.network, node, peers::back_up_group(job, run, shard)).await
    }

    /// Requests that a node archive its log of a group. See [`BackupWorker::archive_log`].
    ///
    /// # Errors
    /// Fails if the node is unreachable, or cannot archive the log.
    pub async fn archive_log(
        &self,
        node: NodeId,
        job: &BackupJob,
        shard: ShardId,
        after: Option<u64>,
        until: u64,
    ) -> Result<ArchivedLog, TaskError> {
        if node == self.own_id {
            let (worker, job) = (Arc::clone(&self.own), job.clone());
            let archive = move || worker.archive_log(&job, shard, after, until);
            return tokio::task::spawn_blocking(|| meter_blocking("backup-archive", archive))
                .await?;
        }
        let call = peers::archive_log(job, shard, after, until);
        Ok(peers::send(&self.network, node, call).await?)
    }

    /// Lets nodes purge the entries that are archived at `to`. Does not wait, because a hung node
    /// must not delay archiving, and the next round repeats the announcement.
    pub fn announce_archived(&self, to: &str, marks: BTreeMap<NodeId, Vec<RetentionMark>>) {
        for (node, marks) in marks {
            if node == self.own_id {
                self.own.move_marks(to, &marks);
            } else {
                let network = Arc::clone(&self.network);
                let call = peers::announce_archived(to, marks);
                tokio::spawn(async move {
                    let _ = peers::send(&network, node, call).await;
                });
            }
        }
    }

    /// Notifies nodes that a snapshot run has ended. An unreachable node discards the run on its
    /// own.
    pub async fn end_run(&self, nodes: impl Iterator<Item = NodeId>, run: &str) {
        for node in nodes {
            if node == self.own_id {
                let (worker, run) = (Arc::clone(&self.own), run.to_owned());
                let _ = tokio::task::spawn_blocking(move || worker.end_run(&run)).await;
            } else {
                let _ = peers::send(&self.network, node, peers::end_run(run)).await;
            }
        }
    }
}
