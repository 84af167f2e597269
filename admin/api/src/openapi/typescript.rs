//! Generates the console's TypeScript types from the OpenAPI document.

use std::{env, fs, path::Path};

use serde_json::Value;

use super::{
    document::UPDATE_COMMAND,
    schemas::{referenced_name, variants},
};
use crate::{OPERATIONS, openapi};

const FILE: &str = "web/client/src/console/api-types.ts";

#[test]
fn the_committed_types_are_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(FILE);
    if env::var_os("MAILROOK_UPDATE_API_TYPES").is_some() {
        fs::write(&path, module()).unwrap();
    }
    let is_current = fs::read_to_string(&path).unwrap() == module();
    assert!(is_current, "{FILE} is stale; run: {UPDATE_COMMAND}");
}

fn module() -> String {
    let mut text = format!("// @generated from admin/api. To update: {UPDATE_COMMAND}\n\n");
    text += "export interface Operations {\n";
    for operation in OPERATIONS {
        let (id, read_only) = (operation.id, operation.is_read_only);
        let request = type_of(operation.request_schema());
        let reply = type_of(operation.reply_schema());
        text += &format!(
            "  {id:?}: {{ request: {request}; reply: {reply}; read_only: {read_only} }};\n"
        );
    }
    text += "}\n\nexport const READ_OPERATIONS: readonly string[] = [\n";
    for operation in OPERATIONS.iter().filter(|operation| operation.is_read_only) {
        text += &format!("  {:?},\n", operation.id);
    }
    text += "];\n\n";
    for (name, schema) in openapi()["components"]["schemas"].as_object().unwrap() {
        // `Operations` has the variants of these two.
        if name != "AdminRequest" && name != "AdminReply" {
            text += &format!("export type {name} = {};\n", type_of(schema));
        }
    }
    text
}

fn type_of(schema: &Value) -> String {
    if let Some(constant) = schema.get("const") {
        return constant.to_string();
    }
    if let Some(values) = schema["enum"].as_array() {
        return join(values, Value::to_string, " | ");
    }
    let mut parts = Vec::from_iter(referenced_name(schema).map(str::to_owned));
    match &schema["type"] {
        Value::Null => {}
        Value::Array(kinds) => parts.push(join(kinds, |kind| basic_type(kind, schema), " | ")),
        kind => parts.push(basic_type(kind, schema)),
    }
    if !variants(schema).is_empty() {
        parts.push(join(variants(schema), type_of, " | "));
    }
    match &parts[..] {
        [] => "unknown".to_owned(),
        [only] => only.clone(),
        _ => format!("({})", parts.join(") & (")),
    }
}

fn basic_type(kind: &Value, schema: &Value) -> String {
    match kind.as_str().unwrap() {
        "integer" => "number".to_owned(),
        "object" => object_type(schema),
        "array" => match schema["prefixItems"].as_array() {
            Some(items) => format!("[{}]", join(items, type_of, ", ")),
            None => format!("Array<{}>", type_of(&schema["items"])),
        },
        other => other.to_owned(),
    }
}

fn object_type(schema: &Value) -> String {
    let Some(properties) = schema["properties"].as_object().filter(|all| !all.is_empty()) else {
        let patterns = schema["patternProperties"].as_object();
        let values = patterns.and_then(|patterns| patterns.values().next());
        return match values.unwrap_or(&schema["additionalProperties"]) {
            Value::Bool(false) => "Record<string, never>".to_owned(),
            values => format!("Record<string, {}>", type_of(values)),
        };
    };
    let field = |(name, field): (&String, &Value)| {
        let mut required = schema["required"].as_array().into_iter().flatten();
        let mark = if required.any(|other| other == name) { "" } else { "?" };
        match name.contains('-') {
            true => format!("{name:?}{mark}: {}", type_of(field)),
            false => format!("{name}{mark}: {}", type_of(field)),
        }
    };
    format!("{{ {} }}", join(properties, field, "; "))
}

fn join<T>(
    items: impl IntoIterator<Item = T>,
    print: impl Fn(T) -> String,
    separator: &str,
) -> String {
    Vec::from_iter(items.into_iter().map(print)).join(separator)
}
