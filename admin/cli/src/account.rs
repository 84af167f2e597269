//! `mailrook account …`

use clap::Subcommand;
use mailrook_admin_api::{AccountInfo, AccountUsage, AdminReply, AdminRequest};
use mailrook_config::ByteSize;
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context, app_password,
    confirm::confirm,
    dependents::Dependents,
    lockout::{self, LockoutArguments},
    new_address,
    output::{bound, human_bytes, table},
    password::{self, NewPassword, PasswordSource},
    unexpected_reply,
};

/// Accounts and their passwords.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add an account; its password is asked for
    #[command(
        after_help = "Examples:\n  mailrook account add alice@example.org\n  mailrook account add alice@example.org --generate\n  printf %s \"$PASSWORD\" | mailrook account add alice@example.org --password-stdin --quota 5GB"
    )]
    Add {
        /// Its address
        #[arg(value_parser = new_address::parse)]
        address: Address,
        /// Source of the password
        #[command(flatten)]
        source: PasswordSource,
        /// Without a password: nobody can log in until one is added
        #[arg(long, conflicts_with_all = ["password_stdin", "generate"])]
        no_password: bool,
        /// Storage quota, as in 5GB
        #[arg(long, value_parser = ByteSize::parse, value_name = "SIZE")]
        quota: Option<ByteSize>,
        /// Largest number of messages
        #[arg(long, value_name = "N")]
        quota_messages: Option<u64>,
    },
    /// List the accounts
    #[command(
        after_help = "Examples:\n  mailrook account list\n  mailrook account list --domain example.org --json"
    )]
    List {
        /// Of this domain only
        #[arg(long, value_parser = Domain::parse)]
        domain: Option<Domain>,
    },
    /// Show an account and how much it holds
    #[command(after_help = "Example:\n  mailrook account show alice@example.org")]
    Show {
        /// Its address
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Remove an account and all its mail
    #[command(
        after_help = "Example:\n  mailrook account remove alice@example.org --yes\n\nAliases that lead to it lose that target."
    )]
    Remove {
        /// Its address
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Give an account another address; its mail stays, and aliases follow
    #[command(
        after_help = "Example:\n  mailrook account rename alice@example.org alice.smith@example.org"
    )]
    Rename {
        /// The present address
        #[arg(value_parser = Address::parse)]
        from: Address,
        /// The new one
        #[arg(value_parser = new_address::parse)]
        to: Address,
    },
    /// Let an account log in again
    #[command(after_help = "Example:\n  mailrook account enable alice@example.org")]
    Enable {
        /// Its address
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// End an account's sessions and refuse its logins; its mail is still accepted
    #[command(after_help = "Example:\n  mailrook account disable alice@example.org")]
    Disable {
        /// Its address
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Lock an intruder out: new password, no other passwords, second factor or sessions; queued mail is held
    #[command(
        after_help = "Example:\n  mailrook account lockout alice@example.org\n\nPrints the new password, which is for the account's owner."
    )]
    Lockout(LockoutArguments),
    /// Say how much an account may hold
    #[command(
        after_help = "Examples:\n  mailrook account quota alice@example.org 5GB\n  mailrook account quota alice@example.org 5GB --messages 100000\n  mailrook account quota alice@example.org none"
    )]
    Quota {
        /// Its address
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// As in 5GB, or "none" for no limit; unchanged if left out
        #[arg(required_unless_present = "messages")]
        size: Option<String>,
        /// Largest number of messages, or "none"; unchanged if left out
        #[arg(long, value_name = "N")]
        messages: Option<String>,
    },
    /// Passwords of an account
    #[command(subcommand)]
    Password(password::Command),
    /// App passwords: made up by the server, one for each device or program
    #[command(subcommand)]
    AppPassword(app_password::Command),
    /// Second factor of an account's logins in a browser
    #[command(subcommand)]
    SecondFactor(SecondFactorCommand),
}

