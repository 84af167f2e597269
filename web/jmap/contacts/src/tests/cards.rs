//! Creating, reading, updating and destroying cards.

use serde_json::{Value, json};

use super::rig::Rig;
use crate::ids::card_key;

const GIF: &str = "data:image/gif;base64,R0lGODlh";

#[test]
fn keys_never_change() {
    // The start of the BLAKE3 hash of no bytes. With other keys, stored uids would not be found.
    assert_eq!(card_key(""), 0xaf13_49b9_f5f9_a1a6);
}

#[tokio::test]
async fn a_card_keeps_unknown_properties_and_reports_those_of_the_server() {
    let rig = Rig::new().await;
    let card = json!({
        "name": {"full": "Ann Lee", "example.com:tone": 3},
        "vCardProps": [["x-pet", {}, "unknown", "cat"]],
    });
    let set = rig.set(json!({"create": {"k": card}})).await;
    let mut expected = set["created"]["k"].clone();
    assert_eq!(expected["@type"], "Card");
    assert_eq!(expected["addressBookIds"], json!({"default": true}));
    assert!(expected["uid"].as_str().unwrap().starts_with("urn:uuid:"));
    assert_eq!(expected["name"], Value::Null);
    expected["name"] = card["name"].clone();
    expected["vCardProps"] = card["vCardProps"].clone();
    let id = expected["id"].as_str().unwrap();
    assert_eq!(rig.get(id).await, expected);

    let some = json!({"properties": ["name"]});
    let all = rig.call("ContactCard/get", some).await;
    assert_eq!(all["list"], json!([{"id": id, "name": card["name"]}]));
    assert_eq!(all["state"], set["newState"]);
}

#[tokio::test]
async fn a_uid_is_unique_and_a_recreated_card_has_a_new_id() {
    let rig = Rig::new().await;
    let first = rig.create(json!({"uid": "u"})).await;
    let set = rig.set(json!({"create": {"k": {"uid": "u"}}})).await;
    assert_eq!(set["notCreated"]["k"]["type"], "alreadyExists");
    assert_eq!(set["notCreated"]["k"]["existingId"], first);
    let set = rig.set(json!({"update": {&first: {"uid": "v"}}})).await;
    assert_eq!(set["notUpdated"][&first]["properties"], json!(["uid"]));

    rig.set(json!({"destroy": [first]})).await;
    let second = rig.create(json!({"uid": "u"})).await;
    let stale = json!({"update": {&first: {"kind": "org"}}, "destroy": [first]});
    let set = rig.set(stale).await;
    assert_eq!(set["notUpdated"][&first]["type"], "notFound");
    assert_eq!(set["notDestroyed"][&first]["type"], "notFound");
    assert_eq!(rig.get(&first).await, Value::Null);
    assert_eq!(rig.get(&second).await["uid"], "u");
}

#[tokio::test]
async fn an_update_sets_the_date_unless_it_changes_nothing() {
    let rig = Rig::new().await;
    let long_ago = "2001-01-01T00:00:00Z";
    let card = json!({"kind": "org", "updated": long_ago});
    let id = rig.create(card).await;
    let set = rig.set(json!({"update": {&id: {"kind": "org"}}})).await;
    assert_eq!(set["updated"], json!({&id: null}));
    assert_eq!(set["newState"], set["oldState"]);
    let set = rig.set(json!({"update": {&id: {"kind": null}}})).await;
    let card = rig.get(&id).await;
    assert_eq!(card["kind"], Value::Null);
    assert_ne!(card["updated"], long_ago);
    assert_eq!(set["updated"][&id], json!({"updated": card["updated"]}));
}

#[tokio::test]
async fn concurrent_patches_of_one_card_all_survive() {
    let rig = Rig::new().await;
    let id = rig.create(json!({"kind": "group", "members": {}})).await;
    let add = |uid: &str| rig.set(json!({"update": {&id: {format!("members/{uid}"): true}}}));
    let sets = futures::future::join_all(["a", "b", "c"].map(add)).await;
    let members = json!({"a": true, "b": true, "c": true});
    assert_eq!(rig.get(&id).await["members"], members);
    // The requests did overlap, and the later ones know that they have missed a change.
    let overtaken = sets.iter().filter(|set| set["oldState"].is_null());
    assert_eq!(overtaken.count(), 2);
}

#[tokio::test]
async fn only_one_of_two_conditional_changes_succeeds() {
    let rig = Rig::new().await;
    let change = json!({"ifInState": rig.state().await, "create": {"k": {}}});
    let (first, second) = futures::join!(rig.set(change.clone()), rig.set(change));
    assert!(first["created"]["k"].is_object(), "{first}");
    assert_eq!(second["type"], "stateMismatch");
}

#[tokio::test]
async fn a_retry_after_a_lost_reply_creates_nothing_twice() {
    let rig = Rig::new().await;
    let create = json!({"create": {"a": {}, "b": {"uid": "b"}}});
    rig.cluster.set_loses_replies(true);
    let lost = rig.call_as(1, "ContactCard/set", create.clone()).await;
    assert_eq!(lost["type"], "serverUnavailable");
    rig.cluster.set_loses_replies(false);
    let set = rig.call_as(1, "ContactCard/set", create).await;
    assert_eq!(set["newState"], set["oldState"]);
    let ids = json!([set["created"]["a"]["id"], set["created"]["b"]["id"]]);
    assert_eq!(rig.query(json!({})).await, ids);
}

