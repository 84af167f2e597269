//! Emails that are read, created, changed, copied and destroyed.

use mailrook_store_api::shard::AccountOperation;
use mailrook_test_jmap::MethodResponse;
use mailrook_types::{FlagUpdate, Flags, SystemFlags};
use serde_json::{Value, json};

use super::rig::{MESSAGE_BYTES_MAX, Rig};

const MESSAGE: &str = "From: Joe Bloggs <joe@example.com>\r\nTo: a@x.test\r\nSubject: Dinner on Thursday?\r\n\
     Date: Tue, 10 Jul 2018 11:05:08 +1000\r\nMessage-ID: <1@example.com>\r\nIn-Reply-To: <0@example.com>\r\n\
     List-POST: <mailto:partytime@lists.example.com>\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
     --b\r\nContent-Type: text/html; charset=utf-8\r\n\r\n<p>Hello <b>all</b></p>\r\n\
     --b\r\nContent-Type: application/pdf; name=menu.pdf\r\nContent-Transfer-Encoding: base64\r\n\r\nbWVudQ==\r\n\
     --b\r\nContent-Type: message/rfc822\r\n\r\nSubject: inner\r\n\r\ninner text\r\n--b--\r\n";

/// Adds the message above to the inbox, and returns its id.
async fn add(rig: &Rig) -> String {
    rig.append("INBOX", MESSAGE, 1_381_673_520, SystemFlags::FLAGGED).await;
    rig.query(json!({})).await.remove(0)
}

async fn get(rig: &Rig, id: &str, properties: Value) -> Value {
    let arguments = json!({"ids": [id], "properties": properties});
    let mut response = rig.try_call("Email/get", arguments).await.unwrap();
    response["list"].get_mut(0).map_or(Value::Null, Value::take)
}

#[tokio::test]
async fn example_of_the_rfc() {
    let rig = Rig::new().await;
    let (id, inbox) = (add(&rig).await, rig.mailbox("Inbox").await);
    let arguments = json!({
        "ids": [id, "e999", "f123u456"],
        "properties": ["threadId", "mailboxIds", "from", "subject", "receivedAt", "header:List-POST:asURLs", "htmlBody", "bodyValues"],
        "bodyProperties": ["partId", "blobId", "size", "type"],
        "fetchHTMLBodyValues": true,
        "maxBodyValueBytes": 9,
    });
    let response = rig.try_call("Email/get", arguments).await.unwrap();
    let expected = json!([{
        "id": id,
        "threadId": response["list"][0]["threadId"],
        "mailboxIds": {inbox: true},
        "from": [{"name": "Joe Bloggs", "email": "joe@example.com"}],
        "subject": "Dinner on Thursday?",
        "receivedAt": "2013-10-13T14:12:00Z",
        "header:List-POST:asURLs": ["mailto:partytime@lists.example.com"],
        "htmlBody": [{"partId": "1", "blobId": format!("{id}-1"), "size": 23, "type": "text/html"}],
        "bodyValues": {"1": {"isEncodingProblem": false, "isTruncated": true, "value": "<p>Hello "}},
    }]);
    assert_eq!(response["list"], expected);
    assert_eq!(response["notFound"], json!(["e999", "f123u456"]));
}