/// Second factors.
#[derive(Debug, Subcommand)]
pub enum SecondFactorCommand {
    /// Turn it off, for somebody who has lost the phone and the recovery codes
    #[command(
        after_help = "Example:\n  mailrook account second-factor off alice@example.org\n\nMake sure that it is the user who asks: from then on, the password alone is enough."
    )]
    Off {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Add {
            address,
            source,
            no_password,
            quota,
            quota_messages,
        } => {
            let chosen = if no_password {
                None
            } else {
                Some(source.obtain(&address, context)?)
            };
            let request = AdminRequest::AccountAdd {
                address,
                password: chosen.as_ref().map(|chosen| chosen.secret.clone()),
                quota_bytes: quota.map(|quota| quota.0),
                quota_messages,
            };
            add(context, &request, chosen)
        }
        Command::List { domain } => list(domain, context),
        Command::Show { address } => show(address, context),
        Command::Remove { address, yes } => remove(address, yes, context),
        Command::Rename { from, to } => {
            let said = format!("{from} is now {to}.");
            change(context, AdminRequest::AccountRename { from, to }, |_| said)
        }
        Command::Enable { address } => change(
            context,
            AdminRequest::AccountEnable {
                address,
                enabled: true,
            },
            |a| format!("{} can log in.", a.user),
        ),
        Command::Disable { address } => change(
            context,
            AdminRequest::AccountEnable {
                address,
                enabled: false,
            },
            |a| {
                format!(
                    "{} cannot log in, and its open sessions end; its mail is still taken.",
                    a.user
                )
            },
        ),
        Command::Lockout(arguments) => lockout::run(arguments, context),
        Command::Quota {
            address,
            size,
            messages,
        } => set_quota(context, address, size.as_deref(), messages.as_deref()),
        Command::Password(command) => password::run(command, context),
        Command::AppPassword(command) => app_password::run(command, context),
        Command::SecondFactor(SecondFactorCommand::Off { address }) => {
            let said = format!("{address} logs in with the password alone.");
            match context.ask(&AdminRequest::SecondFactorOff { address })? {
                AdminReply::Done { done } => {
                    context.output.print(&json!({"done": done}), || said);
                    Ok(())
                }
                other => Err(unexpected_reply(&other)),
            }
        }
    }
}

fn remove(address: Address, yes: bool, context: &Context) -> Result<(), CliError> {
    let dependents = Dependents::fetch(&address, context)?;
    let effects = dependents.account_removal();
    if !yes {
        let separator = if effects.is_empty() { " " } else { "\n" };
        confirm(&format!(
            "Remove {address} and all its mail?{effects}{separator}Proceed?"
        ))?;
    }
    let (account, _) = one(context.ask(&AdminRequest::AccountRemove { address })?)?;
    let result = json!({"account": &account, "dependents": dependents});
    context
        .output
        .print(&result, || format!("{} is removed.{effects}", account.user));
    Ok(())
}

fn set_quota(
    context: &Context,
    address: Address,
    size: Option<&str>,
    messages: Option<&str>,
) -> Result<(), CliError> {
    let current = || -> Result<AccountInfo, CliError> {
        let address = address.clone();
        Ok(one(context.ask(&AdminRequest::AccountShow { address })?)?.0)
    };
    let invalid_size = |why: String| CliError::Usage(format!("{why}; \"none\" removes the limit"));
    let quota_bytes = match size {
        Some("none") => None,
        Some(size) => Some(ByteSize::parse(size).map_err(invalid_size)?.0),
        None => current()?.quota_bytes,
    };
    let quota_messages = match messages {
        Some("none") => None,
        Some(count) => Some(count.parse().map_err(|_| {
            CliError::Usage(format!(
                "--messages takes a number or \"none\", not {count:?}"
            ))
        })?),
        None => current()?.quota_messages,
    };
    change(
        context,
        AdminRequest::AccountQuota {
            address,
            quota_bytes,
            quota_messages,
        },
        |account| {
            let unlimited = || "unlimited".to_owned();
            let size = account.quota_bytes.map_or_else(unlimited, human_bytes);
            let messages = account
                .quota_messages
                .map_or_else(unlimited, |n| n.to_string());
            format!(
                "Quota of {}: size {size}, messages {messages}.",
                account.user
            )
        },
    )
}

