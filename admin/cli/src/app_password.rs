//! `mailrook account app-password …`

use clap::Subcommand;
use mailrook_admin_api::{AdminReply, AdminRequest, AppPasswordInfo, PasswordScope};
use mailrook_types::Address;
use serde_json::json;

use super::{
    CliError, Context, output::table, password::scopes_text, session::undone, unexpected_reply,
};

/// Subcommands of `mailrook account app-password`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Generate an app password and print it
    #[command(
        after_help = "Examples:\n  mailrook account app-password add alice@example.org --name \"Old phone\" \
         --scope imap,smtp\n  mailrook account app-password add alice@example.org --name \
         Laptop\n\nThe password is shown only once."
    )]
    Add {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Name of the device or mail client
        #[arg(long)]
        name: String,
        /// Services that accept the password, such as imap,smtp; all by default. imap includes pop3 and ManageSieve
        #[arg(long = "scope", value_enum, value_delimiter = ',')]
        scopes: Vec<PasswordScope>,
    },
    /// List the app passwords and their last use
    #[command(after_help = "Example:\n  mailrook account app-password list alice@example.org")]
    List {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Remove an app password, and close the sessions that logged in with it
    #[command(
        after_help = "Example:\n  mailrook account app-password remove alice@example.org --name \"Old phone\""
    )]
    Remove {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Name of the app password
        #[arg(long)]
        name: String,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Add {
            address,
            name,
            scopes,
        } => {
            let request = AdminRequest::AppPasswordAdd {
                address,
                name,
                scopes,
            };
            match context.ask(&request)? {
                AdminReply::AppPassword { app_password } => {
                    let password = app_password.reveal();
                    let text = || format!("App password: {password}");
                    context
                        .output
                        .print(&json!({"app_password": password}), text);
                    Ok(())
                }
                other => Err(unexpected_reply(&other)),
            }
        }
        Command::List { address } => list(address, context),
        Command::Remove { address, name } => remove(address, name, context),
    }
}

fn list(address: Address, context: &Context) -> Result<(), CliError> {
    let passwords = match context.ask(&AdminRequest::AppPasswordList { address })? {
        AdminReply::AppPasswords { app_passwords } => app_passwords,
        other => return Err(unexpected_reply(&other)),
    };
    let text = || {
        let rows: Vec<_> = passwords.iter().map(row).collect();
        let heads = ["NAME", "SCOPE", "SINCE", "LAST USE", "BY", "FROM"];
        table(&heads, &rows, "There are no app passwords.")
    };
    context.output.print(&passwords, text);
    Ok(())
}

fn row(password: &AppPasswordInfo) -> Vec<String> {
    let none = || "-".to_owned();
    let last = password.last_use.as_ref();
    vec![
        password.name.clone(),
        scopes_text(&password.scopes),
        password.created.clone(),
        last.map_or_else(none, |last| last.at.clone()),
        last.map_or_else(none, |last| scopes_text(&[last.protocol])),
        last.and_then(|last| last.network.clone())
            .unwrap_or_else(none),
    ]
}

fn remove(address: Address, name: String, context: &Context) -> Result<(), CliError> {
    let said = format!("Removed the app password {name:?}");
    let ended = match context.ask(&AdminRequest::AppPasswordRemove { address, name })? {
        AdminReply::Ended(ended) => ended,
        other => return Err(unexpected_reply(&other)),
    };
    context.output.print(&ended, || match ended.ended {
        0 => format!("{said}."),
        1 => format!("{said}; closing its session."),
        count => format!("{said}; closing its {count} sessions."),
    });
    undone(&ended).map_or(Ok(()), |text| Err(CliError::Unreachable(text)))
}
