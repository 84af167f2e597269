//! `mailrook account password …`, and where passwords come from. They never stand among a command's arguments, where
//! every user of the machine could read them.

use std::io::{self, BufRead, IsTerminal, Read};

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AdminReply, AdminRequest, FIRST_PASSWORD, PasswordInfo, PasswordScope, Secret,
};
use mailrook_sasl::password_weakness;
use mailrook_types::Address;
use serde_json::json;

use super::{CliError, Context, account::one, confirm, output::table, unexpected_reply};
use crate::random_password::generate;

/// Longer than any password; bounds what a wrong pipe makes us read.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Passwords of an account.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a password, as for one more device
    #[command(
        after_help = "Examples:\n  mailrook account password add alice@example.org phone --generate\n  mailrook account password add alice@example.org scanner --scope smtp --generate\n  mailrook account password add alice@example.org laptop --scope imap,smtp"
    )]
    Add {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Name of the password
        name: String,
        /// Services that it is good for, as in imap,smtp; without any, all of them
        #[arg(long = "scope", value_enum, value_delimiter = ',')]
        scopes: Vec<PasswordScope>,
        /// Source of the password
        #[command(flatten)]
        source: PasswordSource,
    },
    /// Replace a password
    #[command(
        after_help = "Examples:\n  mailrook account password set alice@example.org\n  mailrook account password set alice@example.org phone --generate\n\nSessions that logged in with the old password end. App passwords stay valid: if the password was stolen, use\n`mailrook account lockout`."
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
    /// List the passwords' names and what they open
    #[command(after_help = "Example:\n  mailrook account password list alice@example.org")]
    List {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Remove a password
    #[command(
        after_help = "Example:\n  mailrook account password remove alice@example.org phone\n\nAt a terminal it asks before the last one goes."
    )]
    Remove {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Name of the password
        name: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

/// Source of a password; without a flag it is asked for.
#[derive(Debug, Args)]
pub struct PasswordSource {
    /// Read the password from standard input, up to the end of the line
    #[arg(long, conflicts_with = "generate")]
    pub password_stdin: bool,
    /// Make a password up, and print it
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
    /// The password, if nobody knows it yet.
    pub fn generated(&self) -> Option<String> {
        self.is_generated.then(|| self.secret.reveal().to_owned())
    }
}

impl PasswordSource {
    /// Gets the password. A weak one is taken with a warning, as scripts and migrations depend on it.
    pub fn obtain(&self, address: &Address, context: &Context) -> Result<NewPassword, CliError> {
        let refused =
            |error: io::Error| CliError::Refused(format!("no password was read: {error}"));
        let (text, is_generated) = if self.generate {
            (generate().map_err(CliError::Refused)?, true)
        } else if self.password_stdin {
            (read_line(&mut io::stdin().lock()).map_err(refused)?, false)
        } else if io::stdin().is_terminal() {
            (ask_twice(address).map_err(refused)?, false)
        } else {
            let text = "a password is needed: --password-stdin reads it, --generate makes one up, a terminal is asked";
            return Err(CliError::Usage(text.to_owned()));
        };
        if let Some(weakness) = password_weakness(&text, address) {
            context
                .output
                .warn(&format!("weak password for {address}: {weakness}"));
        }
        Ok(NewPassword {
            secret: Secret::new(text),
            is_generated,
        })
    }
}

/// One line without its end.
fn read_line(input: &mut impl BufRead) -> io::Result<String> {
    let mut text = String::new();
    input.take(PASSWORD_BYTES_MAX).read_line(&mut text)?;
    let len = text.trim_end_matches(['\r', '\n']).len();
    text.truncate(len);
    if text.is_empty() {
        Err(io::Error::other("it is empty"))
    } else {
        Ok(text)
    }
}

fn ask_twice(address: &Address) -> io::Result<String> {
    let first = rpassword::prompt_password(format!("Password for {address}: "))?;
    let second = rpassword::prompt_password("Once more: ")?;
    match first == second {
        true if first.is_empty() => Err(io::Error::other("it is empty")),
        true => Ok(first),
        false => Err(io::Error::other("the two are not the same")),
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Add {
            address,
            name,
            scopes,
            source,
        } => {
            let chosen = source.obtain(&address, context)?;
            let password = chosen.secret.clone();
            let request = AdminRequest::PasswordAdd {
                address,
                name: name.clone(),
                scopes,
                password,
            };
            set(context, &request, &name, &chosen)
        }
        Command::Set {
            address,
            name,
            source,
        } => {
            let chosen = source.obtain(&address, context)?;
            let password = chosen.secret.clone();
            let request = AdminRequest::PasswordSet {
                address,
                name: name.clone(),
                password,
            };
            set(context, &request, &name, &chosen)
        }
        Command::List { address } => list(address, context),
        Command::Remove { address, name, yes } => {
            if confirm::can_ask(yes) {
                ask_for_last(context, &address, &name)?;
            }
            let said = format!("The password {name:?} is removed.");
            let (account, _) = one(context.ask(&AdminRequest::PasswordRemove { address, name })?)?;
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

/// Without a password nobody can log in, and nobody knows what the removed one was.
fn ask_for_last(context: &Context, address: &Address, name: &str) -> Result<(), CliError> {
    let request = AdminRequest::PasswordList {
        address: address.clone(),
    };
    match context.ask(&request)? {
        AdminReply::Passwords { passwords } if matches!(passwords.as_slice(), [last] if last.name == name) => {
            confirm::ask(&format!(
                "Remove the last password of {address}? Nobody can log in then."
            ))
        }
        AdminReply::Passwords { .. } => Ok(()),
        other => Err(unexpected_reply(&other)),
    }
}

fn set(
    context: &Context,
    request: &AdminRequest,
    name: &str,
    chosen: &NewPassword,
) -> Result<(), CliError> {
    let AdminReply::Account { account, .. } = context.ask(request)? else {
        return Err(CliError::Refused(
            "the server's answer does not fit the question".to_owned(),
        ));
    };
    let generated = chosen.generated();
    let replaces = matches!(request, AdminRequest::PasswordSet { .. });
    if replaces && account.passwords > 1 {
        context
            .output
            .warn(&other_passwords_warning(context, &account.user, name));
    }
    let text = || {
        let mut said = format!("{} can log in with the password {name:?}.", account.user);
        if replaces {
            said += " Sessions of the old one end.";
        }
        generated.as_ref().map_or(said.clone(), |password| {
            format!("{said}\nPassword: {password}")
        })
    };
    context
        .output
        .print(&json!({"account": account, "password": generated}), text);
    Ok(())
}

/// Names the passwords that outlive the change of one: a thief may have added them.
fn other_passwords_warning(context: &Context, address: &Address, changed: &str) -> String {
    let request = AdminRequest::PasswordList {
        address: address.clone(),
    };
    let names = match context.ask(&request) {
        Ok(AdminReply::Passwords { passwords }) => {
            let names = passwords.iter().map(|password| &password.name);
            quoted_names(names.filter(|name| *name != changed))
        }
        // The change is made, and must not be reported as failed.
        _ => "see `mailrook account password list`".to_owned(),
    };
    format!(
        "other passwords and app passwords stay valid: {names}. If the password was stolen, run `mailrook account lockout {address}`"
    )
}

/// `"Old phone", "Laptop"`, with control characters escaped.
pub(super) fn quoted_names<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: Vec<_> = names.map(|name| format!("{name:?}")).collect();
    names.join(", ")
}

fn list(address: Address, context: &Context) -> Result<(), CliError> {
    let passwords = match context.ask(&AdminRequest::PasswordList { address })? {
        AdminReply::Passwords { passwords } => passwords,
        other => return Err(unexpected_reply(&other)),
    };
    let row = |password: &PasswordInfo| {
        vec![
            password.name.clone(),
            scopes_text(&password.scopes),
            password.created.clone(),
        ]
    };
    let text = || {
        let rows: Vec<_> = passwords.iter().map(row).collect();
        table(
            &["NAME", "OPENS", "SINCE"],
            &rows,
            "There are no passwords: nobody can log in.",
        )
    };
    context.output.print(&passwords, text);
    Ok(())
}

/// Services that a password opens: `imap, smtp`.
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
