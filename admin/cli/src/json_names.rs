//! Names of JSON fields. The admin API calls a replica a copy; commands do not.

use serde::Serialize;

/// Keys as the API writes them, and as commands print them. A quote within a string is escaped, so
/// no value can match.
const KEYS: [(&str, &str); 3] = [
    (r#""copies":"#, r#""replicas":"#),
    (r#""few_copies":"#, r#""missing_replicas":"#),
    (r#""without_copy":"#, r#""without_replica":"#),
];

/// Returns `reply` as JSON, with the commands' names for its fields.
pub fn to_json(reply: &impl Serialize) -> String {
    // Replies have string keys only, so serializing cannot fail.
    let json = serde_json::to_string(reply).unwrap_or_default();
    KEYS.iter().fold(json, |json, (api, printed)| json.replace(api, printed))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn keys_are_renamed_at_any_depth_and_values_are_not() {
        let text = r#"{"copies": 1}"#;
        let reply = json!({"copies": 3, "losing": [{"without_copy": ["copies", text]}]});
        let printed: Value = serde_json::from_str(&to_json(&reply)).unwrap();
        assert_eq!(
            printed,
            json!({"replicas": 3, "losing": [{"without_replica": ["copies", text]}]})
        );
    }
}
