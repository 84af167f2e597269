//! `mailrook migrate cutover`, `rollback`, `cancel` and `finish`

use clap::Args;
use mailrook_admin_api::{AdminRequest, MIGRATION_BATCH_MAX, MigrationAction};

use super::{report::Report, selection::Selection, sharing, wait};
use crate::{CliError, Context};

/// Arguments of the commands that change running migrations.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    selection: Selection,
    /// Only show which accounts the command would apply to
    #[arg(long)]
    dry_run: bool,
    /// Do not wait for the result
    #[arg(long)]
    no_wait: bool,
}

/// Applies `action` to the selected accounts.
pub(super) fn run(
    action: MigrationAction,
    arguments: &Arguments,
    context: &Context,
) -> Result<(), CliError> {
    let (selection, dry_run) = (&arguments.selection, arguments.dry_run);
    selection.require()?;
    let report = context.ask_all(|client| async move {
        let mut report = Report::new(Some(action), selection, dry_run);
        let mut users = selection.addresses(&client).await?;
        if users.len() > 1 && matches!(action, MigrationAction::Cutover { force: false, .. }) {
            report.add(sharing::hold_back(&client, &mut users, action).await?);
        }
        for users in batches(&users) {
            let request = AdminRequest::migration_change(users.to_vec(), action, dry_run);
            report.add(client.send(request).await?);
        }
        wait::complete(&mut report, &client, arguments.no_wait, context).await?;
        Ok(report)
    })?;
    report.print(context)
}

/// Splits a selection into requests. No account of a larger selection is sent alone: the server
/// would treat it as named explicitly, and let `finish --force` dismiss its unsaved mail.
fn batches<T>(mut rest: &[T]) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let leaves_one = rest.len() == MIGRATION_BATCH_MAX + 1;
        let size = rest.len().min(MIGRATION_BATCH_MAX) - usize::from(leaves_one);
        rest.split_off(..size).filter(|batch| !batch.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::{MIGRATION_BATCH_MAX, batches};

    #[test]
    fn batches_cover_the_selection_and_never_isolate_an_account() {
        for count in 1..=3 * MIGRATION_BATCH_MAX + 2 {
            let selection: Vec<usize> = (0..count).collect();
            let batches: Vec<_> = batches(&selection).collect();
            assert_eq!(batches.concat(), selection);
            let allowed = count.min(2)..=MIGRATION_BATCH_MAX;
            assert!(batches.iter().all(|batch| allowed.contains(&batch.len())));
        }
    }
}
