//! Wrong arguments, other people's ids, and messages that break every rule.

use std::time::{Duration, Instant};

use mailrook_types::SystemFlags;
use serde_json::{Value, json};

use super::rig::{MESSAGE_BYTES_MAX, Rig};

#[tokio::test]
async fn wrong_arguments_have_the_errors_of_the_rfc() {
    let rig = Rig::new().await;
    let deep = (0..50)
        .fold(json!({"text": "x"}), |filter, _| json!({"operator": "AND", "conditions": [filter]}));
    let wide = json!({"operator": "OR", "conditions": vec![json!({"text": "x"}); 10_000]});
    let words = "word ".repeat(10_000);
    let threads = vec![json!({"someInThreadHaveKeyword": "x"}); 20];
    for (method, arguments, error) in [
        (
            "Email/query",
            json!({"filter": {"operator": "OR", "conditions": threads}}),
            "unsupportedFilter",
        ),
        ("Email/get", json!({"accountId": "a3", "ids": []}), "accountNotFound"),
        ("Email/get", json!({"accountId": "x", "ids": []}), "accountNotFound"),
        ("Email/get", json!({"ids": ["a b"]}), "invalidArguments"),
        ("Email/get", json!({"ids": [], "properties": ["header:From:asDate"]}), "invalidArguments"),
        ("Email/get", json!({"ids": [], "maxBodyValueBytes": -1}), "invalidArguments"),
        ("Email/get", json!({"ids": [], "color": 1}), "invalidArguments"),
        (
            "Email/get",
            json!({"ids": vec!["e1"; 1]
            .into_iter().map(str::to_owned).chain((2..1000).map(|n| format!("e{n}"))).collect::<Vec<_>>()}),
            "requestTooLarge",
        ),
        (
            "Email/get",
            json!({"ids": [], "properties": (0..1000).map(|n| format!("header:X{n}")).collect::<Vec<_>>()}),
            "invalidArguments",
        ),
        ("Email/query", json!({"filter": {"color": "red"}}), "invalidArguments"),
        ("Email/query", json!({"filter": {"header": []}}), "invalidArguments"),
        ("Email/query", json!({"filter": wide}), "unsupportedFilter"),
        ("Email/query", json!({"filter": {"text": words}}), "unsupportedFilter"),
        ("Email/changes", json!({"sinceState": "yesterday"}), "cannotCalculateChanges"),
        ("Email/changes", json!({"sinceState": "999999999"}), "cannotCalculateChanges"),
        ("Email/changes", json!({"sinceState": "0", "maxChanges": 0}), "invalidArguments"),
        ("Email/import", json!({}), "invalidArguments"),
        (
            "Email/parse",
            json!({"blobIds": (0..100).map(|n| format!("e{n}")).collect::<Vec<_>>()}),
            "requestTooLarge",
        ),
        ("Email/unknown", json!({}), "unknownMethod"),
        ("Thread/get", json!({"ids": null}), "requestTooLarge"),
        ("SearchSnippet/get", json!({"filter": null}), "invalidArguments"),
    ] {
        let shown = arguments.to_string();
        let answer = rig.try_call(method, arguments).await;
        assert_eq!(answer, Err(error.to_owned()), "{method} {shown:.200}");
    }
    assert_eq!(rig.query(json!({"filter": deep})).await, [""; 0]);
}

