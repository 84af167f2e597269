//! Examples of RFC 8620 and RFC 8621 that are more than one call. Those of single methods are tested with these.

use mailrook_types::SystemFlags;
use serde_json::{Value, json};

use super::rig::{Rig, strings};

fn reference(result_of: &str, name: &str, path: &str) -> Value {
    json!({"resultOf": result_of, "name": name, "path": path})
}

/// Adds a message of a conversation to the inbox.
async fn add(rig: &Rig, number: i64, subject: &str, answers: Option<i64>) {
    let reference = answers.map(|number| format!("In-Reply-To: <{number}@x.test>\r\n"));
    let raw = format!(
        "From: Jane Doe <jdoe@example.com>\r\nSubject: {subject}\r\nMessage-ID: <{number}@x.test>\r\n{}\r\ntext {number}\r\n",
        reference.unwrap_or_default()
    );
    rig.append("INBOX", &raw, number, SystemFlags::SEEN).await;
}

/// RFC 8621 §4.10: the first screen of an inbox by one request, and what another device changed by the next.
#[tokio::test]
async fn an_inbox_is_shown_and_kept_up_to_date() {
    let rig = Rig::new().await;
    let inbox = rig.mailbox("Inbox").await;
    add(&rig, 1, "Lunch?", None).await;
    add(&rig, 2, "The Big Reveal", None).await;
    add(&rig, 3, "Re: Lunch?", Some(1)).await;
    let shown = [
        "threadId",
        "mailboxIds",
        "keywords",
        "hasAttachment",
        "from",
        "subject",
        "receivedAt",
        "size",
        "preview",
    ];
    let newest_first = json!([{"isAscending": false, "property": "receivedAt"}]);
    let calls = json!([
        ["Email/query", {
            "accountId": "a1", "filter": {"inMailbox": inbox}, "sort": newest_first, "collapseThreads": true,
            "position": 0, "limit": 30, "calculateTotal": true,
        }, "0"],
        ["Email/get", {"accountId": "a1", "#ids": reference("0", "Email/query", "/ids"), "properties": ["threadId"]}, "1"],
        ["Thread/get", {"accountId": "a1", "#ids": reference("1", "Email/get", "/list/*/threadId")}, "2"],
        ["Email/get", {"accountId": "a1", "#ids": reference("2", "Thread/get", "/list/*/emailIds"), "properties": shown}, "3"],
    ]);
    let answers = rig.send(calls).await;
    let (query, threads, emails) = (&answers[0].1, &answers[2].1["list"], &answers[3].1["list"]);
    assert_eq!((&query["total"], &query["canCalculateChanges"]), (&json!(2), &json!(true)));
    let lunch = strings(&threads[0]["emailIds"]);
    assert_eq!(lunch.len(), 2);
    assert_eq!(lunch[1], query["ids"][0], "the newest stands for its thread");
    let reveal = query["ids"][1].as_str().unwrap();
    let found = emails.as_array().unwrap().iter();
    let found: Vec<&Value> = found.filter(|email| email["id"] == reveal).collect();
    assert_eq!(found[0]["subject"], "The Big Reveal");
    assert_eq!(found[0]["from"], json!([{"name": "Jane Doe", "email": "jdoe@example.com"}]));
    assert_eq!(found[0]["receivedAt"], "1970-01-01T00:00:02Z");
    assert_eq!(found[0]["preview"], "text 2");

    let unread = json!({"update": {reveal: {"keywords/$seen": null}}});
    let unread = rig.try_call("Email/set", unread).await.unwrap();
    assert_eq!(unread["updated"], json!({reveal: null}));
    rig.try_call("Email/set", json!({"destroy": [lunch[1]]})).await.unwrap();
    add(&rig, 4, "New", None).await;
    let calls = json!([
        ["Email/changes", {"accountId": "a1", "sinceState": answers[3].1["state"], "maxChanges": 50}, "3"],
        ["Email/queryChanges", {
            "accountId": "a1", "filter": {"inMailbox": inbox}, "sort": newest_first, "collapseThreads": true,
            "sinceQueryState": query["queryState"], "upToId": reveal, "maxChanges": 25, "calculateTotal": true,
        }, "11"],
    ]);
    let news = rig.send(calls).await;
    let (changes, results) = (&news[0].1, &news[1].1);
    let new = &strings(&changes["created"])[0];
    assert_eq!(changes["updated"], json!([reveal]));
    assert_eq!(changes["destroyed"], json!([lunch[1]]));
    assert_eq!(results["total"], 3);
    // The client takes out what was removed, and puts in what was added.
    let mut known = strings(&query["ids"]);
    let removed = strings(&results["removed"]);
    known.retain(|id| !removed.contains(id));
    for added in results["added"].as_array().unwrap() {
        let index = added["index"].as_u64().unwrap() as usize;
        known.insert(index, added["id"].as_str().unwrap().to_owned());
    }
    assert_eq!(known, [new, reveal, &*lunch[0]]);
}

