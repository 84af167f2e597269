//! `/copy` (RFC 8620 §5.4).

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value};

use super::set::{check_object_count, null_if_empty};
use crate::{Arguments, Id, Limits, MethodError, SetError};

/// Arguments of a `/copy`.
#[derive(Clone, Debug, PartialEq)]
pub struct CopyArguments {
    /// Account that objects are copied from.
    pub from_account_id: Id,
    /// Required state of the source account.
    pub if_from_in_state: Option<String>,
    /// Account that objects are copied to.
    pub account_id: Id,
    /// Required state of the target account.
    pub if_in_state: Option<String>,
    /// Objects to create, by creation id. The `id` property of each identifies the original to
    /// copy.
    pub create: BTreeMap<Id, Map<String, Value>>,
    /// True if the originals are to be destroyed.
    pub on_success_destroy_original: bool,
    /// Required state of the source account for destroying the originals.
    pub destroy_from_if_in_state: Option<String>,
}

impl CopyArguments {
    /// Extracts the arguments of this method.
    ///
    /// # Errors
    /// `invalidArguments`, or `requestTooLarge` if there are more copies than `maxObjectsInSet`.
    pub fn take(arguments: &mut Arguments, limits: &Limits) -> Result<CopyArguments, MethodError> {
        let copy = CopyArguments {
            from_account_id: arguments.take("fromAccountId")?,
            if_from_in_state: arguments.take_optional("ifFromInState")?,
            account_id: arguments.take("accountId")?,
            if_in_state: arguments.take_optional("ifInState")?,
            create: arguments.take_creations("create")?,
            on_success_destroy_original: arguments.take_or("onSuccessDestroyOriginal", false)?,
            destroy_from_if_in_state: arguments.take_optional("destroyFromIfInState")?,
        };
        if copy.from_account_id == copy.account_id {
            return Err(MethodError::invalid_arguments(
                "\"fromAccountId\" and \"accountId\" must differ",
            ));
        }
        check_object_count(copy.create.len(), limits)?;
        Ok(copy)
    }
}

/// Response of a `/copy`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CopyResponse {
    /// Account that objects were copied from.
    pub from_account_id: Id,
    /// Account that objects were copied to.
    pub account_id: Id,
    /// State of the target account before the copy.
    pub old_state: Option<String>,
    /// State of the target account after the copy.
    pub new_state: String,
    /// Server-set properties of each new copy, by creation id.
    #[serde(serialize_with = "null_if_empty")]
    pub created: BTreeMap<Id, Map<String, Value>>,
    /// Copies that failed, by creation id.
    #[serde(serialize_with = "null_if_empty")]
    pub not_created: BTreeMap<Id, SetError>,
}
