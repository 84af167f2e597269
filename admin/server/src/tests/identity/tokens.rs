//! A token never exceeds its owner's current role.

use mailrook_admin_api::{Permission, Role, RoleGrant};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{PolicyKind, PolicySelection};
use mailrook_types::Domain;
use serde_json::{Value, json};

use super::fixture::{ANN, Credential, Node, PASSWORD, domain_grant};

fn site() -> Value {
    json!({"role": "site", "domains": null})
}

/// Makes [`ANN`] a site administrator. Her session creates one token, and that token another.
async fn node_with_tokens() -> (Node, Vec<Credential>) {
    let node = Node::with_administrator().await;
    node.set_grant(site()).await;
    let mut own = vec![node.new_session().await];
    for (at, name) in ["one", "two"].into_iter().enumerate() {
        let add = json!({"name": name, "grant": site()});
        let reply = node.call("administrator/token-add", add, &own[at]).await;
        let token = reply.body["administrator_reply"]["token"].as_str().unwrap();
        own.push(("authorization", format!("Bearer {token}")));
    }
    (node, own.split_off(1))
}

async fn listed(node: &Node) -> Value {
    node.admin("token-list", json!({})).await["tokens"].take()
}

async fn assert_refused(node: &Node, tokens: &[Credential]) {
    for token in tokens {
        assert_eq!(node.get("/v1/session", token).await.status, 401);
    }
}

#[test]
fn intersection_permits_exactly_what_both_grants_do() {
    let all = ["a.test", "b.test"].map(|name| Domain::parse(name).unwrap());
    let mut grants = Vec::new();
    for role in [Role::Site, Role::Domain, Role::HelpDesk, Role::ReadOnly] {
        for range in [None, Some(0..1), Some(1..2), Some(0..2)] {
            let domains = range.map(|range| all[range].to_vec());
            grants.push(RoleGrant { role, domains });
        }
    }
    grants.retain(|grant| grant.validate().is_ok());
    let rights = |grant: &RoleGrant| {
        use Permission::{Lookup, Manage, Site, SiteLookup, Support};
        let held = [Lookup, SiteLookup, Support, Manage, Site].map(|one| one.is_held_by(grant));
        Vec::from_iter(all.iter().map(|domain| grant.covers(domain)).chain(held))
    };
    for a in &grants {
        for b in &grants {
            let both = Vec::from_iter(rights(a).into_iter().zip(rights(b)).map(|(a, b)| a && b));
            assert_eq!(rights(&a.intersection(b)), both, "{a} and {b}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tokens_follow_their_owners_role_on_every_node() {
    let (node, tokens) = node_with_tokens().await;
    let other = Node::join(&node.store, None);
    for (grant, status, original) in [
        (domain_grant(&["a.test"]), 403, site()),
        (domain_grant(&["b.test"]), 403, site()),
        (json!({"role": "read-only", "domains": null}), 403, site()),
        (site(), 200, Value::Null),
    ] {
        let reply = node.set_grant(grant.clone()).await;
        assert_eq!(reply["tokens"], listed(&node).await);
        for (at, token) in tokens.iter().enumerate() {
            assert_eq!(reply["tokens"][at]["grant"], grant);
            assert_eq!(reply["tokens"][at]["original_grant"], original);
            assert_eq!(other.get("/v1/session", token).await.body["grant"], grant);
            let list = other.call("administrator/list", json!({}), token).await;
            assert_eq!(list.status, status, "{grant}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn removal_lockout_and_offboarding_revoke_tokens_for_good() {
    let names = r#""revoked_tokens":["one","two"]"#;
    let ann = json!({"address": ANN});
    let lockout = json!({"address": ANN, "password": PASSWORD});
    for (id, fields, report) in [
        ("administrator/remove", ann.clone(), names),
        ("account-lockout", lockout, names),
        ("lifecycle/account-offboard", ann, "revoked (before: 2)"),
    ] {
        let (node, tokens) = node_with_tokens().await;
        let ownerless = node.add_token("ownerless", site()).await;
        let dry_run = json!({"address": ANN, "dry_run": true});
        node.root("lifecycle/account-offboard", dry_run).await;

        let reply = node.root(id, fields).await.to_string();
        assert!(reply.contains(report), "{reply}");
        assert_eq!(listed(&node).await.as_array().unwrap().len(), 1, "{id}");
        node.set_grant(site()).await;
        node.root("account-enable", json!({"address": ANN, "enabled": true})).await;
        assert_refused(&node, &tokens).await;
        assert_eq!(node.get("/v1/session", &ownerless).await.body["grant"], site());
    }
}

/// Removes the administrator as release 0.3.0 does, which leaves the tokens.
async fn remove_only_the_role(node: &Node) {
    let roles = PolicySelection::Kind(PolicyKind::ADMIN_ROLE);
    let role = policies::records(&node.store, roles).await.unwrap().remove(0);
    let removal = policies::change(&node.store, vec![policies::delete(role.key)]);
    removal.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn help_desk_lockout_revokes_tokens_without_naming_them() {
    let (node, tokens) = node_with_tokens().await;
    // A help desk cannot lock out a current administrator.
    remove_only_the_role(&node).await;
    let desk = node.add_token("desk", json!({"role": "help-desk"})).await;
    let fields = json!({"address": ANN, "password": PASSWORD});
    let reply = node.call("account-lockout", fields, &desk).await.body;
    assert_eq!(reply["lockout"]["turned_off"], json!(["API tokens (2 revoked)"]), "{reply}");
    assert_eq!(reply["lockout"]["revoked_tokens"], Value::Null);
    assert_refused(&node, &tokens).await;
}

#[tokio::test(start_paused = true)]
async fn tokens_that_outlasted_a_role_are_refused_and_never_revived() {
    let (node, tokens) = node_with_tokens().await;
    remove_only_the_role(&node).await;

    assert_refused(&node, &tokens).await;
    let list = listed(&node).await;
    assert_eq!(list[0]["suspended"], true);
    assert_eq!(list[0]["owner_has_no_role"], true);

    let reply = node.set_grant(site()).await;
    assert_eq!(reply["revoked_tokens"], json!(["one", "two"]));
    assert_refused(&node, &tokens).await;
}

#[tokio::test(start_paused = true)]
async fn tokens_are_refused_while_their_owners_domain_is_suspended() {
    let (node, tokens) = node_with_tokens().await;
    let domain = json!({"domain": "a.test"});
    node.root("hosting/suspend", domain.clone()).await;
    assert_refused(&node, &tokens).await;
    node.root("hosting/resume", domain).await;
    assert_eq!(node.get("/v1/session", &tokens[0]).await.status, 200);
}
