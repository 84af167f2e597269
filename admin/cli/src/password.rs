//! `mailrook account password …`, and password input. Passwords are never accepted as command-line
//! arguments, which every local user could read.

use std::io::{self, BufRead, IsTerminal, Read};

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AccountInfo, AdminCall, AdminRequest, FIRST_PASSWORD, PasswordInfo, PasswordScope, Secret,
};
use mailrook_sasl::password_weakness;
use mailrook_types::Address;
use serde_json::json;

use super::{CliError, Context, app_password, confirm, if_missing::IfMissing, output::table};
use crate::random_password::generate;

/// Maximum bytes read for a password. Longer than any password; it guards against piping in the
/// wrong input.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Subcommands of `mailrook account password`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a password, or an app password for one device or mail client
    #[command(
        after_help = "Examples:\n  mailrook account password add alice@example.org \"Old phone\" --app --scope imap,smtp\n  mailrook account password add alice@example.org scanner --scope smtp --generate\n  mailrook account password add alice@example.org laptop\n\nA generated password is shown only once."
    )]
    Add {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Name of the password
        name: String,
        /// Services that accept the password, such as imap,smtp; all by default. For an app password,
        /// imap includes pop3 and ManageSieve
        #[arg(long = "scope", value_enum, value_delimiter = ',')]
        scopes: Vec<PasswordScope>,
        /// Have the server generate an app password, and print it
        #[arg(long, conflicts_with_all = ["password_stdin", "generate"])]
        app: bool,
        /// Source of the password
        #[command(flatten)]
        source: PasswordSource,
        #[command(flatten)]
        if_missing: IfMissing,
    },
    /// Replace a password
    #[command(
        after_help = "Examples:\n  mailrook account password set alice@example.org\n  mailrook account \
         password set alice@example.org phone --generate\n\nSessions that logged in with the old \
         password are closed. App passwords stay valid: if the password was stolen, \
         use\n`mailrook account lockout`."
    )]
    Set {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Name of the password
        #[arg(default_value = FIRST_PASSWORD)]
        name: String,
        /// Source of the password
        #[command(flatten)]
        source: PasswordSource,
    },
    /// List the names and scopes of an account's passwords
    #[command(after_help = "Example:\n  mailrook account password list alice@example.org")]
    List {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// List only the app passwords, with their last use
        #[arg(long)]
        app: bool,
    },
    /// Remove a password
    #[command(
        after_help = "Example:\n  mailrook account password remove alice@example.org phone\n\nAsks for \
         confirmation on a terminal before removing the last password."
    )]
    Remove {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Name of the password
        name: String,
        /// Remove an app password, and report the sessions that this closes
        #[arg(long)]
        app: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

/// Source of a password; without a flag, the user is prompted.
#[derive(Debug, Args)]
pub struct PasswordSource {
    /// Read the password from the first line of standard input
    #[arg(long, conflicts_with = "generate")]
    pub password_stdin: bool,
    /// Generate a password and print it
    #[arg(long)]
    pub generate: bool,
}

/// A password to be set.
#[derive(Debug)]
pub struct NewPassword {
    /// The password.
    pub secret: Secret,
    is_generated: bool,
}

impl NewPassword {
    /// Returns the password if it was generated, and so must be shown.
    pub fn generated(&self) -> Option<String> {
        self.is_generated.then(|| self.secret.reveal().to_owned())
    }
}

impl PasswordSource {
    /// Reads or generates the password. A weak password is accepted with a warning, because
    /// rejecting it would break scripts and migrations.
    pub fn obtain(&self, address: &Address, context: &Context) -> Result<NewPassword, CliError> {
        let refused =
            |error: io::Error| CliError::Refused(format!("cannot read the password: {error}"));
        let (text, is_generated) = if self.generate {
            (generate().map_err(CliError::Refused)?, true)
        } else if self.password_stdin {
            (read_line(&mut io::stdin().lock()).map_err(refused)?, false)
        } else if io::stdin().is_terminal() {
            (ask_twice(address).map_err(refused)?, false)
        } else {
            let text = "a password is required: use --password-stdin or --generate, or run the command on a \
             terminal to be prompted";
            return Err(CliError::Usage(text.to_owned()));
        };
        if let Some(weakness) = password_weakness(&text, address) {
            context.output.warn(&format!("weak password for {address}: {weakness}"));
        }
        Ok(NewPassword { secret: Secret::new(text), is_generated })
    }
}

/// Reads one line, without its line ending.
pub(crate) fn read_line(input: &mut impl BufRead) -> io::Result<String> {
    let mut text = String::new();
    input.take(PASSWORD_BYTES_MAX).read_line(&mut text)?;
    let len = text.trim_end_matches(['\r', '\n']).len();
    text.truncate(len);
    if text.is_empty() { Err(io::Error::other("the input is empty")) } else { Ok(text) }
}

fn ask_twice(address: &Address) -> io::Result<String> {
    let first = rpassword::prompt_password(format!("Password for {address}: "))?;
    let second = rpassword::prompt_password("Retype password: ")?;
    match first == second {
        true if first.is_empty() => Err(io::Error::other("the input is empty")),
        true => Ok(first),
        false => Err(io::Error::other("the two entries do not match")),
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Add { address, name, scopes, app, source, if_missing } => {
            let find = || -> Result<_, CliError> {
                let all = context.send(AdminRequest::password_list(address.clone()))?;
                let exists = all.iter().any(|known| known.name == name);
                Ok(exists.then(|| json!({})))
            };
            let added = if_missing.add(&format!("the password {name:?}"), context, find, || {
                if app {
                    return app_password::add(address.clone(), name.clone(), scopes, context);
                }
                let chosen = source.obtain(&address, context)?;
                let password = chosen.secret.clone();
                let call =
                    AdminRequest::password_add(address.clone(), name.clone(), scopes, password);
                set(context, call, &name, &chosen)
            });
            added.map(drop)
        }
        Command::Set { address, name, source } => {
            let chosen = source.obtain(&address, context)?;
            let password = chosen.secret.clone();
            let call = AdminRequest::password_set(address, name.clone(), password);
            set(context, call, &name, &chosen)
        }
        Command::List { address, app: true } => app_password::list(address, context),
        Command::List { address, .. } => list(address, context),
        Command::Remove { address, name, app: true, .. } => {
            app_password::remove(address, name, context)
        }
        Command::Remove { address, name, yes, .. } => {
            if confirm::can_ask(yes) {
                ask_for_last(context, &address, &name)?;
            }
            let said = format!("Removed the password {name:?}.");
            let account = context.send(AdminRequest::password_remove(address, name))?;
            if account.passwords == 0 {
                let user = &account.user;
                context.output.warn(&format!(
                    "that was the last password of {user}; `mailrook account password add {user} {FIRST_PASSWORD}` adds one"
                ));
            }
            context.output.print(&json!({"account": account}), || said);
            Ok(())
        }
    }
}

/// Asks for confirmation before the last password is removed: that prevents all logins, and the
/// password cannot be recovered.
fn ask_for_last(context: &Context, address: &Address, name: &str) -> Result<(), CliError> {
    let passwords = context.send(AdminRequest::password_list(address.clone()))?;
    match passwords.as_slice() {
        [last] if last.name == name => confirm::ask(&format!(
            "Remove the last password of {address}? Nobody will be able to log in to the account."
        )),
        _ => Ok(()),
    }
}

fn set(
    context: &Context,
    call: AdminCall<AccountInfo>,
    name: &str,
    chosen: &NewPassword,
) -> Result<(), CliError> {
    let replaces = matches!(call.request, AdminRequest::PasswordSet { .. });
    let account = context.send(call)?;
    let generated = chosen.generated();
    if replaces && account.passwords > 1 {
        context.output.warn(&other_passwords_warning(context, &account.user, name));
    }
    let text = || {
        let mut said = format!("{} can log in with the password {name:?}.", account.user);
        if replaces {
            said += " Sessions that used the old password are being closed.";
        }
        generated.as_ref().map_or(said.clone(), |password| format!("{said}\nPassword: {password}"))
    };
    context
        .output
        .print(&json!({"account": account, "password": generated, "changed": true}), text);
    Ok(())
}

/// Lists the passwords that stay valid after one is changed, because an intruder may have added
/// them.
fn other_passwords_warning(context: &Context, address: &Address, changed: &str) -> String {
    let names = match context.send(AdminRequest::password_list(address.clone())) {
        Ok(passwords) => {
            let names = passwords.iter().map(|password| &password.name);
            quoted_names(names.filter(|name| *name != changed))
        }
        // The change has succeeded, so it must not be reported as failed.
        Err(_) => "see `mailrook account password list`".to_owned(),
    };
    format!(
        "other passwords and app passwords stay valid: {names}. If the password was stolen, run `mailrook account lockout {address}`"
    )
}

/// Formats names as `"Old phone", "Laptop"`, with control characters escaped.
pub(super) fn quoted_names<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: Vec<_> = names.map(|name| format!("{name:?}")).collect();
    names.join(", ")
}

fn list(address: Address, context: &Context) -> Result<(), CliError> {
    let passwords = context.send(AdminRequest::password_list(address))?;
    let row = |password: &PasswordInfo| {
        vec![password.name.clone(), scopes_text(&password.scopes), password.created.clone()]
    };
    let text = || {
        let rows: Vec<_> = passwords.iter().map(row).collect();
        table(
            &["NAME", "SCOPE", "SINCE"],
            &rows,
            "The account has no passwords, so nobody can log in to it.",
        )
    };
    context.output.print(&passwords, text);
    Ok(())
}

/// Formats the scopes of a password: `imap, smtp`.
pub(super) fn scopes_text(scopes: &[PasswordScope]) -> String {
    if scopes.is_empty() {
        return "everything".to_owned();
    }
    let names = scopes.iter().map(|scope| match scope {
        PasswordScope::Browser => "browser, with a second factor".to_owned(),
        scope => format!("{scope:?}").to_lowercase(),
    });
    names.collect::<Vec<_>>().join(", ")
}
