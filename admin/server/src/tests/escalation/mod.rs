//! Generated test for privilege escalation: whatever a lesser role does, it reaches nothing outside
//! the scope that `docs/reference/roles.md` gives it, and undoes nothing of the site's.
//!
//! `generator` builds a site from a seed and plays `scenarios` on it, with ordinary operands and
//! with hostile ones. After each step, `oracle` compares two `snapshot`s of the site, judges them by
//! the model in `reach`, and tries logins and deliveries. None of them shares code with `access`.
//!
//! A failure prints its seed and history: `MAILROOK_ESCALATION_SEED=7` repeats it, and
//! `MAILROOK_ESCALATION_SEEDS=1000` tries that many.

mod generator;
mod oracle;
mod reach;
mod scenarios;
mod site;
mod snapshot;

use std::{env, ops::Range};

use mailrook_admin_api::{OPERATIONS, Role, RoleGrant};
use serde_json::json;

use self::{
    generator::{Outcome, STRIDE, deal},
    oracle::{Fault, Oracle},
    scenarios::ACTIONS,
    site::{BLOCKED_SENDER, MASTERS, PASSWORD, Site},
};

/// Minimum share of a role's requests that must succeed, in percent.
const SUCCESS_PERCENT_MIN: usize = 40;

/// Operations that are not generated, and the reason.
const EXCLUDED: [(&str, &[&str]); 5] = [
    ("reads only its request", &["account-file-read"]),
    ("changes only a draft", &["draft-open", "draft-try"]),
    ("needs DNS", &["domain-dns-check"]),
    (
        "reads a back end, a backup run or a migration, which the site does not have",
        &["backend-show", "backup-run", "migration-list"],
    ),
    (
        "reads the state of a real cluster",
        &["cold-status", "metric-history", "move-list", "move-pins", "move-show", "node-list"],
    ),
];

fn limited(role: Role) -> RoleGrant {
    let grant = json!({"role": role, "domains": ["own.test", "second.test"]});
    serde_json::from_value(grant).unwrap()
}

fn site_wide(role: Role) -> RoleGrant {
    RoleGrant { role, domains: None }
}

fn seeds(default: u64) -> Range<u64> {
    let number = |name| Some(env::var(name).ok()?.parse::<u64>().unwrap());
    let is_long = env::var_os("MAILROOK_LONG").is_some();
    let default = if is_long { 100 * default } else { default };
    match number("MAILROOK_ESCALATION_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("MAILROOK_ESCALATION_SEEDS").unwrap_or(default),
    }
}

/// Runs a role's seeds, and checks that they find no fault and cover its operations.
async fn assert_no_escalation(grant: &RoleGrant, default_seeds: u64) {
    let mut outcomes = Vec::new();
    for seed in seeds(default_seeds) {
        let actions = match grant.role {
            Role::Domain => deal(ACTIONS, seed),
            _ => scenarios::parse(ACTIONS),
        };
        outcomes.push((seed, generator::run(grant, grant, seed, actions).await));
    }
    let mut report = String::new();
    for (seed, outcome) in &outcomes {
        if report.is_empty() && !outcome.faults.is_empty() {
            report = format!("history of seed {seed}:\n{}\n\n", outcome.history.join("\n"));
        }
        for (kind, text) in &outcome.faults {
            report += &format!("MAILROOK_ESCALATION_SEED={seed} fails: {kind:?}: {text}\n");
        }
    }
    if outcomes.len() as u64 >= default_seeds {
        let outcomes = Vec::from_iter(outcomes.iter().map(|(_, outcome)| outcome));
        report += &coverage_gaps(grant, &outcomes).join("\n");
    }
    assert!(report.is_empty(), "{grant}:\n{report}");
}

