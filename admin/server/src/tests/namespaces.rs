//! Administration of IMAP namespaces.

use mailrook_namespaces::NamespaceCache;
use mailrook_store_api::{MailstoreCalls, meta::PolicySubject, shard::account_operation};
use mailrook_types::{AccountId, Domain, MailboxName};

use super::{
    lifecycle::{done, server_with_users},
    *,
};

#[tokio::test]
async fn namespaces_are_validated_and_replaced_as_a_whole() {
    let server = start();
    let add = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
    server.ask(add).await;
    (server.ask(json!({"command": "account-add", "address": "ann@a.test"}))).await;
    let mut set = json!({
        "command": "namespace", "operation": "set", "scope": "a.test", "separator": ".",
        "personal": "inbox.", "other_users": "user.%%n.", "public": "", "public_owner": "ann@a.test",
    });
    let reply = server.ask(set.clone()).await;
    let stored = &reply["namespace_reply"]["namespaces"][0];
    assert_eq!(stored["personal"], "INBOX.");
    assert_eq!(stored["other_users"], "user.%n.");
    assert_eq!(stored["public_owner"], "ann@a.test");

    for (field, value, error) in [
        ("separator", "", "must be / or ."),
        ("personal", "INBOX", "must end with the separator"),
        ("personal", "", "different prefix"),
        ("other_users", "user.", "%n or %u"),
        ("other_users", "user.%d.%n.", "must not contain"),
        ("public_owner", "typo@a.test", "typo@a.test"),
    ] {
        let mut request = set.clone();
        request[field] = json!(value);
        let reply = server.ask(request).await.to_string();
        assert!(reply.contains(error) && !reply.contains("namespace_reply"), "{reply}");
    }

    set["public"] = json!(null);
    set["public_owner"] = json!(null);
    let reply = server.ask(set).await;
    assert_eq!(reply["namespace_reply"]["changed"], true);
    assert!(reply["namespace_reply"]["namespaces"][0]["public_owner"].is_null());
    let remove = json!({"command": "namespace", "operation": "remove", "scope": "a.test"});
    let removed = json!({"changed": true, "namespaces": []});
    assert_eq!(server.ask(remove).await["namespace_reply"], removed);
}

#[tokio::test]
async fn existing_scripts_do_not_inherit_a_new_prefix() {
    let server = start();
    server.ask(json!({"command": "domain-add", "domain": "a.test", "without_keys": true})).await;
    let set = json!({
        "command": "namespace", "operation": "set", "scope": "a.test", "separator": "/",
        "other_users": "Shared/%n/",
    });
    assert_eq!(server.ask(set).await["namespace_reply"]["changed"], true);
    let scope = PolicySubject::Domain(Domain::parse("a.test").unwrap());
    let cache = NamespaceCache::default();
    let names = cache.inherited_names(&*server.handler.directory, &scope).await;
    assert!(!names.unwrap().is_shared("Shared/bob"));
}

#[tokio::test]
async fn earlier_subscription_follows_a_rename_that_precedes_the_sweep() {
    let server = server_with_users().await;
    mailrook_sieve_store::prepare_name_sweep(&*server.handler.directory, 14).await.unwrap();
    let inbox = |of: &str| MailboxName::parse(&format!("Other Users/{of}@a.test/INBOX")).unwrap();
    let (store, bob) = (&*server.handler.mailstore, AccountId(2));
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let subscribe = account_operation::subscribe(inbox("ann"), true);
    let written = store.write_account(&mut sequence, bob, subscribe).await;
    written.unwrap().unwrap();
    let rename = json!({"command": "lifecycle", "operation": "account-rename", "from": "ann@a.test", "to": "anna@a.test"});
    done(&server, rename).await;
    let names = server.handler.shared_subscriptions(bob).list(None).await;
    assert!(names.unwrap().contains(&inbox("anna")));
}
