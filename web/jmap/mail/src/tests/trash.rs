//! Clients' habits with the trash and the other default mailboxes.

use mailrook_limits::special_use::SpecialUseChange;
use mailrook_store_api::shard::{AccountAdminOperation, AccountOperation, QuotaLimit};
use serde_json::{Value, json};

use super::rig::Rig;

async fn set(rig: &Rig, arguments: Value) -> Value {
    rig.try_call("Mailbox/set", arguments).await.unwrap()
}

#[tokio::test]
async fn account_far_above_its_quota_adds_an_email_to_every_trash() {
    let rig = Rig::new().await;
    rig.append_many("INBOX", 1_002).await;
    let quota = QuotaLimit { storage_bytes: None, messages: Some(1) };
    rig.operate(AccountOperation::Account(AccountAdminOperation::SetQuota(quota))).await;
    set(&rig, json!({"create": {"a": {"name": "Deleted Items"}}})).await;
    let email = rig.query(json!({"limit": 1})).await.remove(0);
    for (name, fits) in [("Archive", false), ("Trash", true), ("Deleted Items", true)] {
        let path = format!("mailboxIds/{}", rig.mailbox(name).await);
        let response = rig.call("Email/set", json!({"update": {&email: {path: true}}})).await;
        let expected = if fits { Value::Null } else { json!("overQuota") };
        assert_eq!(response["notUpdated"][&email]["type"], expected, "{name}: {response}");
        assert_eq!(response["updated"].get(&email).is_some(), fits, "{name}: {response}");
    }
}

#[tokio::test]
async fn role_ends_below_the_trash_and_returns_with_the_name() {
    let rig = Rig::new().await;
    let (junk, trash) = (rig.mailbox("Junk").await, rig.mailbox("Trash").await);
    let deleted = set(&rig, json!({"update": {&junk: {"parentId": trash}}})).await;
    assert_eq!(deleted["updated"][&junk], json!({"role": null}));
    assert_eq!(deleted["oldState"], Value::Null);
    let restored = set(&rig, json!({"update": {&junk: {"parentId": null}}})).await;
    assert_eq!(restored["updated"][&junk], json!({"role": "junk"}));
    let mailbox = rig.status("Junk").await.unwrap().id;
    let change = SpecialUseChange { account: rig.account, mailbox };
    assert!(change.is_marked(&rig.cluster).await.unwrap(), "its old mail would expire at once");
    let renamed = set(&rig, json!({"update": {&junk: {"name": "Unwanted"}}})).await;
    assert_eq!(renamed["updated"], json!({&junk: null}));
}

#[tokio::test]
async fn mailbox_created_under_a_default_name_gets_its_role() {
    let rig = Rig::new().await;
    let trash = rig.mailbox("Trash").await;
    set(&rig, json!({"destroy": [trash]})).await;
    let response =
        set(&rig, json!({"create": {"a": {"name": "trash"}, "b": {"name": "SENT"}}})).await;
    assert_eq!(response["created"]["a"]["role"], "trash");
    assert_eq!(response["created"]["b"].get("role"), Some(&Value::Null));
}
