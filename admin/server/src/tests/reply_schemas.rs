//! Checks the replies that the other tests get against the operation table.

use mailrook_admin_api::{AdminReply, AdminRequest, openapi};
use serde_json::Value;

/// Returns a reply as JSON, and panics unless it is documented for the request's operation.
pub(super) fn checked_json(request: &AdminRequest, reply: &AdminReply) -> Value {
    let operation = request.operation();
    let reply = serde_json::to_value(reply).unwrap();
    let is_documented = has_required_fields(&reply, operation.reply_schema());
    assert!(is_documented, "{operation:?} returned {reply}");
    reply
}

/// Tells the variants of a reply apart. The types of the fields follow from the Rust types.
fn has_required_fields(value: &Value, schema: &Value) -> bool {
    if let Some(target) = schema["$ref"].as_str() {
        return has_required_fields(value, openapi().pointer(&target[1..]).unwrap());
    }
    if let Some(variants) = schema["anyOf"].as_array() {
        return variants.iter().any(|one| has_required_fields(value, one));
    }
    let required = schema["required"].as_array().into_iter().flatten();
    required.filter_map(Value::as_str).all(|name| {
        let field = value.get(name);
        field.is_some_and(|field| has_required_fields(field, &schema["properties"][name]))
    })
}
