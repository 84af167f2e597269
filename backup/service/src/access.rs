//! Dispatches backup work: by direct call on this node, and by network request to other nodes.

use std::sync::Arc;

use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId};

use super::{
    job::BackupJob,
    peers::{BackupRequest, BackupResponse, call},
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
    ) -> Result<GroupProgress, String> {
        if node == self.own_id {
            return Ok(self.own.back_up(job, run, shard));
        }
        let request = BackupRequest::group(job, run, shard);
        match call(&self.network, node, &request).await? {
            BackupResponse::Group(progress) => Ok(progress),
            other => Err(unexpected(&other)),
        }
    }

    /// Requests that a node archive its log of a group. See [`BackupWorker::archive_log`].
    ///
    /// # Errors
    /// Returns a description of the failure.
    pub async fn archive_log(
        &self,
        node: NodeId,
        job: &BackupJob,
        shard: ShardId,
        after: Option<u64>,
        until: u64,
    ) -> Result<ArchivedLog, String> {
        if node == self.own_id {
            let (worker, job) = (Arc::clone(&self.own), job.clone());
            let archived =
                tokio::task::spawn_blocking(move || worker.archive_log(&job, shard, after, until));
            return archived.await.map_err(|error| error.to_string())?;
        }
        let request = BackupRequest::Log {
            job: Box::new(job.clone()),
            shard: shard.0,
            after,
            until,
        };
        match call(&self.network, node, &request).await? {
            BackupResponse::Log(archived) => Ok(archived),
            other => Err(unexpected(&other)),
        }
    }

    /// Notifies nodes that a snapshot run has ended. An unreachable node discards the run on its
    /// own.
    pub async fn end_run(&self, nodes: impl Iterator<Item = NodeId>, run: &str) {
        for node in nodes {
            if node == self.own_id {
                self.own.end_run(run);
            } else {
                let request = BackupRequest::End {
                    run: run.to_owned(),
                };
                let _ = call(&self.network, node, &request).await;
            }
        }
    }
}

/// Error for a response of the wrong kind.
pub fn unexpected(response: &BackupResponse) -> String {
    format!("unexpected response from the node: {response:?}")
}
