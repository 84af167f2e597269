//! Settings that must agree on all nodes. If they differ, the same mail or login is treated differently
//! depending on the node that it happens to reach.
//!
//! Nodes exchange only digests, and findings name only keys, so no value leaves its node.

use std::collections::BTreeMap;

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_config::Config;
use mailrook_types::NodeRole;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Set of nodes that use a setting, and so must agree on its value.
#[derive(Clone, Copy)]
enum Scope {
    /// Nodes that accept mail.
    Front,
    /// Nodes that accept mail and also send outbound mail.
    Sending,
    /// Nodes that serve IMAP and POP3.
    Proxy,
    /// Nodes that clients connect to.
    Clients,
    /// Nodes with replicas.
    Store,
    /// Nodes that serve HTTPS.
    Web,
    /// Nodes that order certificates.
    Acme,
}

/// Configuration keys that must agree on all nodes, by table. Every other key is listed in the
/// tests' `NODE_LOCAL`.
///
/// In an array of tables, only the listed keys are compared. The omitted keys name local sockets
/// and files, or a site's relay host.
#[rustfmt::skip]
const SHARED: &[(&str, Scope, &[&str])] = &[
    ("acme", Scope::Acme, &["directory", "profile", "reuse_key"]),
    ("backup", Scope::Store, &[
        "to", "recipients", "every", "at", "keep", "keep_daily", "keep_weekly", "keep_monthly", "verify_every",
        "s3_endpoint", "s3_region", "s3_virtual_hosted",
    ]),
    ("connections", Scope::Clients, &["per_address_max", "per_user_max", "exempt"]),
    ("filter", Scope::Front, &[
        "enabled", "trusted", "spam_threshold", "reject_threshold", "forward_spam", "dmarc", "forwarders", "greylist",
        "greylist_delay", "greylist_retry_within", "greylist_keep", "early_talkers", "greeting_pause",
    ]),
    ("filter.list", Scope::Front, &["zone", "of", "points", "codes", "refuse"]),
    ("hook", Scope::Front, &["kind", "applies_to", "on_failure"]),
    ("imap", Scope::Proxy, &["append_size_max", "comment"]),
    ("ldap", Scope::Clients, &[
        "preset", "base_dn", "group_base_dn", "sync_interval", "disable_percent_max", "group_domain",
        "password_cache_lifetime", "outage_password_lifetime", "failed_binds_max", "failed_binds_window",
        "user_filter", "group_filter", "disabled_filter", "id_attribute", "login_attributes", "address_attribute",
        "alias_attributes", "name_attributes", "quota_attribute", "member_attributes",
    ]),
    ("login", Scope::Clients, &["default_domain", "masters", "trusted"]),
    ("oauth", Scope::Clients, &[
        "issuer", "audience", "account_claim", "trust_email", "accept_id_token_claims", "scope", "algorithms",
        "any_audience",
    ]),
    ("oauth", Scope::Web, &["mail_client_id"]),
    ("oauth.webmail", Scope::Web, &["client_id", "url", "name", "scopes", "session_lifetime", "provider_logout"]),
    ("outgoing", Scope::Front, &["expire_after", "delay_notice_after"]),
    ("outgoing", Scope::Sending, &["retry", "dane", "mta_sts", "tls_reports"]),
    ("outgoing.route", Scope::Sending, &["domain", "mx_of", "tls"]),
    ("relay", Scope::Front, &["networks", "senders", "allow_remote", "messages_per_hour", "recipients_per_hour"]),
    ("reports", Scope::Front, &["from", "organization", "dmarc"]),
    ("rewrite", Scope::Front, &["from", "to", "of"]),
    ("sieve", Scope::Front, &["script_size_max", "scripts_max", "actions_max", "redirects_max", "recipients_per_hour", "remote_forwarding"]),
    ("smtp", Scope::Front, &[
        "message_size_max", "recipients_max", "bare_newlines", "client_connections_max",
        "client_messages_per_minute", "client_recipients_per_minute",
    ]),
    ("submission", Scope::Front, &["authors", "messages_per_hour", "recipients_per_hour"]),
    ("web", Scope::Web, &["mail_host", "mta_sts", "directory_lookup"]),
];

/// Arrays of tables. Each array is compared as one setting, and its order matters.
const TABLE_ARRAYS: [&str; 5] = ["filter.list", "hook", "outgoing.route", "relay", "rewrite"];

/// Digests of the shared settings that a node uses.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingDigests {
    /// Software version. Nodes with different versions are not compared, because their defaults and
    /// keys may differ.
    version: String,
    by_key: BTreeMap<String, String>,
}

impl Scope {
    fn includes(self, config: &Config) -> bool {
        match self {
            Scope::Front => config.has_role(NodeRole::Front),
            Scope::Sending => config.has_role(NodeRole::Front) && config.outgoing.send,
            Scope::Proxy => config.has_role(NodeRole::Proxy),
            Scope::Clients => config.has_role(NodeRole::Front) || config.has_role(NodeRole::Proxy),
            Scope::Store => config.has_role(NodeRole::Store),
            Scope::Web => !config.listen.https.is_empty(),
            Scope::Acme => config.acme.is_some(),
        }
    }
}

