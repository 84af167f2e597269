//! Controls of the site over a hosted domain, and what the domain's role may do within them.

use bytes::Bytes;
use mailrook_directory::domain_controls::is_suspended;
use mailrook_store_api::{DeliveryRequest, MailboxRecipient, PreparedMessage};
use mailrook_types::{Address, Domain, Flags, Timestamp};

use super::*;

const PHISHING: &str = "From: ceo@fraud.test\r\nSubject: Pay now\r\n\r\ntext\r\n";

impl Caller {
    async fn assert_refused(&self, id: &str, body: Value, reason: &str) {
        let (status, reply) = self.call(id, &body).await;
        assert!(matches!(status, 400 | 409) && reply.contains(reason), "{id} {body}: {reply}");
    }

    async fn usage(&self) -> Value {
        let mut reply = self.get("hosting/usage", own_domain()).await;
        reply["hosting_reply"]["usage"].take()
    }

    /// Stores [`PHISHING`] in an account's INBOX.
    async fn deliver_phishing(&self, to: &str) {
        let (handler, to) = (&self.site.handler, Address::parse(to).unwrap());
        let delivery = DeliveryRequest {
            message: PreparedMessage::new(PHISHING.as_bytes()).unwrap().into(),
            received: Timestamp::now(),
            key: None,
            begun: None,
            recipients: vec![MailboxRecipient {
                account: handler.known_account(&to).await.unwrap().id,
                mailbox: None,
                instead_of: None,
                prefix: Bytes::new(),
                flags: Flags::default(),
            }],
            confirmed_acks: Vec::new(),
        };
        let store = &handler.mailstore;
        let mut sequence = store.open_operation_sequence().await.unwrap();
        store.deliver(&mut sequence, delivery).await.unwrap();
    }
}

fn own_domain() -> Value {
    json!({"domain": "own.test"})
}

/// Returns the mailbox of a message that a search has found.
fn location_of(found: &Value) -> Value {
    let fields = ["account", "account_id", "mailbox", "mailbox_id", "uid_validity"];
    Value::from_iter(fields.map(|name| (name, found[name].clone())))
}

