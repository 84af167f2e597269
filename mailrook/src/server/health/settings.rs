//! Settings that must agree on all nodes. If they differ, the same mail or login is accepted or
//! rejected depending on the node that it happens to reach.

use std::collections::BTreeMap;

use mailrook_config::Config;
use mailrook_types::NodeRole;
use serde_json::{Value, json};

/// Digests of settings by key, for comparison with another node's.
pub type SettingDigests = BTreeMap<String, String>;

/// Digests the settings that this node's roles use.
pub fn digests(config: &Config) -> SettingDigests {
    let mut settings: Vec<(&str, Value)> = Vec::new();
    if config.has_role(NodeRole::Front) {
        settings.extend([
            ("rewrite", json!(config.rewrite)),
            ("smtp.message_size_max", json!(config.smtp.message_size_max)),
            ("submission.authors", json!(config.submission.authors)),
        ]);
    }
    if config.has_role(NodeRole::Front) || config.has_role(NodeRole::Proxy) {
        settings.push(("login.default_domain", json!(config.login.default_domain)));
    }
    let digest = |value: Value| blake3::hash(value.to_string().as_bytes()).to_string();
    (settings.into_iter())
        .map(|(key, value)| (key.to_owned(), digest(value)))
        .collect()
}

/// Keys that both nodes use, with different values.
pub fn differences<'a>(own: &'a SettingDigests, other: &SettingDigests) -> Vec<&'a str> {
    (own.iter())
        .filter(|(key, digest)| other.get(*key).is_some_and(|theirs| theirs != *digest))
        .map(|(key, _)| key.as_str())
        .collect()
}
