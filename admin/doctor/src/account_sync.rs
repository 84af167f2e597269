//! Health check of the sync of accounts from LDAP.

use mailrook_admin_api::{AccountSyncOutcome, AccountSyncRun, AccountSyncStatus, Severity};

use super::findings_builder::FindingsBuilder;

/// Reports a sync that has not begun, is stale, failed, was stopped, or has problems.
pub(super) fn judge(notes: &mut FindingsBuilder, status: &AccountSyncStatus) {
    match &status.last_run {
        Some(run) => judge_run(notes, run),
        None if status.running_on.is_some() => {}
        None => notes.add(
            Severity::Warning,
            "The LDAP sync has not run yet.",
            "Preview it with `mailrook account sync --dry-run` on a node with [ldap], then run \
             `mailrook account sync`. It runs on its schedule from then on.",
        ),
    }
    if let Some(time) = status.last_success.as_ref().filter(|_| status.is_stale) {
        notes.add(
            Severity::Warning,
            format!("The LDAP sync is stale: none has completed since {time}."),
            "New users may get no mail, and users who have left may keep their sessions and \
             app passwords. Run `mailrook account sync` on a node with [ldap]. If LDAP is no \
             longer used, run `mailrook account unlink --all`.",
        );
    }
}

fn judge_run(notes: &mut FindingsBuilder, run: &AccountSyncRun) {
    let (node, report) = (&run.node, &run.report);
    let cause = clause(report.error.as_deref().unwrap_or("the cause is unknown"));
    match report.outcome {
        AccountSyncOutcome::Failed => notes.add(
            Severity::Warning,
            format!("The last LDAP sync failed on {node}: {cause}."),
            "Mail for existing accounts is still delivered. `mailrook account sync --explain \
             LOGIN` on that node shows the step that fails.",
        ),
        AccountSyncOutcome::Stopped => notes.add(
            Severity::Warning,
            format!("The last LDAP sync was stopped: {cause}."),
            "Review the changes with `mailrook account sync --dry-run`. Correct the filters and \
             attribute names in [ldap], or apply the changes with `mailrook account sync --force`. \
             If entries have vanished, their users cannot log in with their LDAP passwords, but \
             keep their sessions, tokens, app passwords and forwarding: run `mailrook account \
             disable` for those who have left.",
        ),
        AccountSyncOutcome::Completed if report.problem_count == 0 => {
            notes.good(format!("The last LDAP sync completed at {}.", run.finished));
        }
        AccountSyncOutcome::Completed => {}
    }
    if let Some(first) = report.problems.first() {
        let example = clause(&format!("{}: {}", first.subject, first.text));
        let found = match report.problem_count {
            1 => format!("The LDAP sync has a problem: {example}."),
            count => format!("The LDAP sync has {count} problems, such as {example}."),
        };
        let advice = "`mailrook account sync --status` lists them. All other entries are synced.";
        notes.add(Severity::Warning, found, advice);
    }
}

/// Formats text from LDAP as a single-line clause for use in a finding.
fn clause(text: &str) -> String {
    text.trim_end_matches('.').replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::{AccountSyncProblem, AccountSyncReport, Subsystem};

    use super::*;

    fn found(sync: &AccountSyncStatus) -> Vec<String> {
        let mut status = crate::testing::status();
        status.account_sync = Some(sync.clone());
        let problems = crate::problems(&status).into_iter();
        let of_sync = problems.filter(|problem| problem.subsystem == Some(Subsystem::Ldap));
        of_sync.map(|problem| problem.found).collect()
    }

    fn after(outcome: AccountSyncOutcome, problems: &[&str]) -> AccountSyncStatus {
        let problem = |subject: &&str| AccountSyncProblem {
            subject: (*subject).to_owned(),
            text: "taken".to_owned(),
        };
        let run = AccountSyncRun {
            id: "1".to_owned(),
            node: "n1".to_owned(),
            started: String::new(),
            finished: String::new(),
            dry_run: false,
            report: AccountSyncReport {
                outcome,
                error: Some("why.".to_owned()),
                problem_count: problems.len() as u64,
                problems: problems.iter().map(problem).collect(),
                ..AccountSyncReport::default()
            },
        };
        AccountSyncStatus {
            last_success: Some("noon".to_owned()),
            last_run: Some(run),
            ..AccountSyncStatus::default()
        }
    }

    #[test]
    fn advice_for_a_stopped_sync_names_the_access_that_remains() {
        let mut status = crate::testing::status();
        status.account_sync = Some(after(AccountSyncOutcome::Stopped, &[]));
        let problems = crate::problems(&status).into_iter();
        let advice: String = problems.filter_map(|problem| problem.advice).collect();
        assert!(advice.contains("tokens, app passwords and forwarding"));
    }

    #[test]
    fn each_unhealthy_state_of_the_sync_is_a_problem() {
        use AccountSyncOutcome::{Completed, Failed, Stopped};
        assert!(found(&after(Completed, &[])).is_empty());
        let stale = AccountSyncStatus { is_stale: true, ..after(Completed, &[]) };
        for (status, expected) in [
            (AccountSyncStatus::default(), "The LDAP sync has not run yet."),
            (after(Failed, &[]), "The last LDAP sync failed on n1: why."),
            (after(Stopped, &[]), "The last LDAP sync was stopped: why."),
            (
                after(Completed, &["cn=a\nb", "cn=c"]),
                "The LDAP sync has 2 problems, such as cn=a b: taken.",
            ),
            (stale, "The LDAP sync is stale: none has completed since noon."),
        ] {
            assert_eq!(found(&status), [expected]);
        }
    }
}
