//! Failure of a request to the backup service.

use mailrook_admin_server::AdminError;
use mailrook_control::PeerCallError;
use mailrook_store_api::StoreError;
use thiserror::Error;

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

impl From<String> for ServiceError {
    fn from(cause: String) -> ServiceError {
        ServiceError::Refused(cause)
    }
}

impl From<&str> for ServiceError {
    fn from(cause: &str) -> ServiceError {
        ServiceError::Refused(cause.to_owned())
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
            PeerCallError::Unreachable(cause) => ServiceError::Unavailable(cause),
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

/// Converts the error to its text, for background tasks, which retry after any failure.
impl From<ServiceError> for String {
    fn from(error: ServiceError) -> String {
        error.to_string()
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
        assert!(matches!(
            forwarded(no_quorum.into()),
            AdminError::Unavailable(_)
        ));
        assert!(matches!(
            forwarded("no such key".into()),
            AdminError::Refused(_)
        ));
    }
}
