//! Errors of reading and writing an account's mail.

use mailrook_admin_api::AdminClientError;
use mailrook_store_api::{StoreError, shard::CommandRefusal};
use mailrook_types::UnexpectedReply;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Failure of a whole call. The failure of a single message is an
/// [`AddOutcome`](crate::AddOutcome).
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum MailError {
    /// The store or the server is unreachable, or the disk is full. A part of the call may have
    /// taken effect; repeating it is safe.
    #[error("{0}")]
    Unavailable(String),
    /// The fencing token is stale. The worker must stop.
    #[error("another worker has taken over the account's migration")]
    Superseded,
    /// The account does not exist.
    #[error("there is no such account")]
    NoSuchAccount,
    /// The folder does not exist, or was replaced by another one with its name.
    #[error("there is no such folder")]
    NoSuchFolder,
    /// The call was refused, and retrying it unchanged cannot succeed.
    #[error("{0}")]
    Refused(String),
}

impl From<StoreError> for MailError {
    fn from(error: StoreError) -> MailError {
        let text = error.to_string();
        match error {
            StoreError::Unavailable(_) | StoreError::Full(_) => MailError::Unavailable(text),
            StoreError::Unacceptable(_) | StoreError::Damaged(_) | StoreError::Internal(_) => {
                MailError::Refused(text)
            }
        }
    }
}

impl From<CommandRefusal> for MailError {
    fn from(refusal: CommandRefusal) -> MailError {
        match refusal {
            CommandRefusal::StaleMigration => MailError::Superseded,
            CommandRefusal::NoSuchAccount => MailError::NoSuchAccount,
            CommandRefusal::NoSuchMailbox => MailError::NoSuchFolder,
            CommandRefusal::StaleOperation | CommandRefusal::BodyMissing => {
                MailError::Unavailable(refusal.to_string())
            }
            other => MailError::Refused(other.to_string()),
        }
    }
}

impl From<AdminClientError> for MailError {
    fn from(error: AdminClientError) -> MailError {
        match error {
            AdminClientError::Refused(refusal) => MailError::Refused(refusal),
            other => MailError::Unavailable(other.to_string()),
        }
    }
}

impl From<UnexpectedReply> for MailError {
    fn from(error: UnexpectedReply) -> MailError {
        MailError::Refused(format!("{error}; is the server running a different version?"))
    }
}
