//! `SieveScript` (RFC 9661).

use mailrook_sieve_store::SieveConfig;
use serde_json::{Value, json};

use super::rig::Rig;

const KEEP: &str = "# caf\u{e9}\r\nkeep;\n";
const DISCARD: &str = "discard;\r\n";
const BROKEN: &str = "keep;\r\nfrobnicate;\r\n";

impl Rig {
    async fn set(&self, arguments: Value) -> Value {
        self.call("SieveScript/set", arguments).await
    }

    /// Creates a script and returns its id.
    async fn create(&self, name: &str, text: &str) -> String {
        let script = json!({"name": name, "blobId": self.upload(text).await});
        let response = self.set(json!({"create": {"new": script}})).await;
        let id = response["created"]["new"]["id"].as_str();
        id.unwrap_or_else(|| panic!("{response}")).to_owned()
    }

    async fn script(&self, id: &str) -> Value {
        self.call("SieveScript/get", json!({"ids": [id]})).await["list"][0].clone()
    }

    async fn text(&self, blob: &Value) -> Value {
        let get = json!({"ids": [blob], "properties": ["data:asText"]});
        self.call("Blob/get", get).await["list"][0]["data:asText"].clone()
    }

    async fn active(&self) -> Option<String> {
        let sieve = self.store.list(self.account).await.unwrap();
        sieve.active_script().map(|script| script.name.clone())
    }
}

#[tokio::test]
async fn script_is_uploaded_created_and_activated_in_one_request() {
    let rig = Rig::new().await;
    let upload = json!({"create": {"A": {"data": [{"data:asText": KEEP}]}}});
    let set = json!({
        "create": {"A": {"name": null, "blobId": "#A"}}, "onSuccessActivateScript": "#A",
    });
    let calls = [("Blob/upload", upload), ("SieveScript/set", set), ("SieveScript/get", json!({}))];
    let responses = rig.send(json!(calls.map(|(method, with)| rig.invocation(method, with)))).await;
    let (set, get) = (&responses[1].1, &responses[2].1);
    let created = &set["created"]["A"];
    assert_eq!(created["isActive"], true, "{set}");
    assert_eq!(get["list"], json!([created]));
    assert_eq!((&set["oldState"], &set["newState"]), (&json!("0"), &get["state"]));
    assert_eq!(rig.text(&created["blobId"]).await, KEEP);
    assert_eq!(json!(rig.active().await), created["name"]);
}

#[tokio::test]
async fn blob_id_changes_with_the_text() {
    let rig = Rig::new().await;
    let id = rig.create("one", KEEP).await;
    let mut whole = rig.script(&id).await;
    let old_blob = whole["blobId"].clone();
    whole["name"] = json!("renamed");
    let response = rig.set(json!({"update": {&id: &whole}})).await;
    assert_eq!(response["updated"], json!({&id: null}), "{response}");
    assert_eq!(rig.script(&id).await, whole);

    let patch = json!({"blobId": rig.upload(DISCARD).await});
    let response = rig.set(json!({"update": {&id: patch}})).await;
    let new_blob = &response["updated"][&id]["blobId"];
    assert_eq!(rig.script(&id).await["blobId"], *new_blob);
    assert_eq!(rig.text(new_blob).await, DISCARD);
    assert_eq!(rig.text(&old_blob).await, Value::Null);
}

#[tokio::test]
async fn two_scripts_swap_their_texts() {
    let rig = Rig::new().await;
    let (one, two) = (rig.create("one", KEEP).await, rig.create("two", DISCARD).await);
    let update = json!({
        &one: {"blobId": rig.script(&two).await["blobId"]},
        &two: {"blobId": rig.script(&one).await["blobId"]},
    });
    let response = rig.set(json!({"update": update})).await;
    assert_eq!(rig.text(&response["updated"][&one]["blobId"]).await, DISCARD);
    assert_eq!(rig.text(&response["updated"][&two]["blobId"]).await, KEEP);
}

