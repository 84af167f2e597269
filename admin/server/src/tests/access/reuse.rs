//! Masters, rules and redirects when an address gets a new owner.

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_account_sync::{Progress, RenameServices, SyncOptions, SyncReport, reconcile};
use mailrook_auth::{AccountBindings, BoundSetting};
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory, StoreFuture,
    meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply},
};
use mailrook_test_ldap::{MemorySource, user};
use mailrook_types::Address;

use super::*;

const ANN: &str = "ann@a.test";
const BOB: &str = "bob@a.test";
const ROB: &str = "rob@a.test";

pub(super) async fn site_with(accounts: &[&str]) -> Site {
    let site = Site::without_domains();
    site.run("domain-add", json!({"domain": "a.test", "without_keys": true})).await;
    for address in accounts {
        site.run("account-add", json!({"address": address})).await;
    }
    site
}

async fn redirect(site: &Site, owner: &str, to: &str) {
    let script = STANDARD.encode(format!("redirect \"{to}\";"));
    site.run("sieve-put", json!({"owner": owner, "name": "before", "script": script})).await;
    if owner.contains('@') {
        site.run("sieve-activate", json!({"address": owner, "name": "before"})).await;
    }
}

pub(super) async fn is_held(site: &Site, id: &str, body: Value) -> bool {
    format!("{:?}", site.try_run(id, body).await).contains("is held back")
}

/// Returns the address of the account that an entry of `login.masters` is bound to.
async fn master(site: &Site, entry: &str) -> Option<String> {
    let (directory, entry) = (&*site.handler.directory, Address::parse(entry).unwrap());
    let bindings = AccountBindings::read(BoundSetting::Masters, directory).await.unwrap();
    let record = bindings.account(&entry, directory).await.unwrap();
    record.map(|record| record.address.to_string())
}

/// Syncs the entries with these addresses, whose IDs are their positions.
pub(super) async fn sync(site: &Site, addresses: &[&str]) -> SyncReport {
    let (handler, source) = (&site.handler, MemorySource::new());
    let users = addresses.iter().enumerate();
    let users = Vec::from_iter(users.map(|(id, address)| user(&id.to_string(), address)));
    source.update(|snapshot| snapshot.users = users);
    let renames = RenameServices::without_migrations(Arc::clone(&handler.mailstore))
        .with_guard(Arc::new(handler.address_holds()));
    let options = SyncOptions { force: true, ..SyncOptions::default() };
    let (directory, tables, progress) =
        (&*handler.directory, &*handler.tables, Progress::default());
    Box::pin(reconcile(directory, tables, &renames, &source, &options, &progress)).await
}

#[tokio::test]
async fn named_address_is_held_on_every_way_until_it_is_released() {
    for referrer in [ANN, "a.test", "site", "rule"] {
        let site = site_with(&[ANN, BOB]).await;
        if referrer == "rule" {
            let rule = json!({"conditions": {"recipient": BOB}, "action": "junk"});
            site.run("rule/add", json!({"rule": rule})).await;
        } else {
            redirect(&site, referrer, "Bob+x@a.test").await;
        }
        // The former owner may return, and nothing names the address that it leaves.
        site.run("lifecycle/account-rename", json!({"from": BOB, "to": ROB})).await;
        site.run("lifecycle/account-rename", json!({"from": ROB, "to": BOB})).await;
        site.run("account-add", json!({"address": ROB})).await;
        site.run("account-remove", json!({"address": BOB})).await;
        let account = json!({"address": BOB});
        for (id, body) in [
            ("account-add", json!({"address": "BOB@a.test"})),
            ("lifecycle/account-rename", json!({"from": ROB, "to": BOB})),
            ("alias-add", json!({"address": BOB, "targets": [ROB]})),
            ("delegation/team-add", json!({"address": BOB, "members": [ROB]})),
            ("account-import", json!({"accounts": [account], "dry_run": true})),
            ("account-import", json!({"accounts": [account], "dry_run": false})),
            ("apply-plan", json!({"declarations": [{"account": account}]})),
        ] {
            assert!(is_held(&site, id, body).await, "{referrer}: {id}");
        }
        site.run("lifecycle/address-release", account.clone()).await;
        site.run("account-add", account).await;
    }
}

#[tokio::test]
async fn redirect_to_a_removed_account_does_not_hold_up_its_restore() {
    let site = site_with(&[ANN, BOB]).await;
    redirect(&site, ANN, BOB).await;
    site.run("account-remove", json!({"address": BOB})).await;
    assert!(is_held(&site, "account-add", json!({"address": BOB})).await);
    let staged = "restoring-1@a.test";
    let step = json!({"step": "account", "enabled": false, "passwords": [],
        "quota_bytes": 1000, "quota_messages": 10});
    site.run("restore", json!({"user": staged, "step": step})).await;
    site.run("lifecycle/account-rename", json!({"from": staged, "to": BOB})).await;
}

