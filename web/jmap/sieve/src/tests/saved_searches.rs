//! `SavedSearch` and `Label`.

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

#[tokio::test]
async fn keyword_has_one_label_apart_from_saved_searches() {
    let rig = Rig::new().await;
    let create = |name| json!({"create": {"new": {"keyword": "hr", "name": name, "color": "red"}}});
    rig.call_as(1, "Label/set", create("HR")).await;
    let replaced = rig.call_as(2, "Label/set", create("Staff")).await;
    let id = replaced["created"]["new"]["id"].as_str().unwrap();

    let refused = rig.call("Label/set", json!({"update": {id: {"keyword": "staff"}}})).await;
    assert_eq!(refused["notUpdated"][id]["properties"], json!(["keyword"]));
    let expected = json!([{"id": id, "keyword": "hr", "name": "Staff", "color": "red"}]);
    assert_eq!(rig.call("Label/get", json!({})).await["list"], expected);
    assert_eq!(list(&rig).await, json!([]));
}

#[tokio::test]
async fn folder_name_stands_for_one_mailbox() {
    let rig = Rig::new().await;
    for (key, mailbox) in [(1, "m1"), (2, "m2")] {
        let folder = json!({"name": "travel", "accountId": "a1", "mailboxId": mailbox});
        rig.call_as(key, "SearchFolder/set", json!({"create": {"new": folder}})).await;
    }
    let folders = rig.call("SearchFolder/get", json!({})).await;
    assert_eq!(folders["list"].as_array().unwrap().len(), 1);
    assert_eq!(folders["list"][0]["mailboxId"], "m2");
}
