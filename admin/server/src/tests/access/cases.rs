//! Cases that the generated requests do not cover: paging, limits, and indirect access.

use std::sync::Arc;

use mailrook_admin_api::QueuedMessageName;
use mailrook_store_api::{
    OutgoingMessage, PreparedMessage,
    shard::{NewDeliveryJob, QueuedEnvelope, QueuedMessageOrigin},
};

use super::*;
use crate::{sending::LISTED_MAX, tests::queue::enqueue};

impl Caller {
    pub(super) async fn get(&self, id: &str, body: Value) -> Value {
        let (status, reply) = self.call(id, &body).await;
        assert_eq!(status, 200, "{id} {body}: {reply}");
        reply.parse().unwrap()
    }

    pub(super) async fn assert_denied(&self, id: &str, body: Value, reason: &str) {
        let (status, reply) = self.call(id, &body).await;
        assert!(status == 403 && reply.contains(reason), "{id} {body}: {reply}");
    }

    /// Reads all pages, and returns the keys of their rows. A cursor must be the last row's key.
    async fn pages(&self, id: &str, mut body: Value, rows: &str, key: &str) -> Value {
        let mut pages = Vec::new();
        loop {
            let page = self.get(id, body.clone()).await;
            let rows = page.pointer(rows).unwrap().as_array().unwrap();
            let keys = Vec::from_iter(rows.iter().map(|row| row[key].clone()));
            assert!(page["next"].is_null() || keys.last() == Some(&page["next"]), "{page}");
            match keys.last() {
                Some(last) => body["after"] = last.clone(),
                None => return json!(pages),
            }
            pages.push(keys);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pages_skip_other_domains() {
    let mut caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    site.run("domain-add", json!({"domain": "a.test", "without_keys": true})).await;
    site.run("account-add", json!({"address": "pat@a.test"})).await;
    caller.token = site.token(&grant(Role::Domain, Some(&["own.test", "a.test"]))).await;
    for (id, rows) in
        [("account-list", "/accounts"), ("quota/usage", "/quota_reply/usage/accounts")]
    {
        let pages = caller.pages(id, json!({"limit": 2, "prefix": "p"}), rows, "user");
        assert_eq!(pages.await, json!([["pat@a.test", "peer@own.test"], ["plain@own.test"]]));
    }
    let pages = caller.pages("domain-list", json!({"limit": 2}), "/domains", "domain");
    assert_eq!(pages.await, json!([["a.test", "alias.own.test"], ["own.test"]]));
    let pages = caller.pages("session-list", json!({}), "/sessions", "id");
    assert_eq!(pages.await, json!([["m1-0"], ["m1-3"]]));
    let pages = caller.pages("rule/list", json!({}), "/rule_reply/rules", "id");
    assert_eq!(pages.await[0].as_array().unwrap().len(), 3);
    let pages = caller.pages("queue-list", json!({"limit": 1}), "/queued", "id");
    assert_eq!(pages.await.as_array().unwrap().len(), 3);
    let summary = caller.get("queue-summary", json!({})).await;
    assert_eq!([&summary["queued_messages"], &summary["jobs"]], [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn search_by_subject_needs_a_role_that_sees_subjects() {
    let search = json!({"query": "", "subject": "confidential", "limit": 5});
    let domain = Caller::new(&own(Role::Domain)).await;
    let (status, reply) = domain.call("trace/search", &search).await;
    assert!(status == 200 && reply.contains("confidential"), "{reply}");
    let help_desk = Caller::new(&own(Role::HelpDesk)).await;
    assert_eq!(help_desk.call("trace/search", &search).await.0, 403);
}

#[tokio::test(start_paused = true)]
async fn hidden_history_cannot_be_probed() {
    let caller = Caller::new(&own(Role::Domain)).await;
    for (query, found) in [
        ("192.0.2.1", 2),
        ("a@remote.test", 1),
        ("canary@other.test", 0),
        ("canary@remote.test", 0),
        ("s.3", 0),
    ] {
        let reply = caller.get("trace/search", json!({"query": query, "limit": 2})).await;
        let trace = &reply["trace_reply"]["trace"];
        assert_eq!(trace["messages"].as_array().unwrap().len(), found, "{query}");
        assert_eq!(trace["more"], false, "{query}");
    }
    for (text, found) in [("", 1), ("canary", 0)] {
        let reply = caller.get("trace/audit", json!({"text": text})).await;
        assert_eq!(reply["trace_reply"]["audit"]["entries"].as_array().unwrap().len(), found);
    }
}

#[tokio::test(start_paused = true)]
async fn domain_role_cannot_lift_limits_of_the_site() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let quota = |bytes| json!({"address": "user@own.test", "quota_bytes": bytes});
    caller.get("account-quota", quota(1000)).await;
    caller.assert_denied("account-quota", quota(1001), "above 1000 bytes").await;
    caller.site.run("account-quota", quota(5000)).await;
    caller.get("account-quota", quota(4000)).await;
    let hold = json!({"jobs": [caller.site.jobs[0]], "change": "hold"});
    caller.site.run("queue-change", hold).await;
    #[rustfmt::skip]
    let requests = [
        ("account-add", json!({"address": "new@own.test", "quota_bytes": u64::MAX})),
        ("queue-change", json!({"jobs": [caller.site.jobs[0]], "change": "release"})),
        ("sending/limits", json!({"owner": "plain@own.test", "changes": {"messages": "inherit"}})),
    ];
    for (id, body) in requests {
        caller.assert_denied(id, body, "requires the site role").await;
    }
}

#[tokio::test(start_paused = true)]
async fn own_addresses_give_no_indirect_access() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let share = json!({"owner": "admin@own.test", "grantee": "list@own.test", "read_only": true});
    caller.site.run("delegation/share", share).await;
    for (alias, reason) in [
        ("delegates@own.test", "delegate in another domain"),
        ("list@own.test", "delegate of an administrator"),
        ("admin+reset@own.test", "subaddress"),
    ] {
        let body = json!({"address": alias, "targets": ["user@own.test"]});
        caller.assert_denied("alias-add", body, reason).await;
    }
    let reset = json!({"address": "plain@own.test", "name": "main", "password": "x"});
    caller.assert_denied("password-set", reset, "delegate").await;

    let alias = json!({"address": "link@own.test", "targets": ["user@other.test"]});
    caller.assert_denied("alias-add", alias.clone(), "does not cover").await;
    caller.site.run("alias-add", alias).await;
    for id in ["session-list", "session-kill"] {
        assert_eq!(caller.call(id, &json!({"user": "link@own.test"})).await.0, 409);
    }
    let remote = json!({"address": "link@own.test", "targets": ["a@remote.test"]});
    caller.get("alias-add", remote).await;
}

#[tokio::test(start_paused = true)]
async fn domain_role_cannot_remove_a_journaled_account() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let user = json!({"address": "User@own.test"});
    let (status, reply) = caller.call("account-remove", &user).await;
    assert!(status == 403 && !reply.contains("journal"), "{reply}");
    let journal = json!({"to": "canary@remote.test", "account": "user@own.test"});
    caller.site.run("journal/remove", journal).await;
    caller.get("account-remove", user).await;
}

#[tokio::test(start_paused = true)]
async fn many_aliases_do_not_hide_a_delegate() {
    let caller = Caller::new(&own(Role::Domain)).await;
    for n in 0..1000 {
        let alias = json!({"address": format!("a{n}@own.test"), "targets": ["plain@own.test"]});
        caller.site.run("alias-add", alias).await;
    }
    let reset = json!({"address": "plain@own.test", "name": "main", "password": "x"});
    caller.assert_denied("password-set", reset, "too many aliases").await;
    caller.get("vacation-off", json!({"address": "user@own.test"})).await;
}

#[tokio::test(start_paused = true)]
async fn sessions_of_other_domains_look_like_missing_ones() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let address = mailrook_types::Address::parse("user@other.test").unwrap();
    let account = caller.site.handler.known_account(&address).await.unwrap().id;
    for id in ["m1-1", "m1-9", &format!("browser-{:x}.1", account.0), "browser-fff.1"] {
        caller.assert_denied("session-kill", json!({"id": id}), "no such user session").await;
    }
}

#[tokio::test(start_paused = true)]
async fn grant_without_a_primary_domain_reaches_nothing() {
    let site = Site::new().await;
    for domains in [None, Some(&[][..]), Some(&["alias.other.test"])] {
        let request = serde_json::from_value(json!({"command": "domain-list"})).unwrap();
        let reply = site.handler.handle_as(&grant(Role::Domain, domains), request).await;
        assert_eq!(json!(reply.unwrap()), json!({"domains": []}));
    }
}

#[tokio::test(start_paused = true)]
async fn envelope_sender_alone_gives_no_access_to_queued_mail() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let queue = &caller.site.handler.queue;
    let name = QueuedMessageName::try_from(caller.site.messages[0].clone()).unwrap();
    let model = queue.queued_message(name.shard, name.id).await.unwrap().unwrap();
    for (origin, forwarder, to, is_own) in [
        (QueuedMessageOrigin::Forward, "list@own.test", "remote.test", true),
        (QueuedMessageOrigin::Forward, "list@other.test", "remote.test", false),
        (QueuedMessageOrigin::Journal, "list@own.test", "own.test", false),
    ] {
        // As an alias writes them.
        let prefix =
            format!("Received: from a\r\n\tby b\r\nDelivered-To: {forwarder}\r\n").into_bytes();
        let log_id = format!("{forwarder}.{to}");
        let mail = OutgoingMessage {
            envelope: QueuedEnvelope {
                origin,
                prefix,
                log_id: log_id.clone(),
                ..model.envelope.clone()
            },
            message: Arc::new(PreparedMessage::new(b"\r\n").unwrap()),
            jobs: vec![NewDeliveryJob {
                destination: mailrook_types::Domain::parse(to).unwrap(),
                recipients: model.jobs[0].recipients.clone(),
                due: None,
                hold: None,
            }],
        };
        let queued = queue.enqueue(mail, None, None).await.unwrap();
        let id = QueuedMessageName { shard: queued.shard, id: queued.message.unwrap() };
        let found = caller.get("queue-find", json!({"log_id": log_id})).await;
        assert_eq!(found["found_messages"] != json!([]), is_own, "{log_id}");
        let delete = json!({"jobs": [format!("{id}.0")], "change": "delete"});
        let deleted = caller.get("queue-change", delete).await;
        assert_eq!(deleted["changed_jobs"], u64::from(is_own), "{log_id}");
    }
}

#[tokio::test(start_paused = true)]
async fn short_requests_do_not_scan_a_long_queue() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let queue = &*caller.site.handler.queue;
    let others = Vec::from_iter((0..100).map(|n| format!("x@d{n}.test")));
    let others = Vec::from_iter(others.iter().map(String::as_str));
    for _ in 0..26 {
        enqueue(queue, "user@other.test", &others, 0, b"x").await;
    }
    enqueue(queue, "user@own.test", &["a@remote.test"], 0, b"x").await;
    let pages = caller.pages("queue-list", json!({"limit": 50}), "/queued", "id");
    let pages: Vec<Vec<String>> = serde_json::from_value(pages.await).unwrap();
    assert_eq!(Vec::from_iter(pages.iter().map(Vec::len)), [3, 1]);
    for (body, jobs, is_complete) in [(json!({"limit": 200}), 3, false), (json!({}), 4, true)] {
        let summary = caller.get("queue-summary", body).await;
        assert_eq!(summary["jobs"], jobs);
        assert_eq!(summary["unreached"] == json!([]), is_complete);
    }
}

