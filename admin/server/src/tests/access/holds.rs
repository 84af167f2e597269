//! Owners and reasons of holds, and what each role may do with held mail.

use std::time::Duration;

use mailrook_admin_api::{CHANGED_MAX, QueuedMessageName};
use mailrook_store_api::{
    OutgoingMessage, PreparedMessage,
    shard::{
        Custody, HoldOwner, HoldReason, JobHold, LocalTarget, NewDeliveryJob, QueuedMessageOrigin,
        TransportRequirements,
    },
};
use mailrook_types::{Address, Domain, ReversePath, Timestamp};

use super::*;

const PHISHING: &str = "From: CEO <ceo@fraud.test>\r\nSubject: =?utf-8?q?New_bank_d=C3=A9tails?=\r\n\
    Content-Type: text/html\r\nContent-Transfer-Encoding: base64\r\n\r\nPHA+UGF5IDxiPm5vdzwvYj48L3A+\r\n";

fn hold(reason: HoldReason, domain: Option<&str>) -> JobHold {
    let owner = domain.map(|domain| HoldOwner::Domain(Domain::parse(domain).unwrap()));
    JobHold {
        reason,
        owner: owner.unwrap_or(HoldOwner::Site),
        detail: "the detail".to_owned(),
        since: Timestamp::now(),
    }
}

/// A queued message with one job.
struct Mail {
    id: String,
    job: String,
}

impl Mail {
    fn named(&self) -> Value {
        json!({"id": self.id})
    }

    fn change(&self, action: &str) -> Value {
        json!({"jobs": [self.job], "change": action})
    }
}

impl Site {
    /// Queues inbound mail for an account, which is known by ID.
    async fn receive(&self, to: &str, hold: Option<JobHold>) -> Mail {
        self.receive_with(to, hold, Custody::default()).await
    }

    async fn receive_with(&self, to: &str, hold: Option<JobHold>, custody: Custody) -> Mail {
        let to = Address::parse(to).unwrap();
        let account = self.handler.known_account(&to).await.unwrap().id;
        let body = PreparedMessage::new(PHISHING.as_bytes()).unwrap().into();
        let (needs, lifetime) = (TransportRequirements::default(), Duration::from_secs(3600));
        let mut mail = OutgoingMessage::new_dsn(to, body, needs, "", Timestamp::now(), lifetime);
        mail.envelope.reverse_path =
            ReversePath::Address(Address::parse("ceo@fraud.test").unwrap());
        mail.envelope.origin = QueuedMessageOrigin::Forward;
        mail.envelope.log_id = "h.1".to_owned();
        mail.envelope.custody = custody;
        let job = &mut mail.jobs[0];
        job.recipients[0].target = Some(LocalTarget { account, filing: None });
        (job.due, job.hold) = (hold.is_some().then_some(NewDeliveryJob::ON_HOLD), hold);
        let queued = self.handler.queue.enqueue(mail, None, None).await.unwrap();
        let id = QueuedMessageName { shard: queued.shard, id: queued.message.unwrap() };
        Mail { id: id.to_string(), job: format!("{id}.0") }
    }

    async fn job(&self, mail: &Mail) -> Value {
        self.run("queue-show", mail.named()).await["queued_message"]["jobs"][0].take()
    }

    async fn listed(&self, filter: Value) -> Vec<Value> {
        let page = self.run("queue-list", json!({"filter": filter})).await;
        let jobs = page["queued"].as_array().unwrap().iter();
        jobs.map(|job| job["id"].clone()).collect()
    }

    async fn add_plain_domain(&self, domain: &str) {
        let add = json!({"domain": domain, "without_keys": true});
        self.run("domain-add", add).await;
    }
}

#[tokio::test(start_paused = true)]
async fn held_mail_is_filtered_by_reason_and_shows_its_expiry() {
    let site = Box::pin(Site::new()).await;
    for (name, reason) in [
        ("rule", HoldReason::Rule),
        ("sending-limit", HoldReason::SendingLimit),
        ("restore", HoldReason::Restore),
        ("undeliverable", HoldReason::Undeliverable),
    ] {
        let placed = hold(reason, None);
        let expires = placed.since.saturating_add(Duration::from_secs(30 * 86_400));
        let expires = matches!(name, "rule" | "undeliverable").then(|| expires.rfc3339());
        let mail = site.receive("user@own.test", Some(placed)).await;
        assert_eq!(site.listed(json!({"reason": name})).await, [json!(mail.job)]);
        let shown = site.job(&mail).await["hold"].take();
        assert_eq!([&shown["reason"], &shown["detail"]], [name, "the detail"]);
        assert_eq!(shown["expires"], json!(expires));
    }
}

