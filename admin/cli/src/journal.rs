//! `mailrook journal …`

use clap::{Args, Subcommand};
use mailrook_admin_api::{JournalInfo, JournalReply, JournalRequest};
use mailrook_types::Address;

use super::{
    CliError, Context,
    if_missing::IfMissing,
    new_address,
    output::{counted, table},
    scope::Scope,
};

/// Subcommands of `mailrook journal`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Send a copy of all mail, with its envelope, to an archive
    #[command(after_help = "Examples:\n  mailrook journal add archive@example.org\n  \
         mailrook journal add intake@archive.example.net --domain example.org\n  \
         mailrook journal add legal@example.org --account alice@example.org\n\n\
         Without --domain or --account, the journal covers the whole site.")]
    Add {
        #[command(flatten)]
        arguments: JournalArguments,
        #[command(flatten)]
        _if_missing: IfMissing,
    },
    /// Stop sending copies of mail to an archive
    #[command(after_help = "Examples:\n  mailrook journal remove archive@example.org\n  \
         mailrook journal remove legal@example.org --account alice@example.org\n\n\
         Reports that are already queued are still delivered.")]
    Remove(JournalArguments),
    /// List the journals, and any undeliverable journal reports
    #[command(after_help = "Examples:\n  mailrook journal list\n  mailrook journal list --json")]
    List,
}

/// Destination and scope of a journal.
#[derive(Debug, Args)]
pub struct JournalArguments {
    /// Local account or remote address that receives the journal reports
    #[arg(value_parser = new_address::parse)]
    to: Address,
    #[command(flatten)]
    scope: Scope,
}

impl From<JournalArguments> for JournalInfo {
    fn from(arguments: JournalArguments) -> JournalInfo {
        JournalInfo {
            to: arguments.to,
            domain: arguments.scope.domain,
            account: arguments.scope.account,
        }
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let (is_add, call) = match command {
        Command::Add { arguments, .. } => (true, JournalRequest::add(arguments.into())),
        Command::Remove(arguments) => (false, JournalRequest::remove(arguments.into())),
        Command::List => {
            let reply = context.send(JournalRequest::list())?;
            context.output.print(&reply, || list_text(&reply));
            return Ok(());
        }
    };
    let reply = context.send(call)?;
    let text = || match (is_add, reply.journals.first(), reply.changed) {
        (true, Some(journal), true) => format!("Now journaling {journal}."),
        (true, Some(journal), false) => {
            format!("Nothing changed: already journaling {journal}.")
        }
        (false, Some(journal), true) => {
            format!("Stopped journaling {journal}.")
        }
        _ => "Nothing changed.".to_owned(),
    };
    context.output.print(&reply, text);
    Ok(())
}

fn list_text(reply: &JournalReply) -> String {
    let row = |journal: &JournalInfo| vec![journal.scope(), journal.to.to_string()];
    let rows: Vec<Vec<String>> = reply.journals.iter().map(row).collect();
    let mut text = table(&["MAIL OF", "REPORTS TO"], &rows, "There are no journals.");
    for backlog in &reply.undelivered {
        text += &format!(
            "\nUndelivered: {} to {}: {}\n",
            counted(backlog.reports, "report", "reports"),
            backlog.to,
            backlog.last_error.as_deref().unwrap_or("on hold")
        );
    }
    text
}
