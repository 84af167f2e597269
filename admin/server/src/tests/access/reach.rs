//! Protection of the addresses whose control reaches beyond a role's scope.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::AdminRequest;
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{
    Credential, FeatureLevels, MetaCommand, MetaReply, NewAccount, NodeDescription,
};
use mailrook_types::{Address, Domain, NodeId};

use super::*;
use crate::NodeAddresses;

const USER: &str = "user@own.test";
const PEER: &str = "peer@own.test";

impl Caller {
    /// Domain role, on a site with further accounts in `own.test`.
    async fn with_accounts(names: &[&str]) -> Caller {
        let caller = Caller::new(&own(Role::Domain)).await;
        for name in names {
            let account = json!({"address": format!("{name}@own.test")});
            caller.site.run("account-add", account).await;
        }
        caller
    }

    async fn assert_protected(&self, address: &str, reason: &str) {
        let reset = json!({"address": address, "name": "main", "password": "x"});
        self.assert_denied("password-set", reset, reason).await;
    }

    async fn assert_manageable(&self, address: &str) {
        self.get("vacation-off", json!({"address": address})).await;
    }
}

impl Site {
    async fn forward(&self, from: &str, to: &[&str]) {
        self.run("forward-set", json!({"address": from, "targets": to})).await;
    }

    async fn publish_node(&self, node: &str, masters: &[&str], mail_to: Option<&str>) {
        let address = |text: &str| Address::parse(text).unwrap();
        let published = NodeAddresses {
            node: node.to_owned(),
            hostname: Domain::parse("m.test").unwrap(),
            masters: masters.iter().copied().map(address).collect(),
            local_mail_to: mail_to.map(address),
            rewritten: Vec::new(),
            named: Vec::new(),
            rewrites: Vec::new(),
        };
        let put = policies::put(NodeAddresses::key(node), &published);
        let changed = policies::change(&*self.handler.directory, vec![put]).await;
        changed.unwrap().unwrap();
    }

    /// Runs the publishing job, and lists each published node with its number of masters.
    async fn published_masters(&self) -> Vec<(String, usize)> {
        self.handler.publish_site_addresses().await.unwrap();
        let all = policies::list::<NodeAddresses>(&*self.handler.directory, None).await;
        let all = all.unwrap().into_iter().map(|record| record.value);
        all.map(|of| (of.node, of.masters.len())).collect()
    }
}

fn redirect(owner: &str, to: &str) -> Value {
    let script = STANDARD.encode(format!("redirect \"{to}\";"));
    json!({"owner": owner, "name": "on", "script": script})
}

#[tokio::test(start_paused = true)]
async fn master_is_protected_from_lesser_roles() {
    for grant in [grant(Role::HelpDesk, None), own(Role::Domain)] {
        let caller = Caller::new(&grant).await;
        caller.assert_manageable(PEER).await;
        caller.site.set_masters(&["Peer@alias.own.test"]);
        caller.assert_protected(PEER, "is a master user").await;
        let lockout = json!({"address": PEER, "password": "x"});
        let denied = caller.assert_denied("account-lockout", lockout, "master");
        denied.await;
    }
}

#[tokio::test(start_paused = true)]
async fn master_listed_by_ldap_login_name_is_protected() {
    const SYNCED: &str = "synced@own.test";
    let caller = Caller::new(&own(Role::Domain)).await;
    let handler = &caller.site.handler;
    let add = MetaCommand::AddAccount(NewAccount {
        address: Address::parse(SYNCED).unwrap(),
        credential: Some(Credential::ldap("id")),
        quota_storage_bytes: None,
        quota_messages: None,
    });
    let added = handler.directory.command(add).await.unwrap();
    let MetaReply::Account(record) = added else {
        panic!("{added:?}");
    };
    let mut users = [mailrook_test_ldap::user("id", SYNCED)];
    users[0].logins = vec!["asmith@corp.test".to_owned(), "user".to_owned()];
    let tables = &*handler.tables;
    let stored = mailrook_auth::store_ldap_login_names(tables, &users, |_| Some(record.id));
    stored.await.unwrap();
    // The second is the name `user` with a default domain.
    for listed in ["ASmith@corp.test", "user@corp.test"] {
        caller.site.set_masters(&[listed]);
        caller.assert_protected(SYNCED, "is a master user").await;
    }
    // An account's address takes precedence over a login name.
    caller.site.set_masters(&[USER]);
    caller.assert_manageable(SYNCED).await;
}

