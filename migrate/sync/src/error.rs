//! Errors that end an operation, and failures of single items, which do not.

use std::time::Duration;

use mailrook_imap_client::ClientError;
use mailrook_migrate_mailbox::MailError;
use mailrook_sieve_store::SieveError;
use mailrook_store_api::StoreError;
use thiserror::Error;

/// Failure of a whole operation. Everything done so far is kept, and the next call continues.
#[derive(Debug, Error)]
pub enum SyncError {
    /// The old server is unreachable, or keeps closing the connection.
    #[error("the old server is unavailable: {0}")]
    Unavailable(String),
    /// The old server asks for a longer pause than an operation waits by itself.
    #[error("the old server asks for a pause of {} s: {text}", .wait.as_secs())]
    Throttled {
        /// Time to wait before the next call.
        wait: Duration,
        /// Text of the old server's response.
        text: String,
    },
    /// The old server rejected the credentials.
    #[error("the old server refused the login: {0}")]
    Login(String),
    /// Retrying will not help until the administrator fixes the reported cause.
    #[error("{0}")]
    Refused(String),
    /// Another worker has taken over the account.
    #[error("another node has taken over the migration")]
    Fenced,
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl SyncError {
    /// True if a retry may succeed without any action by the administrator.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            SyncError::Unavailable(_) | SyncError::Throttled { .. } | SyncError::Store(_)
        )
    }
}

impl From<ClientError> for SyncError {
    fn from(error: ClientError) -> SyncError {
        match error {
            ClientError::Temporary(text) | ClientError::InvalidCertificate(text) => {
                SyncError::Unavailable(text)
            }
            ClientError::Throttled { wait, text } => SyncError::Throttled { wait, text },
            ClientError::LoginRefused(text) => SyncError::Login(text),
            ClientError::Refused { text, .. } => {
                SyncError::Refused(format!("the old server refused a command: {text}"))
            }
        }
    }
}

impl From<MailError> for SyncError {
    fn from(error: MailError) -> SyncError {
        match error {
            MailError::Unavailable(text) => StoreError::Unavailable(text).into(),
            MailError::Superseded => SyncError::Fenced,
            other => SyncError::Refused(other.to_string()),
        }
    }
}

/// Failure of a step, classified by whether the operation can continue with the next item.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The old server failed for this item.
    Remote(ClientError),
    /// The item failed for another reason.
    Item(String),
    /// The operation must end.
    Fatal(SyncError),
}

impl Fault {
    /// Returns the reason for the report, or the error that ends the operation.
    pub fn into_reason(self) -> Result<String, SyncError> {
        match self {
            Fault::Remote(error) => Ok(error.to_string()),
            Fault::Item(reason) => Ok(reason),
            Fault::Fatal(error) => Err(error),
        }
    }

    /// True if this reply to STATUS can mean that the folder does not exist. Courier and Cyrus send
    /// no code (RFC 5530 §3), so only a folder that LIST omits too counts as deleted.
    pub fn is_nonexistent(&self) -> bool {
        matches!(self, Fault::Remote(ClientError::Refused { code, .. })
            if code.as_deref().is_none_or(|code| code == "NONEXISTENT"))
    }
}

impl From<Fault> for SyncError {
    fn from(fault: Fault) -> SyncError {
        match fault {
            Fault::Remote(error) => error.into(),
            Fault::Item(reason) => SyncError::Refused(reason),
            Fault::Fatal(error) => error,
        }
    }
}

impl From<SyncError> for Fault {
    fn from(error: SyncError) -> Fault {
        Fault::Fatal(error)
    }
}

impl From<StoreError> for Fault {
    fn from(error: StoreError) -> Fault {
        Fault::Fatal(error.into())
    }
}

impl From<MailError> for Fault {
    fn from(error: MailError) -> Fault {
        match error {
            MailError::NoSuchFolder | MailError::Refused(_) => Fault::Item(error.to_string()),
            other => Fault::Fatal(other.into()),
        }
    }
}

impl From<SieveError> for Fault {
    fn from(error: SieveError) -> Fault {
        match error {
            SieveError::Store(error) => error.into(),
            other => Fault::Item(other.to_string()),
        }
    }
}
