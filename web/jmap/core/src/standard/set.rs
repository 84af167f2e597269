//! `/set` (RFC 8620 §5.3).

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value};

use crate::{
    Arguments, Id, IdReference, Limits, MethodError, MethodErrorType, SetError, id::by_creation_id,
};

/// Arguments of a `/set`.
#[derive(Clone, Debug, PartialEq)]
pub struct SetArguments {
    /// Account id.
    pub account_id: Id,
    /// State that the data type must be in; otherwise the call fails with `stateMismatch`.
    pub if_in_state: Option<String>,
    /// New objects by creation id.
    pub create: BTreeMap<Id, Map<String, Value>>,
    /// Changes by id, to be read by [`PatchObject::parse`](crate::PatchObject::parse).
    pub update: BTreeMap<IdReference, Map<String, Value>>,
    /// Objects to destroy.
    pub destroy: Vec<IdReference>,
}

impl SetArguments {
    /// Takes the arguments common to all `/set` methods.
    ///
    /// # Errors
    /// `invalidArguments`, or `requestTooLarge` if there are more objects than `maxObjectsInSet`.
    pub fn take(arguments: &mut Arguments, limits: &Limits) -> Result<SetArguments, MethodError> {
        let set = SetArguments {
            account_id: arguments.take("accountId")?,
            if_in_state: arguments.take_optional("ifInState")?,
            create: by_creation_id(arguments.take_or("create", BTreeMap::new())?)
                .map_err(MethodError::invalid_arguments)?,
            update: arguments.take_optional("update")?.unwrap_or_default(),
            destroy: arguments.take_optional("destroy")?.unwrap_or_default(),
        };
        check_object_count(set.create.len() + set.update.len() + set.destroy.len(), limits)?;
        Ok(set)
    }

    /// Checks the state that the client expects.
    ///
    /// # Errors
    /// `stateMismatch` if `state` differs.
    pub fn check_state(&self, state: &str) -> Result<(), MethodError> {
        match &self.if_in_state {
            Some(expected) if expected != state => Err(MethodErrorType::StateMismatch.into()),
            _ => Ok(()),
        }
    }
}

pub(super) fn check_object_count(count: usize, limits: &Limits) -> Result<(), MethodError> {
    match count > limits.max_objects_in_set {
        false => Ok(()),
        true => Err(MethodError::new(
            MethodErrorType::RequestTooLarge,
            format_args!("{count} objects exceed \"maxObjectsInSet\""),
        )),
    }
}

/// Sorts new objects topologically by the creation reference in `property`, for example a mailbox
/// after its parent. Objects in a cycle come last, and their references stay unresolved.
pub fn sort_creations(
    create: BTreeMap<Id, Map<String, Value>>,
    property: &str,
) -> Vec<(Id, Map<String, Value>)> {
    let referred = |object: &Map<String, Value>| {
        let reference = object.get(property)?.as_str()?.strip_prefix('#')?;
        create.get_key_value(reference).map(|(id, _)| id.clone())
    };
    let mut children: BTreeMap<Id, Vec<Id>> = BTreeMap::new();
    let mut ready = Vec::new();
    for (id, object) in &create {
        match referred(object) {
            Some(parent) => children.entry(parent).or_default().push(id.clone()),
            None => ready.push(id.clone()),
        }
    }
    let mut create = create;
    let mut sorted = Vec::with_capacity(create.len());
    while let Some(id) = ready.pop() {
        ready.extend(children.remove(&id).unwrap_or_default());
        sorted.extend(create.remove_entry(&id));
    }
    sorted.extend(create);
    sorted
}

/// Response of a `/set`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SetResponse {
    /// Account id.
    pub account_id: Id,
    /// State before the changes.
    pub old_state: Option<String>,
    /// State after the changes.
    pub new_state: String,
    /// Properties of new objects that the client did not send.
    #[serde(serialize_with = "null_if_empty")]
    pub created: BTreeMap<Id, Map<String, Value>>,
    /// Updated objects, with any properties that the server changed beyond the request.
    #[serde(serialize_with = "null_if_empty")]
    pub updated: BTreeMap<Id, Option<Map<String, Value>>>,
    /// Destroyed objects.
    #[serde(serialize_with = "null_if_empty_list")]
    pub destroyed: Vec<Id>,
    /// Objects that could not be created, by creation id.
    #[serde(serialize_with = "null_if_empty")]
    pub not_created: BTreeMap<Id, SetError>,
    /// Objects that could not be updated. An unresolved reference keeps its `#`.
    #[serde(serialize_with = "null_if_empty")]
    pub not_updated: BTreeMap<IdReference, SetError>,
    /// Objects that could not be destroyed.
    #[serde(serialize_with = "null_if_empty")]
    pub not_destroyed: BTreeMap<IdReference, SetError>,
}

impl SetResponse {
    /// Creates an empty response.
    pub fn new(account_id: Id, old_state: Option<String>, new_state: String) -> SetResponse {
        SetResponse {
            account_id,
            old_state,
            new_state,
            created: BTreeMap::new(),
            updated: BTreeMap::new(),
            destroyed: Vec::new(),
            not_created: BTreeMap::new(),
            not_updated: BTreeMap::new(),
            not_destroyed: BTreeMap::new(),
        }
    }
}

pub(super) fn null_if_empty<K: Serialize, V: Serialize, S: serde::Serializer>(
    map: &BTreeMap<K, V>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    Some(map).filter(|map| !map.is_empty()).serialize(serializer)
}

fn null_if_empty_list<S: serde::Serializer>(list: &[Id], serializer: S) -> Result<S::Ok, S::Error> {
    Some(list).filter(|list| !list.is_empty()).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parents_are_created_first() {
        let create = json!({
            "a": {"parentId": "#c"}, "b": {"parentId": "#a"}, "c": {"parentId": "m1"},
            "x": {"parentId": "#y"}, "y": {"parentId": "#x"}, "z": {"parentId": "#none"},
        });
        let create = serde_json::from_value(create).unwrap();
        let sorted = sort_creations(create, "parentId");
        let order: String = sorted.iter().map(|(id, _)| id.as_str()).collect();
        assert_eq!(order.len(), 6);
        let place = |id: char| order.find(id).unwrap();
        assert!(place('c') < place('a') && place('a') < place('b'), "{order}");
        assert!(place('z') < place('x') && place('z') < place('y'), "{order}");
    }
}
