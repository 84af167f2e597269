//! `mailrook journal …`

use clap::{Args, Subcommand};
use mailrook_admin_api::{AdminReply, AdminRequest, JournalInfo, JournalReply, JournalRequest};
use mailrook_types::{Address, Domain};

use super::{
    CliError, Context,
    names::{parse_address, parse_domain},
    new_address,
    output::{counted, table},
    unexpected_reply,
};

/// Subcommands of `mailrook journal`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Send a copy of all mail, with its envelope, to an archive
    #[command(
        after_help = "Examples:\n  mailrook journal add archive@example.org\n  \
         mailrook journal add intake@archive.example.net --domain example.org\n  \
         mailrook journal add legal@example.org --account alice@example.org\n\n\
         Without --domain or --account, the journal covers the whole site."
    )]
    Add(JournalArguments),
    /// Stop sending copies of mail to an archive
    #[command(
        after_help = "Examples:\n  mailrook journal remove archive@example.org\n  \
         mailrook journal remove legal@example.org --account alice@example.org\n\n\
         Reports that are already queued are still delivered."
    )]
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
    /// Cover only the mail of this domain
    #[arg(long, value_parser = parse_domain, conflicts_with = "account")]
    domain: Option<Domain>,
    /// Cover only the mail of this account
    #[arg(long, value_parser = parse_address)]
    account: Option<Address>,
}

impl From<JournalArguments> for JournalInfo {
    fn from(arguments: JournalArguments) -> JournalInfo {
        JournalInfo {
            to: arguments.to,
            domain: arguments.domain,
            account: arguments.account,
        }
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let request = match command {
        Command::Add(arguments) => JournalRequest::Add(arguments.into()),
        Command::Remove(arguments) => JournalRequest::Remove(arguments.into()),
        Command::List => JournalRequest::List,
    };
    let reply = ask(request.clone(), context)?;
    let text = || match (&request, reply.journals.first(), reply.changed) {
        (JournalRequest::List, ..) => list_text(&reply),
        (JournalRequest::Add(_), Some(journal), true) => format!("Now journaling {journal}."),
        (JournalRequest::Add(_), Some(journal), false) => {
            format!("Nothing changed: already journaling {journal}.")
        }
        (JournalRequest::Remove(_), Some(journal), true) => {
            format!("Stopped journaling {journal}.")
        }
        _ => "Nothing changed.".to_owned(),
    };
    context.output.print(&reply, text);
    Ok(())
}

/// Sends a request about journals.
pub fn ask(request: JournalRequest, context: &Context) -> Result<JournalReply, CliError> {
    match context.ask(&AdminRequest::Journal(request))? {
        AdminReply::Journal { journal_reply } => Ok(*journal_reply),
        other => Err(unexpected_reply(&other)),
    }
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
