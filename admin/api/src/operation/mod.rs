//! API operations: requests in the form that `POST /v1/commands/{id}` accepts.

mod table;
#[cfg(test)]
mod tests;

use serde_json::{Map, Value};
use thiserror::Error;

pub use self::table::OPERATIONS;
use crate::{AdminRequest, openapi};

/// Fields of a request whose values, joined by `/`, are its operation id.
pub(crate) const ID_FIELDS: [&str; 2] = ["command", "operation"];

/// An API operation: one kind of request, with its possible replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Id such as `account-list` or `rule/add`.
    pub id: &'static str,
    /// Section of the API reference.
    pub tag: &'static str,
    /// True if no request of this kind changes anything, so that clients may retry it. Access
    /// control does not depend on this.
    pub is_read_only: bool,
    /// Possible replies, as variants of [`AdminReply`](crate::AdminReply). A path such as
    /// `Rule::Added` also selects a variant of the nested enum.
    pub replies: &'static [&'static str],
}

/// Failure to parse the request of an operation.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum OperationError {
    /// No operation has this id.
    #[error("unknown operation {0:?}; /v1/openapi.json lists the operations")]
    Unknown(String),
    /// The body does not match the operation's schema.
    #[error("invalid request body: {0}")]
    InvalidBody(String),
}

impl Operation {
    /// Finds an operation by its id.
    pub fn find(id: &str) -> Option<&'static Operation> {
        OPERATIONS.iter().find(|operation| operation.id == id)
    }

    /// Path of the operation's route.
    pub fn path(&self) -> String {
        format!("/v1/commands/{}", self.id)
    }

    /// JSON Schema of the request body. Its references point into [`openapi()`].
    pub fn request_schema(&self) -> &'static Value {
        &self.definition()["requestBody"]["content"]["application/json"]["schema"]
    }

    /// JSON Schema of a successful reply. Its references point into [`openapi()`].
    pub fn reply_schema(&self) -> &'static Value {
        &self.definition()["responses"]["200"]["content"]["application/json"]["schema"]
    }

    fn definition(&self) -> &'static Value {
        &openapi()["paths"][self.path()]["post"]
    }

    /// Rejects unknown fields. If an operation has no fields, serde would silently ignore all
    /// fields in the body, even `dry_run`.
    fn check_field_names(&self, fields: &Map<String, Value>) -> Result<(), OperationError> {
        let known = self.request_schema()["properties"].as_object();
        let known: Vec<&String> = known.into_iter().flat_map(Map::keys).collect();
        let Some(unknown) = fields.keys().find(|name| !known.contains(name)) else {
            return Ok(());
        };
        let id = self.id;
        Err(OperationError::InvalidBody(match known.is_empty() {
            true => format!("unknown field {unknown:?}; {id} has no fields"),
            false => format!("unknown field {unknown:?}; {id} has the fields {known:?}"),
        }))
    }
}

impl AdminRequest {
    /// Parses the body of `POST /v1/commands/{id}`. An empty body counts as `{}`.
    pub fn from_operation(id: &str, json_body: &[u8]) -> Result<AdminRequest, OperationError> {
        let invalid = |error: serde_json::Error| OperationError::InvalidBody(error.to_string());
        let operation =
            Operation::find(id).ok_or_else(|| OperationError::Unknown(id.to_owned()))?;
        let mut fields = match json_body {
            [] => Map::new(),
            _ => serde_json::from_slice(json_body).map_err(invalid)?,
        };
        operation.check_field_names(&fields)?;
        for (field, part) in ID_FIELDS.into_iter().zip(id.split('/')) {
            fields.insert(field.to_owned(), part.into());
        }
        serde_json::from_value(Value::Object(fields)).map_err(invalid)
    }

    /// Id of the request's operation.
    pub fn operation_id(&self) -> String {
        let Ok(fields) = serde_json::to_value(self) else {
            // Only a path that is not UTF-8 has no JSON form.
            return self.name().to_owned();
        };
        let parts = ID_FIELDS.iter().filter_map(|field| fields[field].as_str());
        parts.collect::<Vec<_>>().join("/")
    }
}
