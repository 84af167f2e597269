//! Result of a `mailrook migrate` command, and the exit status that follows from it.

use std::collections::BTreeMap;

use mailrook_admin_api::{MigrationAction, MigrationInfo, MigrationOutcome, MigrationState};
use mailrook_types::Address;
use serde_json::json;

use super::{notes, selection::Selection, status::migration_table};
use crate::{
    CliError, Context,
    output::{counted, human_bytes, table},
};

/// Outcomes of a command for all its accounts.
pub(super) struct Report {
    /// Requested change to the migrations; `None` for `migrate start`.
    action: Option<MigrationAction>,
    /// True if the accounts were selected by domain, so the selection may include accounts that the
    /// command does not apply to.
    allows_skipping: bool,
    dry_run: bool,
    outcomes: Vec<MigrationOutcome>,
    migrations: BTreeMap<Address, MigrationInfo>,
}

impl Report {
    pub(super) fn new(
        action: Option<MigrationAction>,
        selection: &Selection,
        dry_run: bool,
    ) -> Report {
        Report {
            action,
            allows_skipping: selection.domain.is_some(),
            dry_run,
            outcomes: Vec::new(),
            migrations: BTreeMap::new(),
        }
    }

    /// Adds the outcomes of one batch.
    pub(super) fn add(&mut self, outcomes: Vec<MigrationOutcome>) {
        self.outcomes.extend(outcomes);
    }

    /// Accounts for which the command has been carried out or scheduled.
    pub(super) fn accepted(&self) -> Vec<Address> {
        let is_accepted = |outcome: &&MigrationOutcome| outcome.error.is_none() && !self.dry_run;
        let accepted = self.outcomes.iter().filter(is_accepted);
        accepted.map(|outcome| outcome.user.clone()).collect()
    }

    pub(super) fn set_migrations(&mut self, migrations: Vec<MigrationInfo>) {
        let by_user = migrations.into_iter().map(|it| (it.user.clone(), it));
        self.migrations = by_user.collect();
    }

    /// Prints the report, and fails if the command failed for any account, or applied to none.
    pub(super) fn print(&self, context: &Context) -> Result<(), CliError> {
        let migrations: Vec<_> = self.migrations.values().cloned().collect();
        let value = json!({"accounts": self.outcomes, "migrations": migrations});
        context.output.print(&value, || {
            let table = match self.dry_run {
                true => self.dry_run_text(),
                false => migration_table(&migrations, ""),
            };
            let refusal = |outcome: &MigrationOutcome| {
                let word = if outcome.skipped { "skipped" } else { "error" };
                let error = outcome.error.as_ref()?;
                Some(format!("{}: {word}: {error}\n", outcome.user))
            };
            table + &self.outcomes.iter().filter_map(refusal).collect::<String>()
        });
        self.result()
    }

    fn result(&self) -> Result<(), CliError> {
        match self.failed_accounts() {
            0 if self.outcomes.iter().all(|outcome| outcome.skipped) => {
                Err(CliError::Refused("every account was skipped".to_owned()))
            }
            0 => Ok(()),
            failed => Err(CliError::Refused(format!(
                "failed for {failed} of {}",
                counted(self.outcomes.len() as u64, "account", "accounts")
            ))),
        }
    }

    fn failed_accounts(&self) -> usize {
        let has_failed = |outcome: &&MigrationOutcome| match &outcome.error {
            Some(_) => !(outcome.skipped && self.allows_skipping),
            None if self.dry_run => (outcome.preview.iter()).any(|it| !it.failures.is_empty()),
            None => (self.migrations.get(&outcome.user)).is_none_or(|it| !self.succeeded(it)),
        };
        self.outcomes.iter().filter(has_failed).count()
    }

    /// Evaluates success by the state that the migration has reached, not by whether the request
    /// was accepted.
    fn succeeded(&self, migration: &MigrationInfo) -> bool {
        use MigrationState::{Cancelled, CutOver, Finished, RolledBack};
        let state = migration.state;
        migration.pending
            || match self.action {
                None => !migration.has_problem() && state != Cancelled,
                Some(MigrationAction::Cutover { .. }) => {
                    state == Finished || state == CutOver && migration.error.is_none()
                }
                Some(MigrationAction::Rollback { .. }) => state == RolledBack,
                Some(MigrationAction::Cancel) => state == Cancelled,
                // A forced finish also dismisses the items that a forced rollback has left.
                Some(MigrationAction::Finish { force }) => {
                    state == Finished || force && state == RolledBack && migration.failed == 0
                }
            }
    }

