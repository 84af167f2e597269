//! Methods that a guest calls in a shared account.

use mailrook_jmap::Id;
use mailrook_namespaces::{NamespaceLayout, NamespacePolicy};
use mailrook_store_api::meta::PolicyKey;

use super::*;

#[tokio::test]
async fn mailboxes_show_the_acl_and_no_hidden_ancestor() {
    let rig = Rig::with_users().await;
    let inbox = rig.grant_bob("INBOX", "lrs").await;
    let first = rig.grant_bob("Secret/2024", "lrswipkxtea").await;
    let second = rig.grant_bob("Private/2024", "li").await;
    rig.grant_bob("Unlisted", "r").await;
    for path in ["INBOX", "Private/2024", "Secret", "Unlisted"] {
        rig.add(path, path).await;
    }
    let all = rig.ask(BOB, "Mailbox/get", json!({})).await;
    assert_eq!(all["list"].as_array().unwrap().len(), 3, "{all}");
    for (id, name, count, rights) in [
        (&inbox, "Inbox", 1, "ReadItems SetSeen"),
        (
            &first,
            "2024",
            0,
            "AddItems CreateChild Delete ReadItems RemoveItems SetKeywords SetSeen Share Submit",
        ),
        (&second, "2024 (2)", 0, "AddItems"),
    ] {
        let mailbox = rig.seen_by(BOB, id).await;
        assert_eq!(mailbox["name"], name);
        assert_eq!(mailbox["parentId"], Value::Null);
        assert_eq!(mailbox["totalEmails"], count);
        assert_eq!(granted(&mailbox["myRights"]), rights);
    }
    let found = rig.ask(BOB, "Email/query", json!({})).await;
    assert_eq!(found["ids"], json!(["e1"]));
}

#[tokio::test]
async fn each_change_to_an_email_needs_its_right() {
    let rig = Rig::with_users().await;
    let inbox = rig.grant_bob("INBOX", "lr").await;
    let archive = rig.grant_bob("Archive", "lr").await;
    let trash = rig.folder("Trash").await;
    rig.add("INBOX", "one").await;
    let change = async |patch: &Value| rig.patch(BOB, "Email/set", "e1", patch.clone()).await;
    for (patch, path, letters) in [
        (json!({"keywords/$seen": true}), "INBOX", "lrs"),
        (json!({"keywords/$flagged": true}), "INBOX", "lrsw"),
        (json!({"mailboxIds": [inbox, archive]}), "Archive", "lri"),
        (json!({"keywords/$seen": null}), "Archive", "lris"),
        (json!({"mailboxIds": [archive]}), "INBOX", "lrte"),
    ] {
        assert_eq!(change(&patch).await, "forbidden", "{patch}");
        rig.grant_bob(path, letters).await;
        assert_eq!(change(&patch).await, "ok", "{patch}");
    }
    let hidden = json!({"mailboxIds": [archive, trash.to_string()]});
    assert_eq!(change(&hidden).await, "invalidProperties");
    let email = rig.ask(ALICE, "Email/get", json!({"ids": ["e1"]})).await;
    assert_eq!(email["list"][0]["mailboxIds"], json!({&archive: true}));
    assert_eq!(email["list"][0]["keywords"], json!({"$flagged": true}));

    let destroy = async || rig.ask(BOB, "Email/set", json!({"destroy": ["e1"]})).await;
    assert_eq!(destroy().await["notDestroyed"]["e1"]["type"], "forbidden");
    rig.grant_bob("Archive", "lrte").await;
    assert_eq!(destroy().await["destroyed"], json!(["e1"]));
    assert!(rig.query(json!({})).await.is_empty());
}

#[tokio::test]
async fn a_share_of_the_whole_account_has_the_owners_changes_and_its_own_rights() {
    let rig = Rig::with_users().await;
    rig.delegate_to_bob("lr").await;
    rig.add("Trash", "one").await;
    let state = rig.ask(BOB, "Email/get", json!({"ids": []})).await["state"].take();
    let seen = json!({"keywords/$seen": true});
    assert_eq!(rig.patch(BOB, "Email/set", "e1", seen).await, "forbidden");
    rig.delegate_to_bob("lrswipkxte").await;
    rig.ask(BOB, "Email/set", json!({"destroy": ["e1"]})).await;
    let other_node = rig.beside();
    let changes = other_node.ask(BOB, "Email/changes", json!({"sinceState": state}));
    assert_eq!(changes.await["destroyed"], json!(["e1"]));
}