#[tokio::test]
async fn trial_sync_of_new_settings_does_not_count_a_held_address() {
    let site = site_with(&[ANN, BOB]).await;
    redirect(&site, ANN, BOB).await;
    site.run("account-remove", json!({"address": BOB})).await;
    let source = MemorySource::new();
    source.update(|snapshot| snapshot.users = vec![user("1", BOB)]);
    assert_eq!(site.handler.effect_of_sync(&source, None).await, None);
    site.run("lifecycle/address-release", json!({"address": BOB})).await;
    let effect = site.handler.effect_of_sync(&source, None).await.unwrap();
    assert!(effect.contains("will change accounts"), "{effect}");
}

#[tokio::test]
async fn new_name_of_a_domain_does_not_take_a_named_address() {
    let site = site_with(&[ANN, BOB]).await;
    site.run("domain-add", json!({"domain": "b.test", "without_keys": true})).await;
    site.run("account-add", json!({"address": "bob@b.test"})).await;
    redirect(&site, ANN, "bob@b.test").await;
    site.run("account-remove", json!({"address": "bob@b.test"})).await;
    let alias = json!({"alias": "b.test", "domain": "a.test"});
    assert!(is_held(&site, "lifecycle/domain-alias-add", alias).await);
    let rename = json!({"from": "a.test", "to": "b.test"});
    assert!(is_held(&site, "lifecycle/domain-rename", rename).await);
}

#[tokio::test]
async fn sync_holds_a_named_address_and_keeps_its_master() {
    let site = site_with(&[ANN]).await;
    site.set_masters(&[BOB]);
    sync(&site, &[BOB]).await;
    redirect(&site, ANN, BOB).await;
    // The address is taken in the first run, and free in the second.
    for _ in 0..2 {
        let report = sync(&site, &[ROB, BOB]).await;
        assert!(format!("{report:?}").contains("is held back"), "{report:?}");
    }
    site.run("lifecycle/address-release", json!({"address": BOB})).await;
    sync(&site, &[ROB, BOB]).await;
    site.run("account-show", json!({"address": BOB})).await;
    assert_eq!(master(&site, BOB).await.as_deref(), Some(ROB));
}

#[tokio::test(start_paused = true)]
async fn renamed_master_stays_bound_and_protected_until_the_site_rebinds_it() {
    let (old, new) = ("boss@own.test", "chief@own.test");
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    site.set_masters(&[old]);
    site.run("account-add", json!({"address": old})).await;
    site.run("lifecycle/account-rename", json!({"from": old, "to": new})).await;
    site.run("lifecycle/address-release", json!({"address": old})).await;
    site.run("account-add", json!({"address": old})).await;
    site.handler.publish_site_addresses().await.unwrap();
    assert_eq!(master(site, old).await.as_deref(), Some(new));
    let renamed = json!({"address": new});
    let (status, reply) = caller.call("vacation-off", &renamed).await;
    assert!(status == 403 && reply.contains("master"), "{reply}");

    site.run("lifecycle/master-bind", json!({"address": old})).await;
    assert_eq!(master(site, old).await.as_deref(), Some(old));
    assert_eq!(caller.call("vacation-off", &renamed).await.0, 200);
    site.set_masters(&[]);
    for _ in 0..2 {
        site.handler.publish_site_addresses().await.unwrap();
    }
    assert_eq!(master(site, old).await, None);
}

#[tokio::test]
async fn account_is_replaced_with_an_alias_or_not_at_all() {
    let site = site_with(&[ANN, BOB]).await;
    let replace = |target: &str| json!({"address": BOB, "alias_to": [target]});
    for target in ["typo@a.test", BOB] {
        site.try_run("account-remove", replace(target)).await.unwrap_err();
        site.run("account-show", json!({"address": BOB})).await;
    }
    site.run("account-remove", replace(ANN)).await;
    let listed = site.run("alias-list", json!({"prefix": "bob"})).await;
    assert_eq!(listed["aliases"][0]["targets"], json!([ANN]));
}

