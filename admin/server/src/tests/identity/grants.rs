//! Grants through changes, renames, removals and restores.

use mailrook_shared_state::policies;
use mailrook_store_api::meta::{PolicyKind, PolicySelection};
use serde_json::{Value, json};

use super::fixture::{ANN, Node, domain_grant};
use crate::administrators::{
    Assignment,
    grants::{GrantRecord, assemble},
};

async fn administrators(node: &Node) -> Value {
    node.admin("list", json!({})).await["administrators"].take()
}

#[tokio::test(start_paused = true)]
async fn grant_follows_renames_and_never_widens() {
    let node = Node::with_administrator().await;
    let cookie = node.new_session().await;
    let help_desk = |domains: &[&str]| json!({"role": "help-desk", "domains": domains});
    node.set_grant(help_desk(&["b.test"])).await;
    let token = node.add_token("t", help_desk(&["b.test"])).await;
    for (from, to) in [("a.test", "b.test"), ("b.test", "a.test")] {
        let merge = node.try_root("lifecycle/domain-rename", json!({"from": from, "to": to}));
        assert!(merge.await.is_err(), "{from}");
    }
    node.admin("postmaster", json!({"domain": "a.test"})).await;
    for id in ["domain-remove", "domain-add"] {
        node.root(id, json!({"domain": "b.test"})).await;
    }
    for credential in [&cookie, &token] {
        assert_eq!(node.get("/v1/session", credential).await.body["grant"], help_desk(&[]));
    }

    node.set_grant(help_desk(&["a.test"])).await;
    node.root("lifecycle/account-rename", json!({"from": ANN, "to": "anna@a.test"})).await;
    node.root("lifecycle/domain-rename", json!({"from": "a.test", "to": "b.test"})).await;
    let listed = administrators(&node).await;
    assert_eq!(listed[0]["address"], "anna@b.test");
    assert_eq!(listed[0]["grant"], help_desk(&["b.test"]));
}

#[tokio::test(start_paused = true)]
async fn change_of_a_grant_fails_closed() {
    let node = Node::with_administrator().await;
    let unknown = json!({"address": ANN, "grant": domain_grant(&["b.test", "unknown.test"])});
    assert!(node.try_root("administrator/set", unknown).await.is_err());
    assert_eq!(node.set_grant(domain_grant(&["a.test"])).await["changed"], false);

    // A reader gets the head from before a change, and the domain from after it.
    let read = || policies::list::<GrantRecord<Assignment>>(&node.store, None);
    let head = read().await.unwrap().remove(0);
    node.set_grant(json!({"role": "read-only", "domains": ["b.test"]})).await;
    let domain = read().await.unwrap().remove(1);
    assert_eq!(assemble(vec![head, domain])[0].grant.domains, Some(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn role_ends_with_its_account_and_is_not_restored() {
    let node = Node::with_administrator().await;
    let all = PolicySelection::Kind(PolicyKind::ADMIN_ROLE);
    let head = policies::records(&node.store, all).await.unwrap().remove(0);
    for id in ["account-remove", "account-add"] {
        node.root(id, json!({"address": ANN})).await;
    }
    let value = String::from_utf8(head.value).unwrap();
    let policy =
        json!({"kind": head.key.kind, "owner": {"account": ANN}, "name": "", "value": value});
    let policy = serde_json::from_value(policy).unwrap();
    let step = mailrook_admin_api::RestoreStep::Policy { policy, add: true };
    node.root("restore", json!({"user": ANN, "step": step})).await;
    assert_eq!(administrators(&node).await, json!([]));

    node.set_grant(json!({"role": "site"})).await;
    for (dry_run, left) in [(true, 1), (false, 0)] {
        node.root("lifecycle/account-offboard", json!({"address": ANN, "dry_run": dry_run})).await;
        assert_eq!(administrators(&node).await.as_array().unwrap().len(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_tokens_are_refused_with_the_reason() {
    let node = Node::with_administrator().await;
    node.add_token("taken", json!({"role": "site"})).await;
    for (name, role, lifetime, reason) in [
        ("taken", "site", 1, "exists"),
        ("a b", "site", 1, "ASCII letters"),
        ("t", "domain", 1, "at least one"),
        ("t", "site", u64::MAX, "ten years"),
    ] {
        let fields = json!({"name": name, "grant": {"role": role}, "lifetime_seconds": lifetime});
        let error = node.try_root("administrator/token-add", fields).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}
