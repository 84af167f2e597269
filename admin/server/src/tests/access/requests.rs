//! Generates request bodies from an operation's schema.
//!
//! The first body names the own domain's objects. Each further one differs in a single field, which
//! is left out, takes another value of its enum, or names something else.

use mailrook_admin_api::{Operation, openapi};
use serde_json::{Map, Value, json};

use super::site::Site;

/// Spellings of other domains' addresses, and the own addresses that only the site may change.
const OTHER_ADDRESSES: [&str; 8] = [
    "user@other.test",
    "USER@Other.Test",
    "user+x@other.test",
    "user@alias.other.test",
    "list@other.test",
    "admin@own.test",
    "Admin@alias.own.test",
    "archive@own.test",
];

pub(super) fn bodies(operation: &Operation, site: &Site) -> Vec<Value> {
    let generator = Generator { id: operation.id, site };
    let mut bodies = Vec::new();
    for body in generator.values(operation.request_schema(), "") {
        if !bodies.contains(&body) {
            bodies.push(body);
        }
    }
    // Some requests take effect only if all their addresses are in one domain.
    let moved = bodies[0].to_string().replace("own.test", "other.test").parse().unwrap();
    if !bodies.contains(&moved) {
        bodies.insert(1, moved);
    }
    bodies
}

struct Generator<'a> {
    id: &'a str,
    site: &'a Site,
}

