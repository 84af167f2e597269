//! API operations: requests in the form that `POST /v1/commands/{id}` accepts.

mod declare;
#[cfg(test)]
mod tests;

use std::time::Duration;

use mailrook_types::Call;
use serde_json::{Map, Value};
use thiserror::Error;

pub(crate) use self::declare::operations;
use crate::{AdminReply, AdminRequest, Permission, openapi};

/// A request to the admin API whose reply contains a `T`.
pub type AdminCall<T> = Call<AdminRequest, AdminReply, T>;

/// All operations: those of the top level, then those of each group.
pub static OPERATIONS: &[Operation] =
    &concatenate::<{ total_length(AdminRequest::TABLES) }>(AdminRequest::TABLES);

/// Timeout of a request, which covers the store's own timeout plus a password hash.
pub(crate) const DEFAULT_DEADLINE: Duration = Duration::from_secs(60);

/// Fields of a request whose values, joined by `/`, are its operation id.
pub(crate) const ID_FIELDS: [&str; 2] = ["command", "operation"];

/// An API operation: one kind of request, with its possible replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Id such as `account-list` or `rule/add`.
    pub id: &'static str,
    /// Section of the API reference.
    pub section: Section,
    /// True if no request of this kind changes anything, so that clients may retry it. Access
    /// control does not depend on this.
    pub is_read_only: bool,
    /// False if the request body is empty.
    pub has_fields: bool,
    /// Permission that the operation needs; some arguments need a higher one.
    pub permission: Permission,
    /// Possible replies, as variants of [`AdminReply`]. A path such as
    /// `Rule::Added` also selects a variant of the nested enum.
    pub replies: &'static [&'static str],
}

/// Section of the API reference. The server also selects the handler of a request by its section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Domains,
    Dkim,
    Accounts,
    Passwords,
    Aliases,
    Quotas,
    Mailboxes,
    Sharing,
    Sieve,
    Ldap,
    Connections,
    Queue,
    Sending,
    Rules,
    Spam,
    Reports,
    Trace,
    Messages,
    Backends,
    Migrations,
    Moves,
    Cluster,
    Backups,
    Administrators,
    Server,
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
        // Health checks take this path, and must not load the OpenAPI document.
        if fields.is_empty() {
            return Ok(());
        }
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

    /// Parses the body of `POST /v1/command`, which names its operation.
    pub fn from_command(json_body: &[u8]) -> Result<AdminRequest, OperationError> {
        let invalid = |error: serde_json::Error| {
            OperationError::InvalidBody(match error.is_data() {
                true => error.to_string(),
                false => format!("not JSON: {error}"),
            })
        };
        let request: AdminRequest = serde_json::from_slice(json_body).map_err(invalid)?;
        let operation = request.operation();
        if !operation.has_fields {
            let mut fields: Map<String, Value> =
                serde_json::from_slice(json_body).map_err(invalid)?;
            for (field, _) in ID_FIELDS.into_iter().zip(operation.id.split('/')) {
                fields.remove(field);
            }
            operation.check_field_names(&fields)?;
        }
        Ok(request)
    }

    /// Returns the request's operation.
    pub fn operation(&self) -> &'static Operation {
        Operation::find(self.operation_id())
            .expect("one declaration yields the request and its row")
    }
}

const fn total_length(tables: &[&[Operation]]) -> usize {
    match tables {
        [] => 0,
        [first, rest @ ..] => first.len() + total_length(rest),
    }
}

const fn concatenate<const LENGTH: usize>(mut tables: &[&[Operation]]) -> [Operation; LENGTH] {
    let (mut all, mut filled) = ([tables[0][0]; LENGTH], 0);
    while let [table, rest @ ..] = tables {
        let (_, unfilled) = all.split_at_mut(filled);
        unfilled.split_at_mut(table.len()).0.copy_from_slice(table);
        filled += table.len();
        tables = rest;
    }
    all
}
