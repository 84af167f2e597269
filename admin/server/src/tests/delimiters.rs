//! Recipient delimiters other than `+`.

use mailrook_store_api::meta::RecipientResolution;
use mailrook_subaddress::canonical_recipient;
use mailrook_types::Address;
use serde_json::{Value, json};

use super::{Server, start};

fn at(local: &str) -> Address {
    Address::parse(&format!("{local}@a.test")).unwrap()
}

async fn set(server: &Server, delimiters: &str) -> Value {
    server.ask(json!({"command": "delimiter-set", "delimiters": delimiters})).await
}

/// Starts a site with the delimiter `-`, whose alias `team` has a subaddress of each account.
async fn site() -> Server {
    let server = start();
    assert_eq!(set(&server, "-").await, json!({"done": true}));
    for request in [
        json!({"command": "domain-add", "domain": "a.test", "without_keys": true}),
        json!({"command": "account-add", "address": at("ann")}),
        json!({"command": "account-add", "address": at("ann-marie")}),
        json!({"command": "alias-add", "address": at("team"), "targets": [at("ann-x"), at("ann-marie-y")]}),
    ] {
        server.ask(request).await;
    }
    server
}

async fn reached(server: &Server, local: &str) -> String {
    let resolution = server.handler.directory.resolve(&at(local)).await.unwrap();
    let RecipientResolution::Local { accounts, .. } = resolution else {
        return String::new();
    };
    let mut found = Vec::from_iter(accounts.iter().map(|to| match &to.mailbox {
        Some(mailbox) => format!("{}/{mailbox}", to.address.local),
        None => to.address.local.to_string(),
    }));
    found.sort();
    found.join(" ")
}

#[tokio::test]
async fn existing_address_beats_a_subaddress() {
    let server = site().await;
    for (local, expected, in_rules) in [
        ("ann-news", "ann/news", "ann"),
        ("ann-marie", "ann-marie", "ann-marie"),
        ("ann-marie-news", "ann-marie/news", "ann-marie"),
        ("team-z", "ann-marie/y ann/x", "team"),
        ("team-request", "", "team-request"),
        ("ann+news", "", "ann+news"),
    ] {
        assert_eq!(reached(&server, local).await, expected);
        let canonical = canonical_recipient(&*server.handler.directory, &at(local)).await;
        assert_eq!(canonical.unwrap(), at(in_rules));
    }
}

#[tokio::test]
async fn subaddress_targets_follow_a_rename_and_keep_their_delimiter() {
    let server = site().await;
    server.ask(json!({"command": "account-rename", "from": at("ann"), "to": at("bea")})).await;
    assert_eq!(reached(&server, "team").await, "ann-marie/y bea/x");
    let refusal = set(&server, "+").await.to_string();
    assert!(refusal.contains("the alias team@a.test"), "{refusal}");
    assert_eq!(set(&server, "-+").await, json!({"done": true}));
    let shown = server.ask(json!({"command": "delimiter-show"})).await;
    assert_eq!(shown, json!({"recipient_delimiters": "+-"}));
}

#[tokio::test]
async fn other_delimiters_need_the_feature_level() {
    let server = start();
    server.twin.set_level(14);
    assert_eq!(set(&server, "+").await, json!({"done": true}));
    let refusal = set(&server, "-").await.to_string();
    assert!(refusal.contains("feature level 15"), "{refusal}");
}
