//! `/changes` (RFC 8620 §5.2).

use serde::Serialize;

use super::take_max_changes;
use crate::{Arguments, Id, MethodError};

/// Arguments of a `/changes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangesArguments {
    /// Account id.
    pub account_id: Id,
    /// State from which the client wants the changes.
    pub since_state: String,
    /// Maximum number of ids in the response, at least 1.
    pub max_changes: Option<u64>,
}

impl ChangesArguments {
    /// Extracts the arguments of this method.
    ///
    /// # Errors
    /// Fails with `invalidArguments` if an argument is missing or invalid.
    pub fn take(arguments: &mut Arguments) -> Result<ChangesArguments, MethodError> {
        Ok(ChangesArguments {
            account_id: arguments.take("accountId")?,
            since_state: arguments.take("sinceState")?,
            max_changes: take_max_changes(arguments)?,
        })
    }
}

/// Response of a `/changes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ChangesResponse {
    /// Account id.
    pub account_id: Id,
    /// State that the client sent as `sinceState`.
    pub old_state: String,
    /// State after these changes.
    pub new_state: String,
    /// True if there are more changes after `new_state`.
    pub has_more_changes: bool,
    /// Created objects.
    pub created: Vec<Id>,
    /// Changed objects.
    pub updated: Vec<Id>,
    /// Destroyed objects.
    pub destroyed: Vec<Id>,
}
