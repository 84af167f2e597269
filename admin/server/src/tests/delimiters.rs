//! Recipient delimiters other than `+`.

use mailrook_directory::subaddress::canonical_recipient;
use mailrook_store_api::meta::RecipientResolution;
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
    server.ask(json!({"command": "lifecycle", "operation": "account-rename", "from": at("ann"), "to": at("bea")})).await;
    assert_eq!(reached(&server, "team").await, "ann-marie/y bea/x");
    let refusal = set(&server, "+").await.to_string();
    assert!(refusal.contains("the alias team@a.test"), "{refusal}");
    assert_eq!(set(&server, "-+").await, json!({"done": true}));
    let shown = server.ask(json!({"command": "delimiter-show"})).await;
    assert_eq!(shown, json!({"recipient_delimiters": "+-"}));
}

#[tokio::test]
async fn freed_address_is_no_subaddress_of_somebody_else() {
    let lena = at("ann-lena");
    let account = json!({"command": "account-add", "address": lena});
    let alias = json!({"command": "alias-add", "address": lena, "targets": [at("ann-marie")]});
    for (add, free) in [
        (&account, json!({"command": "account-remove", "address": lena})),
        (
            &account,
            json!({"command": "lifecycle", "operation": "account-rename", "from": lena, "to": at("lena")}),
        ),
        (&alias, json!({"command": "alias-remove", "address": lena, "targets": []})),
    ] {
        let server = site().await;
        server.ask(add.clone()).await;
        server.ask(free.clone()).await;
        for (local, expected) in [("Ann-Lena", ""), ("ann-lena-x", ""), ("ann-len", "ann/len")] {
            assert_eq!(reached(&server, local).await, expected, "{free}");
        }
        for request in [
            json!({"command": "alias-add", "address": at("team"), "targets": [at("ann-lena-x")]}),
            json!({"command": "domain-catch-all", "domain": "a.test", "target": lena}),
        ] {
            let refusal = server.ask(request).await.to_string();
            assert!(refusal.contains("no longer exists"), "{refusal}");
        }
        let catch_all =
            json!({"command": "domain-catch-all", "domain": "a.test", "target": at("ann-marie")});
        server.ask(catch_all).await;
        assert_eq!(reached(&server, "ann-lena").await, "ann-marie");
        assert_eq!(canonical_recipient(&*server.handler.directory, &lena).await.unwrap(), lena);
        server.ask(account.clone()).await;
        assert_eq!(reached(&server, "ann-lena-x").await, "ann-lena/x");
    }
}

#[tokio::test]
async fn rename_is_refused_if_it_would_turn_a_freed_target_into_a_subaddress() {
    let (server, shop) = (site().await, at("ann-shop"));
    let rename = json!({"command": "lifecycle", "operation": "account-rename", "from": at("ann"), "to": at("anna")});
    for request in [
        json!({"command": "alias-add", "address": shop, "targets": [at("ann-marie")]}),
        json!({"command": "alias-add", "address": at("team"), "targets": [shop]}),
        json!({"command": "alias-remove", "address": shop, "targets": []}),
    ] {
        server.ask(request).await;
    }
    let refusal = server.ask(rename.clone()).await.to_string();
    assert!(refusal.contains("alias team@a.test has the target ann-shop@a.test"), "{refusal}");

    server.ask(json!({"command": "alias-remove", "address": at("team"), "targets": [shop]})).await;
    server.ask(rename).await;
    assert_eq!(reached(&server, "team").await, "ann-marie/y anna/x");
}

#[tokio::test]
async fn freed_address_is_a_subaddress_of_its_own_account_or_after_a_release() {
    let server = site().await;
    for (local, target, expected) in [("ann-shop", "ann", "ann/shop"), ("team-eu", "ann", "")] {
        server
            .ask(json!({"command": "alias-add", "address": at(local), "targets": [at(target)]}))
            .await;
        server.ask(json!({"command": "alias-remove", "address": at(local), "targets": []})).await;
        assert_eq!(reached(&server, local).await, expected);
    }
    let release = mailrook_admin_api::LifecycleRequest::AddressRelease { address: at("team-eu") };
    let reply = server.handler.handle(mailrook_admin_api::AdminRequest::Lifecycle(release)).await;
    assert!(format!("{reply:?}").contains("a subaddress of team@a.test"), "{reply:?}");
    assert_eq!(reached(&server, "team-eu").await, "ann-marie/y ann/x");
}
