//! Errors of the store in the words of JMAP.

use mailrook_jmap::{MethodError, MethodErrorType, SetError, SetErrorType};
use mailrook_store_api::{StoreError, shard::CommandRefusal};

/// Error of a method that the store cannot answer.
pub fn store_error(error: StoreError) -> MethodError {
    let kind = match &error {
        StoreError::Unavailable(_) | StoreError::Full(_) => MethodErrorType::ServerUnavailable,
        StoreError::Unacceptable(_) => MethodErrorType::RequestTooLarge,
        StoreError::Damaged(_) | StoreError::Internal(_) => {
            tracing::error!(%error, "a JMAP method has failed");
            return MethodErrorType::ServerFail.into();
        }
    };
    MethodError::new(kind, error)
}

/// Error of a record that the store cannot change now.
pub fn store_set_error(error: StoreError) -> SetError {
    match &error {
        StoreError::Unacceptable(_) => SetError::new(SetErrorType::TooLarge, error),
        StoreError::Full(_) => SetError::new(SetErrorType::OverQuota, error),
        StoreError::Unavailable(_) => SetError::new(SetErrorType::ServerUnavailable, error),
        StoreError::Damaged(_) | StoreError::Internal(_) => {
            tracing::error!(%error, "a JMAP method has failed");
            SetError::new(SetErrorType::Forbidden, "the server has failed to do this")
        }
    }
}

/// Error of a record whose change the store refuses.
pub(crate) fn refusal_error(refusal: &CommandRefusal) -> SetError {
    let kind = match refusal {
        CommandRefusal::NoSuchMessage | CommandRefusal::NoSuchAccount => SetErrorType::NotFound,
        CommandRefusal::MailboxHasMessages => SetErrorType::MailboxHasEmail,
        CommandRefusal::OverQuota => SetErrorType::OverQuota,
        CommandRefusal::Limit(text) if text.contains("keyword") => SetErrorType::TooManyKeywords,
        // RFC 8620 §5.3: also for limits on the number of objects.
        CommandRefusal::Limit(_) => SetErrorType::OverQuota,
        CommandRefusal::NoSuchMailbox => {
            return SetError::invalid_properties(["mailboxIds"], refusal);
        }
        CommandRefusal::MailboxExists => return SetError::invalid_properties(["name"], refusal),
        CommandRefusal::BelowItself => return SetError::invalid_properties(["parentId"], refusal),
        CommandRefusal::SpecialUseTaken => return SetError::invalid_properties(["role"], refusal),
        _ => SetErrorType::Forbidden,
    };
    SetError::new(kind, refusal)
}

/// The account was removed since the request began.
pub(crate) fn unknown_account() -> MethodError {
    MethodErrorType::AccountNotFound.into()
}