#[tokio::test(start_paused = true)]
async fn settings_of_another_node_protect_even_unused_addresses() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let published = caller.site.publish_node("m2", &["new@own.test"], Some(PEER));
    published.await;
    caller.assert_protected(PEER, "root user").await;
    for (id, body) in [
        ("account-add", json!({"address": "new@own.test"})),
        ("lifecycle/account-rename", json!({"from": USER, "to": "new@own.test"})),
    ] {
        caller.assert_denied(id, body, "the site role").await;
    }
    let catch_all = json!({"domain": "own.test", "target": USER});
    caller.get("domain-catch-all", catch_all).await;
}

#[tokio::test(start_paused = true)]
async fn node_publishes_its_masters_and_drops_those_of_former_nodes() {
    let site = Site::without_domains();
    let node = NodeDescription {
        id: NodeId(1),
        name: "m1".to_owned(),
        address: "m.test:7700".to_owned(),
        zone: "a".to_owned(),
        levels: FeatureLevels { lowest: 1, highest: u32::MAX },
    };
    let announced = site.handler.directory.command(MetaCommand::AnnounceNode(node));
    announced.await.unwrap();
    site.set_masters(&[PEER]);
    site.publish_node("gone", &[USER], None).await;
    assert_eq!(site.published_masters().await, [("m1".to_owned(), 1)]);
    site.set_masters(&[]);
    assert_eq!(site.published_masters().await, [("m1".to_owned(), 0)]);
}

#[tokio::test(start_paused = true)]
async fn privileged_mail_protects_every_hop_until_its_route_ends() {
    let caller = Caller::with_accounts(&["a", "b", "c", "d"]).await;
    let site = &caller.site;
    let alias = json!({"address": "audit@own.test", "targets": ["a+in@alias.own.test"]});
    site.run("alias-add", alias).await;
    site.forward("archive@own.test", &["audit@own.test"]).await;
    site.forward("a@own.test", &["b@own.test"]).await;
    site.run("sieve-put", redirect("b@own.test", "c@own.test")).await;
    let activate = json!({"address": "b@own.test", "name": "on"});
    site.run("sieve-activate", activate).await;
    // Delegation continues the path.
    let share = json!({"owner": "c@own.test", "grantee": "d@own.test"});
    site.run("delegation/share", share).await;
    let hops = ["a@own.test", "b@own.test", "c@own.test", "d@own.test"];
    for hop in hops.into_iter().chain(["audit@own.test", "c+x@own.test"]) {
        caller.assert_protected(hop, "journal recipient").await;
    }
    caller.assert_manageable(USER).await;
    site.forward("archive@own.test", &[]).await;
    for hop in hops {
        caller.assert_manageable(hop).await;
    }
}

#[tokio::test(start_paused = true)]
async fn redirect_in_a_shared_script_protects_its_target() {
    let caller = Caller::new(&own(Role::Domain)).await;
    for (owner, target, reason) in [
        ("site", PEER, "site-wide Sieve redirect"),
        // This script also runs for `admin@own.test`.
        ("own.test", USER, "administrator"),
    ] {
        caller.assert_manageable(target).await;
        let mut script = redirect(owner, target);
        script["name"] = json!("after");
        caller.site.run("sieve-put", script).await;
        caller.assert_protected(target, reason).await;
        let script = json!({"owner": owner, "name": "after"});
        caller.site.run("sieve-remove", script).await;
        caller.assert_manageable(target).await;
    }
}

#[tokio::test(start_paused = true)]
async fn alias_for_a_privileged_subaddress_protects_its_target() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let alias = json!({"address": "admin+alerts@own.test", "targets": [PEER]});
    caller.site.run("alias-add", alias).await;
    caller.assert_protected(PEER, "administrator").await;
}

#[tokio::test(start_paused = true)]
async fn catch_all_on_a_privileged_route_is_protected() {
    let caller = Caller::with_accounts(&["rest"]).await;
    let catch_all = |target| json!({"domain": "own.test", "target": target});
    caller.get("domain-catch-all", catch_all("rest@own.test")).await;
    let site = &caller.site;
    site.forward("admin@own.test", &["typo@own.test"]).await;
    for address in ["typo@own.test", "rest@own.test"] {
        caller.assert_protected(address, "administrator").await;
    }
    let denied = caller.assert_denied("domain-catch-all", catch_all(USER), "administrator");
    denied.await;
}

