//! Examples of RFC 9404 §4, and what they leave open.

use futures::FutureExt;
use mailrook_store_api::budget::{MemoryUse, ResourceOwner};
use mailrook_types::SystemFlags;
use serde_json::{Value, json};

use crate::tests::{MESSAGE_BYTES_MAX, Rig};

#[tokio::test]
async fn blobs_are_put_together_and_read_in_parts() {
    let rig = Rig::new().await;
    let fox = "The quick brown fox jumped over the lazy dog.";
    let pieces = json!([
        {"data:asText": "How"},
        {"blobId": "#b4", "length": 7, "offset": 3},
        {"data:asText": "was t"},
        {"blobId": "#b4", "length": 1, "offset": 1},
        {"data:asBase64": "YXQ/"},
    ]);
    let answers = rig
        .send(json!([
            ["Blob/upload", {"accountId": "a1", "create": {"b4": {"data": [{"data:asText": fox}], "type": "text/plain"}}}, "S4"],
            ["Blob/upload", {"accountId": "a1", "create": {"cat": {"data": pieces}}}, "CAT"],
            ["Blob/get", {"accountId": "a1", "ids": ["#cat"], "properties": ["data:asText", "size"]}, "G4"],
            ["Blob/get", {
                "accountId": "a1", "ids": ["#b4"], "offset": 4, "length": 9,
                "properties": ["data:asText", "digest:sha", "digest:sha-256", "size"],
            }, "G2"],
        ]))
        .await;
    let blob = &answers[0].1["created"]["b4"];
    assert_eq!((&blob["type"], &blob["size"]), (&json!("text/plain"), &json!(45)));
    let cat = &answers[1].1["created"]["cat"]["id"];
    let expected = json!([{"id": cat, "data:asText": "How quick was that?", "size": 19}]);
    assert_eq!(answers[2].1["list"], expected);
    let expected = json!([{
        "id": blob["id"],
        "data:asText": "quick bro",
        "digest:sha": "QiRAPtfyX8K6tm1iOAtZ87Xj3Ww=",
        "digest:sha-256": "gdg9INW7lwHK6OQ9u0dwDz2ZY/gubi0En0xlFpKt0OA=",
        "size": 45,
    }]);
    assert_eq!(answers[3].1["list"], expected);
}

#[tokio::test]
async fn what_is_no_text_or_too_short_is_told() {
    let rig = Rig::new().await;
    rig.upload("Ub", b"over the \x81 dog.");
    rig.upload("Ut", b"hello world");
    let get = async |mut arguments: Value| {
        arguments["ids"] = json!(["Ub", "Ut", "Unone", "#none"]);
        rig.try_call("Blob/get", arguments).await.unwrap()
    };
    let answer = get(json!({})).await;
    let expected = json!([
        {"id": "Ub", "data:asBase64": "b3ZlciB0aGUggSBkb2cu", "isEncodingProblem": true, "size": 15},
        {"id": "Ut", "data:asText": "hello world", "size": 11},
    ]);
    assert_eq!(answer["list"], expected);
    assert_eq!(answer["notFound"], json!(["#none", "Unone"]));
    let answer = get(json!({"offset": 6, "length": 6, "properties": ["data:asText"]})).await;
    let expected = json!([
        {"id": "Ub", "data:asText": null, "isEncodingProblem": true},
        {"id": "Ut", "data:asText": "world", "isTruncated": true},
    ]);
    assert_eq!(answer["list"], expected);
    for (arguments, error) in [
        (json!({"ids": null}), "invalidArguments"),
        (json!({"ids": [], "properties": ["digest:crc"]}), "invalidArguments"),
        (json!({"ids": [], "offset": -1}), "invalidArguments"),
    ] {
        assert_eq!(rig.try_call("Blob/get", arguments).await, Err(error.to_owned()));
    }
}

