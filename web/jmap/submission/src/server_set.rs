//! Properties of a new submission that only the server sets (RFC 8621 §7). Clients such as meli send them anyway.

use std::time::Duration;

use mailrook_jmap::{SetError, UtcDate};
use mailrook_types::Timestamp;
use serde_json::{Map, Value};

const SERVER_SET: [&str; 7] =
    ["id", "threadId", "sendAt", "undoStatus", "deliveryStatus", "dsnBlobIds", "mdnBlobIds"];

/// Tolerated client clock skew: a `sendAt` up to this far ahead means "now".
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5 * 60);

/// Removes the server-set properties, and all that are `null`.
///
/// # Errors
/// `invalidProperties` if a value implies that the message should not be sent now.
pub(crate) fn without_server_set(mut object: Map<String, Value>) -> Result<Value, SetError> {
    let text = |name: &str| object.get(name).and_then(Value::as_str);
    if text("undoStatus") == Some("canceled") {
        let text = "a new submission cannot be canceled";
        return Err(SetError::invalid_properties(["undoStatus"], text));
    }
    let latest = Timestamp::now().saturating_add(CLOCK_SKEW_MAX);
    let send_at = text("sendAt").and_then(UtcDate::parse);
    if send_at.is_some_and(|send_at| send_at.0 > latest) {
        let text =
            "to send later, omit sendAt and set the HOLDUNTIL parameter in envelope/mailFrom";
        return Err(SetError::invalid_properties(["sendAt"], text));
    }
    object.retain(|name, value| !value.is_null() && !SERVER_SET.contains(&name.as_str()));
    Ok(Value::Object(object))
}
