//! Support for patches that contain an entire object (RFC 8620 §5.3): a client may send back
//! server-set properties, provided that they are unchanged.

use mailrook_jmap::{Arguments, Id, Invocation};
use serde_json::{Map, Value, json};

/// Properties of a patch that clients cannot set.
fn fixed<'p>(patch: &'p Map<String, Value>, settable: &[&str]) -> Vec<&'p String> {
    let is_fixed = |name: &&String| {
        let property = name.split('/').next();
        property.is_none_or(|property| !settable.contains(&property))
    };
    patch.keys().filter(is_fixed).collect()
}

/// Arguments for a `/get` of the patch's server-set properties; `None` if it has none.
pub(crate) fn get_fixed(
    patch: &Map<String, Value>,
    settable: &[&str],
    account_id: &Id,
    id: &Id,
) -> Option<Arguments> {
    let properties = fixed(patch, settable);
    if properties.is_empty() {
        return None;
    }
    let arguments =
        [("accountId", json!(account_id)), ("ids", json!([id])), ("properties", json!(properties))];
    let arguments = arguments.map(|(name, value)| (name.to_owned(), value));
    Some(Arguments::new(Map::from_iter(arguments)))
}

/// Removes server-set properties from a patch if they match the object. Any that differ remain, and
/// cause the update to be refused.
pub(crate) fn remove_unchanged(
    patch: &mut Map<String, Value>,
    settable: &[&str],
    answers: &[Invocation],
) {
    let list = answers.first().and_then(|answer| answer.arguments.get("list"));
    let Some(object) = list.and_then(|list| list.get(0)) else {
        return;
    };
    let fixed: Vec<String> = fixed(patch, settable).into_iter().cloned().collect();
    for name in fixed {
        if patch.get(&name) == object.get(&name) {
            patch.remove(&name);
        }
    }
}
