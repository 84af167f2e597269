//! `mailrook account forward …`

use clap::Subcommand;
use mailrook_admin_api::AdminRequest;
use mailrook_types::Address;
use serde_json::json;

use super::{CliError, Context};

/// Subcommands of `mailrook account forward`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Forward an account's mail, replacing any previous targets
    #[command(
        after_help = "Examples:\n  mailrook account forward set alice@example.org bob@example.org\n  mailrook \
         account forward set alice@example.org alice@example.net --keep-copy"
    )]
    Set {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Addresses to forward to
        #[arg(required = true, value_name = "TARGET", value_delimiter = ',', value_parser = Address::parse_lenient)]
        targets: Vec<Address>,
        /// Also deliver the mail to the account
        #[arg(long)]
        keep_copy: bool,
        /// If the account is disabled, suspend remote targets until it is enabled
        #[arg(long)]
        suspend_if_disabled: bool,
    },
    /// Show an account's forwarding
    #[command(after_help = "Example:\n  mailrook account forward show alice@example.org")]
    Show {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Stop forwarding an account's mail
    #[command(after_help = "Example:\n  mailrook account forward off alice@example.org")]
    Off {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let is_off = matches!(command, Command::Off { .. });
    let (user, request) = match command {
        Command::Show { address } => (address.clone(), AdminRequest::sieve_show(address)),
        Command::Set { address, targets, keep_copy, suspend_if_disabled } => (
            address.clone(),
            AdminRequest::forward_set(address, targets, keep_copy, suspend_if_disabled),
        ),
        Command::Off { address } => {
            (address.clone(), AdminRequest::forward_set(address, Vec::new(), false, false))
        }
    };
    let (sieve, changed) = context.send(request)?;
    let forwarding = &sieve.forwarding;
    let value = json!({"user": user, "forwarding": forwarding,
        "problems": sieve.forwarding_problems, "changed": changed});
    context.output.print(&value, || {
        let mut text = match is_off && !changed {
            true => format!("Forwarding of {user} was already off."),
            false => format!("Forwarding of {user}: {}.", sieve.forwarding_status()),
        };
        if let Some(name) = sieve
            .active_script()
            .filter(|_| forwarding.targets.is_empty())
        {
            text += &format!(
                "\nThe active script {name:?} may still redirect mail: mailrook sieve get --account {user}"
            );
        }
        text
    });
    Ok(())
}