#[tokio::test(start_paused = true)]
async fn delegate_of_a_delegate_is_protected() {
    let caller = Caller::with_accounts(&["a", "b"]).await;
    for (owner, grantee) in [
        ("archive@own.test", "a@own.test"),
        ("a@own.test", "b@own.test"),
        ("b@own.test", "a@own.test"),
    ] {
        let share = json!({"owner": owner, "grantee": grantee});
        caller.site.run("delegation/share", share).await;
    }
    let reason = "delegate of a journal recipient";
    caller.assert_protected("b@own.test", reason).await;
}

#[tokio::test(start_paused = true)]
async fn single_mailbox_of_a_privileged_account_protects_its_guest() {
    let caller = Caller::new(&grant(Role::HelpDesk, None)).await;
    let share = |rights| json!({"owner": "archive@own.test", "mailbox": "INBOX", "with": PEER, "rights": rights});
    caller.site.run("mailbox-share", share("lr")).await;
    caller.assert_protected(PEER, "a mailbox with").await;
    caller.site.run("mailbox-share", share("")).await;
    caller.assert_manageable(PEER).await;
}

#[tokio::test(start_paused = true)]
async fn report_mailbox_is_protected_from_limited_roles() {
    let mut caller = Caller::new(&own(Role::HelpDesk)).await;
    let mailbox = json!({"address": PEER});
    caller.site.run("report/mailbox-add", mailbox).await;
    caller.assert_protected(PEER, "report mailbox").await;
    caller.token = caller.site.token(&grant(Role::HelpDesk, None)).await;
    caller.assert_manageable(PEER).await;
}

#[tokio::test(start_paused = true)]
async fn another_domain_cannot_make_an_account_unmanageable() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let (site, neighbour) = (&caller.site, "user@other.test");
    let role = grant(Role::Domain, Some(&["other.test"]));
    #[rustfmt::skip]
    let requests = [
        ("administrator/set", json!({"address": neighbour, "grant": role})),
        ("alias-add", json!({"address": "postmaster@other.test", "targets": [PEER]})),
        ("forward-set", json!({"address": neighbour, "targets": [PEER]})),
        ("mailbox-share", json!({"owner": neighbour, "mailbox": "INBOX", "with": PEER, "rights": "lr"})),
    ];
    for (id, body) in requests {
        site.run(id, body).await;
    }
    caller.assert_manageable(PEER).await;
}

