//! `mailrook restore domain`: restores a domain with its accounts and aliases into a running
//! cluster.

use clap::Args;
use mailrook_admin_api::counted;
use mailrook_admin_cli::{CliError, Context};
use mailrook_types::Domain;
use serde_json::json;

use super::{SourceArguments, terminal::Terminal};
use crate::{
    account::AccountRestore,
    admin_connection::AdminConnection,
    domain::{restore_domain, warn_of_removed_accounts},
    lease::RestoreLease,
};

/// Arguments of `mailrook restore domain`.
#[derive(Debug, Args)]
pub struct DomainArguments {
    /// Domain to restore
    #[arg(value_parser = Domain::parse)]
    domain: Domain,
    #[command(flatten)]
    source: SourceArguments,
    /// Match accounts by their current address, even if they were recreated since the backup
    #[arg(long)]
    by_address: bool,
    /// Show what is missing without restoring it
    #[arg(long)]
    dry_run: bool,
}

/// Restores all accounts and aliases of a domain, continuing after individual failures.
pub(super) fn run(arguments: &DomainArguments, context: &Context) -> Result<(), CliError> {
    let source = arguments.source.open(context)?;
    let domain = &arguments.domain;
    let server = &AdminConnection::new(context.client()?.clone());
    let lease = RestoreLease::for_command(server, context, arguments.dry_run)?;
    let terminal = Terminal::new(&source, context);
    let result = AccountRestore::with(&source, server, &terminal, |defaults, mut losses| {
        let monitor = lease.as_ref().map(RestoreLease::monitor);
        let restore = AccountRestore { dry_run: arguments.dry_run, monitor, ..defaults };
        let result = restore_domain(&restore, domain, arguments.by_address, &mut losses);
        terminal.progress.clear();
        let searched = match arguments.source.at {
            Some(_) => Ok(()),
            None => warn_of_removed_accounts(&restore, domain),
        };
        source.warn_if_short(context);
        if !losses.is_empty() {
            let reply = json!({ "domain": domain, "not_restored": losses });
            context.output.print(&reply, || losses.text());
        }
        let restored = result?;
        if !context.output.is_json() {
            let messages = counted(restored as u64, "message", "messages");
            let state = if arguments.dry_run { "to restore" } else { "restored" };
            let total = format!("\nTotal for {domain}: {messages} {state}.\n");
            context.output.raw(&total);
        }
        losses.check(restored, arguments.dry_run).and(searched)
    });
    source.warn_of_damage(context);
    Ok(result?)
}
