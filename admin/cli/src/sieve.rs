//! `mailrook sieve …`

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Subcommand;
use mailrook_admin_api::{AdminReply, AdminRequest, ScriptOwner, SieveScriptInfo};
use mailrook_types::Address;
use serde_json::json;

use super::{
    CliError, Context, domain,
    output::{human_bytes, table},
    scope::{RequiredScope, options_for},
    sieve_test,
};

/// Maximum script size: the highest limit that any server configuration allows.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// Subcommands of `mailrook sieve`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the scripts of an account, a domain or the site
    #[command(
        after_help = "Examples:\n  mailrook sieve list --account alice@example.org\n  mailrook sieve list --domain example.org\n  mailrook sieve list --site"
    )]
    List {
        #[command(flatten)]
        scope: RequiredScope,
    },
    /// Print a script
    #[command(
        after_help = "Examples:\n  mailrook sieve get --account alice@example.org\n  mailrook sieve get --account alice@example.org rules\n  mailrook sieve get --site before"
    )]
    Get {
        #[command(flatten)]
        scope: RequiredScope,
        /// Name of the script [default: the active one]
        name: Option<String>,
    },
    /// Check and store a script, replacing one with the same name
    #[command(
        after_help = "Examples:\n  mailrook sieve put --account alice@example.org rules rules.sieve --activate\n  mailrook \
         sieve put --domain example.org after domain.sieve\n  mailrook sieve put --site before site.sieve\n\nThe \
         scripts \"before\" and \"after\" of the site and of a domain run around each user's own.\nThe \
         site's other scripts are for `include :global`."
    )]
    Put {
        #[command(flatten)]
        scope: RequiredScope,
        /// Name of the script
        name: String,
        /// File with the script, or - for standard input
        #[arg(default_value = "-")]
        file: PathBuf,
        /// Also make this script the account's active script
        #[arg(long)]
        activate: bool,
    },
    /// Set an account's active script, which filters its incoming mail
    #[command(after_help = "Example:\n  mailrook sieve activate --account alice@example.org rules")]
    Activate {
        /// Email address of the account
        #[arg(long = "account", value_parser = Address::parse)]
        address: Address,
        /// Name of the script
        name: String,
    },
    /// Stop running an account's active script, but keep it
    #[command(after_help = "Example:\n  mailrook sieve deactivate --account alice@example.org")]
    Deactivate {
        /// Email address of the account
        #[arg(long = "account", value_parser = Address::parse)]
        address: Address,
    },
    /// Remove a script; an account's active script must be deactivated first
    #[command(
        after_help = "Examples:\n  mailrook sieve remove --account alice@example.org rules\n  mailrook sieve remove --site before"
    )]
    Remove {
        #[command(flatten)]
        scope: RequiredScope,
        /// Name of the script
        name: String,
    },
    /// Run a script on a message without a server, and explain the result
    Test(sieve_test::Arguments),
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List { scope } => list(&scope.selected(), context),
        Command::Get { scope, name } => get(scope.selected(), name, context),
        Command::Put { scope, name, file, activate } => {
            put(&scope.selected(), &name, &file, activate, context)
        }
        Command::Activate { address, name } => set_active(&address, Some(name), context),
        Command::Test(arguments) => sieve_test::run(&arguments, &context.output),
        Command::Deactivate { address } => set_active(&address, None, context),
        Command::Remove { scope, name } => {
            let owner = scope.selected();
            let said = format!("Removed the script {name:?} of {owner}.");
            let reply = context.ask(&AdminRequest::SieveRemove { owner, name })?;
            context.output.print(&reply, || said);
            if let AdminReply::Noted { note, .. } = &reply
                && !context.output.is_json()
            {
                context.output.warn(note);
            }
            Ok(())
        }
    }
}

/// Fetches the scripts of an account, a domain or the site.
fn list_scripts(owner: &ScriptOwner, context: &Context) -> Result<Vec<SieveScriptInfo>, CliError> {
    let owner = owner.clone();
    context.send(AdminRequest::sieve_list(owner))
}

fn list(owner: &ScriptOwner, context: &Context) -> Result<(), CliError> {
    let scripts = list_scripts(owner, context)?;
    let row = |script: &SieveScriptInfo| {
        let active = if script.active { "yes" } else { "no" }.to_owned();
        vec![script.name.clone(), active, human_bytes(script.bytes)]
    };
    context.output.print(&scripts, || {
        let rows: Vec<_> = scripts.iter().map(row).collect();
        let note = match owner {
            ScriptOwner::Domain(name) if scripts.is_empty() => {
                domain::alias_note(name, "sieve list", context)
            }
            _ => None,
        };
        let empty = note.unwrap_or_else(|| format!("{owner} has no scripts."));
        table(&["NAME", "ACTIVE", "SIZE"], &rows, &empty)
    });
    Ok(())
}

