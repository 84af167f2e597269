//! Failures of the backup service: of its settings, of its tasks, and of requests to it.

use std::{io, path::PathBuf};

use mailrook_admin_api::list_shards;
use mailrook_admin_host::AdminError;
use mailrook_backup::{BackupError, KeyError};
use mailrook_cluster::GroupError;
use mailrook_cold::TierError;
use mailrook_control::PeerCallError;
use mailrook_kv::KvError;
use mailrook_store_api::StoreError;
use mailrook_types::{ShardId, UnexpectedReply};
use thiserror::Error;
use tokio::task::JoinError;

/// Mistake in the backup settings of the configuration or of a request. A retry fails until an
/// administrator corrects it.
#[derive(Debug, Error)]
pub enum SettingsError {
    /// No repository is configured.
    #[error("backup.to is not set")]
    NoRepository,
    /// The repository location is neither a directory nor a bucket.
    #[error(transparent)]
    Location(BackupError),
    /// A recipient is not a public key.
    #[error(transparent)]
    Recipient(KeyError),
    /// The file with the S3 secret key cannot be read.
    #[error("cannot read {}: {cause}", path.display())]
    UnreadableSecret {
        /// Path of the file.
        path: PathBuf,
        /// Error from reading it.
        cause: io::Error,
    },
    /// The file with the S3 secret key is empty, too long, or has several lines.
    #[error("{}: expected one line that contains only the secret key", .0.display())]
    InvalidSecret(PathBuf),
}

/// Failure of a snapshot, an archiving round or a maintenance task. The schedule retries after any
/// of them, and shows the text in the status meanwhile.
#[derive(Debug, Error)]
pub enum TaskError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The repository cannot be read or written.
    #[error(transparent)]
    Repository(#[from] BackupError),
    /// Verification found these problems in the repository.
    #[error("{0}")]
    Damaged(String),
    /// A request to the directory or to another node failed.
    #[error(transparent)]
    Request(#[from] ServiceError),
    /// A worker failed to back up a group, and reported this cause.
    #[error("{0}")]
    Worker(String),
    #[error("{} has no leader", list_shards(&[*.0]))]
    NoLeader(ShardId),
    #[error("{} is stopped: {cause}", list_shards(&[*shard]))]
    GroupStopped { shard: ShardId, cause: String },
    #[error("no node has a running replica of shard {0}")]
    NoReplica(ShardId),
    /// This node's replica cannot be read. Another node's may be.
    #[error(transparent)]
    Replica(#[from] GroupError),
    #[error("the replica's state was not available for reading")]
    StateUnavailable,
    #[error("the replica has damaged message bodies")]
    BodiesDamaged,
    #[error(
        "cannot read attachments that this repository lacks from the cold tier: {0}; see `mailrook \
         cold status`"
    )]
    ColdTier(TierError),
    /// A pack was found damaged, or marked for removal, after the read had counted on it.
    #[error("the repository changed during the backup")]
    RepositoryChanged,
    #[error("the local replica is lagging")]
    ReplicaLagging,
    #[error(
        "the Raft log of shard {0} was purged before it was archived: the backup cannot keep up \
         with incoming changes. Raise store.log_max or backup.rate_max"
    )]
    LogPurged(ShardId),
    /// The state that was read belongs to an abandoned timeline.
    #[error("shard {0} was recovered during the backup")]
    Recovered(ShardId),
    /// The repository at this location is on a later timeline than the cluster.
    #[error(
        "{0} continues from a quorum recovery that these nodes lack: stop them if they were \
         replaced, or else set backup.to to a new directory or prefix"
    )]
    Superseded(String),
    /// The repository at this location belongs to another copy of the cluster.
    #[error(
        "another copy of this server was found writing to {0}, so this one no longer does: stop the \
         copy that you do not need, and if you keep this one, run `mailrook recover --start-afresh`"
    )]
    Cloned(String),
    /// The cluster was rolled back, and has not started its new timeline, for this reason.
    #[error("the server's data was rolled back; {0}")]
    RolledBack(String),
    /// The read was cancelled, or the coordinator stopped polling it.
    #[error("the read was cancelled")]
    Cancelled,
    /// The task panicked.
    #[error("the task ended without a result")]
    Panicked,
    /// A bug, or a thread that could not be started.
    #[error("{0}")]
    Internal(String),
}

