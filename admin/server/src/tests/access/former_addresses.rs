//! Rules and searches after the rename of an account.

use std::time::Duration;

use mailrook_trace::{EventClass, TraceEvent, TraceStep};

use super::*;

const BOB: &str = "bob@a.test";
const ROB: &str = "rob@a.test";
const ROBERT: &str = "robert@a.test";

async fn site_with_bob() -> Site {
    let site = Site::without_domains();
    for domain in ["a.test", "b.test"] {
        site.run("domain-add", json!({"domain": domain, "without_keys": true})).await;
    }
    for address in ["ann@a.test", BOB] {
        site.run("account-add", json!({"address": address})).await;
    }
    site
}

async fn rename(site: &Site, from: &str, to: &str, keep: bool) {
    let request = json!({"from": from, "to": to, "keep_old_address": keep});
    site.run("lifecycle/account-rename", request).await;
}

/// Adds a rule that is younger than any earlier rename.
async fn add_rule(site: &Site, recipient: &str, action: &str) {
    // Rules and renames are ordered by the system clock, which is not paused.
    std::thread::sleep(Duration::from_millis(2));
    let rule = json!({"conditions": {"recipient": recipient}, "action": action});
    site.run("rule/add", json!({"rule": rule})).await;
}

async fn action(site: &Site, recipient: &str) -> Option<String> {
    let message = json!({"sender": "x@far.test", "recipient": recipient});
    let reply = site.run("rule/test", json!({"message": message})).await;
    reply["rule_reply"]["destinations"][0]["action"].as_str().map(str::to_owned)
}

#[tokio::test]
async fn recipient_rule_follows_renames_within_the_domain_until_its_release() {
    for keep in [false, true] {
        let site = site_with_bob().await;
        add_rule(&site, BOB, "junk").await;
        add_rule(&site, "bob+shop@a.test", "hold").await;
        rename(&site, BOB, ROB, keep).await;
        rename(&site, ROB, ROBERT, keep).await;
        for (to, expected) in
            [(ROBERT, "junk"), ("Robert+x@a.test", "junk"), ("robert+Shop@a.test", "hold")]
        {
            assert_eq!(action(&site, to).await.as_deref(), Some(expected), "{to}");
        }
        assert_eq!(action(&site, "ann@a.test").await, None);
        rename(&site, ROBERT, "robert@b.test", false).await;
        assert_eq!(action(&site, "robert@b.test").await, None);
        rename(&site, "robert@b.test", ROBERT, false).await;
        assert_eq!(action(&site, ROBERT).await.as_deref(), Some("junk"));
        site.run("lifecycle/address-release", json!({"address": BOB})).await;
        assert_eq!(action(&site, ROBERT).await, None);
    }
}

#[tokio::test]
async fn rule_added_after_a_rename_covers_only_the_address_that_it_names() {
    let site = site_with_bob().await;
    add_rule(&site, BOB, "junk").await;
    rename(&site, BOB, ROB, true).await;
    add_rule(&site, BOB, "junk").await;
    assert_eq!(action(&site, ROB).await.as_deref(), Some("junk"));
    add_rule(&site, BOB, "discard").await;
    add_rule(&site, "bob+shop@a.test", "discard").await;
    assert_eq!(action(&site, BOB).await.as_deref(), Some("discard"));
    assert_eq!([action(&site, ROB).await, action(&site, "rob+shop@a.test").await], [None, None]);

    rename(&site, ROB, BOB, false).await;
    rename(&site, BOB, "b@a.test", false).await;
    add_rule(&site, "@a.test", "reject").await;
    assert_eq!(action(&site, "b@a.test").await.as_deref(), Some("discard"));
    add_rule(&site, "b@a.test", "junk").await;
    assert_eq!(action(&site, "b@a.test").await.as_deref(), Some("junk"));
}

#[tokio::test(start_paused = true)]
async fn domain_role_cannot_release_or_move_an_account_out_of_an_enforced_rule() {
    for is_enforced in [false, true] {
        let site = site_with_bob().await;
        let rule =
            json!({"conditions": {"recipient": BOB}, "action": "hold", "enforced": is_enforced});
        site.run("rule/add", json!({"rule": rule})).await;
        rename(&site, BOB, ROB, false).await;
        let token = site.token(&grant(Role::Domain, Some(&["a.test", "b.test"]))).await;
        for (id, body) in [
            ("lifecycle/account-rename", json!({"from": ROB, "to": "rob@b.test"})),
            ("lifecycle/address-release", json!({"address": BOB})),
        ] {
            let (status, reply) = site.call(&token, id, &body).await;
            assert_eq!(status, if is_enforced { 403 } else { 200 }, "{id}: {reply}");
        }
    }
}

