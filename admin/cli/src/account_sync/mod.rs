//! `mailrook account sync` and `mailrook account unlink`

mod report;

use std::io::{self, IsTerminal, Write};

use clap::Args;
use mailrook_admin_api::{
    AccountSyncOptions, AccountSyncProgress, AccountSyncRequest, AccountSyncRun,
    AccountSyncSelection, AdminClient, AdminRequest, Secret,
};
use mailrook_types::Address;
use serde_json::json;

pub(super) use self::report::status_line;
use super::{CliError, Context, confirm::confirm, password::read_line};

/// Arguments of `mailrook account sync`.
#[derive(Debug, Args)]
pub struct SyncArguments {
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Proceed even if many entries have vanished or would lose addresses
    #[arg(long)]
    force: bool,
    /// Link local accounts and aliases (all, or those given) to the LDAP entries with the same
    /// addresses; the LDAP password replaces the local one. A recreated user whose address is given
    /// gets the old account back
    #[arg(long, value_name = "ADDRESS", num_args = 0.., value_parser = Address::parse_lenient)]
    adopt: Option<Vec<Address>>,
    /// Show the result of the last sync instead of starting one
    #[arg(long, conflicts_with_all = ["dry_run", "force", "adopt", "explain"])]
    status: bool,
    /// Show each step of the LDAP and account lookup for a login name or address, without changing
    /// anything
    #[arg(long, value_name = "LOGIN", conflicts_with_all = ["dry_run", "force", "adopt"])]
    explain: Option<String>,
    /// With --explain: prompt for the user's password, and try it
    #[arg(long, requires = "explain", conflicts_with_all = ["password_stdin", "dry_run", "force", "adopt", "status"])]
    password: bool,
    /// With --explain: try the password on the first line of standard input
    #[arg(long, requires = "explain", conflicts_with_all = ["dry_run", "force", "adopt", "status"])]
    password_stdin: bool,
}

/// Arguments of `mailrook account unlink`.
#[derive(Debug, Args)]
pub struct UnlinkArguments {
    /// Address of the account or group
    #[arg(required_unless_present = "all", value_parser = Address::parse_lenient)]
    address: Option<Address>,
    /// Unlink all synced accounts and groups
    #[arg(long, conflicts_with = "address")]
    all: bool,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation of --all
    #[arg(long)]
    yes: bool,
}

/// Runs `mailrook account sync`.
pub fn run(arguments: SyncArguments, context: &Context) -> Result<(), CliError> {
    if arguments.status {
        return show_status(context);
    }
    if let Some(login) = &arguments.explain {
        return explain(login.trim(), &arguments, context);
    }
    let select = |addresses: Vec<Address>| match addresses.is_empty() {
        true => AccountSyncSelection::All,
        false => AccountSyncSelection::Only(addresses),
    };
    let options = AccountSyncOptions {
        dry_run: arguments.dry_run,
        force: arguments.force,
        adopt: arguments.adopt.map(select),
    };
    let shows_progress = !context.output.is_json() && io::stderr().is_terminal();
    let show = |line: &str| {
        if shows_progress {
            let _ = write!(io::stderr(), "\r\x1b[K{line}");
        }
    };
    let run = context.ask_all(|client| async move {
        tokio::select! {
            run = start_and_wait(&client, options, show) => run,
            Ok(()) = tokio::signal::ctrl_c() => Err(CliError::Interrupted(
                "stopped waiting; the sync continues: see `mailrook account sync --status`".to_owned(),
            )),
        }
    });
    show("");
    let run = run?;
    context.output.print(&run, || report::run_text(&run));
    report::verdict(&run.report, "the sync")
}

/// Runs `mailrook account unlink`.
pub fn unlink(arguments: UnlinkArguments, context: &Context) -> Result<(), CliError> {
    let dry_run = arguments.dry_run;
    if arguments.all && !dry_run && !arguments.yes {
        confirm("Unlink all synced accounts and groups? No LDAP password will log in any more.")?;
    }
    let select = match arguments.address {
        Some(address) => AccountSyncSelection::Only(vec![address]),
        None => AccountSyncSelection::All,
    };
    let unlinked = context.send(AccountSyncRequest::unlink(select, dry_run))?;
    let mut value = json!(unlinked);
    value["dry_run"] = json!(dry_run);
    context.output.print(&value, || report::unlink_text(&unlinked, dry_run));
    report::verdict(&unlinked, "unlinking")
}

/// Describes what the LDAP sync will do once the account is removed; empty for a local account.
pub(super) fn removal_note(address: &Address, context: &Context) -> &'static str {
    let address = address.clone();
    // An error shows again when the account is removed.
    match context.send(AdminRequest::account_show(address)) {
        Ok((account, ..)) if account.ldap_id.is_some() => {
            "\nThe account is synced from LDAP: while its entry matches ldap.user_filter, the next \
             sync adds it again, without its mail."
        }
        _ => "",
    }
}

async fn start_and_wait(
    client: &AdminClient,
    options: AccountSyncOptions,
    show: impl Fn(&str),
) -> Result<AccountSyncRun, CliError> {
    let mut call = AccountSyncRequest::start(options);
    loop {
        // The server delays each reply until the sync ends, for a few seconds at most.
        match client.send(call).await? {
            AccountSyncProgress::Finished(run) => return Ok(*run),
            AccountSyncProgress::Pending { id, done, planned } => {
                show(&match planned {
                    0 => "waiting for LDAP, or for another sync".to_owned(),
                    _ => format!("{done} of {planned} changes made"),
                });
                call = AccountSyncRequest::poll(id);
            }
        }
    }
}

fn show_status(context: &Context) -> Result<(), CliError> {
    let status = context.send(AccountSyncRequest::status())?;
    context.output.print(&status, || report::status_text(&status));
    Ok(())
}

fn explain(login: &str, arguments: &SyncArguments, context: &Context) -> Result<(), CliError> {
    let password = if arguments.password_stdin {
        Some(read_line(&mut io::stdin().lock()))
    } else if !arguments.password {
        None
    } else if io::stdin().is_terminal() {
        Some(rpassword::prompt_password("Password: "))
    } else {
        let text = "standard input is not a terminal: use --password-stdin";
        return Err(CliError::Usage(text.to_owned()));
    };
    let unreadable = |error| CliError::Refused(format!("cannot read the password: {error}"));
    let request = AccountSyncRequest::explain(
        login.to_owned(),
        password.transpose().map_err(unreadable)?.map(Secret::new),
    );
    let steps = context.send(request)?;
    context.output.print(&json!({"steps": steps}), || report::steps_text(&steps));
    match steps.iter().filter(|step| !step.ok).count() {
        0 => Ok(()),
        failed => Err(CliError::Refused(format!("{failed} of {} steps failed", steps.len()))),
    }
}
