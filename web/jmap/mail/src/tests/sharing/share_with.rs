//! The property `shareWith`.

use mailrook_jmap::SharedAccountSource;
use mailrook_jmap_principals::group_principal_id;
use mailrook_sharing::delegation::acl_group_key;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{DirectoryEdit, Transaction, meta_command},
    shard::limits::ACCESS_ENTRIES_MAX,
};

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
    let got = rig.try_call("Mailbox/get", json!({"ids": [inbox]})).await;
    let mailbox = got.unwrap()["list"][0].take();
    assert_eq!(mailbox.get("shareWith"), None);
    assert_eq!(mailbox["myRights"].get("mayShare"), None);
    let update = json!({"update": {&inbox: {"shareWith": null}}});
    let set = rig.try_call("Mailbox/set", update).await.unwrap();
    assert_eq!(set["notUpdated"][&inbox]["type"], "invalidProperties");
    assert_eq!(acl(&rig).await, ["lr"]);
}

#[tokio::test]
async fn the_former_id_of_a_renamed_user_still_revokes() {
    let rig = Rig::with_users().await;
    rig.grant_bob("INBOX", "lr").await;
    let [from, to] = ["bob@a.test", "robert@a.test"].map(address);
    let rename = MetaCommand::RenameAccount { from, to };
    rig.command(rename).await;
    let inbox = rig.folder("INBOX").await.to_string();
    let shares = rig.seen_by(ALICE, &inbox).await["shareWith"].take();
    assert_eq!(shares.get(principal(BOB)), None);
    assert_eq!(share(&rig, ALICE, &principal(BOB), Value::Null).await, "ok");
    assert!(acl(&rig).await.is_empty());
    let read = json!({"mayReadItems": true});
    let again = share(&rig, ALICE, &principal(BOB), read).await;
    assert_eq!(again, "invalidProperties");
}

#[tokio::test]
async fn a_new_mailbox_reports_the_shares_that_it_inherits() {
    let rig = Rig::with_users().await;
    let work = rig.grant_bob("Work", "lrk").await;
    let create = async |user, name: &str| {
        let new = json!({"name": name, "parentId": work, "shareWith": null});
        let response = rig.ask(user, "Mailbox/set", json!({"create": {"k": new}}));
        response.await["created"]["k"].take()
    };
    let shares = create(ALICE, "Private").await["shareWith"].take();
    assert_eq!(granted(&shares[principal(BOB)]), "CreateChild ReadItems");
    let by_guest = create(BOB, "Other").await;
    assert_eq!(by_guest.get("shareWith"), Some(&Value::Null));
}

#[tokio::test]
async fn a_groups_rights_follow_its_members_and_can_only_be_reduced() {
    let rig = Rig::with_users().await;
    let sales = address("sales@a.test");
    rig.add_alias("sales@a.test", &ADDRESSES[1..]).await;
    let key = acl_group_key(ALICE, &PolicySubject::Alias(sales.clone()));
    rig.change_policies(vec![policies::put(key, &Share::AclGroup(7))]).await;
    let inbox = rig.grant("INBOX", AclGrantee::Group(7), "lrs").await;
    let rights = async |user| granted(&rig.seen_by(user, &inbox).await["myRights"]);
    assert_eq!(rights(BOB).await, "ReadItems SetSeen");
    assert_eq!(rig.shared_accounts().read(CAROL).await.len(), 1);

    let group: String = group_principal_id(&sales).into();
    let more = format!("{group}/mayAddItems");
    assert_eq!(share(&rig, ALICE, &more, json!(true)).await, "forbidden");
    let less = format!("{group}/maySetSeen");
    assert_eq!(share(&rig, ALICE, &less, json!(false)).await, "ok");

    let remove = MetaCommand::RemoveAlias { address: sales, targets: vec![address(ADDRESSES[1])] };
    rig.command(remove).await;
    let refusal = rig.ask(BOB, "Mailbox/get", json!({})).await;
    assert_eq!(refusal["type"], "accountNotFound");
    assert_eq!(rights(CAROL).await, "ReadItems");
    assert_eq!(share(&rig, ALICE, &group, Value::Null).await, "ok");
    assert!(rig.shared_accounts().read(CAROL).await.is_empty());
}

#[tokio::test]
async fn revoking_by_a_renamed_groups_former_id_is_refused() {
    let rig = Rig::with_users().await;
    let [from, to] = ["sales@a.test", "trade@a.test"].map(address);
    rig.add_alias("sales@a.test", &[ADDRESSES[1]]).await;
    let key = acl_group_key(ALICE, &PolicySubject::Alias(from.clone()));
    rig.change_policies(vec![policies::put(key, &Share::AclGroup(7))]).await;
    let inbox = rig.grant("INBOX", AclGrantee::Group(7), "lrs").await;
    let [former, current] = [&from, &to].map(|group| String::from(group_principal_id(group)));
    let rename = Transaction(vec![DirectoryEdit::RenameAlias { from, to }]);
    let outcomes = rig.cluster.write(meta_command::transact(0, vec![rename])).await;
    outcomes.unwrap().unwrap().remove(0).unwrap();

    assert_eq!(share(&rig, ALICE, &former, Value::Null).await, "invalidProperties");
    assert_eq!(share(&rig, ALICE, &current, Value::Null).await, "ok");
    assert_eq!(rig.seen_by(ALICE, &inbox).await["shareWith"], Value::Null);
}

#[tokio::test]
async fn refused_share_leaves_no_new_mailbox() {
    let rig = Rig::with_users().await;
    // A child inherits its parent's ACL, which is full.
    let mut parent = String::new();
    for user in (100..).take(ACCESS_ENTRIES_MAX) {
        parent = rig.grant("Full", AclGrantee::Account(AccountId(user)), "l").await;
    }
    let shares = json!({principal(BOB): {"mayReadItems": true}});
    let new = json!({"name": "Child", "parentId": parent, "shareWith": shares});
    let response = rig.ask(ALICE, "Mailbox/set", json!({"create": {"new": new}})).await;
    let error = &response["notCreated"]["new"];
    assert_eq!(error["type"], "overQuota", "{response}");
    assert_eq!(error["reason"], "limitReached");

    let list = rig.mailstore().mailboxes_by_prefix(ALICE, "Full/").await;
    assert!(list.unwrap().unwrap().subscriptions.is_empty());
    let child = rig.mailstore().status(ALICE, MailboxRef::Name(name("Full/Child")));
    assert!(child.await.unwrap().is_none());
}