fn results(reply: &Value) -> Vec<&str> {
    let outcomes = reply["imported_accounts"].as_array().unwrap().iter();
    outcomes.map(|of| of["result"].as_str().unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn account_limit_stops_additions_imports_team_mailboxes_renames_and_restores() {
    let both = grant(Role::Domain, Some(&["own.test", "other.test"]));
    let mut caller = Caller::new(&both).await;
    let most = caller.usage().await["accounts"].as_u64().unwrap() + 2;
    let limit = json!({"domain": "own.test", "accounts": most});
    let denied = caller.assert_denied("hosting/limit", limit.clone(), "the site role");
    denied.await;
    caller.site.run("hosting/limit", limit).await;

    let accounts = Vec::from_iter((0..8).map(|n| json!({"address": format!("u{n}@own.test")})));
    let reply = caller.get("account-import", json!({"accounts": accounts})).await;
    let added = results(&reply).into_iter().filter(|of| *of == "added");
    assert_eq!(added.count(), 2, "{reply}");
    let new = "new@own.test";
    for (id, body) in [
        ("account-add", json!({"address": new})),
        ("delegation/team-add", json!({"address": new, "members": ["peer@own.test"]})),
        ("lifecycle/account-rename", json!({"from": "peer@other.test", "to": new})),
    ] {
        caller.assert_refused(id, body, "limit reached").await;
    }
    caller.token = caller.site.token(&RoleGrant::SITE).await;
    let step = json!({"step": "account", "enabled": true, "passwords": []});
    let restore = json!({"user": "restoring-1@own.test", "step": step});
    caller.assert_refused("restore", restore, "limit reached").await;
    let usage = caller.usage().await;
    assert_eq!([&usage["accounts"], &usage["limits"]["accounts"]], [most; 2]);
}

#[tokio::test(start_paused = true)]
async fn storage_limit_lets_the_domain_role_divide_it() {
    let caller = Caller::new(&own(Role::Domain)).await;
    caller.deliver_phishing("peer@own.test").await;
    let usage = caller.usage().await;
    let sum = usage["accounts"].as_u64().unwrap() * 1000;
    assert_eq!(usage["allocated_bytes"], sum);
    assert_eq!(usage["used_bytes"], PHISHING.len());
    let limit = json!({"domain": "own.test", "storage_bytes": sum + 500});
    caller.site.run("hosting/limit", limit).await;

    let quota = |bytes| json!({"address": "peer@own.test", "quota_bytes": bytes});
    caller.get("account-quota", quota(1500)).await;
    for (id, body) in [
        ("account-quota", quota(1501)),
        ("account-add", json!({"address": "new@own.test"})),
        ("quota/default-set", json!({"domain": "own.test", "bytes": 1001})),
    ] {
        caller.assert_refused(id, body, "above its storage limit").await;
    }
    assert_eq!(caller.usage().await["allocated_bytes"], sum + 500);
}

#[tokio::test(start_paused = true)]
async fn restore_borrows_the_unallocated_storage() {
    let mut caller = Caller::new(&own(Role::Domain)).await;
    caller.token = caller.site.token(&RoleGrant::SITE).await;
    let sum = caller.usage().await["allocated_bytes"].as_u64().unwrap();
    let limit = json!({"domain": "own.test", "storage_bytes": sum + 2500});
    caller.site.run("hosting/limit", limit).await;
    let unlimited = mailrook_admin_api::QUOTA_UNLIMITED;
    let stage = |user: &str| {
        json!({"user": user, "step": {"step": "account", "enabled": false, "passwords": [],
            "quota_bytes": unlimited, "quota_messages": unlimited}})
    };
    let staged = "restoring-1@own.test";
    caller.get("restore", stage(staged)).await;
    assert_eq!(caller.usage().await["allocated_bytes"], sum + 2500);
    let second = stage("restoring-2@own.test");
    caller.assert_refused("restore", second, "above its storage limit").await;

    let quota = json!({"address": staged, "quota_bytes": 1500});
    caller.get("account-quota", quota).await;
    let rename = json!({"from": staged, "to": "back@own.test"});
    caller.get("lifecycle/account-rename", rename).await;
    assert_eq!(caller.usage().await["allocated_bytes"], sum + 1500);
}

#[tokio::test(start_paused = true)]
async fn import_fills_the_last_place_in_file_order() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let most = caller.usage().await["accounts"].as_u64().unwrap() + 1;
    let limit = json!({"domain": "own.test", "accounts": most});
    caller.site.run("hosting/limit", limit).await;
    // Hashing makes the first row the slower one.
    let accounts = json!([{"address": "a@own.test", "password": {"plaintext": "correct horse"}},
        {"address": "b@own.test"}]);
    let reply = caller.site.run("account-import", json!({"accounts": accounts}));
    assert_eq!(results(&reply.await), ["added", "failed"]);
}

#[tokio::test(start_paused = true)]
async fn default_quota_of_the_domain_role_stays_within_the_sites() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let default = |bytes: Value| json!({"domain": "own.test", "bytes": bytes});
    let set = async |bytes: Value| {
        let mut reply = caller.get("quota/default-set", default(bytes)).await;
        reply["quota_reply"]["default_set"]["default"]["bytes"].take()
    };
    assert_eq!(set(json!(400)).await, 400);
    assert_eq!(set(json!(900)).await, 900);
    // The site's change of the other limit leaves the ceiling as it is.
    let messages = json!({"domain": "own.test", "messages": 7});
    caller.site.run("quota/default-set", messages).await;
    let quota = json!({"address": "peer@own.test", "quota_bytes": 1000});
    caller.get("account-quota", quota).await;
    for (body, reason) in [
        (default(json!(1001)), "above 1000 bytes"),
        (default(json!("none")), "above 1000 bytes"),
        (json!({"domain": "own.test", "messages": 8}), "above 7 messages"),
        (json!({"bytes": 1}), "whole site"),
    ] {
        caller.assert_denied("quota/default-set", body, reason).await;
    }
    assert_eq!(set(json!("default")).await, 1000);
    set(json!(900)).await;
    caller.site.run("quota/default-set", default(json!(500))).await;
    let denied = caller.assert_denied("quota/default-set", default(json!(501)), "above 500");
    denied.await;
}

