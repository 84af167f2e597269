//! Dry runs on a draft of the directory.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::*;

/// Names of accounts and aliases that exist, that are protected, and that requests may add.
const NAMES: [&str; 9] = ["user", "peer", "list", "admin", "board", "n1", "n2", "n3", "n4"];

impl Caller {
    async fn open_draft(&self) -> Value {
        self.get("draft-open", json!({})).await["draft"].take()
    }

    async fn try_on(&self, draft: &Value, id: &str, mut body: Value) -> (u16, String) {
        body["command"] = json!(id);
        self.call("draft-try", &json!({"draft": draft, "request": body.to_string()})).await
    }
}

fn address(random: &mut StdRng) -> String {
    let domain = match random.random_range(0..12) {
        0 => "other.test",
        1 => "far.test",
        _ => "own.test",
    };
    format!("{}@{domain}", NAMES.choose(random).unwrap())
}

fn request(random: &mut StdRng) -> (&'static str, Value) {
    let subject = address(random);
    let targets = Vec::from_iter((0..random.random_range(1..6)).map(|_| address(random)));
    match random.random_range(0..7) {
        0..3 => {
            let (bytes, disabled) = (random.random_range(1..4) * 400_000, random.random_bool(0.2));
            let account = json!({"address": subject, "quota_bytes": bytes, "disabled": disabled});
            ("account-import", json!({"accounts": [account]}))
        }
        3 => ("alias-add", json!({"address": subject, "targets": targets[..1]})),
        4 => ("domain-catch-all", json!({"domain": "own.test", "target": targets[0]})),
        5 => ("forward-set", json!({"address": subject, "targets": targets[..1]})),
        _ => ("forward-set", json!({"address": subject, "targets": targets})),
    }
}

#[tokio::test(start_paused = true)]
async fn draft_refuses_what_the_directory_refuses_and_changes_nothing() {
    let mut replies = String::new();
    for (seed, grant) in [(1, own(Role::Domain)), (2, RoleGrant::SITE)] {
        let (caller, mut random) = (Caller::new(&grant).await, StdRng::seed_from_u64(seed));
        let usage = caller.site.run("hosting/usage", json!({"domain": "own.test"})).await;
        let most = usage["hosting_reply"]["usage"]["accounts"].as_u64().unwrap() + 2;
        for (id, body) in [
            ("hosting/limit", json!({"domain": "own.test", "accounts": most})),
            ("alias-add", json!({"address": "board@own.test", "targets": ["chair@far.test"]})),
            ("rule/alias-senders", json!({"alias": "board@own.test", "senders": ["a@far.test"]})),
        ] {
            caller.site.run(id, body).await;
        }
        let requests = Vec::from_iter((0..120).map(|_| request(&mut random)));
        let (before, draft) = (caller.state().await, caller.open_draft().await);
        let mut predictions = Vec::new();
        for (id, body) in &requests {
            predictions.push(caller.try_on(&draft, id, body.clone()).await);
        }
        assert_eq!(caller.state().await, before);
        for ((id, body), mut predicted) in requests.iter().zip(predictions) {
            let real = caller.call(id, body).await;
            if *id == "forward-set" && (predicted.0, real.0) == (200, 200) {
                predicted.1.clone_from(&real.1);
            }
            assert_eq!(predicted, real, "seed {seed}: {id} {body}");
            replies += &real.1;
        }
    }
    for expected in ["added", "its limit is", "does not cover", "may not send", "only the site"] {
        assert!(replies.contains(expected), "{expected}");
    }
}

#[tokio::test(start_paused = true)]
async fn draft_takes_no_other_request_or_caller_and_expires() {
    let mut caller = Caller::new(&own(Role::Domain)).await;
    let draft = caller.open_draft().await;
    let alias = json!({"address": "new@own.test", "targets": ["user@own.test"]});
    let removal = json!({"address": "peer@own.test"});
    assert_eq!(caller.try_on(&draft, "account-remove", removal).await.0, 400);
    assert_eq!(caller.try_on(&draft, "domain-add", json!({"domain": "new.test"})).await.0, 403);

    let other = caller.site.token(&RoleGrant::SITE).await;
    let token = std::mem::replace(&mut caller.token, other);
    assert_eq!(caller.try_on(&draft, "alias-add", alias.clone()).await.0, 503);
    caller.token = token;
    assert_eq!(caller.try_on(&draft, "alias-add", alias.clone()).await.0, 200);
    tokio::time::sleep(Duration::from_secs(121)).await;
    assert_eq!(caller.try_on(&draft, "alias-add", alias).await.0, 503);
}

#[tokio::test(start_paused = true)]
async fn dry_run_in_one_request_meets_the_limits_of_a_domain() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let usage = caller.site.run("hosting/usage", json!({"domain": "own.test"})).await;
    let most = usage["hosting_reply"]["usage"]["accounts"].as_u64().unwrap() + 1;
    caller.site.run("hosting/limit", json!({"domain": "own.test", "accounts": most})).await;
    let accounts = json!([{"address": "n1@own.test"}, {"address": "n2@own.test"}]);
    let import = |dry_run: bool| json!({"accounts": accounts, "dry_run": dry_run});
    let predicted = caller.get("account-import", import(true)).await;
    assert_eq!(predicted["imported_accounts"][1]["result"], "failed");
    assert_eq!(predicted, caller.get("account-import", import(false)).await);
}
