//! `mailrook account import`
//!
//! The client parses the file, and sends only the parsed values to the server.

mod aliases;
mod destination;
mod directory;
mod order;
mod report;
pub(crate) mod site;
#[cfg(test)]
mod tests;

use std::{
    collections::HashSet,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Args;
use mailrook_admin_api::{
    AdminRequest, IMPORTED_ACCOUNTS_MAX, ImportOutcome, ImportResult, ImportedAccount,
};
use mailrook_migrate_config::account_file::{AccountFile, Defaults, Entry, Row, failed, parse};
use mailrook_types::Address;

use self::destination::Destination;
use super::{CliError, Context, alias, counted};

/// Maximum size of an import file: enough for a million accounts.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Line number of a row that does not come from one file.
const NO_LINE: usize = 0;

const RESTRICTED: &str = "Mailrook cannot restrict logins to allow_nets";

/// Arguments of `mailrook account import`.
#[derive(Debug, Args)]
pub struct ImportArguments {
    /// A Dovecot passwd-file, /etc/shadow, or a CSV file with a header row; - for standard input
    file: PathBuf,
    #[command(flatten)]
    defaults: Defaults,
    /// Show the parsed accounts and the changes without making them
    #[arg(long)]
    dry_run: bool,
}

/// Runs the command.
pub fn run(arguments: &ImportArguments, context: &Context) -> Result<(), CliError> {
    let refused = |why: String| CliError::Refused(format!("{}: {why}", arguments.file.display()));
    let bytes = read(&arguments.file).map_err(|error| refused(error.to_string()))?;
    let mut file = parse(&bytes, &arguments.defaults).map_err(refused)?;
    let destination = Destination::open(arguments.dry_run, context)?;
    let stopped = import(&mut file.rows, &destination, context);
    if stopped.is_ok() {
        destination.warn_if_unchecked(context);
    }
    for row in &mut file.rows {
        if let (Entry::Account(_), Some(outcome)) = (&row.entry, &mut row.outcome)
            && outcome.result != ImportResult::Failed
            && file.restricted.contains(&row.line)
        {
            outcome.notes.push(RESTRICTED.to_owned());
        }
    }
    if !file.restricted.is_empty() {
        let warning = "accounts with allow_nets are imported disabled; `mailrook account enable` \
                       lets them log in from anywhere";
        context.output.warn(warning);
    }
    finish(&file, stopped, arguments.dry_run, context)
}

/// Prints the report, and fails if the import was stopped or any row has failed.
fn finish(
    file: &AccountFile,
    stopped: Result<(), CliError>,
    dry_run: bool,
    context: &Context,
) -> Result<(), CliError> {
    let has_succeeded =
        |row: &Row| !matches!(report::result(row), ImportResult::Failed | ImportResult::Skipped);
    // If the server refused to begin, its reason says it all.
    if stopped.is_ok() || file.rows.iter().any(has_succeeded) {
        report::print(file, dry_run, context);
    }
    stopped?;
    let has_failed = |row: &&Row| report::result(row) == ImportResult::Failed;
    let first = file.rows.iter().find(has_failed).map(|row| row.line);
    let place = match first {
        None => return Ok(()),
        Some(NO_LINE) => String::new(),
        Some(line) => format!(", starting at line {line}"),
    };
    let count = file.rows.iter().filter(has_failed).count() as u64;
    Err(CliError::Refused(format!(
        "{} failed{place}; correct the causes, and run the command again",
        counted(count, "item", "items")
    )))
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = match path == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > FILE_BYTES_MAX {
        true => Err(io::Error::other("the file is larger than 256 MiB; split it")),
        false => Ok(bytes),
    }
}

/// Fails the aliases of an account that has failed. They would reach another holder of its address,
/// or the catch-all.
fn fail_orphaned_aliases(rows: &mut [Row]) {
    for line in rows.chunk_by_mut(|one, next| one.line == next.line) {
        if line[0].outcome.is_some() && report::result(&line[0]) == ImportResult::Failed {
            for row in line.iter_mut().filter(|row| row.outcome.is_none()) {
                row.outcome = Some(failed("its account was not imported"));
            }
        }
    }
}

/// Imports each row and records its outcome. Stops if the server becomes unavailable.
fn import(rows: &mut [Row], destination: &Destination, context: &Context) -> Result<(), CliError> {
    let aliases = alias::chosen(context)?;
    let taken: HashSet<Address> = aliases.iter().map(|known| known.alias.to_lowercase()).collect();
    let mut pending = Vec::new();
    for row in rows.iter_mut().filter(|row| row.outcome.is_none()) {
        match &row.entry {
            Entry::Account(account) if taken.contains(&account.address.to_lowercase()) => {
                row.outcome = Some(failed("an alias with this address already exists"));
            }
            Entry::Account(account) => pending.push((account.clone(), &mut row.outcome)),
            _ => {}
        }
    }
    for batch in pending.chunks_mut(IMPORTED_ACCOUNTS_MAX) {
        let accounts = Vec::from_iter(batch.iter().map(|(account, _)| account.clone()));
        let outcomes = import_batch(&accounts, |accounts| {
            let call = AdminRequest::account_import(accounts.clone(), false);
            context.ask_all(|client| async move {
                Ok(match destination.send(&client, &call.request).await? {
                    Some(reply) => call.decoder.decode(reply)?,
                    None => client.send(AdminRequest::account_import(accounts, true)).await?,
                })
            })
        })?;
        for ((_, slot), outcome) in batch.iter_mut().zip(outcomes) {
            **slot = Some(outcome);
        }
    }
    fail_orphaned_aliases(rows);
    if rows.iter().all(|row| row.outcome.is_some()) {
        return Ok(());
    }
    let directory = aliases::fetch_directory(rows, aliases, context)?;
    aliases::import(rows, directory, destination, context)
}

/// Imports accounts with `send`. The server refuses a whole request for one domain or back end that
/// is beyond the caller's role, so a refused request is repeated in parts.
fn import_batch(
    accounts: &[ImportedAccount],
    send: impl Fn(Vec<ImportedAccount>) -> Result<Vec<ImportOutcome>, CliError>,
) -> Result<Vec<ImportOutcome>, CliError> {
    match send(accounts.to_vec()) {
        Err(CliError::Refused(_)) => {}
        result => return result,
    }
    // A refusal that no account has caused stops the import.
    send(Vec::new())?;
    let mut outcomes = Vec::new();
    for part in accounts.chunk_by(|one, next| {
        one.address.domain == next.address.domain && one.backend == next.backend
    }) {
        match send(part.to_vec()) {
            Err(CliError::Refused(why)) => outcomes.extend(part.iter().map(|_| failed(&why))),
            result => outcomes.extend(result?),
        }
    }
    Ok(outcomes)
}
