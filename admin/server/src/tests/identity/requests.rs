//! Tokens, errors, the audit log, and requests during an outage.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{PolicyChange, PolicyKind, PolicySelection};
use serde_json::{Value, json};
use tokio::time::{Instant, advance};

use super::fixture::{ANN, Node, domain_grant, request};
use crate::{
    audit::{REFUSAL_INTERVAL, REFUSALS_MAX},
    authenticator::{FALLBACK_AFTER, OUTAGE_GRACE},
};

#[tokio::test(start_paused = true)]
async fn token_has_its_role_until_it_is_removed() {
    let node = Node::with_administrator().await;
    let token = node.add_token("billing", domain_grant(&["a.test"])).await;
    for (id, address, status) in [
        ("account-add", "new@a.test", 200),
        ("account-show", "new@a.test", 200),
        ("account-show", "new@b.test", 403),
    ] {
        assert_eq!(node.call(id, json!({"address": address}), &token).await.status, status);
    }
    let expected = [
        "token billing from 192.0.2.7, account-add, done",
        "token billing from 192.0.2.7, account-show, refused",
    ];
    assert_eq!(node.audit_lines().await, expected);
    node.admin("token-remove", json!({"name": "billing"})).await;
    node.get("/v1/session", &token).await.assert_error(401, "revoked");
}

#[tokio::test(start_paused = true)]
async fn only_wrong_tokens_are_delayed() {
    let node = Node::with_administrator().await;
    let valid = node.add_token("t", json!({"role": "site"})).await;
    let start = Instant::now();
    for guess in 0..10 {
        let wrong = ("authorization", format!("Bearer mailrook_admin_{guess}"));
        assert_eq!(node.get("/v1/session", &wrong).await.status, 401);
    }
    assert!(start.elapsed().as_secs() >= 10);
    let start = Instant::now();
    assert_eq!(node.get("/v1/session", &valid).await.status, 200);
    assert_eq!(start.elapsed().as_secs(), 0);
}

#[tokio::test(start_paused = true)]
async fn token_is_stored_as_a_digest_and_expires() {
    let node = Node::with_administrator().await;
    let fields = json!({"name": "t", "grant": {"role": "site"}, "lifetime_seconds": 86_400});
    let added = node.admin("token-add", fields).await;
    let text = added["token"].as_str().unwrap();
    let token = ("authorization", format!("Bearer {text}"));
    assert_eq!(node.get("/v1/status", &token).await.status, 200);

    let all = PolicySelection::Kind(PolicyKind::ADMIN_TOKEN);
    let record = policies::records(&node.store, all).await.unwrap().remove(0);
    let mut value: Value = serde_json::from_slice(&record.value).unwrap();
    assert!(!value.to_string().contains(text.strip_prefix("mailrook_admin_").unwrap()));
    // Paused time does not move the wall clock, so move the expiry back by the lifetime.
    let expires = &mut value["head"]["holder"]["expires"];
    *expires = json!(expires.as_i64().unwrap() - 86_400_000);
    let change = PolicyChange {
        key: record.key,
        version_before: None,
        value: Some(value.to_string().into()),
    };
    policies::change(&node.store, vec![change]).await.unwrap().unwrap();
    node.get("/v1/status", &token).await.assert_error(401, "expired");
}

#[tokio::test(start_paused = true)]
async fn errors_are_json_and_precede_the_body() {
    let node = Node::with_administrator().await;
    let (name, token) = node.add_token("t", json!({"role": "read-only"})).await;
    let post = |path| request("POST", path).header(name, &token);
    let endless = || Body::from_stream(futures::stream::pending::<Result<Bytes, Infallible>>());
    for path in ["/v1/command", "/v1/commands/stop", "/v1/restore", "/v1/mail"] {
        node.send(request("POST", path), endless())
            .await
            .assert_error(401, "authentication required");
    }
    for (path, body, status, text) in [
        ("/v1/restore", endless(), 403, "site role"),
        ("/v1/mail", endless(), 403, "site role"),
        ("/v1/nothing", endless(), 404, "no such route"),
        ("/v1/commands/nothing", "{}".into(), 404, "nothing"),
        ("/v1/status", endless(), 405, "method"),
        ("/v1/command", "{".into(), 400, "JSON"),
        ("/v1/session", endless(), 408, "did not arrive"),
        ("/v1/session", vec![0; 9 << 10].into(), 413, "exceeds"),
        ("/v1/commands/stop", vec![0; 3 << 20].into(), 413, "exceeds"),
        ("/v1/command", vec![0; 3 << 20].into(), 400, "exceeds"),
    ] {
        node.send(post(path), body).await.assert_error(status, text);
    }
}

#[tokio::test(start_paused = true)]
async fn refusals_cannot_fill_the_audit_log() {
    let node = Node::with_administrator().await;
    let token = node.add_token("t", json!({"role": "read-only"})).await;
    let remove = || node.call("account-remove", json!({"address": ANN}), &token);
    for _ in 0..REFUSALS_MAX + 5 {
        assert_eq!(remove().await.status, 403);
        // The role may call this operation, but not with this argument.
        let change = node.call("trace/retention", json!({"days": 1}), &token);
        assert_eq!(change.await.status, 403);
    }
    assert_eq!(node.audit_lines().await.len(), REFUSALS_MAX as usize);
    advance(REFUSAL_INTERVAL).await;
    remove().await;
    assert_eq!(node.audit_lines().await.len(), REFUSALS_MAX as usize + 1);
}

#[tokio::test(start_paused = true)]
async fn without_quorum_recent_credentials_only_monitor() {
    let node = Node::with_administrator().await;
    let site = || json!({"role": "site"});
    node.set_grant(site()).await;
    let (cookie, token) = (node.new_session().await, node.add_token("t", site()).await);
    let unused = node.add_token("unused", site()).await;
    let revoked = node.add_token("revoked", site()).await;
    for credential in [&cookie, &token, &revoked] {
        assert_eq!(node.get("/v1/status", credential).await.status, 200);
    }
    node.admin("token-remove", json!({"name": "revoked"})).await;
    assert_eq!(node.get("/v1/status", &revoked).await.status, 401);

    node.lose_quorum();
    for credential in [&cookie, &token] {
        let start = Instant::now();
        assert_eq!(node.get("/v1/status", credential).await.status, 200);
        assert!(start.elapsed() < FALLBACK_AFTER * 2);
        assert_eq!(node.get("/v1/session", credential).await.status, 200);
        node.call("stop", json!({}), credential).await.assert_error(503, "cannot be verified");
    }
    for credential in [&unused, &revoked] {
        assert_eq!(node.get("/v1/status", credential).await.status, 503);
    }
    advance(OUTAGE_GRACE).await;
    assert_eq!(node.get("/v1/status", &cookie).await.status, 503);
}

#[tokio::test(start_paused = true)]
async fn a_lockout_completes_after_its_client_disconnects() {
    let node = Node::with_administrator().await;
    let token = node.add_token("ops", json!({"role": "site"})).await;
    let account = json!({"address": "bob@a.test"});
    node.root("account-add", account.clone()).await;
    let is_enabled =
        async || node.root("account-show", account.clone()).await["account"]["enabled"] == true;
    let disabled = async {
        // Yielding keeps the paused clock from advancing while the password is hashed.
        while is_enabled().await {
            tokio::task::yield_now().await;
        }
    };
    let lockout = json!({"address": "bob@a.test", "password": "a new password"});
    tokio::select! {
        reply = node.call("account-lockout", lockout, &token) => panic!("{}", reply.body),
        () = disabled => {}
    }
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    assert!(is_enabled().await);
}
