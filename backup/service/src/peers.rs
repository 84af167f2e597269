//! JSON requests between nodes for backups. Variants and fields may only be added.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::{BackupRun, BackupStatus};
use mailrook_control::{PeerService, call_peer};
use mailrook_transport::ClusterNetwork;
use mailrook_types::{Call, NodeId, ShardId, calls};
use serde::{Deserialize, Serialize};

use super::{
    error::ServiceError,
    job::BackupJob,
    log_comparison::{BackupEnd, Continuity},
    retention_marks::RetentionMark,
    rollback_step::{RollbackStep, StepReport},
    worker::{ArchivedLog, GroupProgress},
};

/// Timeout for requests that are served from memory.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for archiving part of a log, allowing for a slow repository.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(300);

/// Request to a worker or to the coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "ask")]
pub enum BackupRequest {
    /// Starts the backup of the node's replica of a group, or polls its progress.
    #[serde(rename = "backup-group")]
    Group {
        #[serde(rename = "order")]
        job: Box<BackupJob>,
        run: String,
        shard: u32,
    },
    /// Archives the log of a group.
    #[serde(rename = "backup-log")]
    Log {
        #[serde(rename = "order")]
        job: Box<BackupJob>,
        shard: u32,
        after: Option<u64>,
        until: u64,
    },
    /// Announces how far the logs are archived in the repository at `to`.
    #[serde(rename = "backup-archived")]
    Archived { to: String, marks: Vec<RetentionMark> },
    /// Compares a group's backup with its log. Only the group's leader answers.
    #[serde(rename = "backup-compare")]
    Compare { shard: u32, end: BackupEnd },
    /// Runs a step of the recovery from a rollback. Only the group's leader answers.
    #[serde(rename = "backup-rollback")]
    Rollback { shard: u32, step: RollbackStep },
    /// Discards the state of a snapshot run.
    #[serde(rename = "backup-end")]
    End { run: String },
    /// Starts a snapshot in the configured repository.
    #[serde(rename = "backup-start")]
    Start {
        /// True to create a new repository if the previously used one is missing.
        #[serde(default)]
        init: bool,
    },
    /// Moves a new or cloned site to a repository of its own.
    #[serde(rename = "backup-start-afresh")]
    StartAfresh,
    /// Returns the state of a snapshot run that the node started.
    #[serde(rename = "backup-run")]
    Run { id: String },
    /// Returns the backup status.
    #[serde(rename = "backup-status")]
    Status {
        /// True to respond without probing the repository.
        #[serde(default)]
        cached: bool,
    },
    /// Archives all logs now, because the sender is stopping. Only the coordinator answers.
    #[serde(rename = "backup-flush")]
    Flush,
}

/// Response to a [`BackupRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "answer", content = "value", rename_all = "kebab-case")]
pub enum BackupResponse {
    Group(GroupProgress),
    Log(ArchivedLog),
    Compared(Continuity),
    Rollback(StepReport),
    Done,
    /// State of a snapshot run; `None` if the node does not know the run.
    Run(Option<Box<BackupRun>>),
    Status(Option<Box<BackupStatus>>),
    /// New repository of the site; `None` if it keeps the present one.
    Repository(Option<String>),
}

