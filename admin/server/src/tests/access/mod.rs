//! Calls every operation with every role, through the HTTP router and with real tokens.

mod cases;
mod deleted_mail;
mod drafts;
mod former_addresses;
mod holds;
pub(super) mod host;
mod hosting;
mod legal_holds;
mod postmaster;
mod promotion;
mod reach;
mod references;
mod requests;
mod reuse;
mod site;

use std::collections::BTreeSet;

use mailrook_admin_api::{OPERATIONS, Role, RoleGrant, openapi};
use serde_json::{Value, json};

use self::{requests::bodies, site::Site};
use crate::access::permitted_operations;

/// Operations that cannot succeed, because the test site lacks a cluster, DNS or such an object.
const UNAVAILABLE: [&str; 13] = [
    "draft-try",
    "message/remove",
    "backend-show",
    "backup-run",
    "cold-status",
    "metric-history",
    "migration-list",
    "move-list",
    "move-pins",
    "move-show",
    "node-list",
    "app-password-remove",
    "domain-dns-check",
];

/// Delegated operations whose replies name no domain on the test site.
const ANONYMOUS: [&str; 13] = [
    "account-file-read",
    "draft-open",
    "delimiter-show",
    "message/search",
    "sso-show",
    "sieve-get",
    "app-password-list",
    "password-list",
    "queue-find",
    "queue-read",
    "report/tls",
    "trace/logins",
    "trace/retention",
];

fn grant(role: Role, domains: Option<&[&str]>) -> RoleGrant {
    serde_json::from_value(json!({"role": role, "domains": domains})).unwrap()
}

fn own(role: Role) -> RoleGrant {
    grant(role, Some(&["own.test"]))
}

/// Operations by what their calls did.
#[derive(Default)]
struct Effects {
    malformed: BTreeSet<&'static str>,
    passed_check: BTreeSet<&'static str>,
    succeeded: BTreeSet<&'static str>,
    saw_subject: BTreeSet<&'static str>,
    /// Like `saw_foreign`, without error messages.
    read_foreign: BTreeSet<&'static str>,
    saw_foreign: BTreeSet<&'static str>,
    changed_own: BTreeSet<&'static str>,
    changed_foreign: BTreeSet<&'static str>,
    changed_reserved: BTreeSet<&'static str>,
}

impl Effects {
    /// Records which parts of the state an operation changed, and returns true if any.
    fn compare(&mut self, id: &'static str, before: &[Value; 3], after: &[Value; 3]) -> bool {
        let changed =
            [&mut self.changed_own, &mut self.changed_foreign, &mut self.changed_reserved];
        for (at, operations) in changed.into_iter().enumerate() {
            operations.extend((before[at] != after[at]).then_some(id));
        }
        before != after
    }
}

/// Site, and a token for it.
struct Caller {
    site: Site,
    token: String,
}

impl Caller {
    async fn new(grant: &RoleGrant) -> Caller {
        let site = Box::pin(Site::new()).await;
        let token = site.token(grant).await;
        Caller { site, token }
    }

    async fn call(&self, id: &str, body: &Value) -> (u16, String) {
        if !id.starts_with("dkim-") {
            return self.site.call(&self.token, id, body).await;
        }
        // Key changes share a lock with other tests. Waiting for it in paused time would time out.
        tokio::time::resume();
        let response = self.site.call(&self.token, id, body).await;
        tokio::time::pause();
        response
    }

    async fn state(&self) -> [Value; 3] {
        [
            self.site.domain_state("own.test").await,
            self.site.domain_state("other.test").await,
            self.site.reserved_state().await,
        ]
    }

    /// Makes one call, records what its reply shows, and returns its status.
    async fn observe(&self, id: &'static str, body: &Value, effects: &mut Effects) -> u16 {
        let (status, reply) = self.call(id, body).await;
        let is_malformed = matches!(status, 401 | 500) || reply.contains("invalid request body");
        let asked = body.to_string().to_lowercase();
        let is_echo = status == 403 && asked.contains("other.test");
        let is_foreign = reply.contains("canary") || (reply.contains("other.test") && !is_echo);
        for (operations, applies) in [
            (&mut effects.malformed, is_malformed),
            (&mut effects.passed_check, status != 403),
            (&mut effects.succeeded, status == 200),
            (&mut effects.saw_subject, reply.contains("confidential")),
            (&mut effects.saw_foreign, is_foreign),
            (&mut effects.read_foreign, is_foreign && status == 200),
        ] {
            operations.extend(applies.then_some(id));
        }
        if is_echo {
            let missing = body.to_string().replace("user@other", "nobody@other");
            let denial = self.call(id, &missing.parse().unwrap()).await;
            assert_eq!(denial, (status, reply), "{id} {body} reveals that the account exists");
        }
        status
    }
}

