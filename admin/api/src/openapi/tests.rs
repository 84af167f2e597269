use serde_json::json;

use super::schemas::{Schemas, variants};
use crate::{OPERATIONS, Operation, openapi};

#[test]
fn every_request_has_one_row_in_the_operation_table() {
    let mut requests = Schemas::generate().requests();
    for Operation { id, .. } in OPERATIONS {
        assert!(requests.remove(*id).is_some(), "{id} is unknown or listed twice");
    }
    let missing = Vec::from_iter(requests.keys());
    assert!(missing.is_empty(), "{missing:?} have another id in JSON");
}

#[test]
fn every_reply_belongs_to_an_operation() {
    for variant in variants(&Schemas::generate().0["AdminReply"]) {
        let name = variant["title"].as_str();
        let mut replies = OPERATIONS.iter().flat_map(|operation| operation.replies);
        assert!(replies.any(|reply| reply.split("::").next() == name), "{name:?}");
    }
}

#[test]
fn every_operation_has_schemas_and_a_description() {
    for operation in OPERATIONS {
        assert!(operation.reply_schema().is_object(), "{operation:?}");
        assert_ne!(operation.request_schema()["description"], "", "{operation:?}");
    }
}

#[test]
fn every_reference_resolves() {
    let text = openapi().to_string();
    for rest in text.split(r##""$ref":"#"##).skip(1) {
        let (pointer, _) = rest.split_once('"').unwrap();
        assert!(openapi().pointer(pointer).is_some(), "{pointer}");
    }
}

#[test]
fn a_nested_operation_has_only_its_own_fields() {
    let operation = Operation::find("rule/remove").unwrap();
    assert_eq!(operation.request_schema()["required"], json!(["ids"]));
    let reply = &operation.reply_schema()["properties"]["rule_reply"];
    assert_eq!(reply["required"], json!(["removed"]));
}

#[test]
fn string_variants_are_an_enum_and_not_constants() {
    let schemas = openapi()["components"]["schemas"].as_object().unwrap();
    for (name, schema) in schemas {
        let is_constant = |variant: &serde_json::Value| variant.get("const").is_some();
        assert!(!variants(schema).iter().any(is_constant), "{name}");
    }
    assert_eq!(schemas["TrainingLabel"]["enum"].as_array().unwrap().len(), 2);
}