calls! {
    BackupRequest => BackupResponse;

    /// Starts the backup of a Raft group, or polls its progress.
    pub fn back_up_group(job: &BackupJob, run: &str, shard: ShardId) -> GroupProgress {
        BackupRequest::Group { job: Box::new(job.clone()), run: run.to_owned(), shard: shard.0 };
        BackupResponse::Group(progress) => progress,
    }

    /// Moves a new or cloned site to a repository of its own.
    pub fn start_afresh() -> Option<String> {
        BackupRequest::StartAfresh;
        BackupResponse::Repository(repository) => repository,
    }

    /// Archives the log of a group.
    pub fn archive_log(
        job: &BackupJob,
        shard: ShardId,
        after: Option<u64>,
        until: u64,
    ) -> ArchivedLog {
        BackupRequest::Log { job: Box::new(job.clone()), shard: shard.0, after, until };
        BackupResponse::Log(archived) => archived,
    }

    /// Announces how far the logs are archived.
    pub fn announce_archived(to: &str, marks: Vec<RetentionMark>) -> () {
        BackupRequest::Archived { to: to.to_owned(), marks };
        BackupResponse::Done => (),
    }

    /// Compares a group's backup with its leader's log.
    pub fn compare_log(shard: ShardId, end: BackupEnd) -> Continuity {
        BackupRequest::Compare { shard: shard.0, end };
        BackupResponse::Compared(continuity) => continuity,
    }

    /// Runs a step of the recovery from a rollback.
    pub fn run_rollback_step(shard: ShardId, step: RollbackStep) -> StepReport {
        BackupRequest::Rollback { shard: shard.0, step };
        BackupResponse::Rollback(report) => report,
    }

    /// Discards the state of a snapshot run.
    pub fn end_run(run: &str) -> () {
        BackupRequest::End { run: run.to_owned() };
        BackupResponse::Done => (),
    }

    /// Starts a snapshot in the configured repository.
    pub fn start_snapshot(init: bool) -> BackupRun {
        BackupRequest::Start { init };
        BackupResponse::Run(Some(run)) => *run,
    }

    /// Returns the state of a snapshot run; `None` if the node does not know it.
    pub fn look_up_run(id: &str) -> Option<Box<BackupRun>> {
        BackupRequest::Run { id: id.to_owned() };
        BackupResponse::Run(run) => run,
    }

    /// Returns the backup status; `None` if the node has no repository configured.
    pub fn backup_status(cached: bool) -> Option<Box<BackupStatus>> {
        BackupRequest::Status { cached };
        BackupResponse::Status(status) => status,
    }
}

impl BackupRequest {
    fn timeout(&self) -> Duration {
        match self {
            BackupRequest::Log { .. } | BackupRequest::Rollback { .. } => ARCHIVE_TIMEOUT,
            _ => REQUEST_TIMEOUT,
        }
    }
}

/// Sends a call to another node.
///
/// # Errors
/// Fails if the node is unreachable or refuses the request.
pub async fn send<T>(
    network: &Arc<dyn ClusterNetwork>,
    node: NodeId,
    call: Call<BackupRequest, BackupResponse, T>,
) -> Result<T, ServiceError> {
    let timeout = call.request.timeout();
    let response = call_peer(network, node, PeerService::Backup, &call.request, timeout).await?;
    Ok(call.decoder.decode(response)?)
}

/// Has the coordinator on `node` archive all logs now.
///
/// # Errors
/// Fails if the node is unreachable or cannot archive.
pub async fn flush_archive(
    network: &Arc<dyn ClusterNetwork>,
    node: NodeId,
) -> Result<(), ServiceError> {
    let request = BackupRequest::Flush;
    let _: BackupResponse =
        call_peer(network, node, PeerService::Backup, &request, request.timeout()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::S3Access;
    use mailrook_backup::RepositorySecrets;
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_keep_the_field_names_of_older_nodes() {
        let job = BackupJob {
            to: "/mnt/backup".to_owned(),
            s3: S3Access::default(),
            recipients: Vec::new(),
            secrets: RepositorySecrets::generate().unwrap(),
            rate_max: 0,
        };
        for sent in [
            json!({ "ask": "backup-group", "order": job, "run": "1-a", "shard": 1 }),
            json!({ "ask": "backup-log", "order": job, "shard": 1, "after": 2, "until": 3 }),
            json!({ "ask": "backup-rollback", "shard": 1, "step": { "leave-timeline": 2 } }),
        ] {
            let request: BackupRequest = serde_json::from_value(sent.clone()).unwrap();
            assert_eq!(serde_json::to_value(request).unwrap(), sent);
        }
    }
}
