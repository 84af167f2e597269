//! Mailboxes with their names, roles and counts, and threads.

use mailrook_types::SystemFlags;
use serde_json::{Value, json};

use super::rig::{Rig, strings};

async fn list(rig: &Rig, properties: Value) -> Vec<Value> {
    let arguments = json!({"properties": properties});
    let mut response = rig.try_call("Mailbox/get", arguments).await.unwrap();
    std::mem::take(response["list"].as_array_mut().unwrap())
}

#[tokio::test]
async fn a_new_account_has_mailboxes_with_roles() {
    let rig = Rig::new().await;
    let mailboxes = list(&rig, json!(null)).await;
    let roles: Vec<&str> =
        mailboxes.iter().map(|mailbox| mailbox["role"].as_str().unwrap()).collect();
    assert_eq!(roles, ["archive", "drafts", "inbox", "junk", "sent", "trash"]);
    let inbox = &mailboxes[2];
    let expected = json!({
        "id": inbox["id"], "name": "Inbox", "parentId": null, "role": "inbox", "sortOrder": 1,
        "totalEmails": 0, "unreadEmails": 0, "totalThreads": 0, "unreadThreads": 0,
        "isSubscribed": true,
        "myRights": {
            "mayReadItems": true, "mayAddItems": true, "mayRemoveItems": true, "maySetSeen": true,
            "maySetKeywords": true, "mayCreateChild": true, "mayRename": false, "mayDelete": false,
            "maySubmit": true,
        },
    });
    assert_eq!(*inbox, expected);
    let arguments = json!({"ids": [inbox["id"], "m99", "x"], "properties": ["name"]});
    let response = rig.try_call("Mailbox/get", arguments).await.unwrap();
    assert_eq!(response["list"], json!([{"id": inbox["id"], "name": "Inbox"}]));
    assert_eq!(response["notFound"], json!(["m99", "x"]));
}

#[tokio::test]
async fn emails_and_threads_are_counted() {
    let rig = Rig::new().await;
    for (mailbox, subject, flags) in [
        ("INBOX", "a", SystemFlags::NONE),
        ("INBOX", "b", SystemFlags::SEEN),
        ("INBOX", "c", SystemFlags::DRAFT),
        ("INBOX", "d", SystemFlags::DELETED),
        ("Trash", "e", SystemFlags::NONE),
    ] {
        let raw = format!("Subject: {subject}\r\nMessage-ID: <{subject}@x>\r\n\r\n");
        rig.append(mailbox, &raw, 0, flags).await;
    }
    for properties in [
        json!(["role", "totalEmails", "unreadEmails"]),
        json!(["role", "totalEmails", "unreadEmails", "totalThreads", "unreadThreads"]),
    ] {
        let has_threads = properties.as_array().unwrap().len() > 3;
        for mailbox in list(&rig, properties).await {
            let (total, unread) = match mailbox["role"].as_str().unwrap() {
                "inbox" => (3, 1),
                "trash" => (1, 1),
                _ => (0, 0),
            };
            assert_eq!(
                (&mailbox["totalEmails"], &mailbox["unreadEmails"]),
                (&json!(total), &json!(unread)),
                "{mailbox}"
            );
            if has_threads {
                assert_eq!(
                    (&mailbox["totalThreads"], &mailbox["unreadThreads"]),
                    (&json!(total), &json!(unread)),
                    "{mailbox}"
                );
            }
        }
    }
}

