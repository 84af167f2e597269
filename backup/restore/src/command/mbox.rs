//! `mailrook restore mbox`: exports mail from a backup as mbox files, without a server.

use std::path::PathBuf;

use clap::Args;
use mailrook_admin_cli::{CliError, Context, counted, table};
use mailrook_types::Address;
use serde_json::json;

use super::{SourceArguments, selection::SelectionArguments};
use crate::mbox::MboxExport;

/// Arguments of `mailrook restore mbox`.
#[derive(Debug, Args)]
pub struct MboxArguments {
    /// Address of the account at the time of the backup; omit to export all accounts
    #[arg(value_parser = Address::parse)]
    address: Option<Address>,
    /// Output directory: one subdirectory per account, one file per mailbox
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    source: SourceArguments,
    #[command(flatten)]
    selection: SelectionArguments,
}

/// Exports one account or all accounts.
pub(super) fn run(arguments: &MboxArguments, context: &Context) -> Result<(), CliError> {
    let (source, selection) = arguments.selection.open(&arguments.source, context)?;
    let mut export = MboxExport::new(&source, &selection, &arguments.to);
    let result = export.run(arguments.address.as_ref(), &source.target_time_text());
    source.warn_if_short(context);
    source.warn_of_damage(context);
    result?;
    let MboxExport { files, losses, .. } = export;
    let count: usize = files.iter().map(|(_, count)| count).sum();
    let file = |(path, count): &(PathBuf, usize)| json!({ "path": path.display().to_string(), "messages": count });
    let reply = json!({
        "moment": source.target_time().rfc3339(),
        "files": files.iter().map(file).collect::<Vec<_>>(),
        "not_restored": losses,
    });
    context.output.print(&reply, || {
        let row =
            |(path, count): &(PathBuf, usize)| vec![path.display().to_string(), count.to_string()];
        let rows: Vec<_> = files.iter().map(row).collect();
        format!(
            "{}Exported {}, as the mail was {}.\n{}",
            table(&["FILE", "MESSAGES"], &rows, ""),
            counted(count as u64, "message", "messages"),
            source.target_time_text(),
            losses.text()
        )
    });
    losses.check(count, false)?;
    match count {
        0 => Err(CliError::Refused(
            "nothing was exported: no message matches. Try another --at, or --deleted-since"
                .to_owned(),
        )),
        _ => Ok(()),
    }
}