fn add(
    context: &Context,
    request: &AdminRequest,
    chosen: Option<NewPassword>,
) -> Result<(), CliError> {
    let (account, _) = one(context.ask(request)?)?;
    let generated = chosen.and_then(|chosen| chosen.generated());
    let text = || {
        let said = format!("{} can receive mail.", account.user);
        generated.as_ref().map_or(said.clone(), |password| {
            format!("{said}\nPassword: {password}")
        })
    };
    context
        .output
        .print(&json!({"account": account, "password": generated}), text);
    Ok(())
}

/// A change of one account, told with `said`.
fn change(
    context: &Context,
    request: AdminRequest,
    said: impl FnOnce(&AccountInfo) -> String,
) -> Result<(), CliError> {
    let (account, _) = one(context.ask(&request)?)?;
    context
        .output
        .print(&json!({"account": &account}), || said(&account));
    Ok(())
}

pub(super) fn one(reply: AdminReply) -> Result<(AccountInfo, Option<AccountUsage>), CliError> {
    match reply {
        AdminReply::Account { account, usage } => Ok((account, usage)),
        other => Err(unexpected_reply(&other)),
    }
}

fn show(address: Address, context: &Context) -> Result<(), CliError> {
    let (account, usage) = one(context.ask(&AdminRequest::AccountShow { address })?)?;
    let text = || {
        let used = |show: fn(&AccountUsage) -> String| usage.as_ref().map_or("-".to_owned(), show);
        let rows = [
            ("address", account.user.to_string()),
            ("id", account.id.clone()),
            ("shard", account.shard.to_string()),
            (
                "may log in",
                if account.enabled { "yes" } else { "no" }.to_owned(),
            ),
            ("passwords", account.passwords.to_string()),
            (
                "second factor",
                if account.second_factor { "yes" } else { "no" }.to_owned(),
            ),
            ("holds", used(|usage| human_bytes(usage.bytes))),
            ("may hold", bound(account.quota_bytes, human_bytes)),
            ("messages", used(|usage| usage.messages.to_string())),
            (
                "messages at most",
                bound(account.quota_messages, |n| n.to_string()),
            ),
            ("since", account.created.clone()),
        ];
        rows.map(|(name, value)| format!("{name:<18}{value}"))
            .join("\n")
    };
    context
        .output
        .print(&json!({"account": account, "usage": usage}), text);
    Ok(())
}

fn list(domain: Option<Domain>, context: &Context) -> Result<(), CliError> {
    let accounts = context.ask_all(|client| async move {
        let mut all: Vec<AccountInfo> = Vec::new();
        loop {
            let after = all.last().map(|last| last.user.clone());
            match client
                .call(&AdminRequest::AccountList {
                    domain: domain.clone(),
                    after,
                })
                .await?
            {
                AdminReply::Accounts { accounts } => {
                    let is_last = accounts.is_empty();
                    all.extend(accounts);
                    if is_last {
                        return Ok(all);
                    }
                }
                other => return Err(unexpected_reply(&other)),
            }
        }
    })?;
    let row = |account: &AccountInfo| {
        vec![
            account.user.to_string(),
            if account.enabled { "yes" } else { "no" }.to_owned(),
            account.passwords.to_string(),
            bound(account.quota_bytes, human_bytes),
            account.shard.to_string(),
            account.created.clone(),
        ]
    };
    let text = || {
        let rows: Vec<_> = accounts.iter().map(row).collect();
        let heads = ["USER", "LOGIN", "PASSWORDS", "QUOTA", "SHARD", "SINCE"];
        table(
            &heads,
            &rows,
            "There are no accounts yet: mailrook account add alice@example.org",
        )
    };
    context.output.print(&accounts, text);
    Ok(())
}