#[tokio::test(start_paused = true)]
async fn protected_account_can_be_stopped_but_not_taken_over() {
    const NEW: &str = "correct horse battery";
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    site.forward("admin@own.test", &[PEER]).await;
    for (address, is_protected) in [(PEER, true), (USER, false)] {
        let lockout = json!({"command": "account-lockout", "address": address, "password": NEW});
        let request: AdminRequest = serde_json::from_value(lockout).unwrap();
        let reply = site.handler.handle_as(&own(Role::HelpDesk), request).await;
        let reply = json!(reply.unwrap()).to_string();
        assert_eq!(reply.contains("was not set"), is_protected, "{reply}");
        let is_flagged = reply.contains(r#""password_randomized":true"#);
        assert_eq!(is_flagged, is_protected, "{reply}");
        assert_eq!(site.accepts_password(address, NEW).await, !is_protected);
    }
    let enable = |enabled| json!({"address": PEER, "enabled": enabled});
    caller.get("session-kill", json!({"user": PEER})).await;
    caller.get("sending/hold", json!({"address": PEER})).await;
    caller.get("account-enable", enable(false)).await;
    let denied = caller.assert_denied("account-enable", enable(true), "administrator");
    denied.await;
}

#[tokio::test(start_paused = true)]
async fn lockout_sets_a_random_password_while_routes_cannot_be_read() {
    const NEW: &str = "correct horse battery";
    let mut site = Box::pin(Site::new()).await;
    let unreachable = mailrook_store_memory::MemoryCluster::new();
    unreachable.set_reachable(false);
    site.handler.sieve = crate::tests::sieve_store(&unreachable);
    assert!(site.accepts_password(USER, "password").await);
    let lockout = json!({"command": "account-lockout", "address": USER, "password": NEW});
    let request: AdminRequest = serde_json::from_value(lockout).unwrap();
    let reply = site.handler.handle_as(&own(Role::HelpDesk), request).await;
    let reply = json!(reply.unwrap()).to_string();
    assert!(reply.contains("cannot be checked"), "{reply}");
    for password in ["password", NEW] {
        assert!(!site.accepts_password(USER, password).await);
    }
}

#[tokio::test(start_paused = true)]
async fn redirect_to_another_domain_is_denied_whether_or_not_the_address_exists() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let known = redirect(USER, "user@other.test");
    let denial = caller.call("sieve-put", &known).await;
    assert_eq!(denial.0, 403, "{}", denial.1);
    let unknown = redirect(USER, "nobody@other.test");
    assert_eq!(caller.call("sieve-put", &unknown).await, denial);
    for to in [PEER, "a@remote.test"] {
        caller.get("sieve-put", redirect(USER, to)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn domain_pattern_keeps_other_customers_from_an_alias() {
    let site = Box::pin(Site::new()).await;
    let recipe = "mailrook alias senders all@example.org @example.org\n";
    assert!(include_str!("../../../../../docs/guides/operations/recipes.md").contains(recipe));
    let senders = json!({"alias": "list@own.test", "senders": ["@own.test"]});
    site.run("rule/alias-senders", senders).await;
    for (user, is_permitted) in [(USER, true), ("user@other.test", false)] {
        let message = json!({"sender": user, "login": user, "recipient": "list@own.test"});
        let reply = site.run("rule/test", json!({"message": message})).await;
        assert_eq!(reply["rule_reply"]["alias_refusal"].is_null(), is_permitted);
    }
}

#[tokio::test(start_paused = true)]
async fn former_address_of_an_administrator_is_protected_until_the_site_releases_it() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let old = "admin@own.test";
    let rename = json!({"from": old, "to": "chief@own.test", "keep_old_address": true});
    let alias = json!({"address": old, "targets": [PEER]});
    for (id, body) in [
        ("lifecycle/account-rename", rename),
        ("alias-remove", json!({"address": old, "targets": []})),
    ] {
        caller.site.run(id, body).await;
        for address in [old, "admin+reset@own.test"] {
            let alias = json!({"address": address, "targets": [PEER]});
            caller.assert_denied("alias-add", alias, "an administrator").await;
        }
    }
    let catch_all = json!({"domain": "own.test", "target": PEER});
    caller.assert_denied("domain-catch-all", catch_all, "an administrator").await;
    let release = json!({"address": old});
    caller.site.run("lifecycle/address-release", release).await;
    caller.get("alias-add", alias).await;
}

#[tokio::test(start_paused = true)]
async fn alias_domain_is_not_removed_while_scripts_redirect_into_it() {
    let site = Box::pin(Site::new()).await;
    let target = "peer@alias.own.test";
    let mut shared = redirect("other.test", target);
    shared["name"] = json!("before");
    site.run("sieve-put", shared).await;
    site.run("sieve-put", redirect(USER, target)).await;
    site.run("sieve-activate", json!({"address": USER, "name": "on"})).await;
    for (id, field) in [("lifecycle/domain-alias-remove", "alias"), ("domain-remove", "domain")] {
        let removal = site.try_run(id, json!({field: "alias.own.test"})).await;
        let refusal = removal.unwrap_err().to_string();
        for owner in [USER, "other.test"] {
            let cause = format!("of {owner} redirects to {target}");
            assert!(refusal.contains(&cause), "{refusal}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn alias_domain_in_use_is_removed_only_by_force() {
    let site = Box::pin(Site::new()).await;
    site.configure("[local]\nmail_to = 'user@alias.own.test'");
    for (owner, named) in [("other.test", "Alias.own.test"), ("own.test", "x.alias.own.test")] {
        let script = STANDARD.encode(format!("if address :domain \"to\" \"{named}\" {{ keep; }}"));
        site.run("sieve-put", json!({"owner": owner, "name": "before", "script": script})).await;
    }
    let uses = ["a Sieve script of other.test", "the setting local.mail_to"]
        .map(|user| format!("{user} names alias.own.test"));
    for (id, field) in [("lifecycle/domain-alias-remove", "alias"), ("domain-remove", "domain")] {
        let removal = site.try_run(id, json!({field: "alias.own.test"})).await;
        let refusal = removal.unwrap_err().to_string();
        assert!(refusal.ends_with(&format!(":\n{}", uses.join("\n"))), "{refusal}");
    }
    let forced = json!({"alias": "alias.own.test", "force": true});
    site.run("lifecycle/domain-alias-remove", forced).await;
}

#[tokio::test(start_paused = true)]
async fn rewrite_of_a_privileged_address_protects_its_target() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let rule = |from, of| format!("[[rewrite]]\nfrom = '{from}'\nto = '{PEER}'\nof = ['{of}']");
    caller.site.configure(&rule("admin@own.test", "senders"));
    caller.assert_manageable(PEER).await;
    for from in ["admin@own.test", "@alias.own.test"] {
        caller.site.configure(&rule(from, "recipients"));
        caller.assert_protected(PEER, "has access to the mail of").await;
    }
}