#[tokio::test]
async fn activation_follows_the_rfc() {
    let rig = Rig::new().await;
    let (one, two) = (rig.create("one", KEEP).await, rig.create("two", KEEP).await);
    rig.set(json!({"onSuccessActivateScript": one})).await;
    let both = json!({"onSuccessActivateScript": two, "onSuccessDeactivateScript": true});
    let expected = json!({&one: {"isActive": false}, &two: {"isActive": true}});
    assert_eq!(rig.set(both).await["updated"], expected);

    for ignored in [json!("s999"), json!("#none"), json!("not an id"), Value::Null] {
        let response = rig.set(json!({"onSuccessActivateScript": ignored})).await;
        assert!(response["newState"].is_string() && response["updated"].is_null(), "{response}");
    }
    // The active script needs a call of its own, and a failure prevents the deactivation.
    let response = rig.set(json!({"destroy": [two], "onSuccessDeactivateScript": true})).await;
    assert_eq!(response["notDestroyed"][&two]["type"], "sieveIsActive");
    assert_eq!(rig.active().await.as_deref(), Some("two"));

    let response = rig.set(json!({"onSuccessDeactivateScript": true})).await;
    assert_eq!(response["updated"], json!({&two: {"isActive": false}}));
    assert_eq!(rig.set(json!({"destroy": [two, two]})).await["destroyed"], json!([two]));
    assert_eq!(rig.script(&two).await, Value::Null);
}

#[tokio::test]
async fn bad_scripts_are_refused_with_the_errors_of_the_rfc() {
    let mut config = SieveConfig { scripts_max: 1, ..SieveConfig::default() };
    config.script_size_max.0 = 1_024;
    let rig = Rig::with_config(config).await;
    let limits = rig.methods.sieve_account_properties();
    assert_eq!((&limits["maxSizeScript"], &limits["maxNumberScripts"]), (&json!(1_024), &json!(1)));
    let id = rig.create("one", KEEP).await;
    let (good, broken) = (rig.upload(KEEP).await, rig.upload(BROKEN).await);
    let large = rig.upload(&"#".repeat(1_025)).await;
    for (script, expected) in [
        (json!({"name": "one", "blobId": good}), "alreadyExists"),
        (json!({"name": "two", "blobId": good}), "overQuota"),
        (json!({"blobId": broken}), "invalidSieve"),
        (json!({"blobId": large}), "tooLarge"),
        (json!({"blobId": "U99"}), "blobNotFound"),
        (json!({"name": "two"}), "invalidProperties"),
        (json!({"name": "a\nb", "blobId": good}), "invalidProperties"),
        (json!({"blobId": good, "isActive": true}), "invalidProperties"),
        (json!({"blobId": good, "content": KEEP}), "invalidProperties"),
    ] {
        let response = rig.set(json!({"create": {"new": script}})).await;
        let error = &response["notCreated"]["new"];
        assert_eq!(error["type"], expected, "{script}: {response}");
        assert_eq!(error["existingId"] == id, expected == "alreadyExists");
        assert_eq!(error["reason"] == "limitReached", expected == "overQuota");
        assert_eq!(response["oldState"], response["newState"]);
    }
    for (patch, expected) in [
        (json!({"name": "two", "blobId": broken}), "invalidSieve"),
        (json!({"isActive": true}), "invalidProperties"),
        (json!({"blobId": null}), "invalidProperties"),
        (json!({"id": "s0"}), "invalidProperties"),
        (json!({"name/first": "x"}), "invalidPatch"),
    ] {
        let response = rig.set(json!({"update": {&id: patch, "s999": {}}})).await;
        assert_eq!(response["notUpdated"][&id]["type"], expected, "{patch}");
        assert_eq!(response["notUpdated"]["s999"]["type"], "notFound");
    }
    assert_eq!(rig.script(&id).await["name"], "one");
}

#[tokio::test]
async fn validate_names_the_line() {
    let rig = Rig::new().await;
    let good = json!({"blobId": rig.upload(KEEP).await});
    let expected = json!({"accountId": rig.account.to_string(), "error": null});
    assert_eq!(rig.call("SieveScript/validate", good).await, expected);
    let broken = json!({"blobId": rig.upload(BROKEN).await});
    let error = rig.call("SieveScript/validate", broken).await["error"].take();
    assert_eq!(error["type"], "invalidSieve");
    assert_eq!(error["line"], 2);
    assert!(error["description"].as_str().unwrap().starts_with("line 2"), "{error}");
}