/// RFC 8621 §4.10: a draft is saved, replaced, and moved to another account.
#[tokio::test]
async fn a_draft_is_replaced_and_moved_to_another_account() {
    let rig = Rig::new().await;
    let drafts = rig.mailbox("Drafts").await;
    let draft = |structure: Value, values: Value| {
        json!({
            "mailboxIds": {drafts.clone(): true},
            "keywords": {"$seen": true, "$draft": true},
            "from": [{"name": "Joe Bloggs", "email": "joe@example.com"}],
            "subject": "World domination",
            "receivedAt": "2018-07-10T01:03:11Z",
            "sentAt": "2018-07-10T11:03:11+10:00",
            "bodyStructure": structure,
            "bodyValues": values,
        })
    };
    let part =
        |id: &str, kind: &str| json!({"partId": id, "type": kind, "header:Content-Language": "en"});
    let text = json!({"value": "I have the most brilliant plan.", "isTruncated": false});
    let first = draft(part("bd48", "text/plain"), json!({"bd48": text}));
    let saved = rig.try_call("Email/set", json!({"create": {"k192": first}})).await.unwrap();
    let first = &saved["created"]["k192"];
    for property in ["id", "blobId", "threadId", "size"] {
        assert!(!first[property].is_null(), "{property}: {saved}");
    }

    let both = json!({
        "type": "multipart/alternative",
        "subParts": [part("a49d", "text/html"), part("bd48", "text/plain")],
    });
    let html =
        json!({"value": "<div>I have the most <b>brilliant</b> plan.</div>", "isTruncated": false});
    let second = draft(both, json!({"bd48": text, "a49d": html}));
    let replace = json!({"create": {"k1546": second}, "destroy": [first["id"]]});
    let replaced = rig.try_call("Email/set", replace).await.unwrap();
    assert_eq!(replaced["oldState"], saved["newState"]);
    assert_eq!(replaced["destroyed"], json!([first["id"]]));
    let second = &replaced["created"]["k1546"]["id"];
    let get = json!({"ids": [second], "properties": ["bodyStructure"], "bodyProperties": ["type", "language"]});
    let email = rig.try_call("Email/get", get).await.unwrap();
    let parts = &email["list"][0]["bodyStructure"]["subParts"];
    assert_eq!(parts[0], json!({"type": "text/html", "language": ["en"]}));

    let elsewhere = json!({"accountId": "a2", "properties": ["role"]});
    let elsewhere = rig.try_call("Mailbox/get", elsewhere).await.unwrap();
    let copy = json!({
        "fromAccountId": "a1", "accountId": "a2", "onSuccessDestroyOriginal": true,
        "create": {"k45": {"id": second, "mailboxIds": {elsewhere["list"][0]["id"].as_str().unwrap(): true}}},
    });
    let answers = rig.send(json!([["Email/copy", copy, "0"]])).await;
    let [(copied, created, _), (set, destroyed, _)] = &answers[..] else {
        panic!("{answers:?}");
    };
    assert_eq!((&**copied, &**set), ("Email/copy", "Email/set"));
    assert!(created["created"]["k45"]["threadId"].is_string(), "{created}");
    assert_eq!(created["notCreated"], json!(null));
    assert_eq!(
        (&destroyed["accountId"], &destroyed["destroyed"]),
        (&json!("a1"), &json!([second]))
    );
}