impl TaskError {
    /// True if the cluster's data does not continue the history in the repository.
    pub fn is_rollback(&self) -> bool {
        matches!(
            self,
            TaskError::Repository(BackupError::Diverged { .. })
                | TaskError::Superseded(_)
                | TaskError::Cloned(_)
                | TaskError::RolledBack(_)
        )
    }
}

impl From<KvError> for TaskError {
    fn from(error: KvError) -> TaskError {
        TaskError::Repository(error.into())
    }
}

impl From<JoinError> for TaskError {
    fn from(error: JoinError) -> TaskError {
        TaskError::Internal(error.to_string())
    }
}

/// Failure of a request from an administrator or from another node.
#[derive(Debug, Error)]
pub enum ServiceError {
    /// The directory or another node is unavailable, or the coordinator has changed. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The request, the configuration or the repository needs an administrator's attention.
    #[error("{0}")]
    Refused(String),
}

impl From<SettingsError> for ServiceError {
    fn from(error: SettingsError) -> ServiceError {
        ServiceError::Refused(error.to_string())
    }
}

impl From<TaskError> for ServiceError {
    fn from(error: TaskError) -> ServiceError {
        match error {
            TaskError::Request(error) => error,
            TaskError::NoLeader(_) => ServiceError::Unavailable(error.to_string()),
            _ => ServiceError::Refused(error.to_string()),
        }
    }
}

impl From<UnexpectedReply> for ServiceError {
    fn from(error: UnexpectedReply) -> ServiceError {
        ServiceError::Refused(error.to_string())
    }
}

impl From<StoreError> for ServiceError {
    fn from(error: StoreError) -> ServiceError {
        match error {
            StoreError::Unavailable(_) => ServiceError::Unavailable(error.to_string()),
            _ => ServiceError::Refused(error.to_string()),
        }
    }
}

impl From<PeerCallError> for ServiceError {
    fn from(error: PeerCallError) -> ServiceError {
        match error {
            PeerCallError::Unreachable(cause) | PeerCallError::NotReady(cause) => {
                ServiceError::Unavailable(cause)
            }
            _ => ServiceError::Refused(error.to_string()),
        }
    }
}

impl From<ServiceError> for PeerCallError {
    fn from(error: ServiceError) -> PeerCallError {
        match error {
            ServiceError::Unavailable(cause) => PeerCallError::Unreachable(cause),
            ServiceError::Refused(cause) => PeerCallError::Refused(cause),
        }
    }
}

impl From<ServiceError> for AdminError {
    fn from(error: ServiceError) -> AdminError {
        match error {
            ServiceError::Unavailable(cause) => AdminError::Unavailable(cause),
            ServiceError::Refused(cause) => AdminError::Refused(cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_coordinators_error_reaches_the_administrator() {
        let forwarded =
            |error: ServiceError| AdminError::from(ServiceError::from(PeerCallError::from(error)));
        let no_quorum = StoreError::Unavailable("no leader".into());
        assert!(matches!(forwarded(no_quorum.into()), AdminError::Unavailable(_)));
        assert!(matches!(forwarded(SettingsError::NoRepository.into()), AdminError::Refused(_)));
    }

    #[test]
    fn failed_archiving_is_sent_as_a_refusal_with_its_text() {
        let sent = PeerCallError::from(ServiceError::from(TaskError::ReplicaLagging));
        assert!(
            matches!(sent, PeerCallError::Refused(text) if text == "the local replica is lagging")
        );
    }
}