#[tokio::test]
async fn an_invalid_card_is_named_and_does_not_stop_the_others() {
    let rig = Rig::new().await;
    let deep = (0..20).fold(json!(1), |inner, _| json!([inner]));
    for (card, path) in [
        (json!({"@type": "Event"}), "@type"),
        (json!({"uid": ""}), "uid"),
        (json!({"uid": 5}), "uid"),
        (json!({"addressBookIds": {"x": true}}), "addressBookIds"),
        (json!({"created": "yesterday"}), "created"),
        (json!({"name": "Ann"}), "name"),
        (json!({"name": {"components": {}}}), "name/components"),
        (json!({"emails": []}), "emails"),
        (json!({"emails": {"a b": {"address": "a"}}}), "emails"),
        (json!({"emails": {"e": {}}}), "emails/e/address"),
        (json!({"emails": {"e": {"address": 1}}}), "emails/e/address"),
        (json!({"members": {"a": true}}), "members"),
        (json!({"keywords": {"a": 1}}), "keywords"),
        (json!({"x": deep}), "x"),
    ] {
        let set = rig.set(json!({"create": {"bad": card, "good": {}}})).await;
        assert_eq!(set["notCreated"]["bad"]["properties"], json!([path]));
        assert!(set["created"]["good"].is_object(), "{set}");
    }
    let large = json!({"notes": {"n": {"note": "x".repeat(256 << 10)}}});
    let set = rig.set(json!({"create": {"k": large}})).await;
    assert_eq!(set["notCreated"]["k"]["type"], "tooLarge");
}

#[tokio::test]
async fn photos_are_embedded_and_must_be_raster_images() {
    let rig = Rig::new().await;
    let card = |name: &str, value: &str| json!({"media": {"p": {"kind": "photo", name: value}}});
    let remote = "https://example.org/ann.png";
    for (name, value, stored) in [
        ("blobId", "Ugif", GIF),
        ("uri", GIF, GIF),
        ("uri", "DATA:text/html;base64,R0lGODlh", GIF),
        ("uri", remote, remote),
    ] {
        let mut given = card(name, value);
        given["media"]["p"]["mediaType"] = json!("image/png");
        let id = rig.create(given).await;
        let kind = if stored == GIF { "gif" } else { "png" };
        let photo = json!({"kind": "photo", "uri": stored, "mediaType": format!("image/{kind}")});
        assert_eq!(rig.get(&id).await["media"], json!({"p": photo}));
    }
    for (name, value, error) in [
        ("blobId", "Usvg", "invalidProperties"),
        ("blobId", "Umissing", "invalidProperties"),
        ("blobId", "Ularge", "tooLarge"),
        ("uri", "data:image/png;base64,PHN2Zy8+", "invalidProperties"),
        ("uri", "data:image/svg+xml,<svg/>", "invalidProperties"),
    ] {
        let set = rig.set(json!({"create": {"k": card(name, value)}})).await;
        assert_eq!(set["notCreated"]["k"]["type"], error, "{value}");
    }
}

#[tokio::test]
async fn large_cards_span_several_operations_and_reads() {
    let rig = Rig::new().await;
    let card = json!({"notes": {"n": {"note": "x".repeat(250_000)}}});
    let ids = rig.create_all(vec![card; 20]).await;
    let get = json!({"ids": ids, "properties": []});
    let get = rig.call("ContactCard/get", get).await;
    let expected = Vec::from_iter(ids.iter().map(|id| json!({"id": id})));
    assert_eq!(get["list"], json!(expected));
    assert_eq!(rig.query(json!({})).await, json!(ids));
}

#[tokio::test]
async fn the_address_book_is_fixed() {
    let rig = Rig::new().await;
    let get = rig.call("AddressBook/get", json!({})).await;
    assert_eq!(get["list"][0]["isDefault"], true);
    let since = json!({"sinceState": get["state"]});
    let changes = rig.call("AddressBook/changes", since).await;
    assert_eq!(changes["newState"], get["state"]);
    let set = json!({
        "create": {"k": {"name": "Work"}},
        "update": {"default": {"shareWith": {"p": {}}}, "x": {}},
        "destroy": ["default"],
    });
    let set = rig.call("AddressBook/set", set).await;
    assert_eq!(set["notCreated"]["k"]["type"], "forbidden");
    assert_eq!(set["notUpdated"]["default"]["type"], "forbidden");
    assert_eq!(set["notUpdated"]["x"]["type"], "notFound");
    assert_eq!(set["notDestroyed"]["default"]["type"], "forbidden");
}

#[tokio::test]
async fn no_method_reaches_another_account() {
    let rig = Rig::new().await;
    let other = rig.other.to_string();
    let copy = json!({"fromAccountId": other, "create": {}});
    let copy = rig.call("ContactCard/copy", copy).await;
    assert_eq!(copy["type"], "fromAccountNotFound");
    for (method, mut arguments) in [
        ("AddressBook/get", json!({})),
        ("ContactCard/get", json!({})),
        ("ContactCard/set", json!({"create": {"k": {}}})),
        ("ContactCard/changes", json!({"sinceState": "0-0"})),
        ("ContactCard/query", json!({})),
        ("ContactCard/queryChanges", json!({"sinceQueryState": "0-0"})),
    ] {
        arguments["accountId"] = json!(other);
        let response = rig.call(method, arguments).await;
        assert_eq!(response["type"], "accountNotFound", "{method}");
    }
}

#[tokio::test]
async fn unreachable_store_is_not_an_empty_address_book() {
    let rig = Rig::new().await;
    rig.cluster.set_reachable(false);
    assert_eq!(rig.query(json!({})).await, "serverUnavailable");
}