#[tokio::test(start_paused = true)]
async fn import_fails_only_the_accounts_that_the_domain_role_cannot_manage() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let password = json!({"hash": "{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI="});
    let accounts = json!([
        {"address": "admin@own.test", "password": password},
        {"address": "new@own.test", "password": password},
        {"address": "archive@own.test", "disabled": true},
        {"address": "big@own.test", "quota_bytes": 0},
        {"address": "peer@own.test", "quota_bytes": 10},
    ]);
    let reserved = caller.site.reserved_state().await;
    let reply = caller.get("account-import", json!({"accounts": accounts})).await;
    assert_eq!(results(&reply), ["failed", "added", "failed", "failed", "updated"]);
    assert_eq!(caller.site.reserved_state().await, reserved);
    for (account, reason) in [
        (json!({"address": "new@other.test"}), "does not cover"),
        (json!({"address": "far@own.test", "backend": "old"}), "the site role"),
    ] {
        let body = json!({"accounts": [account]});
        caller.assert_denied("account-import", body, reason).await;
    }
}

#[tokio::test(start_paused = true)]
async fn domain_role_removes_phishing_mail_except_from_protected_accounts() {
    let caller = Caller::new(&own(Role::Domain)).await;
    for to in ["admin@own.test", "archive@own.test", "peer@own.test", "peer@other.test"] {
        caller.deliver_phishing(to).await;
    }
    let search = json!({"domain": "own.test", "from": "fraud.test"});
    let reply = caller.get("message/search", search).await;
    let page = &reply["message_reply"]["found"];
    let accounts = |rows: &Value| {
        Vec::from_iter(rows.as_array().unwrap().iter().map(|of| of["account"].clone()))
    };
    assert_eq!(accounts(&page["messages"]), ["peer@own.test"]);
    let unsearched = accounts(&page["unsearched"]);
    for account in ["admin@own.test", "archive@own.test"] {
        assert!(unsearched.contains(&json!(account)), "{page}");
        let named = json!({"accounts": [account]});
        caller.assert_denied("message/search", named, "site role").await;
    }

    let everywhere = json!({"from": "fraud.test"});
    let all = caller.site.run("message/search", everywhere.clone()).await;
    for found in all["message_reply"]["found"]["messages"].as_array().unwrap() {
        let location = location_of(found);
        let read = json!({"location": location, "uid": found["uid"]});
        caller.assert_denied("message/read", read, "the site role").await;
        let remove = json!({"location": location, "uids": [[found["uid"], found["uid"]]]});
        let (status, _) = caller.call("message/remove", &remove).await;
        let is_own = found["account"] == "peer@own.test";
        assert_eq!(status, if is_own { 200 } else { 403 }, "{found}");
    }
    let left = caller.site.run("message/search", everywhere).await;
    assert_eq!(accounts(&left["message_reply"]["found"]["messages"]).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn account_under_a_control_of_the_site_is_neither_removed_nor_renamed() {
    let peer = "peer@own.test";
    for (control, body) in [
        ("journal/add", json!({"to": "a@remote.test", "account": peer})),
        ("sending/hold", json!({"address": peer})),
        ("account-enable", json!({"address": peer, "enabled": false})),
    ] {
        let caller = Caller::new(&own(Role::Domain)).await;
        let root = caller.site.token(&RoleGrant::SITE).await;
        assert_eq!(caller.site.call(&root, control, &body).await.0, 200);
        let rename = json!({"from": peer, "to": "new@own.test"});
        for (id, body) in
            [("account-remove", json!({"address": peer})), ("lifecycle/account-rename", rename)]
        {
            caller.assert_denied(id, body, "requires the site role").await;
        }
    }
    let caller = Caller::new(&own(Role::Domain)).await;
    caller.get("sending/hold", json!({"address": peer})).await;
    let disable = json!({"address": peer, "enabled": false});
    caller.get("account-enable", disable).await;
    caller.get("account-remove", json!({"address": peer})).await;
}

#[tokio::test(start_paused = true)]
async fn account_that_the_site_disabled_is_not_opened_to_others() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let (user, peer) = ("user@own.test", "peer@own.test");
    let disable = json!({"address": user, "enabled": false});
    caller.site.run("account-enable", disable).await;
    #[rustfmt::skip]
    let requests = [
        ("forward-set", json!({"address": "user@alias.own.test", "targets": [peer]})),
        ("mailbox-share", json!({"owner": user, "mailbox": "INBOX", "with": peer, "rights": "lr"})),
        ("sieve-put", json!({"owner": user, "name": "x", "script": ""})),
        ("sieve-activate", json!({"address": user, "name": "x"})),
        ("delegation/share", json!({"owner": user, "grantee": peer})),
        ("delegation/send-as-add", json!({"address": user, "grantee": peer})),
        ("delegation/team-add", json!({"address": user, "members": [peer]})),
        ("password-remove", json!({"address": user, "name": "main"})),
        ("lifecycle/account-offboard", json!({"address": user, "hand_over_to": peer})),
    ];
    for (id, body) in requests {
        caller.assert_denied(id, body, "the disabled account").await;
    }
    let share = json!({"owner": user, "grantee": peer});
    caller.get("delegation/unshare", share).await;

    let team = |member: &str| json!({"address": "team@own.test", "members": [member]});
    caller.site.run("delegation/team-add", team(peer)).await;
    caller.get("delegation/team-add", team("list@own.test")).await;
}

#[tokio::test(start_paused = true)]
async fn import_by_the_site_takes_over_a_disable_of_the_domain() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let enable = |enabled: bool| json!({"address": "peer@own.test", "enabled": enabled});
    caller.get("account-enable", enable(false)).await;
    let import = json!({"accounts": [{"address": "peer@own.test", "disabled": true}]});
    for result in ["updated", "unchanged"] {
        let reply = caller.site.run("account-import", import.clone()).await;
        assert_eq!(results(&reply), [result]);
    }
    caller.assert_refused("account-enable", enable(true), "disabled by the site").await;
}

