//! `mailrook sending …`

mod holds;
mod limits;
mod relay;

use clap::Subcommand;
use mailrook_admin_api::{AdminReply, AdminRequest, ScriptOwner, SendingReply, SendingRequest};
use mailrook_types::Address;

use crate::{CliError, Context, names::bare, unexpected_reply};

pub(crate) use holds::check_queue_release;

/// Subcommands of `mailrook sending`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show or set hourly sending limits, and the thresholds for automatic holds
    #[command(
        after_help = "Examples:\n  mailrook sending limits alice@example.org\n  mailrook sending limits \
         shop@example.org --messages 5000 --hold-recipients none\n  mailrook sending limits site \
         --hold-recipients 500 --hold-bounces 50\n  mailrook sending limits\n\nEach limit is a \
         number, `none` or `inherit`. Limits of a domain or of the site apply to each account \
         separately."
    )]
    Limits(limits::LimitsArguments),
    /// Hold an account's outbound mail, both queued and new, until it is released
    #[command(
        after_help = "Example:\n  mailrook sending hold alice@example.org --reason 'reported as \
         phishing'\n\nThe account can still submit mail, and local recipients still get it. If its \
         password was stolen, also run\n`mailrook account lockout`."
    )]
    Hold {
        /// Address of the account
        #[arg(value_parser = parse_account)]
        address: Address,
        /// Reason to show in `sending holds` and `status`
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// List the accounts whose outbound mail is on hold, with the cause
    #[command(after_help = "Example:\n  mailrook sending holds")]
    Holds,
    /// End an account's hold, and deliver or delete its held mail
    #[command(
        after_help = "Examples:\n  mailrook sending release alice@example.org\n  mailrook sending release \
         alice@example.org --delete\n\nAlso applies to mail that `mailrook account lockout` or \
         `mailrook queue hold` has held."
    )]
    Release {
        /// Address of the account
        #[arg(value_parser = parse_account)]
        address: Address,
        /// Delete the held mail without notifying the sender; forwarded mail stays held
        #[arg(long)]
        delete: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Manage sender-dependent relay hosts
    #[command(subcommand)]
    Relay(relay::Command),
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Limits(arguments) => limits::run(arguments, context),
        Command::Hold { address, reason } => {
            holds::hold(address, reason.unwrap_or_default(), context)
        }
        Command::Holds => holds::list(context),
        Command::Release {
            address,
            delete,
            yes,
        } => holds::release(address, delete, yes, context),
        Command::Relay(command) => relay::run(command, context),
    }
}

fn ask(context: &Context, request: SendingRequest) -> Result<SendingReply, CliError> {
    match context.ask(&AdminRequest::Sending(request))? {
        AdminReply::Sending { sending_reply } => Ok(*sending_reply),
        other => Err(unexpected_reply(&other)),
    }
}

fn unexpected(reply: SendingReply) -> CliError {
    let sending_reply = Box::new(reply);
    unexpected_reply(&AdminReply::Sending { sending_reply })
}

fn warn_of_omitted(omitted: u64, context: &Context) {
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

fn parse_account(text: &str) -> Result<Address, String> {
    match parse_owner(text)? {
        ScriptOwner::Account(address) => Ok(address),
        _ => Err("expected the address of an account, such as alice@example.org".to_owned()),
    }
}
