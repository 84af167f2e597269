//! Expiry and scopes of access rules.

use std::sync::Arc;

use mailrook_net::BlockingPool;
use mailrook_rules::Rule;
use mailrook_shared_state::policies;
use mailrook_types::Timestamp;
use serde_json::{Value, json};

use super::{Server, StillHost, sieve_store, start};
use crate::RequestHandler;

async fn add(server: &Server, sender: &str, scope: Value) -> Value {
    let rule = json!({"scope": scope, "conditions": {"sender": sender}, "action": "reject"});
    let request = json!({"command": "rule", "operation": "add", "rule": rule});
    server.ask(request).await
}

async fn descriptions(server: &Server, scope: Value) -> Vec<Value> {
    let request = json!({"command": "rule", "operation": "list", "scope": scope});
    let reply = server.ask(request).await;
    let rules = reply["rule_reply"]["rules"].as_array().unwrap();
    rules.iter().map(|one| one["description"].clone()).collect()
}

#[tokio::test]
async fn only_expired_rules_are_cleaned_up() {
    let server = start();
    add(&server, "new.test", json!({})).await;
    add(&server, "old.test", json!({})).await;
    let twin = &server.twin;
    for mut rule in policies::list::<Rule>(twin, None).await.unwrap() {
        let offset_ms = match rule.key.name.contains("old.test") {
            true => -1000,
            false => 3_600_000,
        };
        rule.value.expires = Some(Timestamp(Timestamp::now().0 + offset_ms));
        let changes = vec![policies::put(rule.key, &rule.value)];
        policies::change(twin, changes).await.unwrap().unwrap();
    }
    let handler = RequestHandler {
        sieve: sieve_store(twin),
        directory: Arc::new(twin.clone()),
        mailstore: Arc::new(twin.clone()),
        tables: Arc::new(twin.clone()),
        queue: Arc::new(twin.clone()),
        display_names: Arc::default(),
        dkim_lock: Arc::default(),
        drafts: Arc::default(),
        hashing: BlockingPool::new(1, 1),
        bayes: mailrook_bayes::JunkClassifier::new(Arc::new(twin.clone())),
        host: Arc::new(StillHost),
    };
    handler.remove_expired_rules().await.unwrap();
    assert_eq!(descriptions(&server, json!({})).await, ["sender new.test"]);
}

#[tokio::test]
async fn a_rule_belongs_to_a_local_domain() {
    let server = start();
    let scope = || json!({"domain": "a.test"});
    let refused = add(&server, "far.test", scope()).await;
    let text = refused["refused"].as_str().unwrap();
    assert!(text.contains("use --sender a.test"), "{text}");
    let domain = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
    server.ask(domain).await;
    add(&server, "far.test", scope()).await;
    let own = add(&server, "a.test", json!({})).await;
    let warning = own["rule_reply"]["warning"].as_str().unwrap();
    assert!(warning.contains("--origin submitted"), "{warning}");
    assert_eq!(descriptions(&server, scope()).await, ["sender far.test"]);
    assert_eq!(descriptions(&server, json!({})).await.len(), 2);
}

#[tokio::test]
async fn replacing_an_enforced_rule_warns_that_enforcement_ends() {
    let server = start();
    for (enforced, warns) in [(true, false), (true, false), (false, true), (false, false)] {
        let rule = json!({"scope": {}, "conditions": {"sender": "phish.test"}, "action": "reject",
            "enforced": enforced});
        let request = json!({"command": "rule", "operation": "add", "rule": rule});
        let reply = server.ask(request).await.to_string();
        assert_eq!(reply.contains("no longer enforced"), warns, "{reply}");
    }
}

#[tokio::test]
async fn what_needs_authentication_warns_of_trusted_networks() {
    let server = start();
    let domain = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
    server.ask(domain).await;
    let alias = json!({"command": "alias-add", "address": "all@a.test", "targets": ["x@far.test"]});
    server.ask(alias).await;
    let rule = |action: &str| {
        let rule = json!({"scope": {}, "conditions": {"sender": "far.test"}, "action": action});
        json!({"command": "rule", "operation": "add", "rule": rule})
    };
    let senders = |who: &str| {
        json!({"command": "rule", "operation": "alias-senders", "alias": "all@a.test",
            "senders": [who]})
    };
    for (request, warns) in [
        (rule("allow"), true),
        (rule("reject"), false),
        (senders("members"), true),
        (senders("anyone"), false),
    ] {
        let reply = server.ask(request).await.to_string();
        assert_eq!(reply.contains("unfiltered [[smtp_client]]"), warns, "{reply}");
    }
}

#[tokio::test]
async fn enforced_rule_on_an_alias_warns_and_is_tested_through_other_aliases() {
    let server = start();
    for request in [
        json!({"command": "domain-add", "domain": "a.test", "without_keys": true}),
        json!({"command": "account-add", "address": "ann@a.test"}),
        json!({"command": "alias-add", "address": "team@a.test", "targets": ["ann@a.test"]}),
        json!({"command": "alias-add", "address": "all@a.test", "targets": ["team@a.test"]}),
    ] {
        server.ask(request).await;
    }
    let conditions = json!({"recipient": "team@a.test"});
    let rule = json!({"conditions": conditions, "action": "reject", "enforced": true});
    let added = server.ask(json!({"command": "rule", "operation": "add", "rule": rule})).await;
    let warning = added["rule_reply"]["warning"].as_str().unwrap();
    assert!(warning.contains("name the account"), "{warning}");
    for (recipient, is_rejected) in [("all@a.test", true), ("ann@a.test", false)] {
        let message = json!({"recipient": recipient});
        let request = json!({"command": "rule", "operation": "test", "message": message});
        let reply = server.ask(request).await;
        assert_eq!(reply["rule_reply"]["rejected_at_rcpt"], is_rejected, "{reply}");
    }
}