#[tokio::test(start_paused = true)]
async fn kind_of_a_hold_is_hidden_with_its_detail() {
    for (grant, kind) in [(RoleGrant::SITE, "hook"), (own(Role::Domain), "ordinary")] {
        let caller = Caller::new(&grant).await;
        let placed = JobHold { detail: "hook scanner".to_owned(), ..hold(HoldReason::Rule, None) };
        let mail = caller.site.receive("user@own.test", Some(placed)).await;
        let shown = caller.get("queue-show", mail.named()).await;
        assert_eq!(shown["queued_message"]["jobs"][0]["hold"]["kind"], kind);
    }
}

#[tokio::test(start_paused = true)]
async fn domain_role_does_not_see_the_sites_reason_for_an_ongoing_hold() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let account = json!({"address": "user@own.test"});
    caller.site.run("sending/release", account.clone()).await;
    caller.site.run("sending/hold", json!({"address": "user@own.test", "reason": "secret"})).await;
    for (id, body) in [("sending/hold-show", account), ("sending/hold-list", json!({}))] {
        assert!(caller.site.run(id, body.clone()).await.to_string().contains("secret"));
        let shown = caller.get(id, body).await.to_string();
        assert!(shown.contains("held by a site administrator") && !shown.contains("secret"));
    }
}

#[tokio::test(start_paused = true)]
async fn subjects_are_decoded_for_the_roles_that_may_see_them() {
    for (role, subject) in
        [(Role::Domain, json!("New bank détails")), (Role::HelpDesk, Value::Null)]
    {
        let caller = Caller::new(&own(role)).await;
        let mail = caller.site.receive("user@own.test", None).await;
        let reply = caller.get("queue-subjects", json!({"ids": [mail.id]})).await;
        assert_eq!(reply["queued_subjects"][0]["subject"], subject);
        let shown = caller.get("queue-show", mail.named()).await;
        assert_eq!(shown["queued_message"]["subject"], subject);
    }
    let caller = Caller::new(&RoleGrant::SITE).await;
    let too_many = json!({"ids": vec!["1-1"; 101]});
    let (_, reply) = caller.call("queue-subjects", &too_many).await;
    assert!(reply.contains("the maximum is 100"), "{reply}");
}

#[tokio::test(start_paused = true)]
async fn domain_role_reads_and_releases_its_own_holds() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    let rule = hold(HoldReason::Rule, Some("own.test"));
    let by_rule = site.receive("user@own.test", Some(rule)).await;
    let by_hand = site.receive("user@own.test", None).await;
    let denied = caller.assert_denied("queue-preview", by_hand.named(), "did not hold");
    denied.await;
    caller.get("queue-change", by_hand.change("hold")).await;
    let placed = site.job(&by_hand).await["hold"].take();
    assert_eq!(
        [&placed["reason"], &placed["domain"], &placed["detail"]],
        ["administrator", "own.test", "domain-1"]
    );
    for mail in [by_rule, by_hand] {
        let preview = caller.get("queue-preview", mail.named()).await["queued_preview"].take();
        assert_eq!(preview["text"].as_str().unwrap().trim(), "Pay now");
        assert_eq!(preview["fields"][0]["value"], "CEO <ceo@fraud.test>");
        let read = json!({"id": mail.id, "piece": 1});
        caller.get("queue-read", read).await;
        caller.get("queue-change", mail.change("release")).await;
        assert_eq!(site.job(&mail).await["state"], "waiting");
    }
}