#[tokio::test]
async fn query_filters_and_sorts() {
    let rig = Rig::new().await;
    let b = rig.create("Beta", KEEP).await;
    let a = rig.create("alpha", KEEP).await;
    let c = rig.create("gamma", KEEP).await;
    rig.set(json!({"onSuccessActivateScript": a})).await;
    for (query, expected) in [
        (json!({"sort": [{"property": "name"}]}), json!([a, b, c])),
        (json!({"sort": [{"property": "isActive"}]}), json!([b, c, a])),
        (json!({"filter": {"name": "bET"}}), json!([b])),
        (json!({"filter": {"isActive": false}, "position": 1}), json!([c])),
    ] {
        assert_eq!(rig.call("SieveScript/query", query).await["ids"], expected);
    }
}

#[tokio::test]
async fn stale_state_changes_nothing() {
    let rig = Rig::new().await;
    let id = rig.create("one", KEEP).await;
    let state = rig.call("SieveScript/get", json!({})).await["state"].take();
    let set = json!({
        "ifInState": state, "update": {&id: {"name": "two"}}, "onSuccessActivateScript": id,
    });
    assert_eq!(rig.set(set).await["oldState"], state);
    let stale = json!({"ifInState": state, "onSuccessDeactivateScript": true});
    assert_eq!(rig.set(stale).await["type"], "stateMismatch");
    assert_eq!(rig.active().await.as_deref(), Some("two"));
}

#[tokio::test]
async fn retry_finds_its_own_scripts_and_still_activates() {
    let rig = Rig::new().await;
    let blob = rig.upload(KEEP).await;
    let set = json!({
        "create": {"named": {"name": "one", "blobId": blob}, "unnamed": {"blobId": blob}},
        "onSuccessActivateScript": "#named",
    });
    let send = |request| rig.call_as(request, "SieveScript/set", set.clone());
    let first = send(1).await;
    // As if the first attempt had ended before the activation.
    rig.store.activate(rig.account, None, None).await.unwrap();
    let retry = send(1).await;
    assert_eq!(retry["created"], first["created"], "{retry}");
    assert_eq!(rig.active().await.as_deref(), Some("one"));
    assert_eq!(rig.store.list(rig.account).await.unwrap().scripts.len(), 2);

    let new_request = send(2).await;
    assert_eq!(new_request["notCreated"]["named"]["type"], "alreadyExists");
}

#[tokio::test]
async fn shared_account_exposes_nothing() {
    let rig = Rig::new().await;
    rig.store.put(rig.other, "secret", KEEP.as_bytes(), None).await.unwrap();
    for (method, mut arguments) in [
        ("SieveScript/get", json!({})),
        ("SieveScript/set", json!({})),
        ("SieveScript/query", json!({})),
        ("SieveScript/validate", json!({"blobId": "U0"})),
        ("SieveScript/apply", json!({"blobId": "U0", "mailboxId": "m1"})),
        ("VacationResponse/get", json!({})),
        ("VacationResponse/set", json!({})),
        ("SavedSearch/get", json!({})),
        ("SavedSearch/set", json!({})),
        ("SearchFolder/get", json!({})),
        ("SearchFolder/set", json!({})),
        ("Label/get", json!({})),
        ("Label/set", json!({})),
        ("Forwarding/get", json!({})),
        ("Forwarding/set", json!({})),
    ] {
        arguments["accountId"] = json!(rig.other.to_string());
        let response = rig.call(method, arguments).await;
        assert_eq!(response["type"], "accountNotSupportedByMethod", "{method}");
    }
    let secret = rig.store.list(rig.other).await.unwrap().scripts.remove(0);
    assert_eq!(rig.text(&json!(crate::blobs::blob_id(&secret))).await, Value::Null);
}

#[tokio::test]
async fn changes_are_deferred_without_the_store() {
    let rig = Rig::new().await;
    let set = json!({"create": {"new": {"blobId": rig.upload(KEEP).await}}});
    rig.cluster.set_reachable(false);
    assert_eq!(rig.set(set).await["type"], "serverUnavailable");
}
