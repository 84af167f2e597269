//! `mailrook account import`
//!
//! The client parses the file, and sends only the parsed values to the server. No message quotes a
//! cell that may hold a password: in a damaged row, that includes the address.

mod aliases;
mod csv_file;
pub(crate) mod csv_record;
mod destination;
mod directory;
#[cfg(test)]
pub(crate) mod generated;
pub(crate) mod header;
pub(crate) mod options;
mod order;
mod passwd_file;
mod report;
pub(crate) mod site;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod text;
pub(crate) mod values;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Args;
use mailrook_admin_api::{
    AdminRequest, IMPORTED_ACCOUNTS_MAX, ImportOutcome, ImportResult, ImportedAccount,
    ImportedSecret, VacationInfo,
};
use mailrook_types::{Address, Domain};

use self::{destination::Destination, options::FormatOptions, text::Text};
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

/// Default values for the fields that a row omits, and choices that the file leaves open.
#[derive(Debug, Default, Args)]
struct Defaults {
    /// Domain to append to user names without one
    #[arg(long, value_parser = Domain::parse)]
    domain: Option<Domain>,
    /// Scheme of passwords without a prefix, such as PLAIN, CRYPT or SHA512
    #[arg(long, value_parser = values::scheme)]
    scheme: Option<String>,
    /// Unit of quotas that are plain numbers, such as B, KiB or MB
    #[arg(long, value_parser = values::unit, value_name = "UNIT")]
    quota_unit: Option<String>,
    /// Back end that hosts the new accounts until they are migrated
    #[arg(long, value_name = "NAME")]
    backend: Option<String>,
    /// Let accounts with allow_nets log in from anywhere, instead of disabling them
    #[arg(long)]
    ignore_allow_nets: bool,
    #[command(flatten)]
    format: FormatOptions,
}

/// Parsed content of an import file.
#[derive(Debug, Default)]
struct AccountFile {
    rows: Vec<Row>,
    /// Names of the columns and fields that the import ignores.
    ignored: BTreeSet<String>,
    /// Lines of the accounts that could log in only from certain networks.
    restricted: BTreeSet<usize>,
}

/// One item to import. A line of the file may yield several items: an account and its aliases.
#[derive(Debug)]
struct Row {
    line: usize,
    entry: Entry,
    /// Result of the row; set during parsing if the row is not to be imported.
    outcome: Option<ImportOutcome>,
}

#[derive(Debug, PartialEq, Eq)]
enum Entry {
    Account(ImportedAccount),
    Alias {
        address: Address,
        targets: Vec<Address>,
        /// True if the row sets up forwarding when its address belongs to an account.
        may_forward: bool,
    },
    CatchAll {
        domain: Domain,
        target: Address,
    },
    Domain {
        domain: Domain,
        alias_of: Option<Domain>,
    },
    SendAs {
        address: Address,
        /// An account, or `address` itself for the members of that alias.
        grantee: Address,
    },
    Vacation {
        address: Address,
        vacation: Box<VacationInfo>,
    },
    /// A row that is not imported, with its name if that is safe to print.
    Other(Option<String>),
}

