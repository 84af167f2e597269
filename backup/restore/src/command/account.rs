//! `mailrook restore account`: restores mail into a running cluster.

use clap::Args;
use mailrook_admin_cli::{CliError, Context};
use mailrook_namespaces::parse_new_parent;
use mailrook_types::{Address, MailboxName, Timestamp};

use super::{
    SourceArguments, archive_wait::wait_for_archive, selection::SelectionArguments,
    terminal::Terminal,
};
use crate::{account::AccountRestore, admin_connection::AdminConnection, lease::RestoreLease};

/// Arguments of `mailrook restore account`.
#[derive(Debug, Args)]
pub struct AccountArguments {
    /// Address of the account, either now or at the time of the backup
    #[arg(value_parser = Address::parse)]
    address: Address,
    #[command(flatten)]
    source: SourceArguments,
    #[command(flatten)]
    selection: SelectionArguments,
    /// Restore the mail into this existing account
    #[arg(long, value_name = "ADDRESS", value_parser = Address::parse)]
    into: Option<Address>,
    /// Restore a copy of the mailboxes under this folder, separate from existing mail
    #[arg(long = "into-mailbox", value_name = "MAILBOX", value_parser = parse_new_parent)]
    into_folder: Option<MailboxName>,
    /// Show what is missing without restoring it
    #[arg(long)]
    dry_run: bool,
}

/// Runs `mailrook restore account`.
pub(super) fn run(arguments: &AccountArguments, context: &Context) -> Result<(), CliError> {
    let started = Timestamp::now();
    let (source, selection) = arguments.selection.open(&arguments.source, context)?;
    let server = &AdminConnection::new(context.client()?.clone());
    let lease = RestoreLease::for_command(server, context, arguments.dry_run)?;
    let terminal = Terminal::new(&source, context);
    let result = AccountRestore::with(&source, server, &terminal, |defaults, mut losses| {
        let restore = AccountRestore {
            selection: &selection,
            into_folder: arguments.into_folder.as_ref(),
            dry_run: arguments.dry_run,
            monitor: lease.as_ref().map(RestoreLease::monitor),
            ..defaults
        };
        let (record, report) =
            restore.restore_address(&arguments.address, arguments.into.as_ref())?;
        terminal.progress.clear();
        losses.add_all(&record.address, &report.losses);
        source.warn_if_short(context);
        report.print(&source, &losses, context);
        losses.check(report.restored(), arguments.dry_run)?;
        if !report.is_empty() {
            return Ok(());
        }
        if arguments.source.at.is_none()
            && selection.deleted_since.is_none()
            && selection.kept_copy.is_none()
        {
            wait_for_archive(&arguments.source, started, context);
            restore.check_no_deletions(&record, &report.address)?;
        }
        restore.check_selected(&record, &report)
    });
    drop(terminal);
    source.warn_of_damage(context);
    Ok(result?)
}

#[cfg(test)]
mod tests {
    use mailrook_sharing::guest_access::RESERVED_NAME_TEXT;

    use super::*;

    #[test]
    fn into_mailbox_refuses_the_shared_namespace() {
        assert!(parse_new_parent("Restored/Other Users").is_ok());
        let refused = parse_new_parent("Other Users/bob@example.org");
        assert_eq!(refused, Err(RESERVED_NAME_TEXT.to_owned()));
        assert!(parse_new_parent("Restored/..").is_err());
    }
}
