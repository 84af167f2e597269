//! `mailrook migrate cutover`, `rollback`, `cancel` and `finish`

use clap::Args;
use mailrook_admin_api::{AdminRequest, MIGRATION_BATCH_MAX, MigrationAction};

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
        let users = selection.addresses(&client).await?;
        for users in users.chunks(MIGRATION_BATCH_MAX) {
            let request = AdminRequest::migration_change(users.to_vec(), action, dry_run);
            report.add(client.send(request).await?);
        }
        wait::complete(&mut report, &client, arguments.no_wait, context).await?;
        Ok(report)
    })?;
    report.print(context)
}
