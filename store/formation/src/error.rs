//! Errors from founding or joining a cluster.

use mailrook_cluster::NodeOpenError;
use mailrook_control::{FileError, JoinClusterError};
use mailrook_store_api::{StoreError, meta::MetaRefusal};
use thiserror::Error;

/// Error from founding or joining a cluster.
#[derive(Debug, Error)]
pub enum FormationError {
    /// This machine's files cannot be used.
    #[error("{0}")]
    Local(String),
    /// The step would be unsafe, or the cluster refuses it.
    #[error("{0}")]
    Refused(String),
    /// Another machine or the directory gives no valid response.
    #[error("{0}")]
    Unreachable(String),
}

impl From<NodeOpenError> for FormationError {
    fn from(error: NodeOpenError) -> FormationError {
        FormationError::Local(error.to_string())
    }
}

impl From<FileError> for FormationError {
    fn from(error: FileError) -> FormationError {
        FormationError::Local(error.to_string())
    }
}

impl From<StoreError> for FormationError {
    fn from(error: StoreError) -> FormationError {
        FormationError::Unreachable(error.to_string())
    }
}

impl From<MetaRefusal> for FormationError {
    fn from(refusal: MetaRefusal) -> FormationError {
        FormationError::Refused(refusal.to_string())
    }
}

impl From<JoinClusterError> for FormationError {
    fn from(error: JoinClusterError) -> FormationError {
        match error {
            JoinClusterError::File(error) => error.into(),
            JoinClusterError::Open(error) => error.into(),
            JoinClusterError::Rejected(cause) => FormationError::Refused(cause),
            JoinClusterError::Unreachable(cause) => FormationError::Unreachable(cause),
        }
    }
}
