//! JSON Schemas of individual operations, extracted from [`AdminRequest`] and [`AdminReply`].

use std::{cmp::Reverse, collections::BTreeMap, mem};

use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use crate::{
    AdminReply, AdminRequest, ConsoleSession, ErrorBody, Operation, SignInOptions, SignInRefusal,
    SignInRequest, operation::ID_FIELDS,
};

const REFERENCE_PREFIX: &str = "#/components/schemas/";

/// Schemas of all types in requests and replies, by name.
pub(super) struct Schemas(pub Map<String, Value>);

impl Schemas {
    pub fn generate() -> Schemas {
        let mut requests = generator(SchemaSettings::draft2020_12().for_deserialize());
        requests.subschema_for::<AdminRequest>();

        requests.subschema_for::<SignInRequest>();
        let mut requests = requests.take_definitions(true);

        let mut replies = generator(SchemaSettings::draft2020_12().for_serialize());
        replies.subschema_for::<AdminReply>();
        replies.subschema_for::<ConsoleSession>();
        replies.subschema_for::<ErrorBody>();
        replies.subschema_for::<SignInOptions>();
        replies.subschema_for::<SignInRefusal>();
        let mut all = replies.take_definitions(true);
        // Later versions add fields, which generated clients must accept.
        for_each_field(&mut all, "additionalProperties", &|allowed| {
            if *allowed == false {
                *allowed = true.into();
            }
        });

        rename_conflicts(&mut requests, &all);
        all.extend(requests);
        for_each_field(&mut all, "description", &|description| {
            if let Value::String(text) = description {
                *text = text.replace("`None`", "`null`").replace("[`", "`").replace("`]", "`");
            }
        });
        all.values_mut().for_each(merge_constants);
        name_variant_bodies(&mut all);
        Schemas(all)
    }

    /// Returns the schema of each request body, by operation id.
    pub fn requests(&self) -> BTreeMap<String, Value> {
        let [command_field, operation_field] = ID_FIELDS;
        let mut bodies = BTreeMap::new();
        for variant in variants(&self.0["AdminRequest"]) {
            let (command, body) = self.split_tag(variant, command_field);
            for nested in variants(&body) {
                let (operation, body) = self.split_tag(nested, operation_field);
                bodies.insert(format!("{command}/{operation}"), body);
            }
            if variants(&body).is_empty() {
                bodies.insert(command, body);
            }
        }
        bodies
    }

    /// Returns the schema of an operation's replies; `None` if a reply variant is unknown.
    pub fn replies(&self, operation: &Operation) -> Option<Value> {
        let replies = operation.replies.iter().map(|name| self.reply(name));
        let mut replies = replies.collect::<Option<Vec<_>>>()?;
        // Generated clients take the first variant that fits, and `Done` also fits `Noted`.
        replies.sort_by_key(|reply| Reverse(reply["required"].as_array().map(Vec::len)));
        Some(match &replies[..] {
            [only] => only.clone(),
            several => json!({"anyOf": several}),
        })
    }

    /// Returns the schema of one entry of [`Operation::replies`].
    pub fn reply(&self, name: &str) -> Option<Value> {
        let Some((outer, inner)) = name.split_once("::") else {
            return find_variant(&self.0["AdminReply"], name);
        };
        let mut reply = self.reply(outer)?;
        let field = reply["properties"].as_object_mut()?.values_mut().next()?;
        *field = find_variant(self.resolve(field), inner)?;
        Some(reply)
    }

    /// Splits a variant of an internally tagged enum into its name and the schema of its fields.
    fn split_tag(&self, variant: &Value, tag: &str) -> (String, Value) {
        let name = variant["properties"][tag]["const"].as_str();
        let mut body = self.resolve(variant).clone();
        if let Some(Value::Object(properties)) = body.get_mut("properties") {
            properties.remove(tag);
        }
        if let Some(Value::Array(required)) = body.get_mut("required") {
            required.retain(|field| field != tag);
        }
        body["description"] = variant["description"].as_str().unwrap_or_default().into();
        body["additionalProperties"] = false.into();
        (name.unwrap_or_default().to_owned(), body)
    }

    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        referenced_name(schema).map_or(schema, |name| &self.0[name])
    }
}

/// Returns a `$ref` to the schema with the given name.
pub(super) fn reference(name: &str) -> Value {
    json!({"$ref": format!("{REFERENCE_PREFIX}{name}")})
}

pub(super) fn referenced_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix(REFERENCE_PREFIX)
}

