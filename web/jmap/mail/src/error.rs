//! Mapping of store errors to JMAP errors.

use std::fmt::Display;

use mailrook_jmap::{MethodError, MethodErrorType, RefusalReason, SetError, SetErrorType};
use mailrook_store_api::{StoreError, shard::CommandRefusal};

/// Converts a store error into a method error.
pub fn store_error(error: StoreError) -> MethodError {
    let kind = match &error {
        StoreError::Unavailable(_) | StoreError::Full(_) => MethodErrorType::ServerUnavailable,
        StoreError::Unacceptable(_) => MethodErrorType::RequestTooLarge,
        StoreError::Damaged(_) | StoreError::Internal(_) => {
            tracing::error!(%error, "JMAP method failed");
            return MethodErrorType::ServerFail.into();
        }
    };
    MethodError::new(kind, error)
}

/// Converts a store error into an error for one record.
pub fn store_set_error(error: StoreError) -> SetError {
    match &error {
        StoreError::Unacceptable(_) => SetError::new(SetErrorType::TooLarge, error),
        StoreError::Full(_) => SetError::new(SetErrorType::OverQuota, error),
        StoreError::Unavailable(_) => SetError::new(SetErrorType::ServerUnavailable, error),
        StoreError::Damaged(_) | StoreError::Internal(_) => {
            tracing::error!(%error, "JMAP method failed");
            SetError::new(SetErrorType::Forbidden, "internal server error")
                .with_reason(RefusalReason::InternalError)
        }
    }
}

/// Converts a refusal by the store into an error for one record.
pub(crate) fn refusal_error(refusal: &CommandRefusal) -> SetError {
    let kind = match refusal {
        CommandRefusal::NoSuchMessage | CommandRefusal::NoSuchAccount => SetErrorType::NotFound,
        CommandRefusal::MailboxHasMessages => SetErrorType::MailboxHasEmail,
        CommandRefusal::OverQuota => SetErrorType::OverQuota,
        CommandRefusal::AccountMigrating => SetErrorType::ServerUnavailable,
        _ if refusal.is_keyword_limit() => SetErrorType::TooManyKeywords,
        // RFC 8620 §5.3: also for limits on the number of objects.
        CommandRefusal::Limit(_) => return limit_error(refusal),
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

/// Error for a limit on the number or size of objects, as opposed to the account's quota.
pub fn limit_error(description: impl Display) -> SetError {
    SetError::new(SetErrorType::OverQuota, description).with_reason(RefusalReason::LimitReached)
}

/// The account was removed since the request began.
pub(crate) fn unknown_account() -> MethodError {
    MethodErrorType::AccountNotFound.into()
}