#[tokio::test]
async fn wrong_pieces_are_refused() {
    let rig = Rig::new().await;
    rig.upload("Ut", b"hello world");
    let long = "x".repeat(MESSAGE_BYTES_MAX / 2 + 1);
    for (data, error) in [
        (json!([{}]), "invalidProperties"),
        (json!([{"data:asText": "a", "data:asBase64": "YQ=="}]), "invalidProperties"),
        (json!([{"data:asBase64": "?"}]), "invalidProperties"),
        (json!([{"blobId": "Ut", "offset": 6, "length": 6}]), "invalidProperties"),
        (json!(vec![json!({"data:asText": ""}); 65]), "invalidProperties"),
        (json!([{"blobId": "Unone"}]), "blobNotFound"),
        (json!([{"data:asText": long}, {"data:asText": long}]), "tooLarge"),
    ] {
        let create = json!({"create": {"k": {"data": data}}});
        let answer = rig.try_call("Blob/upload", create).await.unwrap();
        assert_eq!(answer["notCreated"]["k"]["type"], error, "{answer}");
        assert_eq!(answer["created"], json!(null));
    }
}

#[tokio::test]
async fn objects_are_found_by_their_blobs() {
    let rig = Rig::new().await;
    rig.upload("Ut", b"hello world");
    rig.append("INBOX", "Subject: x\r\n\r\ntext\r\n", 1, SystemFlags::NONE).await;
    let email = rig.query(json!({})).await.remove(0);
    let arguments = json!({"ids": [email], "properties": ["threadId", "mailboxIds", "textBody"]});
    let shown = rig.try_call("Email/get", arguments).await.unwrap()["list"][0].take();
    let part = &shown["textBody"][0]["blobId"];
    let lookup = json!({"typeNames": ["Mailbox", "Thread", "Email"], "ids": [part, "Ut", "e99"]});
    let answer = rig.try_call("Blob/lookup", lookup).await.unwrap();
    let mailboxes = shown["mailboxIds"].as_object().unwrap().keys();
    let none = json!({"Mailbox": [], "Thread": [], "Email": []});
    let expected = json!([
        {"id": part, "matchedIds": {
            "Mailbox": mailboxes.collect::<Vec<_>>(), "Thread": [shown["threadId"]], "Email": [email],
        }},
        {"id": "Ut", "matchedIds": none},
        {"id": "e99", "matchedIds": none},
    ]);
    assert_eq!(answer["list"], expected);
    let wrong = json!({"typeNames": ["SearchSnippet"], "ids": []});
    let answer = rig.try_call("Blob/lookup", wrong).await;
    assert_eq!(answer, Err("unknownDataType".to_owned()));
}

#[tokio::test]
async fn blobs_are_copied_to_other_accounts() {
    let rig = Rig::new().await;
    rig.upload("Ut", b"hello world");
    let copy = json!({"fromAccountId": "a1", "accountId": "a2", "blobIds": ["Ut", "Unone"]});
    let answer = rig.try_call("Blob/copy", copy).await.unwrap();
    assert_eq!(answer["notCopied"]["Unone"]["type"], "notFound");
    let get = json!({"accountId": "a2", "ids": [answer["copied"]["Ut"]]});
    let copied = rig.try_call("Blob/get", get).await.unwrap();
    assert_eq!(copied["list"][0]["data:asText"], "hello world");
    let foreign = json!({"fromAccountId": "a3", "accountId": "a1", "blobIds": []});
    let answer = rig.try_call("Blob/copy", foreign).await;
    assert_eq!(answer, Err("fromAccountNotFound".to_owned()));
}

#[tokio::test]
async fn blob_methods_wait_for_staging_memory() {
    let rig = Rig::new().await;
    rig.upload("Ut", b"hello world");
    let pool = rig.methods.store.memory_pool();
    pool.set_total(400);
    pool.set_staging(100);
    let upload = json!({"create": {"b": {"data": [{"blobId": "Ut"}]}}});
    let copy = json!({"fromAccountId": "a1", "accountId": "a2", "blobIds": ["Ut"]});
    for (method, arguments, result) in [
        ("Blob/get", json!({"ids": ["Ut"]}), "list"),
        ("Blob/upload", upload, "created"),
        ("Blob/copy", copy, "copied"),
    ] {
        let held = pool.stage(MemoryUse::Jmap, ResourceOwner::Server, 400).await;
        let mut call = Box::pin(rig.try_call(method, arguments));
        assert!(call.as_mut().now_or_never().is_none(), "{method}");
        drop(held);
        assert!(!call.await.unwrap()[result].is_null(), "{method}");
    }
}
