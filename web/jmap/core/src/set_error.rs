//! Errors of one record in a `/set`, `/copy` or `/import` (RFC 8620 §5.3, RFC 8621).

use std::fmt;

use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::RefusalReason;
use crate::method_error::shorten;

/// Type of a record's error, with the RFC's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(
    missing_docs,
    reason = "RFC 8620 §5.3 and §5.4, RFC 8621 §2.5, §4.6, §4.8, §6.3 and §7.5, and RFC 9661 §2.4 explain each"
)]
pub enum SetErrorType {
    AlreadyExists,
    BlobNotFound,
    CannotUnsend,
    Forbidden,
    ForbiddenFrom,
    ForbiddenMailFrom,
    ForbiddenToSend,
    InvalidEmail,
    InvalidPatch,
    InvalidProperties,
    InvalidRecipients,
    InvalidSieve,
    MailboxHasChild,
    MailboxHasEmail,
    NoRecipients,
    NotFound,
    OverQuota,
    RateLimit,
    /// The store did not respond, so the outcome is unknown. Not in the RFCs, which allow
    /// additional types.
    ServerUnavailable,
    SieveIsActive,
    Singleton,
    TooLarge,
    TooManyKeywords,
    TooManyRecipients,
    WillDestroy,
}

/// Error for one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SetError {
    /// Error type.
    #[serde(rename = "type")]
    pub kind: SetErrorType,
    /// Explanation for the client's developer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Additional type-specific properties, such as `properties` or `existingId`.
    #[serde(flatten)]
    pub details: Map<String, Value>,
}

impl SetError {
    /// Error with an explanation.
    pub fn new(kind: SetErrorType, description: impl fmt::Display) -> SetError {
        SetError { description: Some(shorten(description.to_string())), ..SetError::from(kind) }
    }

    /// `invalidProperties` with the names of the invalid properties.
    pub fn invalid_properties<T: AsRef<str>>(
        properties: impl IntoIterator<Item = T>,
        description: impl fmt::Display,
    ) -> SetError {
        let names = properties.into_iter();
        let names: Vec<String> = names.map(|name| shorten(name.as_ref().to_owned())).collect();
        SetError::new(SetErrorType::InvalidProperties, description).with("properties", json!(names))
    }

    /// Adds a type-specific property.
    #[must_use]
    pub fn with(mut self, name: &str, value: Value) -> SetError {
        self.details.insert(name.to_owned(), value);
        self
    }

    /// Adds the property `reason`, and the fields of that reason.
    #[must_use]
    pub fn with_reason(mut self, reason: RefusalReason) -> SetError {
        if let Ok(Value::Object(fields)) = serde_json::to_value(reason) {
            self.details.extend(fields);
        }
        self
    }
}

impl From<SetErrorType> for SetError {
    fn from(kind: SetErrorType) -> SetError {
        SetError { kind, description: None, details: Map::new() }
    }
}
