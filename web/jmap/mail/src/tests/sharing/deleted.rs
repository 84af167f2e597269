//! Kept mail, which only its owner's `DeletedEmail` methods reach.

use mailrook_jmap::{Id, SharedAccount};
use mailrook_limits::retention::{Autoexpunge, apply_retention};
use mailrook_store_api::{meta::PolicyKey, shard::KEPT_MAILBOX_ID};
use mailrook_test_jmap::jmap_id;
use mailrook_types::{Uid, UidSet};

use super::*;
use crate::DeletedEmailMethods;

impl Rig {
    /// Alice shares everything with Bob, and has deleted `e1`, which `e2` replies to.
    async fn after_deletion(keep_days: u64) -> Rig {
        let rig = Rig::with_users().await;
        let ages = Autoexpunge { keep_deleted_days: Some(keep_days), ..Autoexpunge::default() };
        let key = PolicyKey::of(PolicyKind::AUTOEXPUNGE, PolicySubject::Site);
        rig.change_policies(vec![policies::put(key, &ages)]).await;
        apply_retention(&rig.cluster, &rig.cluster, ALICE).await.unwrap();
        rig.delegate_to_bob("lrswipkxtea").await;
        let work = rig.folder("Work").await;
        let first =
            "From: Eve <e@c.test>\r\nMessage-ID: <1@c.test>\r\nSubject: Plan\r\n\r\nsecret\r\n";
        rig.append("Work", first, 1, SystemFlags::NONE).await;
        let reply = "References: <1@c.test>\r\nSubject: Re: Plan\r\n\r\nfine\r\n";
        rig.append("INBOX", reply, 2, SystemFlags::NONE).await;
        // This fills the caches.
        assert_eq!(rig.query(json!({"filter": {"text": "secret"}})).await, ["e1"]);
        rig.operate(
            account_operation::remove(work, UidSet::from_range(Uid::MIN..=Uid::MAX)).request,
        )
        .await;
        let kept = rig.mailstore().uids(ALICE, KEPT_MAILBOX_ID).await.unwrap().unwrap();
        assert_eq!(kept.len(), u64::from(keep_days > 0));
        rig
    }

    /// Returns a session of a user with the methods of `DeletedEmail`.
    fn deleted_as(&self, user: AccountId) -> JmapRig {
        let mut session = JmapRig::clone(self);
        session.account = user;
        session.secondary_accounts.clear();
        let store = Arc::new(self.cluster.clone());
        let methods = DeletedEmailMethods {
            directory: store.clone(),
            mailstore: store.clone(),
            tables: store,
            namespaces: Default::default(),
        };
        session.register("DeletedEmail/", Arc::new(methods));
        session
    }
}

#[tokio::test]
async fn owner_lists_and_restores_deleted_mail() {
    let rig = Rig::after_deletion(14).await;
    let alice = rig.deleted_as(ALICE);
    assert_eq!(alice.call("DeletedEmail/policy", json!({})).await["keepDays"], 14);
    let counted = alice.call("DeletedEmail/count", json!({})).await;
    assert_eq!(counted["list"], json!([{"folder": "Work", "count": 1}]));
    let listed = alice.call("DeletedEmail/list", json!({"folder": "Work"})).await;
    let email = &listed["list"][0];
    assert_eq!([&email["id"], &email["subject"], &email["from"][0]["name"]], ["e1", "Plan", "Eve"]);
    let destroy = alice.try_call("DeletedEmail/set", json!({"destroy": ["e1"]})).await;
    assert_eq!(destroy.unwrap_err(), "unknownMethod");

    let state = rig.call("Email/get", json!({"ids": []})).await["state"].take();
    let nothing = alice.call("DeletedEmail/restore", json!({"ids": []})).await;
    assert_eq!(nothing["list"], json!([]));
    let restored = alice.call("DeletedEmail/restore", json!({"ids": ["e1"]})).await;
    assert_eq!(restored["list"][0]["restored"], 1);
    let changes = rig.call("Email/changes", json!({"sinceState": state})).await;
    assert_eq!(changes["created"], json!(["e3"]));
    assert_eq!(rig.query(json!({"filter": {"text": "secret"}})).await, ["e3"]);
}

