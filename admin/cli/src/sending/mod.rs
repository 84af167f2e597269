//! `mailrook sending …`

mod limits;
mod relay;

use clap::Subcommand;
use mailrook_admin_api::ScriptOwner;

use crate::{CliError, Context, names::bare};

/// Subcommands of `mailrook sending`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show or set hourly sending limits, and the thresholds for automatic holds
    #[command(
        after_help = "Examples:\n  mailrook sending limits --account alice@example.org\n  mailrook sending limits \
         --account shop@example.org --messages 5000 --hold-recipients none\n  mailrook sending limits --site \
         --hold-recipients 500 --hold-bounces 50\n  mailrook sending limits\n\nWithout a scope, lists all limits that are set.\nEach limit is a \
         number, `none` or `inherit`. Limits of a domain or of the site apply to each account \
         separately."
    )]
    Limits(limits::LimitsArguments),
    /// Manage sender-dependent relay hosts
    #[command(subcommand)]
    Relay(relay::Command),
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Limits(arguments) => limits::run(arguments, context),
        Command::Relay(command) => relay::run(command, context),
    }
}

pub(crate) fn warn_of_omitted(omitted: u64, context: &Context) {
    if omitted > 0 {
        let text = format!("the list is too long: {omitted} more entries are not shown");
        context.output.warn(&text);
    }
}

/// Parses an address, a domain or `site`, also in the forms `<a@b>`, `@b` and `b.`.
fn parse_owner(text: &str) -> Result<ScriptOwner, String> {
    match bare(text).trim_start_matches('@') {
        site if site.eq_ignore_ascii_case("site") => Ok(ScriptOwner::Site),
        other => other.parse(),
    }
}