    fn dry_run_text(&self) -> String {
        let accepted = self.outcomes.iter().filter(|it| it.error.is_none());
        let verb = match self.action {
            None => return previews(accepted),
            Some(MigrationAction::Cutover { .. }) => "cut over",
            Some(MigrationAction::Rollback { .. }) => "rolled back",
            Some(MigrationAction::Cancel) => "cancelled",
            Some(MigrationAction::Finish { .. }) => "finished",
        };
        let line = |outcome: &MigrationOutcome| {
            let mut parts = vec![format!("{}: would be {verb}", outcome.user)];
            parts.extend(outcome.preview.iter().flat_map(|it| it.notes.clone()));
            parts.join("; ") + "\n"
        };
        accepted.map(line).collect()
    }
}

fn previews<'a>(outcomes: impl Iterator<Item = &'a MigrationOutcome>) -> String {
    let (mut rows, mut noted, mut details) = (Vec::new(), Vec::new(), String::new());
    for MigrationOutcome { user, preview, .. } in outcomes {
        let Some(preview) = preview else { continue };
        rows.push(vec![
            user.to_string(),
            preview.folders.to_string(),
            preview.messages.to_string(),
            human_bytes(preview.bytes),
        ]);
        for failure in &preview.failures {
            details += &format!("{user}: cannot be copied: {failure}\n");
        }
        noted.push((user, &preview.notes));
    }
    table(&["USER", "FOLDERS", "MESSAGES", "SIZE"], &rows, "")
        + &notes::grouped(noted.into_iter())
        + &details
}

#[cfg(test)]
mod tests {
    use super::{super::status::tests::migration, *};

    fn report(action: Option<MigrationAction>, reached: Option<MigrationInfo>) -> Report {
        let outcome = MigrationOutcome {
            user: migration("a").user,
            error: None,
            skipped: false,
            preview: None,
        };
        let mut report = Report {
            action,
            allows_skipping: false,
            dry_run: false,
            outcomes: vec![outcome],
            migrations: BTreeMap::new(),
        };
        report.set_migrations(reached.into_iter().collect());
        report
    }

    #[test]
    fn forced_finish_succeeds_if_it_dismisses_the_leftovers_of_a_rollback() {
        let succeeds = |force, failed| {
            let reached =
                MigrationInfo { state: MigrationState::RolledBack, failed, ..migration("a") };
            let finish = Some(MigrationAction::Finish { force });
            report(finish, Some(reached)).result().is_ok()
        };
        assert!(succeeds(true, 0));
        assert!(!succeeds(true, 1) && !succeeds(false, 0));
    }

    #[test]
    fn exit_status_follows_the_state_that_was_reached() {
        let cutover = Some(MigrationAction::Cutover { rollback_seconds: 60, force: false });
        let cut_over = MigrationInfo { state: MigrationState::CutOver, ..migration("a") };
        let broken = MigrationInfo { error: Some("refused".to_owned()), ..cut_over.clone() };
        let incomplete = MigrationInfo { failed: 1, ..migration("a") };
        for (action, reached, failed) in [
            (None, Some(migration("a")), 0),
            (None, Some(incomplete), 1),
            (None, None, 1),
            (cutover, Some(cut_over), 0),
            (cutover, Some(broken), 1),
            (cutover, Some(migration("a")), 1),
        ] {
            assert_eq!(report(action, reached).failed_accounts(), failed);
        }
    }

    #[test]
    fn command_that_skips_every_account_fails() {
        let mut report = report(None, Some(migration("a")));
        report.allows_skipping = true;
        report.outcomes.push(MigrationOutcome {
            user: migration("b").user,
            error: Some("the account lives here".to_owned()),
            skipped: true,
            preview: None,
        });
        assert!(report.result().is_ok());
        report.outcomes.remove(0);
        assert!(report.result().is_err());
    }

    #[test]
    fn skipped_account_fails_only_if_it_was_named() {
        let mut report = report(None, None);
        report.outcomes[0].error = Some("the account lives here".to_owned());
        report.outcomes[0].skipped = true;
        assert_eq!(report.failed_accounts(), 1);
        report.allows_skipping = true;
        assert_eq!(report.failed_accounts(), 0);
    }
}