#[tokio::test]
async fn mailboxes_are_created_renamed_and_destroyed() {
    let rig = Rig::new().await;
    let create = json!({
        "b": {"name": "Invoices", "parentId": "#a", "sortOrder": 7},
        "a": {"name": "Work", "parentId": null, "isSubscribed": false},
        "slash": {"name": "a/b"},
        "none": {"name": "x", "parentId": "m99"},
        "twice": {"name": "Sent"},
        "role": {"name": "x", "role": "trash"},
        "unnamed": {"role": null},
        "wrong": {"name": "x", "colour": 5},
    });
    let response = rig.try_call("Mailbox/set", json!({"create": create})).await.unwrap();
    for (creation, property) in [
        ("slash", "name"),
        ("none", "parentId"),
        ("role", "role"),
        ("unnamed", "name"),
        ("wrong", "colour"),
    ] {
        let error = &response["notCreated"][creation];
        assert_eq!(
            (&error["type"], &error["properties"]),
            (&json!("invalidProperties"), &json!([property])),
            "{error}"
        );
    }
    let exists = json!({
        "type": "alreadyExists",
        "description": "a mailbox with this name already exists",
        "existingId": rig.mailbox("Sent").await,
    });
    assert_eq!(response["notCreated"]["twice"], exists);
    let id = |creation: &str| response["created"][creation]["id"].as_str().unwrap().to_owned();
    let (work, invoices) = (id("a"), id("b"));
    let properties = json!(["name", "parentId", "sortOrder", "isSubscribed"]);
    let found = async |id: &str| {
        let mut all = list(&rig, properties.clone()).await;
        let at = all.iter().position(|mailbox| mailbox["id"] == *id).unwrap();
        all.remove(at)
    };
    let expected = json!({"id": invoices, "name": "Invoices", "parentId": work, "sortOrder": 7, "isSubscribed": true});
    assert_eq!(found(&invoices).await, expected);

    let update = json!({
        work.clone(): {"name": "Büro", "isSubscribed": true},
        invoices.clone(): {"parentId": invoices},
        rig.mailbox("Inbox").await: {"name": "x"},
    });
    let response = rig.try_call("Mailbox/set", json!({"update": update})).await.unwrap();
    assert_eq!(response["updated"], json!({work.clone(): null}), "{response}");
    assert_eq!(response["notUpdated"][&invoices]["type"], "invalidProperties");
    assert_eq!(found(&work).await["name"], "Büro");
    assert_eq!(
        (&found(&invoices).await["parentId"], &found(&invoices).await["isSubscribed"]),
        (&json!(work), &json!(true))
    );
    let update = json!({invoices.clone(): {"parentId": null, "name": "Bills"}});
    rig.try_call("Mailbox/set", json!({"update": update})).await.unwrap();
    assert_eq!(found(&invoices).await["name"], "Bills");

    rig.append("Bills", "Subject: x\r\n\r\n", 0, SystemFlags::NONE).await;
    let inbox = rig.mailbox("Inbox").await;
    let destroy = json!({"destroy": [work, invoices, inbox, "m99"]});
    let response = rig.try_call("Mailbox/set", destroy).await.unwrap();
    assert_eq!(response["destroyed"], json!([work]));
    for (id, error) in [(&*invoices, "mailboxHasEmail"), (&inbox, "forbidden"), ("m99", "notFound")]
    {
        assert_eq!(response["notDestroyed"][id]["type"], error);
    }
    let destroy = json!({"destroy": [invoices], "onDestroyRemoveEmails": true});
    let response = rig.try_call("Mailbox/set", destroy).await.unwrap();
    assert_eq!(response["destroyed"], json!([invoices]));
    assert_eq!(rig.query(json!({})).await, [""; 0]);
}

#[tokio::test]
async fn parents_are_destroyed_after_their_children() {
    let rig = Rig::new().await;
    let create = json!({"a": {"name": "A"}, "b": {"name": "B", "parentId": "#a"}, "c": {"name": "C", "parentId": "#b"}});
    let response = rig.try_call("Mailbox/set", json!({"create": create})).await.unwrap();
    let id = |creation: &str| response["created"][creation]["id"].clone();
    let alone = rig.try_call("Mailbox/set", json!({"destroy": [id("a")]})).await.unwrap();
    assert_eq!(alone["notDestroyed"][id("a").as_str().unwrap()]["type"], "mailboxHasChild");
    let all = json!({"destroy": [id("a"), id("b"), id("c")]});
    let response = rig.try_call("Mailbox/set", all).await.unwrap();
    assert_eq!(response["destroyed"], json!([id("c"), id("b"), id("a")]));
}

#[tokio::test]
async fn queries_filter_and_sort() {
    let rig = Rig::new().await;
    let create = json!({"a": {"name": "work"}, "b": {"name": "zoo", "parentId": "#a"}, "c": {"name": "Apes", "parentId": "#b"}});
    rig.try_call("Mailbox/set", json!({"create": create})).await.unwrap();
    let names = list(&rig, json!(["name"])).await;
    let query = async |arguments: Value| -> Vec<String> {
        let response = rig.try_call("Mailbox/query", arguments).await.unwrap();
        let name = |id: String| {
            let found = names.iter().find(|mailbox| mailbox["id"] == id).unwrap();
            found["name"].as_str().unwrap().to_owned()
        };
        strings(&response["ids"]).into_iter().map(name).collect()
    };
    let by_name = json!([{"property": "name"}]);
    let filter = json!({"hasAnyRole": false});
    assert_eq!(query(json!({"filter": filter, "sort": by_name})).await, ["Apes", "work", "zoo"]);
    assert_eq!(
        query(json!({"filter": filter, "sort": by_name, "sortAsTree": true})).await,
        ["work", "zoo", "Apes"]
    );
    let filter = json!({"operator": "NOT", "conditions": [{"name": "ZO"}]});
    let arguments = json!({"filter": filter, "filterAsTree": true, "sort": [{"property": "sortOrder"}, {"property": "name"}]});
    assert_eq!(
        query(arguments).await,
        ["Inbox", "Drafts", "Sent", "Archive", "Junk", "Trash", "work"]
    );
    assert_eq!(query(json!({"filter": {"role": "junk"}})).await, ["Junk"]);
    assert_eq!(
        query(json!({"filter": {"parentId": null}, "sort": by_name, "position": -1})).await,
        ["work"]
    );
    let unsupported = json!({"sort": [{"property": "size"}]});
    assert_eq!(rig.try_call("Mailbox/query", unsupported).await, Err("unsupportedSort".to_owned()));
}

