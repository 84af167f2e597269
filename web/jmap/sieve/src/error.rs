//! Mapping of Sieve errors to JMAP errors.

use mailrook_jmap::{MethodError, MethodErrorType, RefusalReason, SetError, SetErrorType};
use mailrook_jmap_mail::{limit_error, store_error, store_set_error};
use mailrook_sieve_store::{CompileErrors, SettingProblem, SieveError};
use mailrook_store_api::StoreError;
use serde_json::json;

use crate::script::script_id;

/// Failure of a change to one record.
pub(crate) enum Failure {
    /// The record is refused, and the call continues.
    Record(SetError),
    /// The call cannot continue.
    Call(MethodError),
}

impl Failure {
    /// Returns the `SetError` for the record, or an error if the whole call must fail.
    pub(crate) fn into_set_error(self) -> Result<SetError, MethodError> {
        match self {
            Failure::Record(error) => Ok(error),
            Failure::Call(error) => Err(error),
        }
    }

    /// Converts the failure for a method that has no records.
    pub(crate) fn into_method_error(self) -> MethodError {
        match self {
            Failure::Record(error) => {
                MethodError::invalid_arguments(error.description.unwrap_or_default())
            }
            Failure::Call(error) => error,
        }
    }
}

impl From<SetError> for Failure {
    fn from(error: SetError) -> Failure {
        Failure::Record(error)
    }
}

impl From<SetErrorType> for Failure {
    fn from(kind: SetErrorType) -> Failure {
        Failure::Record(kind.into())
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        match error {
            StoreError::Full(_) | StoreError::Unacceptable(_) => store_set_error(error).into(),
            _ => Failure::Call(store_error(error)),
        }
    }
}

/// Maps Sieve errors to the error types of RFC 9661 §2.4.
impl From<SieveError> for Failure {
    fn from(error: SieveError) -> Failure {
        let new = |kind| SetError::new(kind, &error);
        let invalid_sieve = |errors: &CompileErrors| {
            let line = errors.0.first().map(|first| first.line);
            new(SetErrorType::InvalidSieve).with("line", json!(line))
        };
        Failure::Record(match &error {
            SieveError::NoSuchScript => new(SetErrorType::NotFound),
            SieveError::ScriptIsActive => new(SetErrorType::SieveIsActive),
            SieveError::AlreadyExists(id) => {
                new(SetErrorType::AlreadyExists).with("existingId", json!(script_id(*id)))
            }
            SieveError::TooLarge(_) => new(SetErrorType::TooLarge),
            SieveError::TooManyScripts | SieveError::NoSpace => limit_error(&error),
            SieveError::InvalidName(_) => SetError::invalid_properties(["name"], &error),
            SieveError::InvalidScript(errors) => invalid_sieve(errors),
            SieveError::RefusedRedirect(errors, problem) => {
                explained(invalid_sieve(errors), problem)
            }
            SieveError::InvalidSetting { property, reason } => {
                explained(SetError::invalid_properties([*property], &error), reason)
            }
            SieveError::Refused(_) => new(SetErrorType::Forbidden),
            SieveError::Store(error) => return error.clone().into(),
            SieveError::StateMismatch | SieveError::NoSuchAccount => {
                return Failure::Call(method_error(error.clone()));
            }
        })
    }
}

/// Adds the `reason` that corresponds to a problem, if there is one.
fn explained(error: SetError, problem: &SettingProblem) -> SetError {
    let reason = match problem {
        SettingProblem::ForwardingDisabled => RefusalReason::ForwardingDisabled,
        SettingProblem::RemoteTarget(_) => RefusalReason::RemoteForwardingDisabled,
        SettingProblem::OwnAddress(_) => RefusalReason::OwnAddress,
        SettingProblem::UnknownTarget(target) => {
            RefusalReason::UnknownAddress { address: target.to_string() }
        }
        SettingProblem::IncompleteDomain(target) => {
            RefusalReason::IncompleteDomain { address: target.to_string() }
        }
        SettingProblem::Limit(_) => RefusalReason::LimitReached,
        SettingProblem::Dates(_) => return error,
    };
    error.with_reason(reason)
}

/// Converts an error that concerns a whole call.
pub(crate) fn method_error(error: SieveError) -> MethodError {
    match error {
        SieveError::Store(error) => store_error(error),
        SieveError::StateMismatch => MethodErrorType::StateMismatch.into(),
        SieveError::NoSuchAccount => MethodErrorType::AccountNotFound.into(),
        error => MethodError::new(MethodErrorType::Forbidden, error),
    }
}
