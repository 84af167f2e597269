//! Renamed JSON fields. Nodes exchange the former names, so that mixed-version clusters work;
//! commands print both names.

use serde::Serialize;
use serde_json::Value;

/// Former and current name of each renamed field.
const RENAMED: [(&str, &str); 5] = [
    ("copies", "replicas"),
    ("few_copies", "missing_replicas"),
    ("without_copy", "without_replica"),
    ("junk", "spam"),
    ("good", "ham"),
];

/// Returns `reply` as JSON, with each renamed field under both names.
pub fn with_current_names(reply: &impl Serialize) -> String {
    // Replies have string keys only, so serializing cannot fail.
    let json = serde_json::to_string(reply).unwrap_or_default();
    // A `Value` sorts the fields, so other replies are not converted to one.
    let has_field = |name| json.contains(&format!("\"{name}\":"));
    if !RENAMED.iter().any(|(former, _)| has_field(former)) {
        return json;
    }
    let mut value = serde_json::to_value(reply).unwrap_or_default();
    add_current_names(&mut value);
    value.to_string()
}

fn add_current_names(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(add_current_names),
        Value::Object(fields) => {
            fields.values_mut().for_each(add_current_names);
            for (former, current) in RENAMED {
                if let Some(value) = fields.get(former).cloned() {
                    fields.entry(current).or_insert(value);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nested_fields_get_both_names() {
        let reply = json!({"copies": 3, "losing": [{"without_copy": [1]}]});
        let both = json!({"copies": 3, "replicas": 3, "losing": [{"without_copy": [1], "without_replica": [1]}]});
        assert_eq!(with_current_names(&reply), both.to_string());
    }
}
