//! Failure of an admin request, and its classification by cause.

use mailrook_account_sync::service::SyncServiceError;
use mailrook_auth::AccountChangeError;
use mailrook_directory::sweep::SweepError;
use mailrook_mailauth::DkimKeyError;
use mailrook_net::PoolOverloaded;
use mailrook_sieve_store::SieveError;
use mailrook_store_api::{StoreError, meta::MetaRefusal};
use mailrook_types::UnexpectedReply;
use thiserror::Error;

/// Failure of a request.
#[derive(Debug, Error)]
pub enum AdminError {
    /// The request is well-formed but cannot be carried out.
    #[error("{0}")]
    Refused(String),
    /// A legal hold forbids the request. Only the site role may learn of it.
    #[error("{0}")]
    LegalHold(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The caller's role does not permit the request.
    #[error("{0}")]
    Forbidden(String),
    /// Temporary failure; the request can be retried.
    #[error("{0}")]
    Unavailable(String),
    /// Internal server error.
    #[error("{0}")]
    Internal(String),
}

impl From<StoreError> for AdminError {
    fn from(error: StoreError) -> AdminError {
        let text = error.to_string();
        match error {
            StoreError::Unavailable(_) | StoreError::Full(_) => AdminError::Unavailable(text),
            StoreError::Unacceptable(_) => AdminError::Invalid(text),
            StoreError::Internal(_) | StoreError::Damaged(_) => AdminError::Internal(text),
        }
    }
}

impl From<SweepError> for AdminError {
    fn from(error: SweepError) -> AdminError {
        match error {
            SweepError::Store(error) => error.into(),
            SweepError::Refused(text) => AdminError::Refused(text),
            SweepError::Unavailable(text) => AdminError::Unavailable(text),
        }
    }
}

impl From<UnexpectedReply> for AdminError {
    fn from(error: UnexpectedReply) -> AdminError {
        AdminError::Internal(error.to_string())
    }
}

impl From<MetaRefusal> for AdminError {
    fn from(refusal: MetaRefusal) -> AdminError {
        AdminError::Refused(refusal.to_string())
    }
}

impl From<PoolOverloaded> for AdminError {
    fn from(error: PoolOverloaded) -> AdminError {
        AdminError::Unavailable(error.to_string())
    }
}

impl From<AccountChangeError> for AdminError {
    fn from(error: AccountChangeError) -> AdminError {
        match error {
            AccountChangeError::Refused(text) => AdminError::Refused(text),
            AccountChangeError::Credential(refusal) => AdminError::Refused(refusal.to_string()),
            AccountChangeError::Invalid(text) => AdminError::Invalid(text),
            error @ AccountChangeError::PasswordRequired => AdminError::Refused(error.to_string()),
            AccountChangeError::Store(error) => error.into(),
            AccountChangeError::Overloaded(error) => error.into(),
        }
    }
}

impl From<SyncServiceError> for AdminError {
    fn from(error: SyncServiceError) -> AdminError {
        AdminError::Unavailable(error.to_string())
    }
}

impl From<DkimKeyError> for AdminError {
    fn from(error: DkimKeyError) -> AdminError {
        let text = error.to_string();
        match error {
            DkimKeyError::InvalidSelector(_) | DkimKeyError::InvalidKey(_) => {
                AdminError::Invalid(text)
            }
            DkimKeyError::Generation | DkimKeyError::Unreadable => AdminError::Internal(text),
            DkimKeyError::Exists(_)
            | DkimKeyError::NotFound(_)
            | DkimKeyError::InUse(_)
            | DkimKeyError::TooMany => AdminError::Refused(text),
        }
    }
}

impl From<SieveError> for AdminError {
    fn from(error: SieveError) -> AdminError {
        SweepError::from(error).into()
    }
}