#[tokio::test(start_paused = true)]
async fn other_domains_are_not_counted_as_omitted() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    let others = (0..LISTED_MAX).map(|n| format!("u{n}@other.test"));
    for address in others.chain(["last@own.test".to_owned()]) {
        let hold = json!({"address": address, "reason": ""});
        let limit = json!({"owner": address, "changes": {"messages": {"per_hour": 9}}});
        site.run("account-add", json!({"address": address})).await;
        site.run("sending/hold", hold).await;
        site.run("sending/limits", limit).await;
    }
    for (id, rows) in [("sending/hold-list", "holds"), ("sending/limit-list", "owners")] {
        assert_eq!(site.run(id, json!({})).await["sending_reply"]["omitted"], 3);
        let reply = caller.get(id, json!({})).await["sending_reply"].take();
        assert_eq!(reply[rows].as_array().unwrap().len(), 2, "{id}");
        assert_eq!(reply["omitted"], 0, "{id}");
    }

    let alias = json!({"address": "list@own.test", "targets": ["list@other.test"]});
    site.run("alias-add", alias).await;
    let test = json!({"message": {"recipient": "list@own.test"}});
    let reply = caller.get("rule/test", test).await;
    assert_eq!(reply["rule_reply"]["omitted"], 0);
    assert!(!reply.to_string().contains("other.test"), "{reply}");
}

/// The sweep cannot tell whose these replies are: they name no domain, or only in Base64.
#[tokio::test(start_paused = true)]
async fn anonymous_replies_about_another_domain_are_denied() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let mut tried = BTreeSet::new();
    for operation in OPERATIONS.iter().filter(|of| ANONYMOUS.contains(&of.id)) {
        for body in bodies(operation, &caller.site) {
            if body.to_string().to_lowercase().contains("other.test") {
                caller.assert_denied(operation.id, body, "does not cover").await;
                tried.insert(operation.id);
            }
        }
    }
    let untried = &BTreeSet::from(ANONYMOUS) - &tried;
    let expected = [
        "account-file-read",
        "delimiter-show",
        "draft-open",
        "queue-find",
        "queue-read",
        "trace/retention",
    ];
    assert_eq!(untried, expected.into());
}