#[tokio::test]
async fn default_properties() {
    let rig = Rig::new().await;
    let id = add(&rig).await;
    let response = rig.try_call("Email/get", json!({"ids": null})).await.unwrap();
    let email = &response["list"][0];
    for (property, expected) in [
        ("blobId", json!(id)),
        ("keywords", json!({"$flagged": true})),
        ("size", json!(MESSAGE.len())),
        ("messageId", json!(["1@example.com"])),
        ("inReplyTo", json!(["0@example.com"])),
        ("references", json!(null)),
        ("sender", json!(null)),
        ("replyTo", json!(null)),
        ("cc", json!(null)),
        ("sentAt", json!("2018-07-10T11:05:08+10:00")),
        ("hasAttachment", json!(true)),
        ("preview", json!("Hello all")),
        ("bodyValues", json!({})),
    ] {
        assert_eq!(email[property], expected, "{property}");
    }
    let names = |list: &str| {
        let parts = email[list].as_array().unwrap().iter();
        parts.map(|part| part["partId"].as_str().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!((names("textBody"), names("htmlBody")), (vec!["1"], vec!["1"]));
    assert_eq!(names("attachments"), ["2", "3"]);
    assert_eq!(
        (&email["attachments"][0]["name"], &email["attachments"][0]["size"]),
        (&json!("menu.pdf"), &json!(4))
    );
}

#[tokio::test]
async fn blobs_and_attached_messages() {
    let rig = Rig::new().await;
    let id = add(&rig).await;
    let read = async |id: &str| {
        let account = mailrook_types::AccountId(1);
        let blob = rig
            .methods
            .find_blob(account, &mailrook_jmap::Id::parse(id).unwrap())
            .await
            .unwrap()?;
        Some(String::from_utf8(blob.read_all().await.unwrap()).unwrap())
    };
    rig.upload(
        "Ux",
        b"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nfirst\r\n--b--\r\n",
    );
    for (part, expected) in [
        ("", Some(MESSAGE)),
        ("-2", Some("menu")),
        ("-3", Some("Subject: inner\r\n\r\ninner text")),
        ("-3-1", Some("inner text")),
        ("-4", None),
        ("-2-7", None),
    ] {
        assert_eq!(read(&format!("{id}{part}")).await.as_deref(), expected, "{part}");
    }
    assert_eq!(read("Ux-1").await.as_deref(), Some("first"));
    assert_eq!((read("Uy").await, read("e77").await), (None, None));
    let arguments = json!({
        "blobIds": [format!("{id}-3"), format!("{id}-2"), "Uy"],
        "properties": ["id", "subject", "textBody", "bodyValues"],
        "bodyProperties": ["blobId"],
        "fetchTextBodyValues": true,
    });
    let response = rig.try_call("Email/parse", arguments).await.unwrap();
    let expected = json!({
        "id": null,
        "subject": "inner",
        "textBody": [{"blobId": format!("{id}-3-1")}],
        "bodyValues": {"1": {"value": "inner text", "isEncodingProblem": false, "isTruncated": false}},
    });
    assert_eq!(response["parsed"][format!("{id}-3")], expected);
    assert_eq!(response["notParsable"], json!([format!("{id}-2")]));
    assert_eq!(response["notFound"], json!(["Uy"]));
}

fn draft(mailbox: &str) -> Value {
    json!({
        "mailboxIds": {mailbox: true},
        "keywords": {"$seen": true, "$draft": true},
        "from": [{"name": "Joe Bloggs", "email": "joe@example.com"}],
        "subject": "World domination",
        "receivedAt": "2018-07-10T01:05:08Z",
        "bodyStructure": {"partId": "t", "type": "text/plain"},
        "bodyValues": {"t": {"value": "I have the most brilliant plan."}},
    })
}

#[tokio::test]
async fn a_draft_is_created_changed_and_destroyed() {
    let rig = Rig::new().await;
    let (drafts, archive) = (rig.mailbox("Drafts").await, rig.mailbox("Archive").await);
    let calls = json!([
        ["Email/set", {"accountId": "a1", "create": {"k1": draft(&drafts)}}, "0"],
        ["Email/get", {"accountId": "a1", "ids": ["#k1"], "properties": ["subject", "keywords", "receivedAt", "preview"]}, "1"],
        ["Email/set", {"accountId": "a1", "update": {"#k1": {"keywords/$seen": null, "keywords/Work": true, (format!("mailboxIds/{archive}")): true}}}, "2"],
    ]);
    let responses = rig.send(calls).await;
    let (created, updated) = (&responses[0].1, &responses[2].1);
    let id = created["created"]["k1"]["id"].as_str().unwrap();
    assert_ne!(created["oldState"], json!(null));
    assert_eq!(updated["updated"], json!({id: null}), "{updated}");
    assert_eq!(updated["oldState"], created["newState"]);
    let email = get(&rig, id, json!(["keywords", "mailboxIds", "receivedAt", "preview"])).await;
    let expected = json!({
        "id": id,
        "keywords": {"$draft": true, "work": true},
        "mailboxIds": {drafts.clone(): true, archive.clone(): true},
        "receivedAt": "2018-07-10T01:05:08Z",
        "preview": "I have the most brilliant plan.",
    });
    assert_eq!(email, expected);
    let update = json!({"update": {id: {"keywords": {"$answered": true}, "mailboxIds": {archive.clone(): true}}}});
    rig.try_call("Email/set", update).await.unwrap();
    let email = get(&rig, id, json!(["keywords", "mailboxIds"])).await;
    assert_eq!(
        email,
        json!({"id": id, "keywords": {"$answered": true}, "mailboxIds": {archive: true}})
    );
    let arguments = json!({"destroy": [id, "e99"], "update": {id: {"keywords/$seen": true}}});
    let response = rig.try_call("Email/set", arguments).await.unwrap();
    assert_eq!(response["destroyed"], json!([id]));
    assert_eq!(response["notDestroyed"]["e99"]["type"], "notFound");
    assert_eq!(response["notUpdated"][id]["type"], "willDestroy");
    assert_eq!(get(&rig, id, json!(["id"])).await, json!(null));
}

#[tokio::test]
async fn a_request_that_is_sent_again_creates_nothing_twice() {
    let rig = Rig::new().await;
    let drafts = rig.mailbox("Drafts").await;
    let calls = json!([["Email/set", {"accountId": "a1", "create": {"k1": draft(&drafts), "k2": draft(&drafts)}}, "0"]]);
    let created = |responses: Vec<MethodResponse>| responses[0].1["created"].clone();
    let first = created(rig.send_as(100, calls.clone()).await);
    assert_ne!(first["k1"]["id"], first["k2"]["id"]);
    // On another node, as if the first had died.
    assert_eq!(created(rig.beside().send_as(100, calls.clone()).await), first);
    assert_eq!(rig.query(json!({})).await.len(), 2);
    created(rig.send_as(101, calls).await);
    assert_eq!(rig.query(json!({})).await.len(), 4);
}

#[tokio::test]
async fn wrong_creations_and_updates_are_refused() {
    let rig = Rig::new().await;
    let (id, drafts) = (add(&rig).await, rig.mailbox("Drafts").await);
    let with = |name: &str, value: Value| {
        let mut email = draft(&drafts);
        email[name] = value;
        email
    };
    let long = json!([{"blobId": "Ulong", "type": "text/plain"}]);
    rig.upload("Ulong", &vec![b'x'; MESSAGE_BYTES_MAX + 1]);
    for (email, error) in [
        (with("mailboxIds", json!({})), "invalidProperties"),
        (with("mailboxIds", json!({"m999": true})), "invalidProperties"),
        (with("mailboxIds", json!({drafts.clone(): false})), "invalidProperties"),
        (with("keywords", json!({"a b": true})), "invalidProperties"),
        (with("keywords", json!({"$seen": 1})), "invalidProperties"),
        (with("receivedAt", json!("yesterday")), "invalidProperties"),
        (
            json!({"mailboxIds": {drafts.clone(): true}, "attachments": [{"blobId": "Unone"}]}),
            "blobNotFound",
        ),
        (json!({"mailboxIds": {drafts.clone(): true}, "attachments": long}), "tooLarge"),
    ] {
        let response = rig.try_call("Email/set", json!({"create": {"k": email}})).await.unwrap();
        assert_eq!(response["notCreated"]["k"]["type"], error, "{response}");
        assert_eq!(response["oldState"], response["newState"]);
    }
    for (patch, error) in [
        (json!({"subject": "x"}), "invalidProperties"),
        (json!({"keywords/$seen": 0}), "invalidProperties"),
        (json!({"mailboxIds": {}}), "invalidProperties"),
        (
            json!({(format!("mailboxIds/{}", rig.mailbox("Inbox").await)): null}),
            "invalidProperties",
        ),
        (json!({"keywords": {}, "keywords/$seen": true}), "invalidPatch"),
    ] {
        let response =
            rig.try_call("Email/set", json!({"update": {id.clone(): patch}})).await.unwrap();
        assert_eq!(response["notUpdated"][&id]["type"], error, "{response}");
    }
    let stale = json!({"ifInState": "1", "destroy": [id]});
    assert_eq!(rig.try_call("Email/set", stale).await, Err("stateMismatch".to_owned()));
}

#[tokio::test]
async fn messages_are_imported_and_copied() {
    let rig = Rig::new().await;
    let (inbox, archive) = (rig.mailbox("Inbox").await, rig.mailbox("Archive").await);
    rig.upload(
        "Um",
        b"Received: by x; Thu, 1 Jan 1970 00:01:00 +0000\r\nSubject: imported\r\n\r\nx",
    );
    rig.upload("Up", b"\x89PNG\r\n");
    let email = |blob: &str| json!({"blobId": blob, "mailboxIds": {inbox.clone(): true, archive.clone(): true}, "keywords": {"Work": true}});
    let emails = json!({"k": email("Um"), "p": email("Up"), "n": email("Unone")});
    let response = rig.try_call("Email/import", json!({"emails": emails})).await.unwrap();
    assert_eq!(response["notCreated"]["p"]["type"], "invalidEmail");
    assert_eq!(response["notCreated"]["n"]["type"], "invalidProperties");
    let id = response["created"]["k"]["id"].as_str().unwrap();
    let email = get(&rig, id, json!(["receivedAt", "keywords", "mailboxIds"])).await;
    assert_eq!(email["receivedAt"], "1970-01-01T00:01:00Z");
    assert_eq!(email["mailboxIds"], json!({inbox: true, archive: true}));

    let other = rig
        .try_call("Mailbox/get", json!({"accountId": "a2", "properties": ["role"]}))
        .await
        .unwrap();
    let mailboxes = other["list"].as_array().unwrap();
    let trash = mailboxes.iter().find(|mailbox| mailbox["role"] == "trash").unwrap();
    let trash = trash["id"].as_str().unwrap();
    let copy = json!({
        "fromAccountId": "a1", "accountId": "a2", "onSuccessDestroyOriginal": true,
        "create": {"k": {"id": id, "mailboxIds": {trash: true}}, "n": {"id": "e99", "mailboxIds": {trash: true}}},
    });
    let responses = rig.send(json!([["Email/copy", copy, "0"]])).await;
    assert_eq!(responses[0].1["notCreated"]["n"]["type"], "notFound", "{responses:?}");
    assert_eq!((&*responses[1].0, &responses[1].1["destroyed"]), ("Email/set", &json!([id])));
    let copied = responses[0].1["created"]["k"]["id"].clone();
    let arguments = json!({"accountId": "a2", "ids": [copied], "properties": ["keywords", "subject", "receivedAt"]});
    let email = rig.try_call("Email/get", arguments).await.unwrap()["list"][0].take();
    assert_eq!(
        (&email["keywords"], &email["subject"]),
        (&json!({"work": true}), &json!("imported"))
    );
    assert_eq!(email["receivedAt"], "1970-01-01T00:01:00Z");
}

#[tokio::test]
async fn a_thousand_emails_change_at_once() {
    let rig = Rig::new().await;
    for number in 0..400 {
        rig.append("INBOX", "Subject: x\r\n\r\n", number, SystemFlags::NONE).await;
    }
    let ids = rig.query(json!({})).await;
    let update: serde_json::Map<String, Value> =
        ids.iter().map(|id| (id.clone(), json!({"keywords/$seen": true}))).collect();
    let response = rig.try_call("Email/set", json!({"update": update})).await.unwrap();
    assert_eq!(response["updated"].as_object().unwrap().len(), 400);
    assert_ne!(response["oldState"], json!(null));
    assert_eq!(rig.query(json!({"filter": {"notKeyword": "$seen"}})).await, [""; 0]);
}

#[tokio::test]
async fn messages_that_imap_marks_as_deleted_do_not_exist() {
    let rig = Rig::new().await;
    let id = add(&rig).await;
    let inbox = rig.mailbox("Inbox").await;
    let mailbox = mailrook_types::MailboxId::parse(&inbox).unwrap();
    let all =
        mailrook_types::UidSet::from_range(mailrook_types::Uid::MIN..=mailrook_types::Uid::MAX);
    let store = |update| AccountOperation::StoreFlags {
        mailbox,
        uids: all.clone(),
        unchanged_since: None,
        update,
        flags: Flags::system(SystemFlags::DELETED),
    };
    rig.operate(store(FlagUpdate::Add)).await;
    assert_eq!(get(&rig, &id, json!(["id"])).await, json!(null));
    assert_eq!(rig.query(json!({})).await, [""; 0]);
    let counts = json!({"ids": [inbox], "properties": ["totalEmails", "unreadEmails"]});
    let counts = rig.try_call("Mailbox/get", counts).await.unwrap();
    assert_eq!(
        (&counts["list"][0]["totalEmails"], &counts["list"][0]["unreadEmails"]),
        (&json!(0), &json!(0))
    );
    rig.operate(store(FlagUpdate::Remove)).await;
    assert_eq!(rig.query(json!({})).await, [id]);
}

#[tokio::test]
async fn the_junk_filter_learns_from_moves_and_keywords() {
    let rig = Rig::new().await;
    let id = add(&rig).await;
    let (inbox, junk) = (rig.mailbox("Inbox").await, rig.mailbox("Junk").await);
    for (patch, junk_and_good) in [
        (json!({"mailboxIds": {junk: true}}), (1, 0)),
        (json!({"mailboxIds": {inbox: true}}), (0, 1)),
        (json!({"keywords/$junk": true}), (1, 0)),
    ] {
        let update = json!({"update": {&id: patch}});
        rig.try_call("Email/set", update).await.unwrap();
        let learnt = async {
            loop {
                let stats = rig.bayes.stats(Some(mailrook_types::AccountId(1))).await.unwrap();
                if (stats.junk, stats.good) == junk_and_good {
                    break;
                }
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        };
        let learnt = tokio::time::timeout(std::time::Duration::from_secs(30), learnt).await;
        assert!(learnt.is_ok(), "{patch}");
    }
}

#[tokio::test]
async fn opening_a_thread_teaches_ham_but_marking_all_read_does_not() {
    let rig = Rig::new().await;
    for subject in ["one", "two", "three"] {
        let message = format!("Subject: {subject}\r\n\r\ntext\r\n");
        rig.append("INBOX", &message, 1, SystemFlags::NONE).await;
    }
    let (ids, seen) = (rig.query(json!({})).await, json!({"keywords/$seen": true}));
    for update in [json!({&ids[0]: seen, &ids[1]: seen}), json!({&ids[2]: seen})] {
        rig.try_call("Email/set", json!({"update": update})).await.unwrap();
    }
    let learnt = async {
        loop {
            let good = rig.bayes.stats(None).await.unwrap().good;
            if good > 0 {
                break good;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let learnt = tokio::time::timeout(std::time::Duration::from_secs(30), learnt).await;
    assert_eq!(learnt, Ok(1));
}

#[tokio::test]
async fn import_converts_line_endings_and_encodes_binary_parts() {
    let rig = Rig::new().await;
    let inbox = rig.mailbox("Inbox").await;
    let binary = "Content-Type: image/png\nContent-Transfer-Encoding: binary\n\n\0\n\r";
    for (blob, file, size, encoding) in
        [("Ut", "Subject: x\n\na\nb\n", 6, Value::Null), ("Ub", binary, 3, json!(" base64"))]
    {
        rig.upload(blob, file.as_bytes());
        let emails = json!({blob: {"blobId": blob, "mailboxIds": {inbox.clone(): true}}});
        let response = rig.try_call("Email/import", json!({"emails": emails})).await.unwrap();
        let id = response["created"][blob]["id"].as_str().unwrap();
        let field = "header:Content-Transfer-Encoding";
        let email = get(&rig, id, json!(["bodyStructure", field])).await;
        assert_eq!(email["bodyStructure"]["size"], json!(size));
        assert_eq!(email[field], encoding);
    }
}

#[tokio::test]
async fn upload_limit_spares_the_retry_of_a_successful_creation() {
    let rig = Rig::new().await;
    let drafts = rig.mailbox("Drafts").await;
    let set = json!({"create": {"k": {"mailboxIds": {drafts: true}, "subject": "x"}}});
    let first = rig.call_as(1, "Email/set", set.clone()).await;
    rig.cluster.set_limits_uploads(true);
    let retried = rig.call_as(1, "Email/set", set).await;
    assert!(retried["created"]["k"]["id"].is_string(), "{retried}");
    assert_eq!(retried["created"]["k"]["id"], first["created"]["k"]["id"]);
}

#[tokio::test]
async fn upload_limit_refuses_creations_and_files() {
    use mailrook_jmap::uploads::{UploadError, UploadedFiles};
    use mailrook_store_api::{StoreError, budget::MemoryPool};

    let rig = Rig::new().await;
    rig.upload("Um", MESSAGE.as_bytes());
    rig.cluster.set_limits_uploads(true);
    let drafts = rig.mailbox("Drafts").await;
    let mailboxes = json!({drafts: true});
    let set = json!({"create": {"k": {"mailboxIds": mailboxes, "subject": "x"}}});
    let import = json!({"emails": {"k": {"mailboxIds": mailboxes, "blobId": "Um"}}});
    for (method, arguments) in [("Email/set", set), ("Email/import", import)] {
        let response = rig.try_call(method, arguments).await.unwrap();
        assert_eq!(response["notCreated"]["k"]["type"], "overQuota", "{method}");
    }
    assert!(rig.query(json!({})).await.is_empty());

    let store = || std::sync::Arc::new(rig.cluster.clone());
    let files = UploadedFiles::new(store(), MemoryPool::default(), 100).limited_by(store());
    let content = futures::stream::empty::<Result<bytes::Bytes, String>>();
    let stored = files.store(mailrook_types::AccountId(1), None, content).await;
    assert!(matches!(stored, Err(UploadError::Store(StoreError::Full(_)))));
}

#[tokio::test]
async fn destroy_only_in_spares_an_email_in_another_mailbox() {
    let rig = Rig::new().await;
    let (sent, trash) = (rig.mailbox("Sent").await, rig.mailbox("Trash").await);
    let create = json!({"create": {
        "rescued": {"mailboxIds": {&sent: true}, "subject": "rescued"},
        "deleted": {"mailboxIds": {&trash: true}, "subject": "deleted"},
    }});
    let response = rig.try_call("Email/set", create).await.unwrap();
    let ids = ["rescued", "deleted"].map(|name| response["created"][name]["id"].clone());
    let destroy = json!({"destroy": ids, "destroyOnlyIn": trash});
    let response = rig.try_call("Email/set", destroy).await.unwrap();
    assert_eq!(response["destroyed"], json!([ids[1]]));
}

#[tokio::test]
async fn download_of_a_nested_part_is_charged_until_it_ends() {
    let rig = Rig::new().await;
    let id = mailrook_jmap::Id::parse(&format!("{}-3-1", add(&rig).await)).unwrap();
    let used = || rig.methods.store.memory_pool().usage().used;
    let found = rig.methods.find_blob(mailrook_types::AccountId(1), &id);
    let download = found.await.unwrap().unwrap().into_stream();
    assert!(used() > 0);
    drop(download);
    assert_eq!(used(), 0);
}