#[tokio::test]
async fn delegate_cannot_list_or_restore_deleted_mail() {
    let rig = Rig::after_deletion(14).await;
    let mut bob = rig.deleted_as(BOB);
    bob.shared_accounts = Arc::from([SharedAccount {
        id: jmap_id(ALICE),
        account: ALICE,
        address: address(ADDRESSES[0]),
        is_read_only: false,
        capabilities: Vec::new(),
    }]);
    for method in ["policy", "count", "list", "restore"] {
        let refused =
            bob.try_call(&format!("DeletedEmail/{method}"), json!({"accountId": "a1"})).await;
        assert_eq!(refused.unwrap_err(), "accountNotSupportedByMethod", "{method}");
    }
    let own = bob.call("DeletedEmail/restore", json!({"ids": ["e1"]})).await;
    assert_eq!(own["list"], json!([]));
}

#[tokio::test]
async fn other_methods_answer_as_if_nothing_were_kept() {
    let (keeping, plain) = (Rig::after_deletion(14).await, Rig::after_deletion(0).await);
    let reserved = KEPT_MAILBOX_ID.to_string();
    let inbox = keeping.mailbox("Inbox").await;
    let calls = json!([
        ["Mailbox/get", {}],
        ["Mailbox/get", {"ids": [reserved]}],
        ["Mailbox/query", {}],
        ["Email/get", {"ids": ["e1"]}],
        ["Thread/get", {"ids": ["t1"]}],
        ["Email/query", {"calculateTotal": true}],
        ["Email/query", {"filter": {"text": "secret"}}],
        ["Email/query", {"filter": {"inMailbox": reserved}}],
        ["Email/query", {"filter": {"inMailboxOtherThan": [inbox]}}],
        ["Email/changes", {"sinceState": "1"}],
        ["SearchSnippet/get", {"emailIds": ["e1"], "filter": {"text": "secret"}, "withMatches": true}],
        ["Email/parse", {"blobIds": ["e1"]}],
        ["Email/import", {"emails": {"c": {"blobId": "e1", "mailboxIds": {&inbox: true}}}}],
        ["Email/copy", {"fromAccountId": "a1", "accountId": "a2", "create": {"c": {"id": "e1", "mailboxIds": {&inbox: true}}}}],
        ["Email/set", {"update": {"e1": {"mailboxIds": {&inbox: true}}}}],
        ["Email/set", {"update": {"e2": {"mailboxIds": {&reserved: true}}}}],
        ["Email/set", {"destroy": ["e1"]}],
        ["Mailbox/set", {"destroy": [reserved], "onDestroyRemoveEmails": true}],
        ["Blob/get", {"ids": ["e1", "e1-1"]}],
        ["Blob/lookup", {"ids": ["e1"], "typeNames": ["Email", "Mailbox"]}],
        ["Blob/copy", {"fromAccountId": "a1", "accountId": "a2", "blobIds": ["e1"]}]
    ]);
    for user in [ALICE, BOB] {
        for call in calls.as_array().unwrap() {
            let (method, arguments) = (call[0].as_str().unwrap(), &call[1]);
            let expected = plain.ask(user, method, arguments.clone()).await;
            assert_eq!(
                keeping.ask(user, method, arguments.clone()).await,
                expected,
                "{user} {call}"
            );
        }
    }
    for (blob, exists) in [("e1", false), ("e1-1", false), ("e2", true)] {
        let id = Id::parse(blob).unwrap();
        assert_eq!(keeping.methods.find_blob(ALICE, &id).await.unwrap().is_some(), exists);
        let shared = keeping.methods.find_shared_blob(BOB, ALICE, &id).await;
        assert_eq!(shared.unwrap().is_some(), exists);
    }
}