/// Runs the command.
pub fn run(arguments: &ImportArguments, context: &Context) -> Result<(), CliError> {
    let refused = |why: String| CliError::Refused(format!("{}: {why}", arguments.file.display()));
    let bytes = read(&arguments.file).map_err(|error| refused(error.to_string()))?;
    let text = text::decode_as(&bytes, arguments.defaults.format.encoding).map_err(refused)?;
    if text.is_guessed {
        let warning = "the file is not UTF-8, and is read as Windows-1252; check the names";
        context.output.warn(warning);
    }
    let mut file = parse(&text, &arguments.defaults).map_err(refused)?;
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

fn parse(decoded: &Text, defaults: &Defaults) -> Result<AccountFile, String> {
    let text = decoded.content.as_str();
    let is_dn = |line: &str| line.starts_with("dn: ") || line.starts_with("dn:: ");
    let mut file = match (csv_file::parse(text, defaults)?, text.lines().position(is_dn)) {
        (Some(file), _) => file,
        (None, Some(at)) => {
            return Err(format!(
                "line {}: LDIF cannot be imported; export a table, or use `mailrook account sync`",
                at + 1
            ));
        }
        _ if passwd_file::is_plausible(text) => passwd_file::parse(text, defaults),
        _ => {
            return Err(
                "line 1: expected user:password, or a header row that names the columns, such as \
                 address,password,quota; for other titles, specify --column address=TITLE"
                    .to_owned(),
            );
        }
    };
    if file.rows.is_empty() {
        return Err("the file has no accounts or aliases".to_owned());
    }
    if defaults.ignore_allow_nets {
        file.restricted.clear();
    }
    for row in &mut file.rows {
        if let Entry::Account(account) = &mut row.entry {
            account.disabled |= file.restricted.contains(&row.line);
        }
        if let Err(reason) = check_encoding(&row.entry, decoded) {
            row.entry = Entry::Other(report::name(&row.entry));
            row.outcome = Some(failed(reason));
        }
    }
    mark_duplicates(&mut file.rows);
    merge_targets(&mut file.rows);
    Ok(file)
}

fn check_encoding(entry: &Entry, text: &Text) -> Result<(), String> {
    let name = report::name(entry).unwrap_or_default();
    match entry {
        Entry::Account(account) => {
            if let Some(ImportedSecret::Plaintext(password)) = &account.password {
                text.check_password(password.reveal())?;
            }
            text.check_encoding(account.backend_login.as_deref().unwrap_or_default(), "")?;
            text.check_encoding(&name, account.name.as_deref().unwrap_or_default())
        }
        Entry::Other(_) => Ok(()),
        _ => text.check_encoding(&format!("{name}{}", report::describe(entry).concat()), ""),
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

/// Skips duplicate rows for an account, and fails those that contradict the account's first row.
fn mark_duplicates(rows: &mut [Row]) {
    let mut first: HashMap<Address, (usize, ImportedAccount)> = HashMap::new();
    for row in rows {
        let Entry::Account(account) = &row.entry else {
            continue;
        };
        let address = account.address.to_lowercase();
        let Some((line, known)) = first.get(&address) else {
            first.insert(address, (row.line, account.clone()));
            continue;
        };
        row.outcome = Some(match known == account {
            true => ImportOutcome::noted(ImportResult::Skipped, format!("repeats line {line}")),
            false => failed(format!("line {line} has the same address with different values")),
        });
    }
}

/// Merges all rows for an address into the first such row. Many tables have one row per target, but
/// a forwarding or a catch-all must be set in a single request.
fn merge_targets(rows: &mut [Row]) {
    let mut aliases: HashMap<Address, (usize, &mut Vec<Address>)> = HashMap::new();
    let mut catch_alls = HashMap::new();
    for row in rows {
        match &mut row.entry {
            Entry::Alias { address, targets, may_forward: true } => {
                let Some((line, merged)) = aliases.get_mut(&address.to_lowercase()) else {
                    aliases.insert(address.to_lowercase(), (row.line, targets));
                    continue;
                };
                for target in targets.iter() {
                    if !merged.contains(target) {
                        merged.push(target.clone());
                    }
                }
                let note = format!("merged into line {line}");
                row.outcome = Some(ImportOutcome::noted(ImportResult::Skipped, note));
            }
            Entry::CatchAll { domain, target } => {
                let first = catch_alls.entry(domain.clone());
                let (line, known) = first.or_insert((row.line, target.to_lowercase()));
                if *known != target.to_lowercase() {
                    row.outcome = Some(failed(format!(
                        "a catch-all can have only one target, and line {line} has another; add \
                         an alias for these addresses, and use it as the target"
                    )));
                }
            }
            _ => {}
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

fn failed(reason: impl Into<String>) -> ImportOutcome {
    ImportOutcome::noted(ImportResult::Failed, reason)
}

impl Defaults {
    /// True if a password without a prefix is plaintext.
    fn is_plaintext(&self) -> bool {
        let scheme = self.scheme.as_deref().unwrap_or_default();
        ["PLAIN", "CLEAR", "CLEARTEXT"].contains(&scheme.to_ascii_uppercase().as_str())
    }
}

impl AccountFile {
    fn push(&mut self, line: usize, entry: Entry) {
        let outcome = None;
        self.rows.push(Row { line, entry, outcome });
    }

    fn skip(&mut self, line: usize, name: &str, reason: &str) {
        self.rows.push(Row {
            line,
            entry: Entry::Other((!name.is_empty()).then(|| name.to_owned())),
            outcome: Some(ImportOutcome::noted(ImportResult::Skipped, reason)),
        });
    }

    fn fail(&mut self, line: usize, address: Option<&Address>, reason: String) {
        self.rows.push(Row {
            line,
            entry: Entry::Other(address.map(Address::to_string)),
            outcome: Some(failed(reason)),
        });
    }
}