#[tokio::test(start_paused = true)]
async fn audit_log_of_a_domain_shows_rebinds_and_removals_but_no_searches() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let peer = "peer@own.test";
    caller.deliver_phishing(peer).await;
    let recorder = caller.site.record();
    caller.get("sso-rebind", json!({"address": peer})).await;
    let search = json!({"accounts": [peer], "from": "fraud.test"});
    let reply = caller.get("message/search", search).await;
    let found = &reply["message_reply"]["found"]["messages"][0];
    let uids = json!([[found["uid"], found["uid"]]]);
    let remove = json!({"location": location_of(found), "uids": uids});
    caller.get("message/remove", remove).await;
    recorder.stop().await;

    let reply = caller.get("trace/audit", json!({"text": peer})).await;
    let entries = reply["trace_reply"]["audit"]["entries"].as_array().unwrap();
    assert_eq!(
        BTreeSet::from_iter(entries.iter().map(|of| of["command"].as_str().unwrap())),
        BTreeSet::from(["message-remove", "sso-rebind"])
    );
}

#[tokio::test(start_paused = true)]
async fn account_cannot_leave_a_journaled_or_suspended_domain() {
    for (control, body) in [
        ("journal/add", json!({"to": "a@remote.test", "domain": "own.test"})),
        ("hosting/suspend", own_domain()),
    ] {
        let caller = Caller::new(&grant(Role::Domain, Some(&["own.test", "other.test"]))).await;
        caller.site.run(control, body).await;
        let rename = |to: &str| json!({"from": "peer@own.test", "to": to});
        let away = rename("new@other.test");
        let denied =
            caller.assert_denied("lifecycle/account-rename", away, "requires the site role");
        denied.await;
        caller.get("lifecycle/account-rename", rename("new@own.test")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn unmoved_account_stays_under_its_domains_journal_and_rules_during_a_rename() {
    use mailrook_store_api::meta::{MetaCommand, NewAccount, RENAME_STEP_RECORDS};

    let caller = Caller::new(&grant(Role::Domain, Some(&["own.test", "other.test"]))).await;
    let journal = json!({"to": "a@remote.test", "domain": "own.test"});
    caller.site.run("journal/add", journal).await;
    let conditions = json!({"sender": "spam.test"});
    let rule = json!({"scope": own_domain(), "conditions": conditions, "action": "reject"});
    caller.site.run("rule/add", json!({"rule": rule})).await;
    let alias = json!({"address": "via@other.test", "targets": ["peer@own.test"]});
    caller.site.run("alias-add", alias).await;
    let directory = &caller.site.handler.directory;
    // These fill the first step, which leaves `peer` under the old name.
    for number in 0..RENAME_STEP_RECORDS {
        let add = MetaCommand::AddAccount(NewAccount {
            address: Address::parse(&format!("a{number}@own.test")).unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        });
        directory.command(add).await.unwrap();
    }
    let [from, to] = ["own.test", "new.test"].map(|name| Domain::parse(name).unwrap());
    let step = directory.command(MetaCommand::RenameDomain { from, to });
    step.await.unwrap();
    let away = json!({"from": "peer@own.test", "to": "new@other.test"});
    let denied = caller.assert_denied("lifecycle/account-rename", away, "renaming peer@own.test");
    denied.await;
    for recipient in ["peer@own.test", "peer@new.test", "via@other.test"] {
        let test = json!({"message": {"sender": "eve@spam.test", "recipient": recipient}});
        let tested = caller.site.run("rule/test", test).await;
        assert_eq!(tested["rule_reply"]["destinations"][0]["action"], "reject");
    }
}

#[tokio::test(start_paused = true)]
async fn suspension_covers_alias_domains_and_only_the_site_ends_it() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    let states = async || {
        let mut states = Vec::new();
        for name in ["own.test", "alias.own.test", "other.test"] {
            let domain = Domain::parse(name).unwrap();
            states.push(is_suspended(&*site.handler.directory, &domain).await.unwrap());
        }
        states
    };
    assert_eq!(states().await, [false; 3]);
    let suspend = json!({"domain": "own.test", "reason": "unpaid"});
    site.run("hosting/suspend", suspend).await;
    let again = site.run("hosting/suspend", own_domain()).await;
    assert_eq!(again["hosting_reply"]["suspension"]["changed"], false);
    assert_eq!(states().await, [true, true, false]);
    let listed = caller.get("domain-list", json!({})).await;
    for domain in listed["domains"].as_array().unwrap() {
        assert_eq!(domain["suspension"]["reason"], "unpaid");
    }
    let denied = caller.assert_denied("hosting/resume", own_domain(), "the site role");
    denied.await;
    site.run("hosting/resume", own_domain()).await;
    assert_eq!(states().await, [false; 3]);
}

fn enforced_rule(scope: &Value) -> Value {
    let conditions = json!({"sender": "spam.test"});
    json!({"rule": {"scope": scope, "conditions": conditions, "action": "reject", "enforced": true}})
}

#[tokio::test(start_paused = true)]
async fn domain_role_cannot_override_an_enforced_rule() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let conditions = json!({"sender": "eve@spam.test"});
    let junk = json!({"scope": own_domain(), "conditions": conditions, "action": "junk"});
    caller.get("rule/add", json!({"rule": junk})).await;
    let own_rule = enforced_rule(&own_domain());
    caller.assert_refused("rule/add", own_rule, "only a rule of the site").await;
    let mut rule = enforced_rule(&json!({}));
    for (enforced, action) in [(false, "junk"), (true, "reject")] {
        rule["rule"]["enforced"] = json!(enforced);
        let added = caller.site.run("rule/add", rule.clone()).await;
        let message = json!({"sender": "eve@spam.test", "recipient": "peer@own.test"});
        let tested = caller.get("rule/test", json!({"message": message})).await;
        assert_eq!(tested["rule_reply"]["destinations"][0]["action"], action);
        if enforced {
            let id = &tested["rule_reply"]["destinations"][0]["rule_id"];
            assert_eq!(id.as_str().unwrap(), added["rule_reply"]["rule"]["id"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rename_cannot_escape_an_enforced_rule() {
    for (side, pattern, to, status) in [
        ("sender", "peer@own.test", "new@own.test", 403),
        ("recipient", "peer@alias.own.test", "new@own.test", 403),
        ("sender", "@own.test", "new@other.test", 403),
        ("sender", "@own.test", "new@own.test", 200),
    ] {
        let caller = Caller::new(&grant(Role::Domain, Some(&["own.test", "other.test"]))).await;
        let mut rule = enforced_rule(&json!({}));
        rule["rule"]["conditions"] = json!({side: pattern});
        caller.site.run("rule/add", rule).await;
        let rename = json!({"from": "peer@own.test", "to": to});
        let (found, reply) = caller.call("lifecycle/account-rename", &rename).await;
        assert_eq!(found, status, "{side} {pattern}, {to}: {reply}");
    }
}
