//! `SavedSearch`.

use serde_json::{Map, Value, json};

use super::rig::Rig;

async fn list(rig: &Rig) -> Value {
    rig.call("SavedSearch/get", json!({})).await["list"].clone()
}

#[tokio::test]
async fn saved_search_is_created_once_renamed_and_destroyed() {
    let rig = Rig::new().await;
    let create = json!({"create": {"new": {"name": "Bills", "query": "invoice"}}});
    rig.call_as(1, "SavedSearch/set", create.clone()).await;
    let retried = rig.call_as(1, "SavedSearch/set", create).await;
    let id = retried["created"]["new"]["id"].as_str().unwrap();

    let rename = json!({"update": {id: {"name": "Unpaid"}}});
    rig.call("SavedSearch/set", rename).await;
    let expected = json!([{"id": id, "name": "Unpaid", "query": "invoice"}]);
    assert_eq!(list(&rig).await, expected);

    rig.call("SavedSearch/set", json!({"destroy": [id]})).await;
    assert_eq!(list(&rig).await, json!([]));
}

#[tokio::test]
async fn saved_searches_are_validated_and_limited() {
    let rig = Rig::new().await;
    let valid = (100..=200).map(|n| (format!("n{n}"), json!({"name": "a", "query": "b"})));
    let mut create: Map<String, Value> = valid.collect();
    create.insert("blank".to_owned(), json!({"name": " ", "query": "b"}));
    let response = rig.call("SavedSearch/set", json!({"create": create})).await;
    assert_eq!(response["notCreated"]["blank"]["type"], "invalidProperties");
    assert_eq!(response["notCreated"]["n200"]["reason"], "limitReached");
    assert_eq!(list(&rig).await.as_array().unwrap().len(), 100);
}