#[tokio::test(start_paused = true)]
async fn domain_role_neither_reads_nor_releases_nor_takes_over_other_holds() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    for (reason, domain, detail) in [
        (HoldReason::Rule, None, ""),
        (HoldReason::Rule, Some("other.test"), ""),
        (HoldReason::Undeliverable, None, "the detail"),
    ] {
        let mail = site.receive("user@own.test", Some(hold(reason, domain))).await;
        let held = caller.get("queue-change", mail.change("hold")).await;
        assert_eq!(held["changed_jobs"], 0);
        for (id, body) in [
            ("queue-preview", mail.named()),
            ("queue-read", json!({"id": mail.id, "piece": 1})),
            ("queue-change", mail.change("release")),
        ] {
            caller.assert_denied(id, body, "the site role").await;
        }
        let shown = caller.get("queue-show", mail.named()).await;
        let seen = &shown["queued_message"]["jobs"][0]["hold"];
        assert_eq!((&seen["domain"], &seen["detail"]), (&Value::Null, &json!(detail)));
    }
    let all = json!({"jobs": site.listed(json!({"state": "held"})).await, "change": "release"});
    let reply = caller.get("queue-change", all).await;
    assert_eq!([&reply["changed_jobs"], &reply["denied_jobs"]], [1, 3]);
}

#[tokio::test(start_paused = true)]
async fn domain_role_deletes_only_its_own_holds_and_undeliverable_mail() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    for (reason, domain) in [
        (HoldReason::Rule, None),
        (HoldReason::Rule, Some("other.test")),
        (HoldReason::Administrator, None),
        (HoldReason::SendingLimit, None),
        (HoldReason::Restore, None),
    ] {
        let mail = site.receive("user@own.test", Some(hold(reason, domain))).await;
        for action in ["delete", "bounce"] {
            let denied = caller.assert_denied("queue-change", mail.change(action), "site role");
            denied.await;
        }
        assert_eq!(site.job(&mail).await["state"], "held");
    }
    for placed in [hold(HoldReason::Rule, Some("own.test")), hold(HoldReason::Undeliverable, None)]
    {
        let mail = site.receive("user@own.test", Some(placed)).await;
        let deleted = caller.get("queue-change", mail.change("delete")).await;
        assert_eq!(deleted["changed_jobs"], 1);
    }
}

#[tokio::test(start_paused = true)]
async fn own_hold_gives_no_access_to_an_administrators_mail() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let mail = caller.site.receive("admin@own.test", None).await;
    caller.get("queue-change", mail.change("hold")).await;
    let denied = caller.assert_denied("queue-preview", mail.named(), "is an administrator");
    denied.await;
    let released = caller.get("queue-change", mail.change("release")).await;
    assert_eq!(released["changed_jobs"], 1);
}

#[tokio::test(start_paused = true)]
async fn own_hold_gives_no_access_to_mail_in_an_administrators_name() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    let admin = Address::parse("admin@own.test").unwrap();
    let admin = Some(site.handler.known_account(&admin).await.unwrap().id);
    for (sender_account, generated_by) in [(admin, None), (None, admin)] {
        let custody = Custody { sender_account, generated_by, ..Custody::default() };
        let rule = Some(hold(HoldReason::Rule, Some("own.test")));
        let mail = site.receive_with("user@own.test", rule, custody).await;
        let denied = caller.assert_denied("queue-preview", mail.named(), "is an administrator");
        denied.await;
    }
}

#[tokio::test(start_paused = true)]
async fn full_batch_of_other_holds_does_not_end_a_bulk_release() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let held = Some(hold(HoldReason::Undeliverable, None));
    let mail = caller.site.receive("user@own.test", held).await;
    let batch = json!({"jobs": vec![&mail.job; CHANGED_MAX], "change": "release"});
    let reply = caller.get("queue-change", batch).await;
    assert_eq!([&reply["changed_jobs"], &reply["denied_jobs"]], [0, 1]);
    assert_eq!(caller.site.job(&mail).await["state"], "held");
}

