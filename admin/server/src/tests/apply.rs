//! Plans of `mailrook apply`.

use mailrook_account_sync::Link;
use mailrook_admin_api::{AdminRequest, ApplyPlan, ApplyStep};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::PolicySubject;
use mailrook_types::Address;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::{Value, json};

use super::{Server, start};

async fn plan(server: &Server, declarations: &[Value]) -> ApplyPlan {
    let call = AdminRequest::apply_plan(serde_json::from_value(json!(declarations)).unwrap());
    server.client.send(call).await.unwrap()
}

async fn send(server: &Server, request: &str) {
    let parsed = AdminRequest::from_command(request.as_bytes()).unwrap();
    server.client.call(&parsed).await.expect(request);
}

async fn take(server: &Server, steps: &[ApplyStep]) {
    for step in steps {
        send(server, &step.request).await;
    }
}

/// Applies valid declarations, and checks that nothing is left to do.
async fn apply(server: &Server, declarations: &[Value]) {
    let first = plan(server, declarations).await;
    assert!(first.problems.is_empty(), "{first:?}");
    take(server, &first.steps).await;
    let second = plan(server, declarations).await;
    assert!(second.steps.is_empty() && second.problems.is_empty(), "{second:?}");
}

fn account(local: &str, bytes: u64) -> Value {
    json!({"account": {"address": format!("{local}@a.test"), "quota": {"bytes": bytes}}})
}

fn alias(local: &str, targets: Value) -> Value {
    json!({"alias": {"address": format!("{local}@a.test"), "targets": targets}})
}

fn rule(sender: &str, action: &str) -> Value {
    json!({"rule": {"scope": {"account": "ann@a.test"}, "conditions": {"sender": sender}, "action": action}})
}

/// Starts a site whose domain has room for 100 bytes, of which `ann` has 10.
async fn site() -> Server {
    let server = start();
    let domain = json!({"domain": {"name": "a.test", "without_keys": true}});
    apply(&server, &[alias("team", json!(["ann@a.test"])), account("ann", 10), domain]).await;
    let limit = json!({"command": "hosting", "operation": "limit", "domain": "a.test", "storage_bytes": 100});
    send(&server, &limit.to_string()).await;
    server
}

#[tokio::test]
async fn plans_converge_in_any_order_and_after_an_interruption() {
    let (server, mut random) = (site().await, StdRng::seed_from_u64(1));
    for round in 0..20_usize {
        let share = random.random_range(1..100_u64);
        let mut chain = ["x", "y", "z"];
        chain.shuffle(&mut random);
        let mut declarations = [
            json!({"site": {"messages": share}}),
            json!({"domain": {"name": "a.test", "without_keys": true, "catch_all": "x@a.test"}}),
            account(["ann", "ANN"][round % 2], share),
            account("bob", 100 - share),
            alias(chain[0], json!([format!("{}@a.test", chain[1])])),
            alias(chain[1], json!([format!("{}@a.test", chain[2])])),
            alias(chain[2], json!(["Bob@A.test", "bob@a.test"])),
            rule("Spam.Test", ["junk", "reject"][round % 2]),
        ];
        declarations.shuffle(&mut random);
        let steps = plan(&server, &declarations).await.steps;
        let taken = random.random_range(0..=steps.len());
        take(&server, &steps[..taken]).await;
        apply(&server, &declarations).await;
    }
    let undeclared = plan(&server, &[alias("team", json!(["ann@a.test"]))]).await;
    assert!(undeclared.steps.is_empty() && undeclared.problems.is_empty());
}

#[tokio::test]
async fn new_domain_stays_unfinished_after_an_interruption() {
    let server = site().await;
    let declared =
        ["a.test", "b.test"].map(|name| json!({"domain": {"name": name, "without_keys": true}}));
    let first = plan(&server, &declared).await;
    assert_eq!(json!(first.unfinished_domains), json!(["b.test"]));
    take(&server, &first.steps).await;
    for unfinished in [true, false] {
        let call = AdminRequest::apply_mark(first.unfinished_domains.clone(), unfinished);
        server.client.send(call).await.unwrap();
        let next = plan(&server, &declared).await;
        assert_eq!(next.unfinished_domains.len(), usize::from(unfinished));
        let problem = crate::unfinished_apply(&*server.handler.directory).await;
        assert_eq!(problem.is_some(), unfinished);
    }
}

#[tokio::test]
async fn catch_all_is_set_after_all_addresses_exist() {
    let declared = [
        json!({"domain": {"name": "a.test", "without_keys": true, "catch_all": "ann@a.test"}}),
        alias("x", json!(["y@a.test"])),
        alias("y", json!(["bob@a.test"])),
        account("bob", 10),
    ];
    let steps = plan(&site().await, &declared).await.steps;
    assert_eq!((steps.len(), steps[3].declaration), (4, 0));
}