/// RFC 8621 §2.6: the mailboxes that have changed are read by the request that asks for their changes.
#[tokio::test]
async fn changed_mailboxes_are_read_at_once() {
    let rig = Rig::new().await;
    add(&rig, 1, "x", None).await;
    let (inbox, archive) = (rig.mailbox("Inbox").await, rig.mailbox("Archive").await);
    let all = rig.try_call("Mailbox/get", json!({"ids": null})).await.unwrap();
    let email = rig.query(json!({})).await.remove(0);
    let unread = json!({"update": {email: {"keywords/$seen": null}}});
    rig.try_call("Email/set", unread).await.unwrap();
    let changed = |path| reference("0", "Mailbox/changes", path);
    let calls = json!([
        ["Mailbox/changes", {"accountId": "a1", "sinceState": all["state"]}, "0"],
        ["Mailbox/get", {"accountId": "a1", "#ids": changed("/created")}, "1"],
        ["Mailbox/get", {"accountId": "a1", "#ids": changed("/updated"), "#properties": changed("/updatedProperties")}, "2"],
    ]);
    let answers = rig.send(calls.clone()).await;
    assert_eq!(answers[1].1["list"], json!([]));
    let counts = json!({"id": inbox, "totalEmails": 1, "unreadEmails": 1, "totalThreads": 1, "unreadThreads": 1});
    assert_eq!(answers[2].1["list"], json!([counts]));

    let set = json!({
        "ifInState": answers[0].1["newState"],
        "update": {archive.clone(): {"name": "Maybe important mail"}},
        "destroy": [inbox],
    });
    let set = rig.try_call("Mailbox/set", set).await.unwrap();
    assert_eq!(set["updated"], json!({archive: null}));
    assert_eq!(set["notDestroyed"][&inbox]["type"], "forbidden");
    // More than counts has changed, so that all properties are read.
    let answers = rig.send(calls).await;
    assert_eq!(answers[0].1["updatedProperties"], json!(null));
    let names = answers[2].1["list"].as_array().unwrap().iter();
    let names: Vec<&Value> = names.map(|mailbox| &mailbox["name"]).collect();
    assert!(names.contains(&&json!("Maybe important mail")), "{names:?}");
}

/// RFC 8620 §5.7: a whole object is a patch, too.
#[tokio::test]
async fn whole_objects_are_sent_back() {
    let rig = Rig::new().await;
    add(&rig, 1, "Practise Piano", None).await;
    let id = rig.query(json!({})).await.remove(0);
    for (kind, id, property, value, fixed) in [
        ("Email", id, "keywords", json!({"chopin": true, "liszt": true}), "subject"),
        ("Mailbox", rig.mailbox("Archive").await, "name", json!("Attic"), "totalEmails"),
    ] {
        let (get, set) = (format!("{kind}/get"), format!("{kind}/set"));
        let read =
            async || rig.try_call(&get, json!({"ids": [id]})).await.unwrap()["list"][0].take();
        let mut object = read().await;
        object[property] = value;
        let answer = rig.try_call(&set, json!({"update": {id.clone(): object}})).await.unwrap();
        assert_eq!(answer["updated"], json!({id.clone(): null}), "{answer}");
        assert_eq!(read().await, object);
        object[fixed] = json!(7);
        let answer = rig.try_call(&set, json!({"update": {id.clone(): object}})).await.unwrap();
        let error = &answer["notUpdated"][&id];
        assert_eq!(
            (&error["type"], &error["properties"]),
            (&json!("invalidProperties"), &json!([fixed]))
        );
    }
}
