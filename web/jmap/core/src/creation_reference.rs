//! References to objects that an earlier call has created (RFC 8620 §5.3, RFC 9404 §4.1), in arguments and properties
//! whose methods expect plain ids.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::Id;

/// Arguments and properties whose values are ids, or lists of them.
const ID_NAMES: [&str; 7] =
    ["anchor", "blobId", "blobIds", "emailIds", "ids", "inMailbox", "inMailboxOtherThan"];

/// Replaces `#` references to creation ids with the ids of the created objects. Unknown creation
/// ids are left unchanged.
pub(crate) fn resolve_creations(arguments: &mut Map<String, Value>, created: &BTreeMap<Id, Id>) {
    if created.is_empty() {
        return;
    }
    // A creation id that this call reuses refers to the new object, which only the method can
    // resolve.
    let create = arguments.get("create").and_then(Value::as_object);
    let reused: Vec<String> = create.into_iter().flat_map(Map::keys).cloned().collect();
    let find = |text: &str| {
        let creation = text.strip_prefix('#')?;
        let id = created.get(creation)?;
        let is_reused = reused.iter().any(|known| known == creation);
        (!is_reused).then(|| id.to_string())
    };
    for (name, value) in arguments {
        resolve(value, ID_NAMES.contains(&name.as_str()), &find);
    }
}

/// Resolves references recursively. The JSON depth limit bounds the recursion.
fn resolve(value: &mut Value, is_id: bool, find: &dyn Fn(&str) -> Option<String>) {
    match value {
        Value::String(text) if is_id => {
            if let Some(id) = find(text) {
                *text = id;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| resolve(item, is_id, find)),
        Value::Object(object) => {
            for (name, value) in object {
                resolve(value, ID_NAMES.contains(&name.as_str()), find);
            }
        }
        _ => {}
    }
}
