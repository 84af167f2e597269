//! `/get` (RFC 8620 §5.1).

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::{Map, Value};

use crate::{Arguments, Id, IdReference, Limits, MethodError, MethodErrorType};

/// Arguments of a `/get`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetArguments {
    /// Account id.
    pub account_id: Id,
    /// Requested ids, deduplicated; `None` for all.
    pub ids: Option<Vec<Id>>,
    /// Requested properties besides `id`; `None` for all. Unknown properties are omitted from the
    /// response, although RFC 8620 §5.1 requires an error, because Twake Mail requests Apache
    /// James's properties from every server.
    pub properties: Option<Vec<String>>,
}

impl GetArguments {
    /// Takes the arguments common to all `/get` methods.
    ///
    /// # Errors
    /// `invalidArguments`, or `requestTooLarge` if there are more ids than `maxObjectsInGet`.
    pub fn take(arguments: &mut Arguments, limits: &Limits) -> Result<GetArguments, MethodError> {
        let account_id = arguments.take("accountId")?;
        // References that are still unresolved end up in `notFound`.
        let ids: Option<Vec<IdReference>> = arguments.take_optional("ids")?;
        let mut ids: Option<Vec<Id>> =
            ids.map(|ids| ids.into_iter().map(IdReference::into_id).collect());
        if let Some(ids) = &mut ids {
            let mut known = BTreeSet::new();
            ids.retain(|id| known.insert(id.clone()));
            if ids.len() > limits.max_objects_in_get {
                let text = format!("{} ids exceed \"maxObjectsInGet\"", ids.len());
                return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
            }
        }
        let properties = arguments.take_optional("properties")?;
        Ok(GetArguments { account_id, ids, properties })
    }

    /// True if the client requested the property.
    pub fn wants(&self, property: &str) -> bool {
        self.properties
            .as_ref()
            .is_none_or(|wanted| property == "id" || wanted.iter().any(|name| name == property))
    }
}

/// Response of a `/get`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GetResponse {
    /// Account id.
    pub account_id: Id,
    /// State of all objects of the type.
    pub state: String,
    /// Found objects.
    pub list: Vec<Map<String, Value>>,
    /// Ids that were not found.
    pub not_found: Vec<Id>,
}