#[tokio::test(start_paused = true)]
async fn hold_and_recipient_follow_renames_but_not_a_reused_name() {
    let mut caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    site.add_plain_domain("old.test").await;
    site.add_plain_domain("new.test").await;
    site.run("account-add", json!({"address": "bob@old.test"})).await;
    let rule = hold(HoldReason::Rule, Some("old.test"));
    let mail = site.receive("bob@old.test", Some(rule)).await;
    site.advance_log_time(Duration::from_secs(3600));
    #[rustfmt::skip]
    let requests = [
        // With a key, the rename need not generate an RSA key.
        ("dkim-create", json!({"domain": "new.test", "algorithms": ["ed25519"], "selector": "x"})),
        ("lifecycle/account-rename", json!({"from": "bob@old.test", "to": "rob@old.test"})),
        ("lifecycle/domain-rename", json!({"from": "old.test", "to": "new.test"})),
    ];
    for (id, body) in requests {
        site.run(id, body).await;
    }
    assert_eq!(site.job(&mail).await["hold"]["domain"], "new.test");
    site.run("lifecycle/domain-alias-remove", json!({"alias": "old.test"})).await;
    site.add_plain_domain("old.test").await;
    let job = site.job(&mail).await;
    assert_eq!(job["recipients"][0]["address"], "rob@new.test");
    assert_eq!(job["hold"]["domain"], "new.test");
    assert_eq!(site.listed(json!({"to": "rob@new.test"})).await, [json!(mail.job)]);
    assert!(site.listed(json!({"to": "old.test"})).await.is_empty());

    let successor = grant(Role::Domain, Some(&["old.test", "own.test"]));
    caller.token = caller.site.token(&successor).await;
    let denied = caller.assert_denied("queue-preview", mail.named(), "no such queued message");
    denied.await;
    let owner = grant(Role::Domain, Some(&["new.test", "own.test", "other.test"]));
    caller.token = caller.site.token(&owner).await;
    let released = caller.get("queue-change", mail.change("release")).await;
    assert_eq!(released["changed_jobs"], 1);
}

#[tokio::test(start_paused = true)]
async fn domain_role_ends_only_its_own_account_holds() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let user = json!({"address": "user@own.test"});
    let placed = caller.get("sending/hold", user.clone()).await;
    assert_eq!(placed["sending_reply"]["hold"]["domain"], "own.test");
    let ended = caller.get("sending/release", user.clone()).await;
    assert_eq!(ended["sending_reply"]["changed"], true);

    caller.get("sending/hold", user.clone()).await;
    caller.site.run("sending/hold", user.clone()).await;
    caller.get("sending/hold", user.clone()).await;
    caller.assert_denied("sending/release", user, "the site role").await;
}

#[tokio::test(start_paused = true)]
async fn changes_name_the_mail_in_each_domains_audit_log_and_the_administrator_in_the_trace() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    let (root, recorder) = (site.token(&RoleGrant::SITE).await, site.record());
    let mail = site.receive("user@own.test", None).await;
    caller.get("queue-change", mail.change("hold")).await;
    caller.get("queue-change", mail.change("release")).await;
    let delete = json!({"jobs": [site.jobs[1], mail.job], "change": "delete"});
    assert_eq!(site.call(&root, "queue-change", &delete).await.0, 200);
    recorder.stop().await;

    let search = json!({"text": "delete"});
    let entries = caller.get("trace/audit", search.clone()).await;
    let entries = entries["trace_reply"]["audit"]["entries"].as_array().unwrap();
    let expected =
        format!("Delete (own.test: {} from <ceo@fraud.test> to user@own.test)", mail.job);
    assert_eq!(Vec::from_iter(entries.iter().map(|of| &of["subject"])), [&json!(expected)]);
    let all = site.run("trace/audit", search).await.to_string();
    assert!(all.contains("from <user@other.test> to canary@remote.test"), "{all}");

    let trace = caller.get("trace/search", json!({"query": "h.1", "limit": 1})).await;
    let events = trace["trace_reply"]["trace"]["messages"][0]["events"].as_array();
    let steps = events.unwrap().iter().map(|event| &event["steps"][0]);
    let line =
        |step: &Value| ["step", "recipient", "text"].map(|of| step[of].as_str().unwrap()).join(" ");
    assert_eq!(
        BTreeSet::from_iter(steps.map(line)),
        [
            "held user@own.test by administrator domain-1",
            "released user@own.test by administrator domain-1",
            "deleted user@own.test by administrator site-0, without a bounce",
        ]
        .map(str::to_owned)
        .into()
    );
}

