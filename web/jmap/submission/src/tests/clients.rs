//! Requests of third-party clients, and the changes of identities.

use serde_json::{Value, json};

use super::Rig;

/// Sends a draft to the user with these further properties. Returns the response and the number of delivered messages.
async fn submit(mut submission: Value) -> (Value, u64) {
    let rig = Rig::new().await;
    submission["identityId"] = rig.get("Identity/get").await[0]["id"].clone();
    submission["emailId"] = json!(rig.draft("u@a.test", "u@a.test").await);
    let before = rig.messages().await;
    let create = json!({"create": {"s": submission}});
    let response = rig.call("EmailSubmission/set", create).await;
    (response, rig.messages().await - before)
}

/// meli 0.8.11.
#[tokio::test]
async fn meli_sends_with_server_set_properties() {
    let (response, delivered) = submit(json!({"envelope": null, "undoStatus": "final"})).await;
    assert_eq!(delivered, 1, "{response}");
}

/// aerc 0.20.
#[tokio::test]
async fn aerc_sends_with_mailfrom_in_lower_case() {
    let address = json!({"email": "u@a.test"});
    let envelope = json!({"mailfrom": address, "rcptTo": [address]});
    let (response, delivered) = submit(json!({"envelope": envelope})).await;
    assert_eq!(delivered, 1, "{response}");
}

#[tokio::test]
async fn submission_that_is_not_meant_for_now_is_refused() {
    for (name, value) in [("undoStatus", "canceled"), ("sendAt", "2120-01-01T00:00:00Z")] {
        let (response, delivered) = submit(json!({name: value})).await;
        assert_eq!(response["notCreated"]["s"]["properties"], json!([name]));
        assert_eq!(delivered, 0);
    }
}

#[tokio::test]
async fn identity_changes_are_listed_and_paged() {
    let rig = Rig::new().await;
    let own = rig.get("Identity/get").await[0]["id"].clone();
    let whole = json!({"id": "", "email": "u@a.test", "name": null, "mayDelete": true});
    let set = json!({"create": {"n": whole}, "update": {own.as_str().unwrap(): {"name": "U"}}});
    let set = rig.call("Identity/set", set).await;
    let new = &set["created"]["n"]["id"];
    let changes = async |since: &Value, max_changes: u64| {
        let arguments = json!({"sinceState": since, "maxChanges": max_changes});
        rig.call("Identity/changes", arguments).await
    };
    let all = changes(&set["oldState"], 2).await;
    assert_eq!(all["created"], json!([new]), "{set} {all}");
    assert_eq!(all["updated"], json!([own]));
    assert_eq!(all["newState"], set["newState"]);

    let first = changes(&set["oldState"], 1).await;
    assert_eq!(first["hasMoreChanges"], true);
    let second = changes(&first["newState"], 1).await;
    assert_eq!(second["hasMoreChanges"], false);
    assert_eq!(second["newState"], set["newState"]);
    assert_ne!(first["created"], second["created"]);

    rig.call("Identity/set", json!({"destroy": [new]})).await;
    let last = changes(&set["newState"], 2).await;
    assert_eq!(last["destroyed"], json!([new]));
}
