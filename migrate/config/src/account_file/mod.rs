//! Files of accounts: tables, passwd-files and lists, for the command line and the console.
//!
//! No message quotes a cell that may hold a password: in a damaged row, that includes the address.

mod csv_file;
mod csv_record;
#[cfg(test)]
mod generated;
mod header;
mod list;
#[allow(missing_docs, reason = "clap would show doc comments as help")]
mod options;
mod passwd_file;
mod table;
mod values;

use std::collections::{BTreeSet, HashMap};

use clap::Args;
use mailrook_admin_api::{ImportOutcome, ImportResult, ImportedAccount, VacationInfo};
use mailrook_types::{Address, Domain};

pub use self::{
    list::{AccountList, parse_list},
    options::{CommentedRows, Dialect, FormatOptions, parse_encoding},
};

/// Default values for the fields that a row omits, and choices that the file leaves open.
#[derive(Debug, Default, Args)]
pub struct Defaults {
    /// Domain to append to user names without one
    #[arg(long, value_parser = Domain::parse)]
    pub domain: Option<Domain>,
    /// Scheme of passwords without a prefix, such as PLAIN, CRYPT or SHA512
    #[arg(long, value_parser = values::scheme)]
    pub scheme: Option<String>,
    /// Unit of quotas that are plain numbers, such as B, KiB or MB
    #[arg(long, value_parser = values::unit, value_name = "UNIT")]
    pub quota_unit: Option<String>,
    /// Back end that hosts the new accounts until they are migrated
    #[arg(long, value_name = "NAME")]
    pub backend: Option<String>,
    /// Let accounts with allow_nets log in from anywhere, instead of disabling them
    #[arg(long)]
    pub ignore_allow_nets: bool,
    #[command(flatten)]
    #[allow(missing_docs, reason = "clap refuses a doc comment here")]
    pub format: FormatOptions,
}

/// Parsed content of an import file.
#[derive(Debug, Default)]
pub struct AccountFile {
    /// Items in the order of their lines.
    pub rows: Vec<Row>,
    /// Names of the columns and fields that the import ignores.
    pub ignored: BTreeSet<String>,
    /// Lines of the accounts that could log in only from certain networks.
    pub restricted: BTreeSet<usize>,
}

/// One item to import. A line of the file may yield several items: an account and its aliases.
#[derive(Debug)]
pub struct Row {
    /// Number of the first line.
    pub line: usize,
    /// Parsed values.
    pub entry: Entry,
    /// Result of the row; set during parsing if the row is not to be imported.
    pub outcome: Option<ImportOutcome>,
}

/// Account, alias or other object that a row describes.
#[derive(Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum Entry {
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

/// Parses a table with a header row, a passwd-file, or a list of addresses.
///
/// # Errors
/// Fails if the file is none of these. A bad row fails alone.
pub fn parse(bytes: &[u8], defaults: &Defaults) -> Result<AccountFile, String> {
    let text = decode(bytes, &defaults.format)?;
    let text = text.as_str();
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
    }
    mark_duplicates(&mut file.rows);
    merge_targets(&mut file.rows);
    Ok(file)
}

/// Returns the text of a file, with LF line ends.
fn decode(bytes: &[u8], options: &FormatOptions) -> Result<String, String> {
    // The signatures of ZIP (.xlsx, .ods) and of OLE (.xls).
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err("this is a spreadsheet or an archive; save the sheet as CSV".to_owned());
    }
    let text = mailrook_net::decode_text(bytes, options.encoding).map_err(|error| {
        format!("{error}, or specify its encoding (--encoding), such as windows-1252")
    })?;
    // DOS programs end a file with Ctrl-Z, and files that were joined have a byte order mark each.
    let text = text.trim_matches(['\u{1a}', '\u{feff}']).replace("\r\n", "\n").replace('\r', "\n");
    Ok(text.replace("\n\u{feff}", "\n"))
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

/// Returns the outcome of a row that has failed.
pub fn failed(reason: impl Into<String>) -> ImportOutcome {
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
    /// Adds an item to import.
    pub fn push(&mut self, line: usize, entry: Entry) {
        let outcome = None;
        self.rows.push(Row { line, entry, outcome });
    }

    /// Adds an item that is left out on purpose.
    pub fn skip(&mut self, line: usize, name: &str, reason: &str) {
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

impl Entry {
    /// Address or domain of the entry, if it is safe to print.
    pub fn name(&self) -> Option<String> {
        match self {
            Entry::Account(ImportedAccount { address, .. })
            | Entry::Alias { address, .. }
            | Entry::Vacation { address, .. }
            | Entry::SendAs { address, .. } => Some(address.to_string()),
            Entry::CatchAll { domain, .. } => Some(format!("@{domain}")),
            Entry::Domain { domain, .. } => Some(domain.to_string()),
            Entry::Other(name) => name.clone(),
        }
    }
}