#[tokio::test]
async fn emails_are_copied_in_both_directions_with_the_permitted_keywords() {
    let rig = Rig::with_users().await;
    let inbox = rig.grant_bob("INBOX", "lrs").await;
    let flags = SystemFlags::SEEN | SystemFlags::FLAGGED;
    rig.append("INBOX", "Subject: a\r\n\r\n", 1, flags).await;
    rig.add("Trash", "hidden").await;
    let own = rig.mailstore().status(BOB, MailboxRef::Name(name("INBOX")));
    let own = own.await.unwrap().unwrap().id.to_string();
    let copy = async |from: &str, to: &str, id: &str, mailbox: &str| {
        let create = json!({"k": {"id": id, "mailboxIds": {mailbox: true}}});
        let arguments = json!({"fromAccountId": from, "accountId": to, "create": create});
        rig.ask(BOB, "Email/copy", arguments).await
    };
    let hidden = copy("a1", "a2", "e2", &own).await;
    assert_eq!(hidden["notCreated"]["k"]["type"], "notFound");
    let foreign = copy("a3", "a2", "e1", &own).await;
    assert_eq!(foreign["type"], "fromAccountNotFound");
    assert_eq!(copy("a1", "a2", "e1", &own).await["created"]["k"]["id"], "e1");

    let refused = copy("a2", "a1", "e1", &inbox).await;
    assert_eq!(refused["notCreated"]["k"]["type"], "forbidden");
    rig.grant_bob("INBOX", "lrsi").await;
    assert_eq!(copy("a2", "a1", "e1", &inbox).await["created"]["k"]["id"], "e3");
    let email = rig.ask(ALICE, "Email/get", json!({"ids": ["e3"]})).await;
    assert_eq!(email["list"][0]["keywords"], json!({"$seen": true}));
}

#[tokio::test]
async fn copy_can_omit_bcc_and_update_its_original() {
    let rig = Rig::with_users().await;
    rig.grant_bob("INBOX", "lrsw").await;
    let rest = "Subject: a\r\n\r\nBcc: text\r\n";
    let raw = format!("BCC: x@a.test,\r\n y@a.test\r\n{rest}");
    rig.append("INBOX", &raw, 1, SystemFlags::NONE).await;
    let own = rig.mailstore().status(BOB, MailboxRef::Name(name("INBOX")));
    let own = own.await.unwrap().unwrap().id.to_string();
    let arguments = json!({
        "fromAccountId": "a1",
        "accountId": "a2",
        "create": {"k": {"id": "e1", "mailboxIds": {own: true}, "header:Bcc": null}},
        "onSuccessUpdateOriginal": {"keywords/copied": true},
    });
    let copied = rig.ask(BOB, "Email/copy", arguments).await;
    assert_eq!(copied["created"]["k"]["size"], rest.len());
    let original = rig.ask(ALICE, "Email/get", json!({"ids": ["e1"]})).await;
    assert_eq!(original["list"][0]["keywords"], json!({"copied": true}));
}

#[tokio::test]
async fn name_of_a_hidden_mailbox_is_refused_like_a_missing_right() {
    let rig = Rig::with_users().await;
    rig.folder("Projects/Secret").await;
    let parent = rig.grant_bob("Projects", "lrkx").await;
    let open = rig.grant_bob("Projects/Open", "lrkx").await;
    let create = json!({"create": {"k": {"name": "Secret", "parentId": parent}}});
    let reply = rig.ask(BOB, "Mailbox/set", create).await;
    assert_eq!(reply["notCreated"]["k"]["type"], "forbidden");
    assert_eq!(rig.patch(BOB, "Mailbox/set", &open, json!({"name": "Secret"})).await, "forbidden");
}

#[tokio::test]
async fn uploads_stay_with_the_user_and_blobs_with_their_mailbox() {
    let rig = Rig::with_users().await;
    let inbox = rig.grant_bob("INBOX", "lri").await;
    rig.add("INBOX", "shared").await;
    rig.add("Trash", "hidden").await;
    rig.upload("Ualice", b"Subject: private\r\n\r\n");
    let create = json!({"k": {"data": [{"data:asText": "Subject: new\r\n\r\n"}]}});
    let uploaded = rig.ask(BOB, "Blob/upload", json!({"create": create})).await;
    let upload = uploaded["created"]["k"]["id"].as_str().unwrap();
    for (id, is_found) in [
        ("e1", true),
        ("e1-1", true),
        (upload, true),
        ("e2", false),
        ("e2-1", false),
        ("Ualice", false),
    ] {
        let blob = Id::parse(id).unwrap();
        let found = rig.methods.find_shared_blob(BOB, ALICE, &blob).await;
        assert_eq!(found.unwrap().is_some(), is_found, "{id}");
        let found = rig.methods.find_shared_blob(CAROL, ALICE, &blob).await;
        assert!(found.unwrap().is_none());
        let arguments = json!({"fromAccountId": "a1", "accountId": "a2", "blobIds": [id]});
        let copied = rig.ask(BOB, "Blob/copy", arguments).await;
        assert_eq!(copied["copied"].get(id).is_some(), is_found, "{id}");
    }
    let by_owner = rig.ask(ALICE, "Blob/get", json!({"ids": [upload]})).await;
    assert_eq!(by_owner["notFound"], json!([upload]));

    let email = |blob: &str, keywords: &[&str]| json!({"blobId": blob, "mailboxIds": [inbox], "keywords": keywords});
    let emails = json!({
        "plain": email(upload, &[]),
        "seen": email(upload, &["$seen"]),
        "hidden": email("e2", &[]),
    });
    let imported = rig.ask(BOB, "Email/import", json!({"emails": emails})).await;
    assert_eq!(imported["created"]["plain"]["id"], "e3");
    assert_eq!(imported["notCreated"]["seen"]["type"], "forbidden");
    assert_eq!(imported["notCreated"]["hidden"]["type"], "invalidProperties");
}