#[tokio::test]
async fn threads_name_their_emails() {
    let rig = Rig::new().await;
    rig.append("INBOX", "Subject: x\r\nMessage-ID: <1@x>\r\n\r\n", 5, SystemFlags::NONE).await;
    let id = rig.query(json!({})).await.remove(0);
    let responses = rig.send(json!([
        ["Email/get", {"accountId": "a1", "ids": [id], "properties": ["threadId"]}, "0"],
        ["Thread/get", {"accountId": "a1", "#ids": {"resultOf": "0", "name": "Email/get", "path": "/list/*/threadId"}}, "1"],
        ["Thread/get", {"accountId": "a1", "ids": ["t99", "e1"]}, "2"],
    ])).await;
    let thread = &responses[0].1["list"][0]["threadId"];
    assert_eq!(responses[1].1["list"], json!([{"id": thread, "emailIds": [id]}]));
    assert_eq!(responses[2].1["notFound"], json!(["t99", "e1"]));
}

#[tokio::test]
async fn changes_of_a_list_are_told() {
    let rig = Rig::new().await;
    let by_order = json!([{"property": "sortOrder"}, {"property": "name"}]);
    let query = async || {
        let arguments =
            json!({"filter": {"hasAnyRole": false}, "sort": by_order, "sortAsTree": true});
        rig.try_call("Mailbox/query", arguments).await.unwrap()
    };
    let changes = async |since: &Value, max_changes: u64| {
        let arguments = json!({
            "filter": {"hasAnyRole": false}, "sort": by_order, "sortAsTree": true,
            "sinceQueryState": since, "maxChanges": max_changes, "calculateTotal": true,
        });
        rig.try_call("Mailbox/queryChanges", arguments).await
    };
    let create =
        json!({"a": {"name": "a"}, "b": {"name": "b"}, "c": {"name": "c", "parentId": "#b"}});
    let created = rig.try_call("Mailbox/set", json!({"create": create})).await;
    let created = created.unwrap()["created"].take();
    let id = |creation: &str| created[creation]["id"].as_str().unwrap();
    let mut known = query().await;
    assert_eq!(known["canCalculateChanges"], true);

    // Mail changes no list.
    rig.append("a", "Subject: x\r\n\r\n", 0, SystemFlags::NONE).await;
    let none = changes(&known["queryState"], 50).await.unwrap();
    assert_eq!((&none["removed"], &none["added"]), (&json!([]), &json!([])));
    for set in [
        json!({"update": {id("b"): {"sortOrder": 1}}}),
        json!({"update": {id("c"): {"name": "z", "parentId": null}}}),
        json!({"create": {"d": {"name": "0"}}}),
        json!({"destroy": [id("b")]}),
    ] {
        rig.try_call("Mailbox/set", set).await.unwrap();
        let news = changes(&known["queryState"], 50).await.unwrap();
        let removed = strings(&news["removed"]);
        let mut ids = strings(&known["ids"]);
        ids.retain(|id| !removed.contains(id));
        for added in news["added"].as_array().unwrap() {
            let index = added["index"].as_u64().unwrap() as usize;
            ids.insert(index, added["id"].as_str().unwrap().to_owned());
        }
        let few = changes(&known["queryState"], 1).await;
        assert_eq!(few, Err("tooManyChanges".to_owned()));
        known = query().await;
        assert_eq!(json!(ids), known["ids"]);
        assert_eq!(
            (&news["newQueryState"], &news["total"]),
            (&known["queryState"], &json!(ids.len()))
        );
    }
}

#[tokio::test]
async fn creation_returns_defaults_and_the_old_state() {
    let rig = Rig::new().await;
    let before = rig.try_call("Mailbox/get", json!({"ids": []})).await.unwrap();
    let create = json!({"a": {"name": "Projects", "id": "", "totalEmails": 0}});
    let set = rig.try_call("Mailbox/set", json!({"create": create})).await;
    let mut set = set.unwrap();
    assert_eq!(set["oldState"], before["state"]);
    let mut created = set["created"]["a"].take();
    created["name"] = json!("Projects");
    let stored = rig.try_call("Mailbox/get", json!({"ids": [created["id"]]}));
    assert_eq!(stored.await.unwrap()["list"], json!([created]));
}

