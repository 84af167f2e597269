//! Objects, states and refusals of the standard methods.

use std::time::Duration;

use serde_json::json;

use super::rig::{Rig, id_of};

#[tokio::test]
async fn a_principal_has_the_accounts_that_the_user_can_access() {
    let mut rig = Rig::new().await;
    let bob = rig.add_named("bob@a.test", "Bob").await;
    let get = json!({"ids": [id_of(&bob), "anyone", "unknown"]});
    let got = rig.try_call("Principal/get", get.clone()).await.unwrap();
    let expected = json!({
        "id": id_of(&bob), "type": "individual", "name": "Bob", "description": null,
        "email": "bob@a.test", "timeZone": null, "capabilities": {}, "accounts": null,
    });
    assert_eq!(got["list"][0], expected);
    assert_eq!(got["list"][1]["name"], "a.test");
    assert_eq!(got["notFound"], json!(["unknown"]));

    let account = bob.id.to_string();
    let elsewhere = rig.try_call("Principal/get", json!({"accountId": account})).await;
    assert_eq!(elsewhere.unwrap_err(), "accountNotFound");
    rig.set_sharing(&[bob]);
    let shared = rig.try_call("Principal/get", get).await.unwrap();
    assert_eq!(shared["list"][0]["accounts"][&account]["name"], "bob@a.test");
    assert_ne!(shared["state"], got["state"]);
    let by_account = json!({"filter": {"accountIds": [account]}});
    assert_eq!(rig.query(by_account).await, ["Bob"]);
}

#[tokio::test(start_paused = true)]
async fn states_change_with_the_contents_only() {
    let rig = Rig::new().await;
    let got = rig.try_call("Principal/get", json!({"ids": []})).await.unwrap();
    let found = rig.try_call("Principal/query", json!({})).await.unwrap();
    let since = json!({"sinceState": got["state"]});
    let since_query = json!({"sinceQueryState": found["queryState"], "calculateTotal": true});
    rig.add("carol@b.test").await;
    tokio::time::advance(Duration::from_secs(2)).await;
    let changes = rig.try_call("Principal/changes", since.clone()).await.unwrap();
    assert_eq!(changes["newState"], got["state"]);
    let changes = rig.try_call("Principal/queryChanges", since_query.clone()).await;
    assert_eq!(changes.unwrap()["total"], 1);

    rig.add("bob@a.test").await;
    tokio::time::advance(Duration::from_secs(2)).await;
    let changes = rig.try_call("Principal/changes", since).await;
    assert_eq!(changes.unwrap_err(), "cannotCalculateChanges");
    let changes = rig.try_call("Principal/queryChanges", since_query).await;
    assert_eq!(changes.unwrap_err(), "cannotCalculateChanges");
}

#[tokio::test]
async fn every_change_but_the_own_name_is_refused() {
    let rig = Rig::new().await;
    let own = id_of(&rig.alice).to_string();
    let set =
        json!({"create": {"k": {}}, "update": {&own: {"email": "a@a.test"}}, "destroy": [own]});
    for (kind, of_destroy) in [("Principal", "forbidden"), ("ShareNotification", "notFound")] {
        let method = format!("{kind}/set");
        let refused = rig.try_call(&method, set.clone()).await.unwrap();
        assert_eq!(refused["notCreated"]["k"]["type"], "forbidden");
        assert_eq!(refused["notUpdated"][&own]["type"], "forbidden");
        assert_eq!(refused["notDestroyed"][&own]["type"], of_destroy);
        let stale = rig.try_call(&method, json!({"ifInState": "old"})).await;
        assert_eq!(stale.unwrap_err(), "stateMismatch");
    }
}

#[tokio::test]
async fn there_are_no_share_notifications() {
    let rig = Rig::new().await;
    let got = rig.try_call("ShareNotification/get", json!({})).await.unwrap();
    assert_eq!(got["list"], json!([]));
    let since = json!({"sinceState": got["state"]});
    let changes = rig.try_call("ShareNotification/changes", since).await.unwrap();
    assert_eq!(changes["created"], json!([]));
    let query = json!({"filter": {"objectType": "Mailbox"}, "sort": [{"property": "created"}]});
    let found = rig.try_call("ShareNotification/query", query).await.unwrap();
    assert_eq!(found["ids"], json!([]));
    let since = json!({"sinceQueryState": found["queryState"]});
    let changes = rig.try_call("ShareNotification/queryChanges", since).await;
    assert_eq!(changes.unwrap()["added"], json!([]));
}

#[tokio::test]
async fn an_unreachable_directory_is_not_an_empty_one() {
    let rig = Rig::new().await;
    rig.cluster.set_reachable(false);
    let found = rig.try_call("Principal/query", json!({})).await;
    assert_eq!(found.unwrap_err(), "serverUnavailable");
    rig.cluster.set_reachable(true);
    assert_eq!(rig.search("alice").await, ["alice@a.test"]);
}