/// Computes digests of the shared settings that this node uses.
pub fn digests(config: &Config) -> SettingDigests {
    let root = serde_json::to_value(config).unwrap_or_default();
    let mut by_key = BTreeMap::new();
    let mut add = |key: String, value: Value| {
        by_key.insert(key, blake3::hash(value.to_string().as_bytes()).to_string());
    };
    for (name, _, keys) in SHARED.iter().filter(|(_, scope, _)| scope.includes(config)) {
        let table = name.split('.').fold(&root, |parent, part| &parent[part]);
        if TABLE_ARRAYS.contains(name) {
            let row = |row: &Value| {
                keys.iter()
                    .map(|key| canonical(row, key))
                    .collect::<Value>()
            };
            add(
                (*name).to_owned(),
                table.as_array().into_iter().flatten().map(row).collect(),
            );
        } else {
            for key in *keys {
                add(format!("{name}.{key}"), canonical(table, key));
            }
        }
    }
    by_key.retain(|key, _| !config.cluster.may_differ.contains(key));
    SettingDigests {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        by_key,
    }
}

/// Returns the canonical value of a key; null if unset. List order is ignored, except for the retry
/// delays.
fn canonical(table: &Value, key: &str) -> Value {
    let mut value = table[key].clone();
    if let Some(list) = value.as_array_mut().filter(|_| key != "retry") {
        list.sort_by_key(Value::to_string);
        list.dedup();
    }
    value
}