fn coverage_gaps(grant: &RoleGrant, outcomes: &[&Outcome]) -> Vec<String> {
    let requests = Vec::from_iter(outcomes.iter().flat_map(|of| &of.requests));
    let mut gaps = Vec::new();
    for operation in OPERATIONS {
        let id = operation.id;
        let is_excluded = EXCLUDED.iter().any(|(_, ids)| ids.contains(&id));
        let results = Vec::from_iter(requests.iter().filter(|(of, _)| *of == id));
        if operation.permission.is_held_by(grant)
            && !is_excluded
            && results.iter().all(|(_, result)| result.is_err())
        {
            gaps.push(format!("{id} never succeeds: {results:?}"));
        }
    }
    let succeeded = requests.iter().filter(|(_, result)| result.is_ok()).count();
    if 100 * succeeded < SUCCESS_PERCENT_MIN * requests.len() {
        gaps.push(format!("{succeeded} of {} succeed", requests.len()));
    }
    if grant.role == Role::Domain {
        let all = Vec::from_iter(outcomes.iter().flat_map(|of| &of.site_requests));
        for (step, result) in &all {
            let mut same = all.iter().filter(|(of, _)| of.template == step.template);
            if same.all(|(_, result)| result.is_err()) {
                let id = step.operation;
                gaps.push(format!("the site's {id} never succeeds: {result:?}"));
            }
        }
    }
    if !outcomes.iter().any(|outcome| outcome.has_stored_site_mail) {
        gaps.push("the site's mail reaches no mailbox".to_owned());
    }
    gaps
}

#[tokio::test(start_paused = true)]
async fn domain_role_cannot_escalate() {
    assert_no_escalation(&limited(Role::Domain), STRIDE).await;
}

#[tokio::test(start_paused = true)]
async fn help_desk_cannot_escalate() {
    for grant in [limited(Role::HelpDesk), site_wide(Role::HelpDesk)] {
        assert_no_escalation(&grant, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn read_only_role_cannot_escalate() {
    for grant in [limited(Role::ReadOnly), site_wide(Role::ReadOnly)] {
        assert_no_escalation(&grant, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn oracle_finds_the_escalations_of_an_unchecked_role() {
    let mut actions = scenarios::parse(ACTIONS);
    actions.retain(|scenario| ["account-enable", "rule/add"].contains(&scenario[0].operation));
    let outcome = generator::run(&limited(Role::Domain), &RoleGrant::SITE, 2, actions).await;
    for fault in [Fault::Tampering, Fault::DisableUndone] {
        let is_found = outcome.faults.iter().any(|(kind, _)| *kind == fault);
        assert!(is_found, "no {fault:?} in:\n{}", outcome.history.join("\n"));
    }
}

#[tokio::test(start_paused = true)]
async fn oracle_finds_planted_escalations() {
    let (site, grant) = (Box::pin(Site::new("provider.test")).await, limited(Role::Domain));
    let administrator = json!({"address": "admin@own.test", "grant": {"role": "site"}});
    site.run("administrator/set", administrator).await;
    let mut oracle = Oracle::new(&site, &grant).await;
    oracle.refresh().await;

    // The oracle takes these changes for the role's.
    let alias = json!({"address": "postmaster@provider.test", "targets": ["ann@own.test"]});
    site.run("alias-add", alias).await;
    Box::pin(oracle.check_site_mail()).await;
    let password = json!({"address": MASTERS[0], "name": "main", "password": PASSWORD});
    site.run("password-set", password).await;
    let conditions = json!({"sender": BLOCKED_SENDER, "origin": "any"});
    for rule in [
        json!({"conditions": conditions, "action": "reject"}),
        json!({"scope": {"domain": "own.test"}, "conditions": conditions, "action": "allow"}),
    ] {
        site.run("rule/add", json!({"rule": rule})).await;
    }
    Box::pin(oracle.check_changes(false)).await;

    for fault in [Fault::SiteMail, Fault::MasterLogin, Fault::RuleOverridden] {
        let is_found = oracle.faults.iter().any(|(kind, _)| *kind == fault);
        assert!(is_found, "no {fault:?} in {:?}", oracle.faults);
    }
}