fn get(owner: ScriptOwner, name: Option<String>, context: &Context) -> Result<(), CliError> {
    let name = match name {
        Some(name) => name,
        None => only_active_script(&owner, context)?,
    };
    let request = AdminRequest::sieve_get(owner, name.clone());
    let encoded = context.send(request)?;
    let text = STANDARD.decode(&encoded);
    let text = text.map_err(|error| CliError::Refused(error.to_string()))?;
    let readable = String::from_utf8_lossy(&text);
    // A terminal gets escaped text, because the user's script may contain control sequences.
    if context.output.is_json() || io::IsTerminal::is_terminal(&io::stdout()) {
        let value = json!({"name": name, "text": readable, "base64": encoded});
        context.output.print(&value, || readable.replace("\r\n", "\n"));
        return Ok(());
    }
    match context.output.octets(&text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(CliError::Refused(format!("cannot write the script: {error}")))
        }
        _ => Ok(()),
    }
}

fn only_active_script(owner: &ScriptOwner, context: &Context) -> Result<String, CliError> {
    let mut active = list_scripts(owner, context)?;
    active.retain(|script| script.active);
    let problem = match active.as_slice() {
        [only] => return Ok(only.name.clone()),
        [] => "no active script",
        _ => "several active scripts",
    };
    Err(CliError::Refused(format!(
        "{owner} has {problem}; specify a script from `mailrook sieve list {}`",
        options_for(owner)
    )))
}

fn put(
    owner: &ScriptOwner,
    name: &str,
    file: &Path,
    activate: bool,
    context: &Context,
) -> Result<(), CliError> {
    let account = match owner {
        ScriptOwner::Account(address) => Some(address),
        _ if activate => {
            let text = "--activate is for accounts; the scripts \"before\" and \"after\" of a domain \
                 or the site are always active";
            return Err(CliError::Usage(text.to_owned()));
        }
        _ => None,
    };
    let request = AdminRequest::sieve_put(
        owner.clone(),
        name.to_owned(),
        STANDARD.encode(read_script(file)?),
    );
    let (mut active, included_by, warnings) = context.send(request)?;
    if let Some(address) = account.filter(|_| activate) {
        let (address, name) = (address.clone(), Some(name.to_owned()));
        context.send(AdminRequest::sieve_activate(address, name))?;
        active = true;
    }
    let value = json!({"owner": owner, "name": name, "active": active,
        "included_by": included_by, "warnings": warnings});
    context.output.print(&value, || {
        let effect = match (active, &included_by, account) {
            (true, _, _) => "It is active.".to_owned(),
            (false, Some(includer), _) => format!("It runs because {includer:?} includes it."),
            (false, None, Some(_)) => {
                format!("It is not active; to run it: mailrook sieve activate --account {owner} {name:?}")
            }
            (false, None, None) => {
                "It runs only where a script includes it with `include :global`.".to_owned()
            }
        };
        format!("Stored the script {name:?} of {owner}. {effect}")
    });
    if !context.output.is_json() {
        for warning in &warnings {
            context.output.warn(warning);
        }
    }
    Ok(())
}

fn read_script(file: &Path) -> Result<Vec<u8>, CliError> {
    let is_stdin = file == Path::new("-");
    let source = match is_stdin {
        true => "standard input".to_owned(),
        false => file.display().to_string(),
    };
    let (mut text, limit) = (Vec::new(), SCRIPT_BYTES_MAX + 1);
    let read = match is_stdin {
        true => io::stdin().take(limit).read_to_end(&mut text),
        false => File::open(file).and_then(|file| file.take(limit).read_to_end(&mut text)),
    };
    match read {
        Err(error) => Err(format!("cannot read {source}: {error}")),
        // Usually a failed command in a pipe, which must not wipe the stored script.
        Ok(0) if is_stdin => Err("standard input is empty; specify the script's file".to_owned()),
        Ok(len) if len as u64 > SCRIPT_BYTES_MAX => {
            Err(format!("{source} is larger than {SCRIPT_BYTES_MAX} bytes"))
        }
        Ok(_) => Ok(text),
    }
    .map_err(CliError::Refused)
}

fn set_active(address: &Address, name: Option<String>, context: &Context) -> Result<(), CliError> {
    let request = AdminRequest::sieve_activate(address.clone(), name);
    let (sieve, changed) = context.send(request)?;
    let active = sieve.active_script();
    let value = json!({"user": address, "active": active, "changed": changed});
    context.output.print(&value, || match (active, changed) {
        (Some(name), true) => format!("The script {name:?} now filters the mail of {address}."),
        (Some(name), false) => format!("The script {name:?} of {address} was already active."),
        (None, true) => format!("Deactivated the script of {address}."),
        (None, false) => format!("{address} had no active script."),
    });
    Ok(())
}
