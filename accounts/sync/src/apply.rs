//! Sends the steps of a plan to the directory, many per log entry, and records what took effect.

use std::collections::HashMap;

use futures::{StreamExt, stream};
use mailrook_auth::forget_ldap_passwords;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables, StoreError,
    meta::{AliasTarget, DirectoryEdit, MetaRefusal, TRANSACTIONS_MAX, Transaction, meta_command},
};
use mailrook_types::AccountId;

use crate::{
    Outcome, Problem, Progress, SyncReport,
    plan::{Step, permit_sender},
};

/// Size limit of a batch of steps, in bytes. The directory applies such a batch in about 100 ms.
const COMMAND_COST_MAX: usize = 64 << 10;
/// Additional cost of a rename, which rewrites every alias that has the old address as a target.
const RENAME_COST: usize = 2 << 10;
/// Number of accounts whose password hashes are deleted concurrently.
const CONCURRENCY: usize = 16;

/// Applies the steps of a sync plan to the directory.
pub(crate) struct Applier<'a> {
    pub(crate) directory: &'a dyn AccountDirectory,
    /// Tables with the cached password hashes; `None` in a dry run.
    pub(crate) tables: Option<&'a dyn SharedTables>,
    pub(crate) progress: &'a Progress,
    pub(crate) report: &'a mut SyncReport,
    /// Expected sync epoch of the directory. A mismatch means that another sync has written since.
    pub(crate) epoch: u64,
    /// Accounts by LDAP entry ID, including those that this run has created.
    pub(crate) account_ids: HashMap<String, AccountId>,
    pub(crate) hang_after_first_write: bool,
}

impl Applier<'_> {
    /// Applies the steps in order. A refused step is reported, and does not stop the others.
    pub(crate) async fn apply(&mut self, steps: Vec<Step>) -> Result<(), Outcome> {
        let (mut batch, mut cost) = (Vec::new(), 0);
        for mut step in steps {
            self.add_new_members(&mut step);
            for (group, entry) in &step.new_senders {
                let account = self.account_ids.get(entry);
                (step.edits).extend(account.map(|account| permit_sender(group, *account)));
            }
            let transaction = Transaction(std::mem::take(&mut step.edits));
            let added = cost_of(&transaction);
            if batch.len() == TRANSACTIONS_MAX || cost + added > COMMAND_COST_MAX {
                self.send(std::mem::take(&mut batch)).await?;
                cost = 0;
            }
            batch.push((step, transaction));
            cost += added;
        }
        self.send(batch).await
    }

    fn add_new_members(&mut self, step: &mut Step) {
        let Some(DirectoryEdit::SetTargets { targets, .. }) = step.edits.last_mut() else {
            return;
        };
        let ids = step.new_members.iter();
        let accounts = Vec::from_iter(ids.filter_map(|id| self.account_ids.get(id).copied()));
        let missing = step.new_members.len() - accounts.len();
        targets.extend(accounts.into_iter().map(AliasTarget::Account));
        if missing > 0 {
            let text = format!("lacks {missing} of its members, whose accounts were not created");
            self.report.add_problem(Problem::new(&step.subject, text));
        }
    }

    async fn send(&mut self, batch: Vec<(Step, Transaction)>) -> Result<(), Outcome> {
        if batch.is_empty() {
            return Ok(());
        }
        let (steps, transactions): (Vec<Step>, _) = batch.into_iter().unzip();
        let transact = meta_command::transact(self.epoch, transactions);
        let outcomes = match self.directory.write(transact).await {
            Ok(Ok(outcomes)) => {
                self.epoch += 1;
                outcomes
            }
            Ok(Err(MetaRefusal::EpochChanged { .. })) => return Err(Outcome::Superseded),
            Ok(Err(refusal)) => return Err(StoreError::Internal(refusal.to_string()).into()),
            // A step that is too large for the log has a command of its own.
            Err(StoreError::Unacceptable(why)) if steps.len() == 1 => {
                vec![Err(MetaRefusal::Invalid(why))]
            }
            Err(error) => return Err(error.into()),
        };
        if outcomes.len() != steps.len() {
            let text = format!("{} outcomes for {} transactions", outcomes.len(), steps.len());
            return Err(StoreError::Internal(text).into());
        }
        self.progress.advance(steps.len());
        if self.hang_after_first_write {
            std::future::pending::<()>().await;
        }
        let mut locked_out = Vec::new();
        for (step, outcome) in steps.into_iter().zip(outcomes) {
            match outcome {
                Ok(effects) => {
                    if let Some(record) = effects.added.first() {
                        self.account_ids.insert(step.entry, record.id);
                    }
                    locked_out.extend(step.locks_out);
                    self.report.add_changes(step.changes);
                }
                Err(refusal) => {
                    let text = format!("was not updated: {refusal}");
                    self.report.add_problem(Problem::new(step.subject, text));
                }
            }
        }
        if let Some(tables) = self.tables {
            forget_passwords(tables, locked_out).await;
        }
        Ok(())
    }
}

fn cost_of(transaction: &Transaction) -> usize {
    let renames = transaction.0.iter().filter(|edit| {
        matches!(edit, DirectoryEdit::RenameAccount { .. } | DirectoryEdit::RenameAlias { .. })
    });
    transaction.encoded_len() + renames.count() * RENAME_COST
}

/// Deletes stored password hashes. They are invalid already and expire, so a failure is harmless.
async fn forget_passwords(tables: &dyn SharedTables, accounts: Vec<AccountId>) {
    let mut deletions = stream::iter(accounts)
        .map(|account| forget_ldap_passwords(tables, account))
        .buffer_unordered(CONCURRENCY);
    while let Some(result) = deletions.next().await {
        if let Err(error) = result {
            tracing::debug!(%error, "cannot delete the password hashes of disabled accounts; they will expire");
            return;
        }
    }
}