#[tokio::test]
async fn each_change_to_a_mailbox_needs_its_right() {
    let rig = Rig::with_users().await;
    rig.folder("Work/Secret").await;
    let work = rig.grant_bob("Work", "lr").await;
    let create = async |mailbox: Value| {
        let create = json!({"create": {"k": mailbox}});
        rig.ask(BOB, "Mailbox/set", create).await
    };
    let child = json!({"name": "New", "parentId": work});
    let refusal = |response: Value| response["notCreated"]["k"]["type"].clone();
    assert_eq!(refusal(create(child.clone()).await), "forbidden");
    rig.grant_bob("Work", "lrk").await;
    assert_eq!(refusal(create(json!({"name": "Top"})).await), "forbidden");
    let with_role = json!({"name": "Bin", "parentId": work, "role": "trash"});
    assert_eq!(refusal(create(with_role).await), "forbidden");
    let taken = create(json!({"name": "Secret", "parentId": work})).await;
    assert_eq!(taken["notCreated"]["k"].get("existingId"), None);

    let created = create(child).await["created"]["k"].take();
    let id = created["id"].as_str().unwrap();
    let seen = rig.seen_by(BOB, id).await;
    assert_eq!(seen["myRights"], created["myRights"]);
    assert_eq!(seen["isSubscribed"], true);
    assert_eq!(rig.seen_by(ALICE, id).await["isSubscribed"], false);

    let change = async |patch: Value| rig.patch(BOB, "Mailbox/set", id, patch).await;
    let destroy = async || rig.ask(BOB, "Mailbox/set", json!({"destroy": [id]})).await;
    assert_eq!(change(json!({"name": "Old"})).await, "forbidden");
    assert_eq!(destroy().await["notDestroyed"][id]["type"], "forbidden");
    rig.grant_bob("Work/New", "lrx").await;
    assert_eq!(change(json!({"parentId": null})).await, "forbidden");
    assert_eq!(change(json!({"sortOrder": 1})).await, "forbidden");
    assert_eq!(change(json!({"role": "junk"})).await, "forbidden");
    assert_eq!(change(json!({"name": "Old"})).await, "ok");
    assert_eq!(rig.seen_by(BOB, id).await["isSubscribed"], true);
    assert_eq!(destroy().await["destroyed"], json!([id]));
}

#[tokio::test]
async fn a_subscription_is_the_guests_own_and_is_the_one_of_imap() {
    let rig = Rig::with_users().await;
    let inbox = rig.grant_bob("INBOX", "lr").await;
    assert_eq!(rig.seen_by(BOB, &inbox).await["isSubscribed"], false);
    for is_subscribed in [true, false] {
        let patch = json!({"isSubscribed": is_subscribed});
        assert_eq!(rig.patch(BOB, "Mailbox/set", &inbox, patch).await, "ok");
        assert_eq!(rig.seen_by(BOB, &inbox).await["isSubscribed"], is_subscribed);
        let own = rig.mailstore().mailboxes(BOB).await.unwrap().unwrap();
        let by_imap = name("Other Users/alice@a.test/INBOX");
        assert_eq!(own.subscriptions.contains(&by_imap), is_subscribed);
    }
}

#[tokio::test]
async fn changes_are_refused_if_they_cannot_be_complete() {
    let rig = Rig::with_users().await;
    rig.grant_bob("INBOX", "lr").await;
    rig.add("INBOX", "one").await;
    rig.add("Archive", "two").await;
    for (name, letters) in [("Email", "lr"), ("Thread", ""), ("Mailbox", "lr")] {
        let (get, changes) = (format!("{name}/get"), format!("{name}/changes"));
        let state = rig.ask(BOB, &get, json!({"ids": []})).await["state"].take();
        rig.grant_bob("Archive", letters).await;
        let changes = rig.ask(BOB, &changes, json!({"sinceState": state})).await;
        assert_eq!(changes["type"], "cannotCalculateChanges", "{name}");
    }
    let state = rig.ask(BOB, "Email/get", json!({"ids": ["e1"]})).await["state"].take();
    rig.ask(ALICE, "Email/set", json!({"destroy": ["e1"]})).await;
    let since = json!({"sinceState": state});
    let changes = rig.ask(BOB, "Email/changes", since.clone()).await;
    assert_eq!(changes["destroyed"], json!(["e1"]));
    let changes = rig.beside().ask(BOB, "Email/changes", since).await;
    assert_eq!(changes["type"], "cannotCalculateChanges");
}

