//! `mailrook message …`: the commands on stored messages across accounts.

use clap::Subcommand;
use mailrook_admin_cli::{
    CliError, Context,
    message::{RemoveArguments, SearchArguments, run_remove, run_search},
};

use crate::export::search_results::{self, ResultsExportArguments};

/// Subcommands of `mailrook message`.
#[derive(Debug, Subcommand)]
pub enum MessageCommand {
    /// Find messages in all accounts
    #[command(
        after_help = "Examples:\n  mailrook message search --sender @phish.example --since 2d\n  \
         mailrook message search --account alice@example.org --subject invoice --json\n\n\
         A message must meet all criteria. Texts match as substrings, in any letter case.\n\
         In --sender and --recipient, an address (with its subaddresses) or @domain matches exactly.\n\
         Exits with status 3 if some mail could not be searched, and lists that mail."
    )]
    Search(SearchArguments),
    /// Permanently remove the messages that a search finds
    #[command(
        after_help = "Examples:\n  mailrook message remove --sender @phish.example --since 2d --dry-run\n  \
         mailrook message remove --message-id 4711@phish.example --yes\n\n\
         Lists the messages, asks for confirmation, and removes only the listed ones. They do not \
         go to Trash.\n\
         Exits with status 1 if a listed message was not removed, and with 3 if some mail could \
         not be searched."
    )]
    Remove(RemoveArguments),
    /// Write the messages that a search finds to mbox files or Maildirs
    #[command(
        after_help = "Examples:\n  mailrook message export --text bob@example.net --out mbox:request-17\n  \
         mailrook message export --domain example.org --since 2026-01-01 --out maildir:/srv/export/audit\n\n\
         The directory must be new or empty, and gets a subdirectory for each account.\n\
         Exits with status 1 if a message was not exported, and with 3 if some mail could not be \
         searched."
    )]
    Export(ResultsExportArguments),
}

/// Runs `mailrook message`.
///
/// # Errors
/// Fails unless the command has processed all mail in its scope.
pub fn run_message(command: &MessageCommand, context: &Context) -> Result<(), CliError> {
    match command {
        MessageCommand::Search(arguments) => run_search(arguments, context),
        MessageCommand::Remove(arguments) => run_remove(arguments, context),
        MessageCommand::Export(arguments) => search_results::run(arguments, context),
    }
}