#[tokio::test]
async fn replacement_keeps_the_routes_that_led_only_to_the_account() {
    let site = site_with(&[BOB, ANN, "cy@a.test"]).await;
    for (alias, other) in
        [("postmaster@a.test", BOB), ("info@a.test", "bob+x@a.test"), ("team@a.test", "cy@a.test")]
    {
        site.run("alias-add", json!({"address": alias, "targets": [BOB, other]})).await;
    }
    site.run("domain-catch-all", json!({"domain": "a.test", "target": BOB})).await;
    let replace = |target: &str| json!({"address": BOB, "alias_to": [target]});
    site.try_run("account-remove", replace("info@a.test")).await.unwrap_err();
    site.run("account-remove", replace(ANN)).await;
    for (prefix, targets) in [
        ("postmaster", json!([BOB])),
        ("info", json!([BOB, "bob+x@a.test"])),
        ("team", json!(["cy@a.test"])),
    ] {
        let listed = site.run("alias-list", json!({"prefix": prefix})).await;
        assert_eq!(listed["aliases"][0]["targets"], targets, "{prefix}");
    }
    let listed = site.run("domain-list", json!({})).await;
    assert_eq!(listed["domains"][0]["catch_all"], BOB);
}

/// Directory that takes seconds for each query.
struct SlowReads(Arc<dyn AccountDirectory>);

impl AccountDirectory for SlowReads {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.0.command(command)
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_secs(4)).await;
            self.0.query(query).await
        })
    }
}

#[tokio::test(start_paused = true)]
async fn slow_search_for_references_finishes() {
    let mut site = site_with(&[ANN, BOB]).await;
    site.run("forward-set", json!({"address": ANN, "targets": [BOB]})).await;
    site.handler.directory = Arc::new(SlowReads(Arc::clone(&site.handler.directory)));
    let search = json!({"addresses": [BOB], "forwardings": true});
    let reply = site.run("lifecycle/address-settings", search).await;
    assert_eq!(
        reply["lifecycle_reply"]["settings"]["mentions"],
        json!(["ann@a.test forwards to bob@a.test"])
    );
}

#[tokio::test]
async fn dangling_target_holds_its_address() {
    for (id, referrer) in [
        ("alias-add", json!({"address": "board@a.test", "targets": [ROB]})),
        ("domain-catch-all", json!({"domain": "a.test", "target": ROB})),
    ] {
        let site = site_with(&[ANN, BOB]).await;
        let alias = json!({"address": ROB, "targets": [BOB]});
        site.run("alias-add", alias.clone()).await;
        site.run(id, referrer).await;
        site.run("alias-remove", json!({"address": ROB, "targets": []})).await;
        assert!(is_held(&site, "account-add", json!({"address": ROB})).await, "{id}");
        site.run("alias-add", alias).await;
    }
}

#[tokio::test]
async fn rewrite_rule_of_another_node_holds_its_address() {
    let site = site_with(&[ANN, BOB]).await;
    let golden = r#"{"node":"m2","hostname":"m.test","masters":[],"local_mail_to":null,"rewritten":["bob@a.test"]}"#;
    let node: crate::NodeAddresses = serde_json::from_str(golden).unwrap();
    let put = policies::put(crate::NodeAddresses::key("m2"), &node);
    assert_eq!(put.value.as_deref(), Some(golden.as_bytes()));
    let changed = policies::change(&*site.handler.directory, vec![put]).await;
    changed.unwrap().unwrap();
    site.run("account-remove", json!({"address": BOB})).await;
    assert!(is_held(&site, "account-add", json!({"address": BOB})).await);
}

#[tokio::test]
async fn master_listed_before_its_account_stays_with_the_first_owner() {
    let site = site_with(&[ANN]).await;
    site.set_masters(&[BOB]);
    site.handler.publish_site_addresses().await.unwrap();
    for id in ["account-add", "account-remove", "lifecycle/address-release", "account-add"] {
        site.run(id, json!({"address": BOB})).await;
    }
    site.handler.publish_site_addresses().await.unwrap();
    assert_eq!(master(&site, BOB).await, None);
}

#[tokio::test]
async fn folder_owner_in_a_shared_script_is_held() {
    for owner in ["a.test", "site"] {
        let site = site_with(&[ANN, BOB, ROB]).await;
        let layout = json!({"scope": "site", "separator": ".", "other_users": "Shared.%n."});
        site.run("namespace/set", layout).await;
        let script = STANDARD.encode(r#"require "fileinto"; fileinto "Shared.bob.Sales";"#);
        let put = json!({"owner": owner, "name": "before", "script": script});
        site.run("sieve-put", put).await;
        for address in [BOB, ROB] {
            let account = json!({"address": address});
            site.run("account-remove", account.clone()).await;
            assert_eq!(is_held(&site, "account-add", account).await, address == BOB);
        }
    }
}
