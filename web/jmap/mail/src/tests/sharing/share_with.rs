//! The property `shareWith`.

use mailrook_jmap::SharedAccountSource;

use super::*;

/// Letters of each entry in the ACL of Alice's inbox.
async fn acl(rig: &Rig) -> Vec<String> {
    let acl = (rig.mailstore()).access_list(ALICE, MailboxRef::Name(name("INBOX")));
    let acl = acl.await.unwrap().unwrap();
    acl.iter().map(|entry| entry.rights.to_string()).collect()
}

async fn share(rig: &Rig, user: AccountId, with: &str, rights: Value) -> String {
    let inbox = rig.folder("INBOX").await.to_string();
    let patch = json!({format!("shareWith/{with}"): rights});
    rig.patch(user, "Mailbox/set", &inbox, patch).await
}

#[tokio::test]
async fn share_with_reads_and_writes_the_acl() {
    let rig = Rig::with_users().await;
    let inbox = rig.folder("INBOX").await.to_string();
    let before = rig.ask(ALICE, "Mailbox/get", json!({"ids": [inbox]})).await;
    assert_eq!(before["list"][0].get("shareWith"), Some(&Value::Null));
    let (bob, carol) = (principal(BOB), principal(CAROL));
    let read = json!({"mayReadItems": true, "maySetSeen": true, "mayAddItems": false});
    assert_eq!(share(&rig, ALICE, &carol, read).await, "ok");
    assert_eq!(acl(&rig).await, ["lrs"]);
    assert_eq!(rig.shared_accounts().read(CAROL).await.len(), 1);
    let since = json!({"sinceState": before["state"]});
    let changes = rig.ask(ALICE, "Mailbox/changes", since).await;
    assert!(strings(&changes["updated"]).contains(&inbox));

    // `t` alone has no counterpart in JMAP, and survives changes to other rights.
    rig.grant_bob("INBOX", "lrt").await;
    let add = format!("{bob}/mayAddItems");
    assert_eq!(share(&rig, ALICE, &add, json!(true)).await, "ok");
    assert_eq!(acl(&rig).await, ["lrit", "lrs"]);
    let shares = rig.seen_by(ALICE, &inbox).await["shareWith"].take();
    assert_eq!(granted(&shares[&bob]), "AddItems ReadItems");
    assert_eq!(rig.seen_by(BOB, &inbox).await["shareWith"], Value::Null);

    assert_eq!(share(&rig, ALICE, &bob, Value::Null).await, "ok");
    assert_eq!(acl(&rig).await, ["lrs"]);
    let none = json!({"shareWith": null});
    assert_eq!(rig.patch(ALICE, "Mailbox/set", &inbox, none).await, "ok");
    assert!(acl(&rig).await.is_empty());

    let new = json!({"name": "New", "shareWith": {&bob: {"mayReadItems": true}}});
    let created = rig.ask(ALICE, "Mailbox/set", json!({"create": {"k": new}}));
    let id = created.await["created"]["k"]["id"].take();
    assert_eq!(rig.seen_by(BOB, id.as_str().unwrap()).await["name"], "New");
}

#[tokio::test]
async fn sharing_follows_the_rules_of_setacl() {
    let rig = Rig::with_users().await;
    let (bob, carol) = (principal(BOB), principal(CAROL));
    let read = || json!({"mayReadItems": true});
    for (with, rights, error) in [
        (principal(ALICE), read(), "invalidProperties"),
        ("a2".to_owned(), read(), "invalidProperties"),
        ("anyone".to_owned(), read(), "forbidden"),
        (bob.clone(), json!({"mayRename": true}), "invalidProperties"),
        (bob.clone(), json!({"mayFly": true}), "invalidProperties"),
        (bob.clone(), json!(true), "invalidProperties"),
    ] {
        assert_eq!(share(&rig, ALICE, &with, rights).await, error, "{with}");
    }
    assert!(acl(&rig).await.is_empty());

    rig.grant("INBOX", AclGrantee::Anyone, "lrs").await;
    assert_eq!(share(&rig, ALICE, "anyone", read()).await, "ok");
    assert_eq!(acl(&rig).await, ["lr"]);
    assert_eq!(share(&rig, ALICE, "anyone", Value::Null).await, "ok");

    rig.delegate_to_bob("lrswipkxte").await;
    assert_eq!(share(&rig, ALICE, &bob, Value::Null).await, "forbidden");
    assert_eq!(share(&rig, BOB, &carol, read()).await, "forbidden");
    let may_share = format!("{bob}/mayShare");
    assert_eq!(share(&rig, ALICE, &may_share, json!(true)).await, "ok");
    assert_eq!(share(&rig, BOB, &carol, read()).await, "ok");
    assert_eq!(acl(&rig).await, ["la", "lr"]);
}

#[tokio::test]
async fn sharing_is_absent_without_its_capability() {
    let rig = Rig::with_users().await;
    let inbox = rig.grant_bob("INBOX", "lr").await;
    let got = rig.call("Mailbox/get", json!({"ids": [inbox]})).await;
    let mailbox = got.unwrap()["list"][0].take();
    assert_eq!(mailbox.get("shareWith"), None);
    assert_eq!(mailbox["myRights"].get("mayShare"), None);
    let update = json!({"update": {&inbox: {"shareWith": null}}});
    let set = rig.call("Mailbox/set", update).await.unwrap();
    assert_eq!(set["notUpdated"][&inbox]["type"], "invalidProperties");
    assert_eq!(acl(&rig).await, ["lr"]);
}
