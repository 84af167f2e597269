use serde_json::{Value, json};

use super::{ID_FIELDS, OperationError};
use crate::{AdminRequest, OPERATIONS, openapi};

fn refusal(id: &str, body: &str) -> String {
    let parsed = AdminRequest::from_operation(id, body.as_bytes());
    parsed.unwrap_err().to_string()
}

#[test]
fn an_operation_parses_like_the_tagged_request() {
    let tagged = json!({"command": "rule", "operation": "remove", "ids": ["r1"]});
    let request = AdminRequest::from_operation("rule/remove", br#"{"ids": ["r1"]}"#).unwrap();
    assert_eq!(request, serde_json::from_value(tagged).unwrap());
    assert_eq!(request.operation_id(), "rule/remove");
    assert_eq!(AdminRequest::from_operation("status", b""), Ok(AdminRequest::Status));
}

#[test]
fn only_complete_ids_are_known() {
    for id in ["", "rule", "rule/", "status/x", "rule/list/x", "Status"] {
        let parsed = AdminRequest::from_operation(id, b"{}");
        assert_eq!(parsed, Err(OperationError::Unknown(id.to_owned())));
    }
}

#[test]
fn the_body_cannot_select_another_operation() {
    assert!(refusal("status", r#"{"command": "stop"}"#).contains("unknown field"));
    assert!(refusal("rule/list", r#"{"operation": "remove"}"#).contains("unknown field"));
}

#[test]
fn an_invalid_body_is_explained() {
    assert!(refusal("stop", r#"{"dry_run": true}"#).ends_with("stop has no fields"));
    assert!(refusal("account-show", r#"{"user": 1}"#).ends_with(r#"the fields ["address"]"#));
    assert!(refusal("account-show", "{}").contains("missing field `address`"));
    assert!(refusal("status", "[]").contains("expected a map"));
}

/// The file has each request of commit f856f89 that the changelog does not list as removed, with only its
/// required fields and with all of them.
#[test]
fn released_requests_parse_on_both_routes() {
    for line in include_str!("released_requests.jsonl").lines() {
        let request = AdminRequest::from_command(line.as_bytes()).expect(line);
        let mut body: Value = serde_json::from_str(line).unwrap();
        for field in ID_FIELDS {
            body.as_object_mut().unwrap().remove(field);
        }
        let (id, body) = (request.operation_id(), body.to_string());
        assert_eq!(AdminRequest::from_operation(id, body.as_bytes()), Ok(request));
    }
}

#[test]
fn every_operation_refuses_an_unknown_field_at_any_depth_on_both_routes() {
    let mut accepted = Vec::new();
    for operation in OPERATIONS {
        let bodies = with_unknown_field(operation.request_schema());
        assert!(!bodies.is_empty(), "{}", operation.id);
        for mut body in bodies {
            let by_path = AdminRequest::from_operation(operation.id, body.to_string().as_bytes());
            for (field, part) in ID_FIELDS.into_iter().zip(operation.id.split('/')) {
                body[field] = part.into();
            }
            let by_field = AdminRequest::from_command(body.to_string().as_bytes());
            for parsed in [by_path, by_field] {
                if !parsed.as_ref().is_err_and(|error| error.to_string().contains("surprise")) {
                    accepted.push(format!("{body}: {parsed:?}"));
                }
            }
        }
    }
    assert!(accepted.is_empty(), "{accepted:#?}");
}

/// Returns one value for each object in the schema, with the field `surprise` in that object.
/// Required fields are left out, since the parser reports an unknown field first.
fn with_unknown_field(schema: &Value) -> Vec<Value> {
    match schema["$ref"].as_str() {
        // Clients may pass a whole search result as its location.
        Some("#/components/schemas/MailboxLocation") => return Vec::new(),
        Some(target) => return with_unknown_field(openapi().pointer(&target[1..]).unwrap()),
        None => {}
    }
    if let Some(variants) = schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
        return variants.iter().flat_map(with_unknown_field).collect();
    }
    if let Some(item) = schema.get("items") {
        return Vec::from_iter(with_unknown_field(item).iter().map(|item| json!([item])));
    }
    let Some(fields) = schema["properties"].as_object() else {
        return Vec::new();
    };
    let mut tags = json!({});
    let mut changes = vec![("surprise", json!(true))];
    for (name, field) in fields {
        if let Some(tag) = field.get("const") {
            tags[name] = tag.clone();
        }
        changes.extend(with_unknown_field(field).into_iter().map(|value| (&**name, value)));
    }
    let object = |(name, value): (&str, Value)| {
        let mut object = tags.clone();
        object[name] = value;
        object
    };
    changes.into_iter().map(object).collect()
}

#[test]
fn account_quota_tells_an_omitted_limit_from_null() {
    let json = r#"{"command":"account-quota","address":"a@b.test","quota_bytes":null}"#;
    let request = AdminRequest::from_command(json.as_bytes()).unwrap();
    let address = mailrook_types::Address::parse("a@b.test").unwrap();
    assert_eq!(request, AdminRequest::account_quota(address, Some(None), None).request);
    assert_eq!(request.to_json().unwrap(), json.as_bytes());
}
