//! Settings that must agree on all nodes. If they differ, the same mail or login is treated differently
//! depending on the node that it happens to reach.
//!
//! Nodes exchange only digests, and findings name only keys, so no value leaves its node.

use std::collections::BTreeMap;

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_config::{Config, Setting, SettingTable, TableKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Digests of the shared settings that a node uses.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingDigests {
    /// Software version. Nodes with different versions are not compared, because their defaults and
    /// keys may differ.
    version: String,
    by_key: BTreeMap<String, String>,
}

/// Computes digests of the shared settings that this node uses.
pub fn digests(config: &Config) -> SettingDigests {
    let root = config.to_json().unwrap_or_default();
    let mut by_key = BTreeMap::new();
    let mut add = |key: String, value: Value| {
        by_key.insert(key, blake3::hash(value.to_string().as_bytes()).to_string());
    };
    for table in SettingTable::all() {
        let is_shared =
            |setting: &&Setting| setting.must_agree.is_some_and(|scope| scope.includes(config));
        let shared: Vec<&Setting> = table.settings.iter().filter(is_shared).collect();
        let path = table.name.split_terminator('.');
        let values = path.fold(&root, |parent, part| &parent[part]);
        if table.kind != TableKind::Array {
            for setting in shared {
                add(table.name_of(setting), canonical(values, setting));
            }
        } else if !shared.is_empty() {
            // An array is compared as one setting, and the order of its tables matters.
            let row = |row: &Value| -> Value {
                shared.iter().map(|setting| canonical(row, setting)).collect()
            };
            let rows = values.as_array().into_iter().flatten();
            add(table.name.to_owned(), rows.map(row).collect());
        }
    }
    by_key.retain(|key, _| !config.cluster.may_differ.contains(key));
    SettingDigests { version: env!("CARGO_PKG_VERSION").to_owned(), by_key }
}

/// Returns the canonical value of a setting; null if unset. Lists are sorted unless their order
/// matters.
fn canonical(table: &Value, setting: &Setting) -> Value {
    let mut value = table[setting.key].clone();
    if let Some(list) = value.as_array_mut().filter(|_| !setting.ordered) {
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
            let values = holders.entry((settings.version.as_str(), key.as_str())).or_default();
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
                "Store one value with `mailrook config set`, or, for [acme] and [backup], edit \
                 each file and run `mailrook reload`. List an intended difference in \
                 `cluster.may_differ` on that node.",
            )
            .in_subsystem(Subsystem::Configuration)
    };
    keys.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn node(settings: &str) -> SettingDigests {
        let text = format!(
            "hostname = \"m.test\"\n{settings}\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n"
        );
        digests(&Config::parse(&text, Path::new("/etc/m.toml")).unwrap())
    }

    fn found(nodes: &[SettingDigests]) -> Vec<String> {
        let nodes = ["n1", "n2", "n3", "n4"].into_iter().zip(nodes).collect();
        differences(&nodes).into_iter().map(|finding| finding.found).collect()
    }

    const STORE_ONLY: &str = "roles = [\"store\"]\n[cluster]\nlisten = [\"127.0.0.1:7424\"]";

    #[test]
    fn digests_hash_the_shared_values_as_json() {
        let digests = node(
            "[outgoing]\nretry = [\"5m\", \"1m\"]\n[filter]\nforwarders = [\"b.test\", \"a.test\"]\n\
             [[hook]]\nkind = \"milter\"\naddress = \"unix:/run/a\"\n\
             [[outgoing.route]]\ndomain = \"*\"\nhost = \"a.test\"",
        );
        for (key, json) in [
            ("outgoing.retry", r#"["5m","1m"]"#),
            ("filter.forwarders", r#"["a.test","b.test"]"#),
            ("hook", r#"[["milter",["inbound"],"accept"]]"#),
            ("outgoing.route", r#"[["*",null,null,"policy",null]]"#),
            ("ldap.base_dn", "null"),
        ] {
            let digest = blake3::hash(json.as_bytes()).to_string();
            assert_eq!(digests.by_key[key], digest, "{key}");
        }
        for key in ["imap.body_cache", "tls.certificate", "web.mta_sts"] {
            assert!(!digests.by_key.contains_key(key), "{key}");
        }
    }

    #[test]
    fn the_minority_is_named_with_its_keys() {
        let odd = "[smtp]\nrecipients_max = 500\n[[rewrite]]\nfrom = \"@a.test\"\nto = \"@b.test\"\n\
                   [[filter.list]]\nzone = \"secret.list.test\"\npoints = 3.0\n[login]\ndefault_domain = \"a.test\"";
        assert_eq!(
            found(&[node(odd), node(""), node(""), node(STORE_ONLY)]),
            [
                "The configuration of n1 differs in filter.list, login.default_domain, rewrite, smtp.recipients_max from that of n2, n3."
            ]
        );
        assert_eq!(
            found(&[node(""), node(&format!("{STORE_ONLY}\n[backup]\nkeep_daily = 3"))]),
            ["The configuration of n2 differs in backup.keep_daily from that of n1."]
        );
    }

    #[test]
    fn spelling_local_keys_and_other_versions_raise_no_alarm() {
        let settings = |size: &str, networks: &str, own: &str| {
            node(&format!(
                "[smtp]\nmessage_size_max = \"{size}\"\n[login]\ntrusted = [{networks}]\n\
                 [[hook]]\nkind = \"milter\"\naddress = \"unix:/run/{own}\"\n[cluster]\nname = \"{own}\""
            ))
        };
        let newer = SettingDigests { version: "99.0.0".to_owned(), ..node("") };
        let nodes = [
            settings("20MB", "\"10.0.0.0/8\", \"::1/128\"", "a"),
            settings("20000KB", "\"::1/128\", \"10.0.0.0/8\"", "b"),
            newer,
        ];
        assert_eq!(found(&nodes), [""; 0]);
    }

    #[test]
    fn intended_differences_are_exempt() {
        let odd = "[smtp]\nrecipients_max = 500\n[[rewrite]]\nfrom = \"@a.test\"\nto = \"@b.test\"\n\
                   [login]\ndefault_domain = \"a.test\"\n[cluster]\nmay_differ = [\"rewrite\", \"smtp.recipients_max\"]";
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