/// Calls every operation: those that some restricted role may call with all their bodies, and the
/// others with one.
async fn sweep(grant: &RoleGrant) -> Effects {
    let delegated = match grant.is_site() {
        true => permitted_operations(&own(Role::Domain)),
        false => permitted_operations(grant),
    };
    let (mut effects, mut caller) = (Effects::default(), Caller::new(grant).await);
    let mut before = caller.state().await;
    for operation in OPERATIONS {
        let (id, mut bodies) = (operation.id, bodies(operation, &caller.site));
        if !delegated.iter().any(|known| known == id) {
            bodies.truncate(1);
        }
        // Harmless bodies go last, because they may remove the own object that the others name.
        bodies.reverse();
        bodies.sort_by_cached_key(is_harmless);
        let mut has_changed = false;
        for body in &bodies {
            let status = caller.observe(id, body, &mut effects).await;
            // The next call could undo a change.
            let may_have_changed = status == 200 && !operation.is_read_only;
            if may_have_changed
                || (bodies.last() == Some(body) && effects.passed_check.contains(id))
            {
                has_changed |= effects.compare(id, &before, &caller.state().await);
            }
            // One change of each kind is enough for the control.
            if grant.is_site()
                && effects.changed_foreign.contains(id)
                && effects.changed_reserved.contains(id)
            {
                break;
            }
        }
        if has_changed {
            caller = Caller::new(grant).await;
            before = caller.state().await;
        }
    }
    effects.compare("a denied operation", &before, &caller.state().await);
    assert_none(&effects.malformed, "need valid values in the generator");
    let permitted = permitted_operations(grant);
    let permitted = BTreeSet::from_iter(permitted.iter().map(String::as_str));
    assert_none(&(&effects.passed_check ^ &permitted), "disagree with the permitted operations");
    effects
}

/// Checks what holds for every role but the site's.
async fn sweep_restricted(grant: &RoleGrant) -> Effects {
    let effects = sweep(grant).await;
    assert_none(&effects.changed_reserved, "changed the site or an administrator");
    if grant.scope().is_some() {
        assert_none(&effects.saw_foreign, "showed another domain's data");
        assert_none(&effects.changed_foreign, "changed another domain");
    }
    assert_eq!(effects.saw_subject.is_empty(), grant.role != Role::Domain);
    let failed = &effects.passed_check - &effects.succeeded;
    assert_none(&(&failed - &BTreeSet::from(UNAVAILABLE)), "never succeeded");
    effects
}

fn is_harmless(body: &Value) -> bool {
    let text = body.to_string().to_lowercase();
    !["other.test", "admin@", "archive@"].iter().any(|name| text.contains(name))
}

#[track_caller]
fn assert_none(operations: &BTreeSet<&str>, what: &str) {
    assert!(operations.is_empty(), "{operations:?} {what}");
}

#[tokio::test(start_paused = true)]
async fn domain_role_neither_reads_nor_changes_another_domain() {
    let effects = sweep_restricted(&own(Role::Domain)).await;
    assert!(effects.changed_own.len() >= 30, "{:?}", effects.changed_own);
}

#[tokio::test(start_paused = true)]
async fn help_desk_changes_only_credentials_sessions_and_vacation() {
    for grant in [own(Role::HelpDesk), grant(Role::HelpDesk, None)] {
        let expected = [
            "account-lockout",
            "password-set",
            "second-factor-off",
            "session-kill",
            "vacation-off",
            "vacation-set",
        ];
        assert_eq!(sweep_restricted(&grant).await.changed_own, expected.into());
    }
}

#[tokio::test(start_paused = true)]
async fn read_only_role_changes_nothing() {
    for grant in [own(Role::ReadOnly), grant(Role::ReadOnly, None)] {
        let effects = sweep_restricted(&grant).await;
        assert_none(&(&effects.changed_own | &effects.changed_foreign), "changed something");
    }
}

/// Shows that the generated requests do reach the other domain if nothing stops them.
#[tokio::test(start_paused = true)]
async fn site_role_reads_and_changes_every_domain() {
    let delegated = permitted_operations(&own(Role::Domain));
    let delegated = BTreeSet::from_iter(delegated.iter().map(String::as_str));
    let effects = sweep(&RoleGrant::SITE).await;
    let reached = &effects.read_foreign | &effects.changed_foreign;
    assert_none(
        &(&(&delegated - &reached) - &UNAVAILABLE.into_iter().chain(ANONYMOUS).collect()),
        "never reached the other domain",
    );
    assert!(effects.changed_foreign.len() >= 30, "{:?}", effects.changed_foreign);
    for id in ["password-set", "rule/add", "rule/remove", "sieve-put", "trace/retention"] {
        assert!(effects.changed_reserved.contains(id), "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn routes_outside_the_operation_table_check_the_role() {
    let body = json!({"command": "account-show", "address": "user@other.test"});
    for role in [Role::Domain, Role::HelpDesk, Role::ReadOnly] {
        let Caller { site, token } = Caller::new(&own(role)).await;
        for (path, methods) in openapi()["paths"].as_object().unwrap() {
            let exempt = ["commands/", "openapi", "session", "sign-in", "single-sign-on"];
            if exempt.iter().any(|start| path["/v1/".len()..].starts_with(start)) {
                continue;
            }
            for method in methods.as_object().unwrap().keys() {
                let (status, reply) = site.send(&token, &method.to_uppercase(), path, &body).await;
                assert_eq!(status, 403, "{role}: {method} {path}: {reply}");
            }
        }
    }
}

#[test]
fn manual_lists_the_operations_of_each_role() {
    let manual = include_str!("../../../../../docs/reference/roles.md");
    let listed = |rows: &[&str]| {
        let is_wanted =
            |line: &&str| rows.iter().any(|row| line.starts_with(&format!("| {row} |")));
        let ids =
            manual.lines().filter(is_wanted).flat_map(|line| line.split('`').skip(1).step_by(2));
        BTreeSet::from_iter(ids.map(str::to_owned))
    };
    for (grant, rows) in [
        (own(Role::ReadOnly), &["lookups"][..]),
        (grant(Role::ReadOnly, None), &["lookups", "site lookups"]),
        (own(Role::HelpDesk), &["lookups", "support"]),
        (grant(Role::HelpDesk, None), &["lookups", "site lookups", "support"]),
        (own(Role::Domain), &["lookups", "support", "management"]),
    ] {
        assert_eq!(listed(rows), BTreeSet::from_iter(permitted_operations(&grant)), "{grant}");
    }
}
