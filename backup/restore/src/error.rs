//! Errors of a restore, classified by whether it can go on.

use std::fmt::Display;

use mailrook_admin_api::AdminClientError;
use mailrook_backup::BackupError;
use mailrook_migrate_mailbox::MailError;
use mailrook_types::UnexpectedReply;
use thiserror::Error;

/// Failure of a restore, or of one of its items.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// Part of the backup is corrupt or missing. The restore lists the loss, and continues.
    #[error("{0}")]
    Damaged(String),
    /// The destination does not accept an item. The restore lists it, and continues.
    #[error("{0}")]
    Refused(String),
    /// The repository, server or cold tier is unreachable. The restore stops; a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The operator must correct something, such as the key. The restore stops.
    #[error("{0}")]
    Failed(String),
}

/// Creates a [`RestoreError::Damaged`].
pub fn damaged(cause: impl Display) -> RestoreError {
    RestoreError::Damaged(cause.to_string())
}

/// Creates a [`RestoreError::Failed`].
pub fn failed(cause: impl Display) -> RestoreError {
    RestoreError::Failed(cause.to_string())
}

impl From<BackupError> for RestoreError {
    fn from(error: BackupError) -> RestoreError {
        match error {
            BackupError::Damaged { .. }
            | BackupError::Missing { .. }
            | BackupError::LogGap { .. } => damaged(error),
            BackupError::Unreachable { .. } => RestoreError::Unavailable(error.to_string()),
            BackupError::NoRepository { .. }
            | BackupError::Foreign { .. }
            | BackupError::Diverged { .. }
            | BackupError::TooNew { .. }
            | BackupError::WrongKey { .. }
            | BackupError::OtherKey { .. }
            | BackupError::Full { .. }
            | BackupError::Refused { .. }
            | BackupError::PruneBlocked { .. }
            | BackupError::MisdatedLog { .. }
            | BackupError::Unordered { .. }
            | BackupError::Target(_)
            | BackupError::Key(_)
            | BackupError::NoSnapshot(_)
            | BackupError::Scratch(_)
            | BackupError::Store(_)
            | BackupError::TooSlow => failed(error),
        }
    }
}

impl From<AdminClientError> for RestoreError {
    fn from(error: AdminClientError) -> RestoreError {
        match error {
            AdminClientError::Refused(refusal) => RestoreError::Refused(refusal),
            AdminClientError::Unreachable { .. } | AdminClientError::Unavailable(_) => {
                RestoreError::Unavailable(error.to_string())
            }
        }
    }
}

impl From<MailError> for RestoreError {
    fn from(error: MailError) -> RestoreError {
        match error {
            // A folder may just have been renamed, and the next run finds it.
            MailError::Unavailable(_) | MailError::NoSuchFolder => {
                RestoreError::Unavailable(error.to_string())
            }
            _ => RestoreError::Refused(error.to_string()),
        }
    }
}

impl From<UnexpectedReply> for RestoreError {
    fn from(error: UnexpectedReply) -> RestoreError {
        failed(error)
    }
}