#[tokio::test]
async fn messages_that_break_every_rule_are_shown() {
    let rig = Rig::new().await;
    let part = "--b\r\nContent-Type: text/plain; charset=x-none; name=\"=?x?q?a?=\"\r\nContent-Transfer-Encoding: base64\r\n\r\n////\r\n";
    let many = format!("Content-Type: multipart/mixed; boundary=b\r\n\r\n{}", part.repeat(2_000));
    let nested: String = (0..200)
        .map(|n| format!("Content-Type: multipart/alternative; boundary=b{n}\r\n\r\n--b{n}\r\n"))
        .collect();
    let long = format!("To: {}\r\n\r\n", "\"a, b\" <a@x.test>, ".repeat(20_000));
    let messages = [
        "",
        "\r\n",
        "no header",
        "\u{0}\u{0}: \u{0}\r\n\r\n\u{0}",
        "Subject",
        "From: <>\r\nTo: ,,;:\r\nDate: x\r\n\r\n",
        "Content-Type: multipart/mixed\r\n\r\n",
        "Content-Type: text/html; charset=utf-7\r\n\r\n+////<b",
        &many,
        &nested,
        &long,
    ];
    for (second, message) in (0..).zip(messages) {
        rig.append("INBOX", message, second, SystemFlags::NONE).await;
    }
    let ids = rig.query(json!({})).await;
    assert_eq!(ids.len(), messages.len());
    let begun = Instant::now();
    let arguments = json!({
        "ids": ids, "fetchAllBodyValues": true,
        "properties": ["headers", "from", "to", "subject", "sentAt", "preview", "hasAttachment", "bodyStructure", "textBody",
            "htmlBody", "attachments", "bodyValues", "header:To:asGroupedAddresses:all", "references", "sender", "replyTo"],
        "bodyProperties": ["partId", "blobId", "size", "headers", "name", "type", "charset", "header:Content-Type"],
    });
    let response = rig.try_call("Email/get", arguments).await.unwrap();
    assert_eq!(response["list"].as_array().unwrap().len(), messages.len());
    for filter in
        [json!({"text": "zzz"}), json!({"hasAttachment": true}), json!({"from": "x", "body": "y"})]
    {
        rig.query(json!({"filter": filter, "sort": [{"property": "from"}]})).await;
    }
    // Generous, for an unoptimised build on a busy machine: quadratic work would take far longer.
    assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn ids_of_other_accounts_are_unknown() {
    let rig = Rig::new().await;
    rig.append("INBOX", "Subject: x\r\n\r\n", 0, SystemFlags::NONE).await;
    let id = rig.query(json!({})).await.remove(0);
    let get = json!({"accountId": "a2", "ids": [id]});
    let response = rig.try_call("Email/get", get).await.unwrap();
    assert_eq!((&response["list"], &response["notFound"]), (&json!([]), &json!([id])));
    let response =
        rig.try_call("Email/set", json!({"accountId": "a2", "destroy": [id]})).await.unwrap();
    assert_eq!(response["notDestroyed"][&id]["type"], "notFound");
    let copy = json!({"fromAccountId": "a3", "accountId": "a1", "create": {}});
    assert_eq!(rig.try_call("Email/copy", copy).await, Err("fromAccountNotFound".to_owned()));
    let blob = mailrook_jmap::Id::parse(&id).unwrap();
    let found = rig.methods.find_blob(mailrook_types::AccountId(2), &blob).await.unwrap();
    assert!(found.is_none());
}

#[tokio::test]
async fn a_store_that_does_not_answer_is_told_as_such() {
    let rig = Rig::new().await;
    rig.cluster.set_reachable(false);
    for (method, arguments) in [
        ("Email/get", json!({"ids": []})),
        ("Email/query", json!({})),
        ("Mailbox/get", json!({})),
        ("Email/set", json!({"destroy": ["e1"]})),
    ] {
        let answer: Result<Value, String> = rig.try_call(method, arguments).await;
        assert_eq!(answer, Err("serverUnavailable".to_owned()), "{method}");
    }
}

#[tokio::test]
async fn content_counts_each_time_that_it_is_named() {
    let rig = Rig::new().await;
    rig.upload("Ufile", &vec![0; MESSAGE_BYTES_MAX / 2]);
    let mailboxes = json!({rig.mailbox("Inbox").await: true});
    let files =
        json!({"mailboxIds": mailboxes, "attachments": vec![json!({"blobId": "Ufile"}); 900]});
    let texts = json!({
        "mailboxIds": mailboxes,
        "attachments": vec![json!({"partId": "1"}); 900],
        "bodyValues": {"1": {"value": "x".repeat(500_000)}},
    });
    let set = json!({"create": {"files": files, "texts": texts}});
    let refused = rig.try_call("Email/set", set).await.unwrap()["notCreated"].take();
    let reason = |name: &str| refused[name]["description"].as_str().unwrap();
    assert!(reason("files").starts_with("the attachments exceed"), "{refused}");
    assert!(reason("texts").contains("bytes of text"), "{refused}");
}

#[tokio::test]
async fn a_request_reads_a_bounded_amount_however_small_it_is() {
    let rig = Rig::new().await;
    rig.upload("Ufile", &vec![0; MESSAGE_BYTES_MAX]);
    let email = json!({"blobId": "Ufile", "mailboxIds": {rig.mailbox("Inbox").await: true}});
    let emails: serde_json::Map<_, _> =
        (100..600).map(|n| (format!("k{n}"), email.clone())).collect();
    let import = rig.try_call("Email/import", json!({"emails": emails})).await;
    let refused = import.unwrap()["notCreated"].take();
    assert_eq!(refused["k100"]["type"], "invalidEmail");
    assert_eq!(refused["k599"]["type"], "rateLimit");
}