#[tokio::test]
async fn the_owner_stays_subscribed_to_mailboxes_that_a_guest_renames() {
    let rig = Rig::with_users().await;
    let mut subscribed = Vec::new();
    for path in ["Work/Old/Hidden", "Work/Old", "Work/Older"] {
        let id = rig.folder(path).await.to_string();
        let patch = json!({"isSubscribed": true});
        assert_eq!(rig.patch(ALICE, "Mailbox/set", &id, patch).await, "ok");
        subscribed.push(id);
    }
    rig.grant_bob("Work", "lrk").await;
    let old = rig.grant_bob("Work/Old", "lrx").await;
    let patch = json!({"name": "New"});
    assert_eq!(rig.patch(BOB, "Mailbox/set", &old, patch).await, "ok");
    for id in subscribed {
        let mailbox = rig.seen_by(ALICE, &id).await;
        assert_eq!(mailbox["isSubscribed"], true, "{mailbox}");
    }
}

#[tokio::test]
async fn a_guests_emails_count_against_the_owners_quota() {
    let rig = Rig::with_users().await;
    let inbox = rig.grant_bob("INBOX", "lrswite").await;
    let archive = rig.grant_bob("Archive", "lrswite").await;
    let quota = MetaCommand::SetQuota {
        address: address(ADDRESSES[0]),
        storage_bytes: None,
        messages: Some(1),
    };
    rig.command(quota).await;
    let create = json!({"create": {"k": {"mailboxIds": [inbox], "subject": "new"}}});
    let first = rig.ask(BOB, "Email/set", create.clone()).await;
    assert_eq!(first["created"]["k"]["id"], "e1", "{first}");
    let second = rig.ask(BOB, "Email/set", create).await;
    assert_eq!(second["notCreated"]["k"]["type"], "overQuota", "{second}");
    let copy = json!({"mailboxIds": [inbox, archive]});
    assert_eq!(rig.patch(BOB, "Email/set", "e1", copy).await, "overQuota");
    let moved = json!({"mailboxIds": [archive]});
    assert_eq!(rig.patch(BOB, "Email/set", "e1", moved).await, "ok");
}

#[tokio::test]
async fn subscription_of_an_earlier_release_follows_a_rename() {
    let rig = Rig::with_users().await;
    let id = rig.grant_bob("Work", "lr").await;
    let by_name = account_operation::subscribe(name("Other Users/alice@a.test/Work"), true);
    rig.operate_on(BOB, by_name.request).await;
    assert_eq!(rig.seen_by(BOB, &id).await["isSubscribed"], true);
    assert_eq!(rig.patch(ALICE, "Mailbox/set", &id, json!({"name": "Old"})).await, "ok");
    let successor = rig.grant_bob("Work", "lr").await;
    assert_eq!(rig.seen_by(BOB, &id).await["isSubscribed"], true);
    assert_eq!(rig.seen_by(BOB, &successor).await["isSubscribed"], false);
}

#[tokio::test]
async fn new_names_must_fit_the_owners_namespaces() {
    let rig = Rig::with_users().await;
    let inbox = rig.grant_bob("INBOX", "lrk").await;
    let existing = rig.folder("v1.2").await.to_string();
    let layout = NamespacePolicy::Layout(NamespaceLayout {
        separator: '.',
        personal: "INBOX.".to_owned(),
        other_users: "Shared.".to_owned(),
        short_owners: true,
        explicit_inbox: false,
        public: None,
    });
    let key = PolicyKey::of(PolicyKind::NAMESPACES, PolicySubject::Account(ALICE));
    rig.change_policies(vec![policies::put(key, &layout)]).await;
    for (user, new) in [
        (ALICE, json!({"name": "shop.example"})),
        (BOB, json!({"name": "Kids", "parentId": inbox})),
    ] {
        let reply = rig.ask(user, "Mailbox/set", json!({"create": {"k": new}})).await;
        assert_eq!(reply["notCreated"]["k"]["type"], "invalidProperties");
    }
    for patch in [json!({"sortOrder": 3}), json!({"name": "v1"})] {
        assert_eq!(rig.patch(ALICE, "Mailbox/set", &existing, patch).await, "ok");
    }
}
