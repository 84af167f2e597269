//! `mailrook migrate cutover`, `rollback`, `cancel` and `finish`

use clap::Args;
use mailrook_admin_api::{
    AdminRequest, MIGRATION_BATCH_MAX, MIGRATION_CUTOVER_MAX, MigrationAction,
};

use super::{report::Report, selection::Selection, wait};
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
        let users = selection.addresses(&client, context.output).await?;
        let size_max = match action {
            MigrationAction::Cutover { .. } => MIGRATION_CUTOVER_MAX,
            _ => MIGRATION_BATCH_MAX,
        };
        for users in batches(&users, size_max) {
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
fn batches<T>(mut rest: &[T], size_max: usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let leaves_one = rest.len() == size_max + 1;
        let size = rest.len().min(size_max) - usize::from(leaves_one);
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
            let batches: Vec<_> = batches(&selection, MIGRATION_BATCH_MAX).collect();
            assert_eq!(batches.concat(), selection);
            let allowed = count.min(2)..=MIGRATION_BATCH_MAX;
            assert!(batches.iter().all(|batch| allowed.contains(&batch.len())));
        }
    }
}