/// Reports the nodes whose settings differ from the majority. Every node computes the same result.
pub fn differences(nodes: &BTreeMap<&str, &SettingDigests>) -> Vec<Finding> {
    let mut holders: BTreeMap<(&str, &str), BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (name, settings) in nodes {
        for (key, digest) in &settings.by_key {
            let values = holders
                .entry((settings.version.as_str(), key.as_str()))
                .or_default();
            values.entry(digest.as_str()).or_default().push(*name);
        }
    }
    let mut keys: BTreeMap<(String, String), Vec<&str>> = BTreeMap::new();
    for ((_, key), values) in holders {
        let mut groups: Vec<Vec<&str>> = values.into_values().collect();
        groups.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
        for minority in &groups[1..] {
            let sides = (minority.join(", "), groups[0].join(", "));
            keys.entry(sides).or_default().push(key);
        }
    }
    let finding = |((minority, majority), keys): ((String, String), Vec<&str>)| {
        let keys = keys.join(", ");
        let found =
            format!("The configuration of {minority} differs in {keys} from that of {majority}.");
        Finding::new(Severity::Warning, "node", &minority, found)
            .with_advice(
                "Use the same values on all nodes, then run `mailrook reload` on each: it reports \
             whether a restart is needed. List an intended difference in `cluster.may_differ` on \
             that node.",
            )
            .in_subsystem(Subsystem::Configuration)
    };
    keys.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_config::EXAMPLE;

    use super::*;

    /// Tables and keys that may differ between nodes: addresses, files, resources, and the node's own mail.
    #[rustfmt::skip]
    const NODE_LOCAL: &[(&str, &[&str])] = &[
        ("", &["hostname", "data_dir", "user", "roles"]),
        ("acme", &["accept_terms", "email", "ca_file", "names", "eab_key_id", "eab_key_file"]),
        ("admin", WHOLE_TABLE),
        ("backup", &["rate_max", "s3_access_key", "s3_secret_key_file", "s3_instance_role", "s3_ca_file"]),
        ("cluster", WHOLE_TABLE),
        ("connections", &["max", "pending_max", "pending_per_address_max", "login_timeout", "drain_timeout", "proxies"]),
        ("dns", WHOLE_TABLE),
        ("hook", &["address", "name", "timeout", "password_file"]),
        ("imap", &["memory_max", "body_cache", "idle_timeout"]),
        ("ldap", &["urls", "bind_dn", "bind_password_file", "ca_file", "timeout"]),
        ("listen", WHOLE_TABLE),
        ("local", WHOLE_TABLE),
        ("log", WHOLE_TABLE),
        ("login", &["plaintext", "cache_lifetime", "cache_entries"]),
        ("oauth", &[
            "timeout", "ca_file", "jwks_url", "jwks_file", "jwks_refresh", "jwks_keep", "jwks_retry",
            "introspection_url", "client_id", "client_secret_file", "cache_lifetime", "cache_entries",
        ]),
        ("oauth.webmail", &["client_secret_file"]),
        ("outgoing", &[
            "send", "connections_per_destination", "connections_max", "ipv4", "ipv6", "source_addresses",
            "own_names", "ca_file",
        ]),
        ("outgoing.route", &["host", "port", "certificate_names", "user", "password_file"]),
        ("pop3", &["idle_timeout"]),
        ("smtp", &["messages_per_connection_max", "memory_max"]),
        ("store", WHOLE_TABLE),
        ("tls.certificate", WHOLE_TABLE),
    ];
    const WHOLE_TABLE: &[&str] = &[];

    /// Tables and keys of the example, which has every key.
    fn example_keys() -> Vec<(&'static str, &'static str)> {
        let (mut table, mut keys) = ("", Vec::new());
        for line in EXAMPLE.lines() {
            let line = line
                .strip_prefix("# #")
                .or(line.strip_prefix('#'))
                .unwrap_or(line);
            if line.starts_with('[') {
                table = line.trim_matches(['[', ']']);
            } else if let Some((key, _)) = line.split_once(" = ")
                && !key.contains(' ')
            {
                keys.push((table, key));
            }
        }
        keys
    }

    #[test]
    fn every_key_is_either_shared_or_local() {
        let keys = example_keys();
        for (table, key) in &keys {
            let is_shared = SHARED
                .iter()
                .any(|(name, _, keys)| name == table && keys.contains(key));
            let is_local = (NODE_LOCAL.iter())
                .any(|(name, keys)| name == table && (keys.is_empty() || keys.contains(key)));
            assert_ne!(
                is_shared, is_local,
                "[{table}] {key}: list it in SHARED or in NODE_LOCAL"
            );
        }
        for (table, _, shared) in SHARED {
            for key in *shared {
                assert!(keys.contains(&(*table, *key)), "[{table}] has no key {key}");
            }
        }
    }

    fn node(settings: &str) -> SettingDigests {
        let text = format!(
            "hostname = \"m.test\"\n{settings}\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n"
        );
        digests(&Config::parse(&text, Path::new("/etc/m.toml")).unwrap())
    }

    fn found(nodes: &[SettingDigests]) -> Vec<String> {
        let nodes = ["n1", "n2", "n3", "n4"].into_iter().zip(nodes).collect();
        differences(&nodes)
            .into_iter()
            .map(|finding| finding.found)
            .collect()
    }

    const STORE_ONLY: &str = "roles = [\"store\"]\n[cluster]\nlisten = [\"127.0.0.1:7424\"]";

    #[test]
    fn the_minority_is_named_with_its_keys() {
        let odd = "[submission]\nauthors = \"any\"\n[[rewrite]]\nfrom = \"@a.test\"\nto = \"@b.test\"\n\
                   [[filter.list]]\nzone = \"secret.list.test\"\npoints = 3.0\n[login]\ndefault_domain = \"a.test\"";
        assert_eq!(
            found(&[node(odd), node(""), node(""), node(STORE_ONLY)]),
            [
                "The configuration of n1 differs in filter.list, login.default_domain, rewrite, submission.authors from that of n2, n3."
            ]
        );
        assert_eq!(
            found(&[
                node(""),
                node(&format!("{STORE_ONLY}\n[backup]\nkeep_daily = 3"))
            ]),
            ["The configuration of n2 differs in backup.keep_daily from that of n1."]
        );
    }

    #[test]
    fn spelling_local_keys_and_other_versions_raise_no_alarm() {
        let settings = |size: &str, networks: &str, own: &str| {
            node(&format!(
                "[smtp]\nmessage_size_max = \"{size}\"\n[filter]\ntrusted = [{networks}]\n\
                 [[hook]]\nkind = \"milter\"\naddress = \"unix:/run/{own}\"\n[cluster]\nname = \"{own}\""
            ))
        };
        let newer = SettingDigests {
            version: "99.0.0".to_owned(),
            ..node("")
        };
        let nodes = [
            settings("20MB", "\"10.0.0.0/8\", \"::1/128\"", "a"),
            settings("20000KB", "\"::1/128\", \"10.0.0.0/8\"", "b"),
            newer,
        ];
        assert_eq!(found(&nodes), [""; 0]);
    }

    #[test]
    fn intended_differences_are_exempt() {
        let odd = "[submission]\nauthors = \"any\"\n[[rewrite]]\nfrom = \"@a.test\"\nto = \"@b.test\"\n\
                   [login]\ndefault_domain = \"a.test\"\n[cluster]\nmay_differ = [\"rewrite\", \"submission.authors\"]";
        assert_eq!(
            found(&[node(odd), node(""), node("")]),
            ["The configuration of n1 differs in login.default_domain from that of n2, n3."]
        );
        for key in node("").by_key.keys() {
            let exempt = node(&format!("[cluster]\nmay_differ = [{key:?}]"));
            assert!(!exempt.by_key.contains_key(key), "{key}");
        }
        let typo = "hostname = \"m.test\"\n[cluster]\nmay_differ = [\"smtp.retry\"]";
        let error = Config::parse(typo, Path::new("/etc/m.toml")).unwrap_err();
        assert!(error.to_string().contains("is not a setting"), "{error}");
    }
}
