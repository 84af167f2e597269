//! `mailrook legal-hold …`

use clap::{Args, Subcommand};
use mailrook_admin_api::{LegalHoldInfo, LegalHoldRequest, LegalHoldScope};
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context,
    confirm::confirm,
    names::{parse_address, parse_domain},
    output::{counted, table},
};

/// Subcommands of `mailrook legal-hold`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Preserve all mail that is deleted from an account or a domain
    #[command(after_help = "Examples:\n  \
         mailrook legal-hold set --account alice@example.org --reason \"case 17\"\n  \
         mailrook legal-hold set --domain example.org")]
    Set {
        #[command(flatten)]
        scope: HeldScope,
        /// Note such as a case number
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End a legal hold, so that its mail can expire
    #[command(after_help = "Examples:\n  mailrook legal-hold lift --account alice@example.org")]
    Lift {
        #[command(flatten)]
        scope: HeldScope,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// List the legal holds
    #[command(after_help = "Examples:\n  mailrook legal-hold list")]
    List,
}

/// Account or domain of a legal hold.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct HeldScope {
    /// Apply to this account
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    account: Option<Address>,
    /// Apply to all accounts of this domain, also future ones
    #[arg(long, value_parser = parse_domain)]
    domain: Option<Domain>,
}

impl HeldScope {
    fn selected(self) -> Result<LegalHoldScope, CliError> {
        (self.account.map(LegalHoldScope::Account))
            .or(self.domain.map(LegalHoldScope::Domain))
            .ok_or_else(|| CliError::Usage("specify --account or --domain".to_owned()))
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Set { scope, reason } => {
            let call = LegalHoldRequest::set(scope.selected()?, reason.unwrap_or_default());
            let outcome = context.send(call)?;
            let accounts = counted(outcome.held_accounts, "account", "accounts");
            let text = format!("The legal hold on {} is in force for {accounts}.", outcome.scope);
            context.output.print(&outcome, || text);
        }
        Command::Lift { scope, yes } => {
            let scope = scope.selected()?;
            if !yes {
                confirm(&format!(
                    "Lift the legal hold on {scope}, so that the mail that only it preserves is \
                     deleted for good?"
                ))?;
            }
            let outcome = context.send(LegalHoldRequest::lift(scope))?;
            let done = match outcome.changed {
                true => format!("Lifted the legal hold on {}.", outcome.scope),
                false => format!("{} has no legal hold of its own.", outcome.scope),
            };
            let others = match outcome.held_accounts {
                0 => String::new(),
                held => format!(
                    " Another, or a pending merge, still holds {}.",
                    counted(held, "account", "accounts")
                ),
            };
            context.output.print(&outcome, || done + &others);
        }
        Command::List => {
            let holds = context.send(LegalHoldRequest::list())?;
            let row = |hold: &LegalHoldInfo| {
                vec![hold.scope.to_string(), hold.modified.clone(), hold.reason.clone()]
            };
            let rows: Vec<Vec<String>> = holds.iter().map(row).collect();
            let text = table(&["MAIL OF", "CHANGED", "REASON"], &rows, "There are no legal holds.");
            context.output.print(&json!({"legal_holds": holds}), || text);
        }
    }
    Ok(())
}
