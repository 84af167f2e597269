//! Errors of one method call (RFC 8620 §3.6.2, and those that the standard methods add).

use std::fmt;

use serde::Serialize;

use crate::Invocation;

/// Type of a method-level error. Variants are named as in the RFC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "RFC 8620 §3.6.2 and §5 explain each")]
pub enum MethodErrorType {
    AccountNotFound,
    AccountNotSupportedByMethod,
    AccountReadOnly,
    AnchorNotFound,
    CannotCalculateChanges,
    Forbidden,
    FromAccountNotFound,
    FromAccountNotSupportedByMethod,
    InvalidArguments,
    InvalidResultReference,
    RequestTooLarge,
    ServerFail,
    ServerPartialFail,
    ServerUnavailable,
    StateMismatch,
    TooManyChanges,
    UnknownDataType,
    UnknownMethod,
    UnsupportedFilter,
    UnsupportedSort,
}

/// Error response to a method call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MethodError {
    /// Error type.
    #[serde(rename = "type")]
    pub kind: MethodErrorType,
    /// Explanation for the client's developer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

impl MethodError {
    /// Error with an explanation.
    pub fn new(kind: MethodErrorType, description: impl fmt::Display) -> MethodError {
        let description = Some(shorten(description.to_string()));
        MethodError { kind, description }
    }

    /// `invalidArguments` with the reason.
    pub fn invalid_arguments(description: impl fmt::Display) -> MethodError {
        MethodError::new(MethodErrorType::InvalidArguments, description)
    }

    pub(crate) fn into_invocation(self) -> Invocation {
        Invocation::reply("error", &self)
    }
}

impl From<MethodErrorType> for MethodError {
    fn from(kind: MethodErrorType) -> MethodError {
        MethodError { kind, description: None }
    }
}

/// Truncates a description, which may quote client input.
pub(crate) fn shorten(mut text: String) -> String {
    const BYTES_MAX: usize = 500;
    if text.len() > BYTES_MAX {
        text.truncate(text.floor_char_boundary(BYTES_MAX));
        text.push('…');
    }
    text
}
