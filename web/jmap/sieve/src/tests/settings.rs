//! `VacationResponse` (RFC 8621 §8) and `Forwarding`.

use mailrook_sieve_store::SieveConfig;
use mailrook_store_api::meta::MetaCommand;
use mailrook_types::{Address, Timestamp};
use serde_json::{Value, json};

use super::rig::Rig;

impl Rig {
    async fn update(&self, data_type: &str, patch: Value) -> Value {
        let set = json!({"update": {"singleton": patch}});
        self.call(&format!("{data_type}/set"), set).await
    }

    async fn get(&self, data_type: &str) -> Value {
        self.call(&format!("{data_type}/get"), json!({})).await
    }
}

#[tokio::test]
async fn vacation_is_patched_and_has_its_own_state() {
    let rig = Rig::new().await;
    let mut expected = json!({
        "id": "singleton", "isEnabled": false, "fromDate": null, "toDate": null,
        "subject": null, "textBody": null, "htmlBody": null,
    });
    assert_eq!(rig.get("VacationResponse").await["list"], json!([expected]));
    expected["isEnabled"] = json!(true);
    expected["toDate"] = json!("2033-05-18T03:33:20Z");
    expected["subject"] = json!("Away");
    expected["textBody"] = json!("Back in May");
    let response = rig.update("VacationResponse", expected.clone()).await;
    assert_eq!(response["updated"], json!({"singleton": null}), "{response}");

    let response = rig.update("VacationResponse", json!({"subject": null})).await;
    expected["subject"] = Value::Null;
    let get = rig.get("VacationResponse").await;
    assert_eq!(get["list"], json!([expected]));
    assert_eq!(get["state"], response["newState"]);
    assert_ne!(get["state"], response["oldState"]);
    let stored = rig.store.list(rig.account).await.unwrap().vacation;
    assert_eq!(stored.until, Some(Timestamp::from_secs(2_000_000_000)));

    let stale = json!({"ifInState": response["oldState"], "update": {"singleton": {}}});
    assert_eq!(rig.call("VacationResponse/set", stale).await["type"], "stateMismatch");
    let scripts = rig.get("SieveScript").await;
    assert_eq!((&scripts["state"], &scripts["list"]), (&json!("0"), &json!([])));
}

#[tokio::test]
async fn singleton_is_neither_created_nor_destroyed() {
    let rig = Rig::new().await;
    let set = json!({"create": {"new": {}}, "update": {"x": {}}, "destroy": ["singleton", "x"]});
    let response = rig.call("VacationResponse/set", set).await;
    assert_eq!(response["notCreated"]["new"]["type"], "singleton");
    assert_eq!(response["notUpdated"]["x"]["type"], "notFound");
    assert_eq!(response["notDestroyed"]["singleton"]["type"], "singleton");
    assert_eq!(response["notDestroyed"]["x"]["type"], "notFound");
    let get = rig.call("VacationResponse/get", json!({"ids": ["x"]})).await;
    assert_eq!((&get["list"], &get["notFound"]), (&json!([]), &json!(["x"])));
}

#[tokio::test]
async fn invalid_setting_names_its_property() {
    let rig = Rig::new().await;
    for (data_type, property, value) in [
        ("VacationResponse", "id", json!("other")),
        ("VacationResponse", "isEnabled", json!("yes")),
        ("VacationResponse", "fromDate", json!("tomorrow")),
        ("VacationResponse", "subject", json!("two\r\nlines")),
        ("VacationResponse", "days", json!(7)),
        ("Forwarding", "targets", json!(["no address"])),
        ("Forwarding", "targets", json!(["nobody@a.test"])),
    ] {
        let response = rig.update(data_type, json!({property: value})).await;
        let error = &response["notUpdated"]["singleton"];
        assert_eq!(error["type"], "invalidProperties", "{response}");
        assert_eq!(error["properties"], json!([property]));
        assert_eq!(rig.get(data_type).await["state"], "0");
    }
}