#[tokio::test(start_paused = true)]
async fn history_and_held_mail_follow_a_rename_but_not_a_reused_name() {
    use mailrook_store_api::meta::MetaCommand;
    use mailrook_trace::{EventClass, TraceEvent, TraceStep};

    let mut caller = Caller::new(&RoleGrant::SITE).await;
    let (bob, eve) = ("bob@old.test", "eve@old.test");
    caller.site.add_plain_domain("old.test").await;
    let recorder = caller.site.record();
    for address in [bob, eve] {
        caller.get("account-add", json!({"address": address})).await;
    }
    let event = TraceEvent {
        steps: vec![TraceStep::for_address("stored", bob, "in INBOX")],
        ..TraceEvent::new("t.1")
    };
    recorder.tracer().record(EventClass::Mail, event);
    recorder.stop().await;
    let site = &caller.site;
    let followed = site.receive(bob, Some(hold(HoldReason::Rule, None))).await;
    let orphaned = site.receive(eve, Some(hold(HoldReason::Undeliverable, None))).await;
    site.run("account-remove", json!({"address": eve})).await;

    site.advance_log_time(Duration::from_secs(120));
    let [from, to] = ["old.test", "new.test"].map(|name| Domain::parse(name).unwrap());
    let rename = MetaCommand::RenameDomain { from, to };
    site.handler.directory.command(rename).await.unwrap();
    let owner = grant(Role::Domain, Some(&["new.test"]));
    caller.token = caller.site.token(&owner).await;
    assert_eq!(caller.history_counts(bob).await, [1, 1]);
    caller.get("queue-show", orphaned.named()).await;

    let alias = json!({"alias": "old.test"});
    caller.site.run("lifecycle/domain-alias-remove", alias).await;
    caller.site.add_plain_domain("old.test").await;
    caller.get("queue-show", followed.named()).await;
    let successor = grant(Role::Domain, Some(&["old.test", "own.test"]));
    caller.token = caller.site.token(&successor).await;
    assert_eq!(caller.history_counts(bob).await, [0, 0]);
    let denied = caller.assert_denied("queue-show", orphaned.named(), "no such queued message");
    denied.await;
}

impl Caller {
    /// Counts the traced messages and the audit entries that the caller sees of an address.
    pub(super) async fn history_counts(&self, address: &str) -> [usize; 2] {
        let search = json!({"query": address, "limit": 5});
        let trace = self.get("trace/search", search).await;
        let audit = self.get("trace/audit", json!({"text": address})).await;
        let messages = &trace["trace_reply"]["trace"]["messages"];
        let entries = &audit["trace_reply"]["audit"]["entries"];
        [messages, entries].map(|rows| rows.as_array().unwrap().len())
    }
}

#[tokio::test(start_paused = true)]
async fn quarantine_keeps_its_reason_when_the_site_takes_it_over() {
    let site = Box::pin(Site::new()).await;
    let rule = hold(HoldReason::Rule, Some("own.test"));
    let mail = site.receive("user@own.test", Some(rule)).await;
    site.run("queue-change", mail.change("hold")).await;
    let shown = site.job(&mail).await["hold"].take();
    assert_eq!([&shown["reason"], &shown["detail"]], ["rule", "the detail"]);
    assert_eq!(shown["domain"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn domain_role_cannot_delete_the_copy_of_a_recipient_who_has_left() {
    let caller = Box::pin(Caller::new(&own(Role::Domain))).await;
    let site = &caller.site;
    site.add_plain_domain("new.test").await;
    site.run("account-add", json!({"address": "bob@new.test"})).await;
    let [stayed, former, current] =
        ["user@own.test", "bob@own.test", "bob@new.test"].map(|to| Address::parse(to).unwrap());
    let account = site.handler.known_account(&current).await.unwrap().id;
    let body = PreparedMessage::new(PHISHING.as_bytes()).unwrap().into();
    let (needs, lifetime) = (TransportRequirements::default(), Duration::from_secs(3600));
    let mut mail = OutgoingMessage::new_dsn(stayed, body, needs, "", Timestamp::now(), lifetime);
    let mut moved = mail.jobs[0].recipients[0].clone();
    moved.address = former;
    moved.target = Some(LocalTarget { account, filing: None });
    mail.jobs[0].recipients.push(moved);
    let queued = site.handler.queue.enqueue(mail, None, None).await.unwrap();
    let id = QueuedMessageName { shard: queued.shard, id: queued.message.unwrap() };

    let mut delete = json!({"jobs": [format!("{id}.0")], "change": "delete"});
    assert_eq!(caller.get("queue-change", delete.clone()).await["changed_jobs"], 0);
    delete["recipient"] = json!("user@own.test");
    assert_eq!(caller.get("queue-change", delete).await["changed_jobs"], 1);
    assert_eq!(site.listed(json!({"to": "bob@new.test"})).await.len(), 1);
}