#[tokio::test]
async fn conflict_with_the_site_yields_no_steps() {
    let server = site().await;
    let key = Link::key(PolicySubject::Alias(Address::parse("team@a.test").unwrap()));
    let link = vec![policies::put(key, &Link::default())];
    policies::change(&*server.handler.directory, link).await.unwrap().unwrap();
    for (declaration, key) in [
        (account("ann", 91), "quota"),
        (account("team", 1), "address"),
        (account("BOB", 10), "address"),
        (json!({"account": {"address": "ann@b.test"}}), "address"),
        (json!({"account": {"address": "ann@a.test", "name": "a\u{1b}b"}}), "name"),
        (alias("ann", json!(["bob@a.test"])), "address"),
        (alias("x", json!(["nobody@a.test"])), "targets"),
        (alias("x", json!(["x@a.test"])), "targets"),
        (alias("team", json!(["bob@a.test"])), "targets"),
        (rule("a b@@", "junk"), "sender"),
        (json!({"site": {"messages": 0}}), "quota_messages"),
    ] {
        let plan = plan(&server, &[account("bob", 10), declaration.clone()]).await;
        let found = plan.problems.iter().map(|of| (of.declaration, of.key.as_deref()));
        assert_eq!(Vec::from_iter(found), [(1, Some(key))], "{declaration}");
        assert!(plan.steps.is_empty());
    }
}

#[tokio::test]
async fn plan_refuses_exactly_what_its_requests_would() {
    let (server, mut random) = (site().await, StdRng::seed_from_u64(2));
    let mut refusals = 0;
    for round in 0..40 {
        let (local, bytes) = (format!("u{round}"), random.random_range(1..40_u64));
        let address = format!("{local}@a.test");
        let targets = json!([format!("u{}@a.test", random.random_range(0..=round))]);
        let conditions = json!({"sender": format!("{local}.test")});
        let enforced = json!({"conditions": conditions, "action": "reject", "enforced": true});
        let (declaration, request) = match random.random_range(0..3) {
            0 => (
                account(&local, bytes),
                json!({"command": "account-add", "address": address, "quota_bytes": bytes}),
            ),
            1 => (
                alias(&local, targets.clone()),
                json!({"command": "alias-add", "address": address, "targets": targets}),
            ),
            _ => (
                json!({"rule": enforced}),
                json!({"command": "rule", "operation": "add", "rule": enforced}),
            ),
        };
        let problems = plan(&server, &[declaration]).await.problems;
        let parsed = AdminRequest::from_command(request.to_string().as_bytes()).unwrap();
        let result = server.client.call(&parsed).await;
        assert_eq!(problems.is_empty(), result.is_ok(), "{request}: {problems:?} {result:?}");
        refusals += problems.len();
    }
    assert!((5..35).contains(&refusals), "{refusals}");
}

#[tokio::test]
async fn password_is_planned_only_for_an_account_that_never_had_one() {
    let server = site().await;
    let declared = [json!({"account": {"address": "ann@a.test", "has_password": true}})];
    assert_eq!(plan(&server, &declared).await.steps.len(), 1);
    for request in [
        json!({"command": "password-set", "address": "ann@a.test", "name": "main", "password": "her own"}),
        json!({"command": "password-remove", "address": "ann@a.test", "name": "main"}),
    ] {
        send(&server, &request.to_string()).await;
        assert!(plan(&server, &declared).await.steps.is_empty());
    }
}

#[tokio::test]
async fn alias_keeps_its_senders_when_all_targets_are_replaced() {
    let server = site().await;
    let restrict = json!({"command": "rule", "operation": "alias-senders", "alias": "team@a.test", "senders": ["local"]});
    send(&server, &restrict.to_string()).await;
    for (domain, count) in [("b.test", 2), ("c.test", 500), ("d.test", 500)] {
        let targets = Value::from_iter((0..count).map(|n| format!("u{n}@{domain}")));
        apply(&server, &[alias("team", targets)]).await;
    }
    let listed = server.ask(json!({"command": "alias-list"})).await;
    assert_eq!(listed["aliases"][1]["senders"], json!(["local"]));
}

#[tokio::test]
async fn concurrent_plans_create_one_set_of_dkim_keys() {
    let server = site().await;
    let steps = plan(&server, &[json!({"domain": {"name": "a.test"}})]).await.steps;
    tokio::join!(take(&server, &steps), take(&server, &steps));
    let listed = server.ask(json!({"command": "dkim-list", "domain": "a.test"})).await;
    assert_eq!(listed["dkim_keys"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn conflict_with_an_alias_names_its_cause() {
    let declared = [
        account("team", 1),
        alias("x", json!(["Y@a.test"])),
        alias("y", json!(["ann@a.test", "x@a.test"])),
        alias("z", json!(["nobody@a.test"])),
    ];
    let problems = plan(&site().await, &declared).await.problems;
    let causes = ["as an alias", "a loop", "a loop", "nobody@a.test"];
    assert_eq!(problems.len(), causes.len());
    for (problem, cause) in problems.iter().zip(causes) {
        assert!(problem.message.contains(cause), "{problem:?}");
    }
}

#[tokio::test]
async fn plan_warns_of_an_address_taken_from_a_back_end() {
    let server = site().await;
    let imap = json!({"host": "old.test", "port": 993, "security": "tls"});
    let add = json!({"command": "backend-add", "name": "old", "settings": {"imap": imap, "delivery": {"lmtp": imap}}});
    let assign = json!({"command": "domain-backend", "domain": "a.test", "backend": "old"});
    for (request, warns) in [(add, false), (assign, true)] {
        send(&server, &request.to_string()).await;
        let steps = plan(&server, &[account("bob", 10)]).await.steps;
        assert_eq!(steps[0].description.contains("back end old"), warns);
    }
}