#[tokio::test]
async fn roles_move_between_existing_mailboxes() {
    let rig = Rig::new().await;
    let create = json!({"create": {"a": {"name": "Sent Items"}}});
    let created = rig.try_call("Mailbox/set", create).await.unwrap();
    let (old, new) = (rig.mailbox("Sent").await, rig.mailbox("Sent Items").await);
    let (inbox, archive) = (rig.mailbox("Inbox").await, rig.mailbox("Archive").await);
    let update = async |update: Value| {
        let response = rig.try_call("Mailbox/set", json!({"update": update})).await;
        response.unwrap()["notUpdated"].take()
    };
    let role = async |id: &str| {
        let response = rig.try_call("Mailbox/get", json!({"ids": [id]})).await;
        response.unwrap()["list"][0]["role"].take()
    };
    for (id, role) in [(&new, json!("sent")), (&new, json!("inbox")), (&inbox, json!(null))] {
        let refused = update(json!({id: {"role": role}})).await;
        assert_eq!(refused[id]["properties"], json!(["role"]), "{id} {role}");
    }
    let moved = update(json!({&new: {"role": "sent"}, &old: {"role": null}})).await;
    assert_eq!(moved, json!(null));
    assert_eq!((role(&new).await, role(&old).await), (json!("sent"), json!(null)));
    let changes = json!({"sinceState": created["newState"]});
    let changes = rig.try_call("Mailbox/changes", changes).await.unwrap();
    assert_eq!(changes["updated"], json!([old, new]));
    assert_eq!(changes["updatedProperties"], json!(null));

    let swapped = update(json!({&archive: {"role": "sent"}, &new: {"role": "archive"}})).await;
    assert_eq!(swapped, json!(null));
    assert_eq!((role(&archive).await, role(&new).await), (json!("sent"), json!("archive")));
}

#[tokio::test]
async fn reserved_names_are_refused() {
    for reserved in ["Other Users", ".", ".."] {
        let rig = Rig::new().await;
        let create = json!({"a": {"name": reserved}, "b": {"name": "B"}});
        let response = rig.try_call("Mailbox/set", json!({"create": create})).await;
        let response = response.unwrap();
        assert_eq!(response["notCreated"]["a"]["properties"], json!(["name"]));
        let id = response["created"]["b"]["id"].as_str().unwrap();
        let rename = json!({"update": {id: {"name": reserved}}});
        let response = rig.try_call("Mailbox/set", rename).await.unwrap();
        assert_eq!(response["notUpdated"][id]["properties"], json!(["name"]));
    }
}

#[tokio::test]
async fn later_changes_of_a_call_see_its_renames() {
    let rig = Rig::new().await;
    let create =
        json!({"a": {"name": "A"}, "b": {"name": "B", "parentId": "#a"}, "c": {"name": "C"}});
    let update = json!({"#a": {"name": "X"}, "#b": {"name": "Y"}, "#c": {"parentId": "#b"}});
    let set = json!({"create": create, "update": update, "destroy": ["#b", "#c"]});
    let response = rig.try_call("Mailbox/set", set).await.unwrap();
    assert_eq!(response["notUpdated"], json!(null));
    assert_eq!(response["notDestroyed"], json!(null));
    assert_ne!(response["oldState"], json!(null));
    let left = rig.try_call("Mailbox/query", json!({"filter": {"hasAnyRole": false}}));
    assert_eq!(left.await.unwrap()["ids"], json!([rig.mailbox("X").await]));
}

#[tokio::test]
async fn set_makes_as_many_queries_for_fifty_mailboxes_as_for_one() {
    let mut queries = Vec::new();
    for count in [1, 50] {
        let rig = Rig::new().await;
        let (mut create, mut update, mut destroy) = (json!({}), json!({}), Vec::new());
        for number in 0..count {
            create[format!("k{number}")] = json!({"name": format!("old {number}")});
            update[format!("#k{number}")] = json!({"name": format!("new {number}")});
            destroy.push(format!("#k{number}"));
        }
        let before = rig.cluster.mail_queries();
        let set = json!({"create": create, "update": update, "destroy": destroy});
        let response = rig.try_call("Mailbox/set", set).await.unwrap();
        assert_eq!(response["notUpdated"], json!(null));
        assert_eq!(response["destroyed"].as_array().unwrap().len(), count);
        queries.push(rig.cluster.mail_queries() - before);
    }
    assert_eq!(queries[0], queries[1]);
}

#[tokio::test]
async fn mailbox_is_created_with_the_role_scheduled() {
    let rig = Rig::new().await;
    let create = json!({"s": {"name": "Later", "role": "scheduled"}});
    let response = rig.try_call("Mailbox/set", json!({"create": create})).await;
    assert!(response.unwrap()["created"]["s"].is_object());
}