impl Generator<'_> {
    fn values(&self, schema: &Value, field: &str) -> Vec<Value> {
        if let Some(values) = self.by_field(field) {
            return values.as_array().unwrap().clone();
        }
        if let Some(path) = schema["$ref"].as_str() {
            return match self.by_type(path.rsplit('/').next().unwrap(), field) {
                Some(values) => values.as_array().unwrap().clone(),
                None => self.values(openapi().pointer(&path[1..]).unwrap(), field),
            };
        }
        if let Some(choices) = schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
            return choices.iter().flat_map(|choice| self.values(choice, field)).collect();
        }
        if let Some(value) = schema.get("const").or(schema["examples"].get(0)) {
            return vec![value.clone()];
        }
        if let Some(values) = schema["enum"].as_array() {
            return values.clone();
        }
        match schema["type"].as_str().or(schema["type"][0].as_str()) {
            Some("object") => self.objects(schema),
            Some("array") => self.arrays(schema, field),
            Some("string") => vec![json!("x")],
            Some("integer" | "number") => vec![json!(100)],
            Some("boolean") => vec![json!(false), json!(true)],
            Some("null") => Vec::new(),
            // The server rejects this unless the field takes any value, which fails the test.
            _ => vec![json!({})],
        }
    }

    fn objects(&self, schema: &Value) -> Vec<Value> {
        let properties = schema["properties"].as_object().into_iter().flatten();
        let fields = Vec::from_iter(properties.map(|(name, of)| (name, self.values(of, name))));
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        let full = Map::from_iter(fields.iter().map(|(name, of)| ((*name).clone(), of[0].clone())));
        let mut least = full.clone();
        least.retain(|name, _| required.contains(&json!(name)));
        let mut objects = vec![Value::Object(least.clone())];
        for base in [least, full] {
            for (name, values) in &fields {
                for value in values {
                    let mut object = base.clone();
                    object.insert((*name).clone(), value.clone());
                    objects.push(Value::Object(object));
                }
            }
        }
        objects
    }

    /// Puts each item after an own one, which a check of the first item alone would let pass.
    fn arrays(&self, schema: &Value, field: &str) -> Vec<Value> {
        if let Some(tuple) = schema["prefixItems"].as_array() {
            return vec![tuple.iter().map(|item| self.values(item, field).remove(0)).collect()];
        }
        let items = self.values(&schema["items"], field);
        let count = schema["minItems"].as_u64().unwrap_or(1).max(1) as usize;
        let pairs = items[1..].iter().map(|item| json!([items[0], item]));
        [json!(vec![&items[0]; count])].into_iter().chain(pairs).collect()
    }

    fn by_type(&self, name: &str, field: &str) -> Option<Value> {
        let addresses = [&[self.own_address(field)][..], &OTHER_ADDRESSES].concat();
        let domains = ["own.test", "other.test", "alias.other.test"];
        Some(match name.trim_end_matches("Input") {
            "Address" | "ShareGrantee" => json!(addresses),
            "Domain" => json!(domains),
            "QueueAddressFilter" => json!([&addresses[..], &domains].concat()),
            "ScriptOwner" => json!([&addresses[..], &domains, &["site"]].concat()),
            "QueuedMessageName" => json!(self.site.messages),
            "QueuedJobName" => json!(self.site.jobs),
            "QueueCursor" => json!(["0"]),
            "AccountMoveTarget" => json!(["shard:1"]),
            "DkimKeyKind" => json!(["ed25519"]),
            "PasswordScope" => json!(["imap"]),
            "RuleConditions" => json!([{"sender": "spam.test"}]),
            "VacationInfo" => json!([{"enabled": true, "text": "away"}]),
            "Secret" => json!(["correct horse battery"]),
            _ => return None,
        })
    }

    /// Own address with which the operation can succeed.
    fn own_address(&self, field: &str) -> &'static str {
        match (self.id, field) {
            ("account-add" | "delegation/team-add", "address") | (_, "to") => "new@own.test",
            // `user` is journaled.
            ("account-remove", "address") | ("lifecycle/account-rename", "from") => "peer@own.test",
            ("alias-add" | "alias-remove", "address") | (_, "alias") => "list@own.test",
            (_, "grantee" | "members" | "with" | "targets" | "forward_to" | "hand_over_to") => {
                "peer@own.test"
            }
            _ => "user@own.test",
        }
    }

    /// Values of the fields whose schema is only "a string" or "a number".
    fn by_field(&self, field: &str) -> Option<Value> {
        let (rules, peer) = (&self.site.rules, "peer@own.test");
        Some(match (self.id, field) {
            ("session-show" | "session-kill", "id") => json!(["m1-0", "m1-1", "m1-2", "m1-3"]),
            ("rule/remove", "ids") => Value::from_iter(rules.iter().map(|id| json!([id]))),
            ("rule/alias-senders", "senders") => {
                json!([[], [peer], [peer, "local, User@other.test"]])
            }
            ("queue-read", "piece") => json!([0, 1]),
            ("rule/test", "headers") => json!([[]]),
            ("rule/test", "client") => json!(["192.0.2.1"]),
            ("rule/add", "action") => json!(["reject"]),
            ("trace/search", "query") => {
                json!(["user@own.test", "other.test", "s.1", "s.2", "s.3", "192.0.2.1"])
            }
            ("account-search", "text") => json!(["ser", "test"]),
            ("trace/audit", "text") => json!(["own", "other"]),
            ("password-set" | "password-remove", "name") => json!(["main"]),
            ("password-add" | "app-password-add", "name") | ("dkim-create", "selector") => {
                json!(["new"])
            }
            ("dkim-import", "selector") => json!(["imported"]),
            ("dkim-import", "private_key") => {
                json!(["nWGxne/9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A="])
            }
            ("delimiter-set", "delimiters") => json!(["+"]),
            // Hashing is slow, and the password names nothing.
            ("account-add", "password") => json!([null]),
            ("account-import", "password") => {
                json!([{"hash": "{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI="}])
            }
            ("account-import", "backend" | "backend_login") => json!([null]),
            ("account-file-read", "file") => json!(["dXNlckBvd24udGVzdAo="]),
            ("account-file-read", "encoding") => json!([null]),
            (_, "unseen") => json!([true]),
            (_, "days") => json!([30]),
            ("mailbox-special-use", "special_use") => json!(["\\Archive"]),
            ("mailbox-special-use", "mailbox") => json!(["Sent"]),
            (_, "every_seconds") => json!([90 * 86_400]),
            (_, "prefix") => json!(["u", "c"]),
            (_, "log_id") => json!(["abc"]),
            (_, "mailbox") => json!(["INBOX"]),
            (_, "rights") => json!(["lr"]),
            (_, "script") => json!(["a2VlcDs="]),
            _ => return None,
        })
    }
}
