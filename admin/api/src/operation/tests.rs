use serde_json::{Value, json};

use super::{ID_FIELDS, OperationError};
use crate::AdminRequest;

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
    assert_eq!(
        AdminRequest::from_operation("status", b""),
        Ok(AdminRequest::Status)
    );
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

/// The file has each request of commit f856f89, with only its required fields and with all of them.
#[test]
fn released_requests_parse_on_both_routes() {
    for line in include_str!("released_requests.jsonl").lines() {
        let request: AdminRequest = serde_json::from_str(line).expect(line);
        let mut body: Value = serde_json::from_str(line).unwrap();
        for field in ID_FIELDS {
            body.as_object_mut().unwrap().remove(field);
        }
        let (id, body) = (request.operation_id(), body.to_string());
        assert_eq!(
            AdminRequest::from_operation(&id, body.as_bytes()),
            Ok(request)
        );
    }
}