#[tokio::test]
async fn domain_role_cannot_divert_a_former_address_with_an_enforced_rule() {
    for is_enforced in [false, true] {
        let site = site_with_bob().await;
        let rule =
            json!({"conditions": {"recipient": BOB}, "action": "hold", "enforced": is_enforced});
        site.run("rule/add", json!({"rule": rule})).await;
        rename(&site, BOB, ROB, true).await;
        site.run("alias-add", json!({"address": "team@a.test", "targets": [ROB]})).await;
        site.run("alias-add", json!({"address": BOB, "targets": ["team@a.test"]})).await;
        let token = site.token(&grant(Role::Domain, Some(&["a.test"]))).await;
        for (id, alias, target, is_guarded) in [
            ("alias-add", "team@a.test", "ann@a.test", false),
            ("alias-add", BOB, "ann@a.test", true),
            ("alias-remove", BOB, ROB, true),
            ("alias-remove", "team@a.test", ROB, true),
        ] {
            let body = json!({"address": alias, "targets": [target]});
            let (status, reply) = site.call(&token, id, &body).await;
            assert_eq!(
                status,
                if is_enforced && is_guarded { 403 } else { 200 },
                "{body}: {reply}"
            );
        }
        assert_eq!(action(&site, ROB).await.is_some(), is_enforced);
    }
}

#[tokio::test]
async fn alias_domain_stays_while_a_rule_follows_a_former_address_in_it() {
    let site = site_with_bob().await;
    add_rule(&site, "bob+shop@a.test", "junk").await;
    rename(&site, BOB, ROB, false).await;
    site.run("lifecycle/domain-rename", json!({"from": "a.test", "to": "c.test"})).await;
    let forced = json!({"alias": "a.test", "force": true});
    let removal = site.try_run("lifecycle/domain-alias-remove", forced.clone()).await;
    let refusal = removal.unwrap_err().to_string();
    assert!(refusal.ends_with("covers rob@c.test as bob@a.test"), "{refusal}");
    site.run("lifecycle/address-release", json!({"address": BOB})).await;
    site.run("lifecycle/domain-alias-remove", forced).await;
}

#[tokio::test]
async fn rule_on_another_account_does_not_match_as_a_former_subaddress() {
    let site = site_with_bob().await;
    site.run("account-add", json!({"address": "bob+shop@a.test"})).await;
    add_rule(&site, "bob+shop@a.test", "discard").await;
    rename(&site, BOB, ROB, false).await;
    assert_eq!(action(&site, "rob+shop@a.test").await, None);
}

/// Site whose history has one message for each of these lists of recipients, and one audit entry for
/// each of `bob` and `jimbob`. The caller administers `a.test`.
async fn caller_with_history(messages: &[&[&str]]) -> Caller {
    let site = site_with_bob().await;
    let token = site.token(&RoleGrant::SITE).await;
    let mut caller = Caller { site, token };
    let recorder = caller.site.record();
    caller.get("account-add", json!({"address": "jimbob@a.test"})).await;
    caller.get("alias-add", json!({"address": "team@a.test", "targets": [BOB]})).await;
    for (id, recipients) in messages.iter().enumerate() {
        let steps = recipients.iter().map(|to| TraceStep::for_address("stored", *to, "in INBOX"));
        let event = TraceEvent { steps: steps.collect(), ..TraceEvent::new(format!("t.{id}")) };
        recorder.tracer().record(EventClass::Mail, event);
    }
    recorder.stop().await;
    caller.token = caller.site.token(&grant(Role::Domain, Some(&["a.test"]))).await;
    caller
}

#[tokio::test(start_paused = true)]
async fn searches_find_former_addresses_until_somebody_else_has_had_them() {
    for (claim, removal, body) in [
        ("account-add", "account-remove", json!({"address": BOB})),
        ("alias-add", "alias-remove", json!({"address": BOB, "targets": ["ann@a.test"]})),
    ] {
        let caller = Box::pin(caller_with_history(&[&[BOB], &["bob+x@a.test"], &[ROB]])).await;
        let site = &caller.site;
        rename(site, BOB, ROB, false).await;
        rename(site, ROB, ROBERT, true).await;
        assert_eq!(caller.history_counts(ROBERT).await, [3, 1]);
        assert_eq!(caller.history_counts("robert+y@a.test").await, [0, 0]);
        for id in [claim, removal] {
            site.run(id, body.clone()).await;
            assert_eq!(caller.history_counts(ROBERT).await, [1, 0], "{id}");
        }
        site.run("lifecycle/address-release", json!({"address": ROB})).await;
        assert_eq!(caller.history_counts(ROBERT).await, [0, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn searches_follow_no_rename_into_or_within_another_domain() {
    let mut caller = Box::pin(caller_with_history(&[&[BOB]])).await;
    rename(&caller.site, BOB, "bob@b.test", false).await;
    assert_eq!(caller.history_counts("bob@b.test").await, [0, 0]);
    caller.token = caller.site.token(&grant(Role::Domain, Some(&["a.test", "b.test"]))).await;
    assert_eq!(caller.history_counts("bob@b.test").await, [0, 0]);

    // The caller may see this message, but not that its sender has been renamed.
    let site = site_with_bob().await;
    let recorder = site.record();
    let event = TraceEvent {
        sender: Some(BOB.to_owned()),
        steps: vec![TraceStep::for_address("stored", "eve@b.test", "in INBOX")],
        ..TraceEvent::new("t.1")
    };
    recorder.tracer().record(EventClass::Mail, event);
    recorder.stop().await;
    rename(&site, BOB, ROB, false).await;
    let token = site.token(&grant(Role::Domain, Some(&["b.test"]))).await;
    let caller = Caller { site, token };
    assert_eq!(caller.history_counts(BOB).await, [1, 0]);
    assert_eq!(caller.history_counts(ROB).await, [0, 0]);
}