#[tokio::test]
async fn forwarding_reports_the_targets_that_were_stored() {
    let rig = Rig::new().await;
    let patch = json!({"targets": [" bob@b.test", "Bob@b.test"], "keepCopy": true});
    let response = rig.update("Forwarding", patch).await;
    assert_eq!(response["updated"]["singleton"], json!({"targets": ["bob@b.test"]}));
    let expected = json!([{"id": "singleton", "targets": ["bob@b.test"], "keepCopy": true,
                           "removedTargets": []}]);
    assert_eq!(rig.get("Forwarding").await["list"], expected);
}

#[tokio::test]
async fn forwarding_shows_a_renamed_or_removed_target() {
    let rig = Rig::new().await;
    let patch = json!({"targets": ["other@a.test"]});
    rig.update("Forwarding", patch).await;
    let shown = async || {
        let object = rig.get("Forwarding").await["list"][0].clone();
        json!([object["targets"], object["removedTargets"]])
    };
    let [from, to] = ["other@a.test", "new@a.test"].map(|text| Address::parse(text).unwrap());
    let remove = MetaCommand::RemoveAccount(to.clone());
    let rename = MetaCommand::RenameAccount { from, to };
    rig.command(rename).await;
    assert_eq!(shown().await, json!([["new@a.test"], []]));
    rig.command(remove).await;
    assert_eq!(shown().await, json!([[], ["other@a.test"]]));
    rig.update("Forwarding", json!({"keepCopy": true})).await;
    assert_eq!(shown().await, json!([[], []]));
}

#[tokio::test]
async fn site_can_forbid_remote_targets() {
    let config = SieveConfig { remote_forwarding: false, ..SieveConfig::default() };
    let rig = Rig::with_config(config).await;
    assert_eq!(rig.methods.filters_account_properties()["mayForwardToRemote"], false);
    let response = rig.update("Forwarding", json!({"targets": ["bob@b.test"]})).await;
    assert_eq!(response["notUpdated"]["singleton"]["type"], "invalidProperties");
    let response = rig.update("Forwarding", json!({"targets": ["other@a.test"]})).await;
    assert_eq!(response["updated"], json!({"singleton": null}));
}

#[tokio::test]
async fn refused_forwarding_target_has_a_reason() {
    let config = |redirects_max, remote_forwarding| SieveConfig {
        redirects_max,
        remote_forwarding,
        ..SieveConfig::default()
    };
    for (config, target, reason, names_target) in [
        (config(0, true), "other@a.test", "forwardingDisabled", false),
        (config(4, false), "bob@b.test", "remoteForwardingDisabled", false),
        (config(4, true), "u@a.test", "ownAddress", false),
        (config(4, true), "nobody@a.test", "unknownAddress", true),
        (config(4, true), "bob@gmail", "incompleteDomain", true),
        (config(1, true), "bob@b.test", "limitReached", false),
    ] {
        let rig = Rig::with_config(config).await;
        let patch = json!({"targets": [target, "other@a.test"]});
        let response = rig.update("Forwarding", patch).await;
        let error = &response["notUpdated"]["singleton"];
        assert_eq!(error["type"], "invalidProperties", "{response}");
        assert_eq!(error["reason"], reason, "{response}");
        assert_eq!(error["address"].as_str(), names_target.then_some(target));
    }
}

#[tokio::test]
async fn refused_redirect_has_a_reason_and_a_line() {
    let rig = Rig::new().await;
    let blob = rig.upload("keep;\r\nredirect \"nobody@a.test\";\r\n").await;
    let set = json!({"create": {"new": {"name": "one", "blobId": blob}}});
    let response = rig.call("SieveScript/set", set).await;
    let error = &response["notCreated"]["new"];
    assert_eq!(error["type"], "invalidSieve", "{response}");
    assert_eq!(error["reason"], "unknownAddress");
    assert_eq!(error["address"], "nobody@a.test");
    assert_eq!(error["line"], 2);
}