/// Returns the variants of an enum's schema; empty for other types.
pub(super) fn variants(schema: &Value) -> &[Value] {
    let variants = schema["oneOf"].as_array().or(schema["anyOf"].as_array());
    variants.map_or(&[], Vec::as_slice)
}

/// Finds a variant by its Rust name: the title if the enum is untagged, or else the only field.
fn find_variant(schema: &Value, name: &str) -> Option<Value> {
    let found = variants(schema).iter().find(|variant| {
        let label = variant["title"].as_str().or(variant["required"][0].as_str());
        label.is_some_and(|label| label.replace(['_', '-'], "").eq_ignore_ascii_case(name))
    });
    found.cloned()
}

fn generator(mut settings: SchemaSettings) -> SchemaGenerator {
    settings.definitions_path = "/components/schemas".into();
    settings.untagged_enum_variant_titles = true;
    settings.into_generator()
}

/// Merges the variants of an enum that are plain strings into one `enum`, because client generators
/// cannot read `oneOf` with `const`. The descriptions of these variants become a list.
fn merge_constants(schema: &mut Value) {
    let (mut values, mut others, mut list) = (Vec::new(), Vec::new(), String::new());
    for variant in variants(schema) {
        match (variant["const"].as_str(), variant["enum"].as_array()) {
            (Some(value), _) => {
                values.push(Value::from(value));
                if let Some(text) = variant["description"].as_str() {
                    list += &format!("\n- `{value}`: {}", text.replace('\n', " "));
                }
            }
            (None, Some(undocumented)) => values.extend(undocumented.iter().cloned()),
            (None, None) => others.push(variant.clone()),
        }
    }
    if values.is_empty() {
        return;
    }
    let description = format!("{}\n{list}", schema["description"].as_str().unwrap_or_default());
    *schema = json!({"type": "string", "enum": values});
    if !others.is_empty() {
        others.insert(0, schema.take());
        *schema = json!({"oneOf": others});
    }
    schema["description"] = description.trim().into();
}

/// Gives the body of each struct variant a schema of its own, such as `MigrationActionCutover`.
/// openapi-python-client drops a variant that contains an anonymous object.
fn name_variant_bodies(schemas: &mut Map<String, Value>) {
    let mut bodies = Vec::new();
    for (name, schema) in schemas.iter_mut() {
        let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut);
        let fields = (variants.into_iter().flatten())
            .filter_map(|variant| variant.get_mut("properties")?.as_object_mut())
            .flatten();
        for (tag, body) in fields.filter(|(_, body)| body.get("properties").is_some()) {
            let words = tag.split(['_', '-']);
            let variant: String = words.map(|word| word[..1].to_uppercase() + &word[1..]).collect();
            let name = format!("{name}{variant}");
            bodies.push((mem::replace(body, reference(&name)), name));
        }
    }
    for (body, name) in bodies {
        assert!(!schemas.contains_key(&name), "{name} names two types");
        schemas.insert(name, body);
    }
}

/// Removes the titles of variants, at any depth. Client generators name classes after titles, and
/// drop a variant whose title is also the name of a type.
pub(super) fn without_titles(mut value: Value) -> Value {
    let children = match &mut value {
        Value::Object(fields) => {
            fields.retain(|name, field| name != "title" || !field.is_string());
            Vec::from_iter(fields.values_mut())
        }
        Value::Array(items) => Vec::from_iter(items),
        _ => Vec::new(),
    };
    for child in children {
        *child = without_titles(child.take());
    }
    value
}

/// Appends `Input` to the name of each request type that has a different schema in replies, usually
/// because a request may omit fields. Each renaming makes the enclosing types differ too.
fn rename_conflicts(requests: &mut Map<String, Value>, replies: &Map<String, Value>) {
    let differs = |(name, schema): (&String, &Value)| {
        (replies.get(name)? != schema).then(|| (name.clone(), schema.clone()))
    };
    while let Some((name, schema)) = requests.iter().find_map(differs) {
        requests.remove(&name);
        requests.insert(format!("{name}Input"), schema);
        let old = format!("{REFERENCE_PREFIX}{name}");
        for_each_field(requests, "$ref", &|target| {
            if *target == old {
                *target = format!("{old}Input").into();
            }
        });
    }
}

/// Edits every field with this name, at any depth.
fn for_each_field(object: &mut Map<String, Value>, name: &str, edit: &dyn Fn(&mut Value)) {
    for (key, value) in object {
        if key == name {
            edit(value);
        }
        let children = match value {
            Value::Array(items) => items.as_mut_slice(),
            other => std::slice::from_mut(other),
        };
        for child in children.iter_mut().filter_map(Value::as_object_mut) {
            for_each_field(child, name, edit);
        }
    }
}
