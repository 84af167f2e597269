//! `/get` for data types with few objects.

use serde_json::{Map, Value};

use super::digest_state;
use crate::{GetArguments, GetResponse, Id};

/// Builds a `/get` response by selecting from all objects of a type.
pub fn get_response(get: GetArguments, all: Vec<(Id, Value)>) -> GetResponse {
    let state = digest_state(&all);
    let select = |object: &Value| -> Map<String, Value> {
        let properties = object.as_object().into_iter().flatten();
        let wanted = properties.filter(|(name, _)| get.wants(name));
        wanted.map(|(name, value)| (name.clone(), value.clone())).collect()
    };
    let is_wanted = |id: &Id| get.ids.as_ref().is_none_or(|ids| ids.contains(id));
    let found = all.iter().filter(|(id, _)| is_wanted(id));
    let list = found.map(|(_, object)| select(object)).collect();
    let is_unknown = |id: &&Id| all.iter().all(|(known, _)| known != *id);
    let not_found = get.ids.iter().flatten().filter(is_unknown);
    GetResponse { state, list, not_found: not_found.cloned().collect(), account_id: get.account_id }
}
