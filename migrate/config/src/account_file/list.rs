//! Lists of accounts, as editors and spreadsheets save them.
//!
//! Without a header row, a line is an address, or an address and a password. No error quotes a cell:
//! in a damaged row, any of them may be a password.

use std::collections::HashMap;

use mailrook_admin_api::{MigrationAccount, MigrationExceptions, Secret};
use mailrook_foreign_hashes::is_supported_scheme;
use mailrook_types::Address;

use super::{
    csv_record, decode,
    header::{ADDRESS_NAMES, Column, Header, Names, SEPARATORS},
    options::{CommentedRows, FormatOptions},
    table::{COMMENT, Item, Record, Table},
    values::{is_formula_error, resembles_hash, unlock},
};

/// Maximum number of invalid lines that an error lists.
const ERRORS_MAX: usize = 20;

const NAMES: Names = &[
    (Column::Address, ADDRESS_NAMES),
    (Column::BackendLogin, "backendlogin oldlogin login"),
    (
        Column::Password,
        "backendpassword oldpassword password passwd pass pw passwort kennwort motdepasse contraseña",
    ),
];

/// Accounts that a `migrate` command applies to.
#[derive(Debug, Default)]
pub struct AccountList {
    /// Each account once.
    pub accounts: Vec<MigrationAccount>,
    /// Line numbers, each with a reason.
    pub skipped: Vec<(usize, &'static str)>,
}

/// Parses a list of accounts.
///
/// # Errors
/// Fails if the list is empty, or any row is invalid.
pub fn parse_list(bytes: &[u8], options: &FormatOptions) -> Result<AccountList, String> {
    let text = decode(bytes, options)?;
    let (mut list, mut errors, mut positions) =
        (AccountList::default(), Vec::new(), HashMap::new());
    for (number, row) in rows(&text, options, &mut list.skipped)? {
        let added = row.and_then(|account| {
            let at: usize =
                *(positions.entry(account.user.to_lowercase())).or_insert(list.accounts.len());
            match list.accounts.get(at) {
                None => list.accounts.push(account),
                Some(first)
                    if first.login == account.login && first.password == account.password =>
                {
                    list.skipped.push((number, "repeats an earlier line"));
                }
                Some(_) => {
                    return Err(
                        "the address is listed earlier with another login or password".to_owned()
                    );
                }
            }
            Ok(())
        });
        errors.extend(added.err().map(|why| format!("line {number}: {why}")));
    }
    if errors.len() > ERRORS_MAX {
        let more = errors.split_off(ERRORS_MAX).len();
        errors.push(format!("and {more} more lines"));
    }
    match (errors.is_empty(), list.accounts.is_empty()) {
        (false, _) => Err(format!("nothing was changed\n{}", errors.join("\n"))),
        (true, true) => Err("the file lists no account".to_owned()),
        (true, false) => Ok(list),
    }
}

/// An account, or the reason why its row is invalid.
type Parsed = Result<MigrationAccount, String>;

/// Returns the rows with their line numbers, except those that it adds to `skipped`.
fn rows(
    text: &str,
    options: &FormatOptions,
    skipped: &mut Vec<(usize, &'static str)>,
) -> Result<Vec<(usize, Parsed)>, String> {
    let mut rows = Vec::new();
    if let Some(header) = Header::find(text, NAMES, options, false)? {
        let table = Table { header: &header, options, has_domain: false };
        table.read(text, |number, item| match item {
            Item::Record(record) => rows.push((number, from_record(&record, options))),
            Item::Skipped(reason) => skipped.push((number, reason)),
            Item::Failed(reason) => rows.push((number, Err(reason))),
        })?;
        return Ok(rows);
    }
    let is_padded = is_padded(text);
    for (number, line) in (1..).zip(text.lines()) {
        let first = line.trim().split(SEPARATORS).next().unwrap_or_default();
        let is_empty = line.chars().all(|c| c.is_whitespace() || SEPARATORS.contains(&c));
        match first.starts_with('#') && !is_formula_error(first) {
            true if !line.contains('@') => {}
            true if options.commented_rows != Some(CommentedRows::Read) => {
                skipped.push((number, COMMENT))
            }
            _ if is_empty || first == "sep=" => {}
            _ => rows.push((number, from_line(line, is_padded, options))),
        }
    }
    Ok(rows)
}

/// True if a space precedes every password of a list without a header row.
fn is_padded(text: &str) -> bool {
    text.lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .filter_map(|line| line.split(SEPARATORS).nth(1))
        .all(|cell| cell.is_empty() || cell.starts_with(' '))
}

fn from_record(record: &Record<'_>, options: &FormatOptions) -> Parsed {
    let password = check_spaces(record.password(true)?, options)?;
    account(record.user(), record.get(Column::BackendLogin), password)
}

/// Returns the password, unless spaces around it may or may not belong to it.
fn check_spaces<'a>(password: &'a str, options: &FormatOptions) -> Result<&'a str, String> {
    if password.trim().is_empty() {
        return Ok("");
    }
    if password != password.trim() && options.dialect.is_none() {
        return Err(
            "the password begins or ends with a space; remove it, or specify --dialect csv"
                .to_owned(),
        );
    }
    Ok(password)
}

fn from_line(line: &str, is_padded: bool, options: &FormatOptions) -> Parsed {
    // An address has no separator, so the first one in the line is the right one.
    let separator = line.chars().find(|c| SEPARATORS.contains(c));
    let row = csv_record::rows(line, separator.unwrap_or(','), None).next();
    let cells = row.ok_or("the row is empty")?.cells?;
    let password = match cells.get(1) {
        Some(cell) if cell.is_quoted || options.dialect.is_some() => cell.text.as_str(),
        Some(cell) if is_padded => check_spaces(cell.text.trim_start(), options)?,
        Some(cell) => check_spaces(&cell.text, options)?,
        None => "",
    };
    let account = account(cells[0].trimmed(), None, password)?;
    if cells.iter().skip(2).any(|cell| !cell.trimmed().is_empty()) {
        return Err("too many cells; name the columns in a header row, such as \
             address,login,password, and quote a password that contains the separator"
            .to_owned());
    }
    if Address::parse(password).is_ok_and(|other| other.domain.as_str().contains('.')) {
        return Err(
            "expected one address per line, or a header row such as address,password".to_owned()
        );
    }
    Ok(account)
}

fn account(user: &str, login: Option<&str>, password: &str) -> Parsed {
    Ok(MigrationAccount {
        user: Address::parse(user).map_err(|_| "expected an address such as alice@example.org")?,
        login: login.map(str::to_owned),
        password: plaintext(password)?.map(|text| Secret::new(text.to_owned())),
        exceptions: MigrationExceptions::default(),
    })
}

/// Returns the password unless it is a hash, so that the file for `account import` also works here.
fn plaintext(cell: &str) -> Result<Option<&str>, &'static str> {
    let is_scheme = |name: &str| {
        let is_allowed = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || "-.".contains(c);
        name.len() >= 3 && name.chars().all(is_allowed)
    };
    match unlock(cell).strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        Some(("PLAIN" | "CLEAR" | "CLEARTEXT", text)) if unlock(cell) == cell => Ok(Some(text)),
        Some((scheme, _)) if is_scheme(scheme) => match is_supported_scheme(scheme) {
            true => Ok(None),
            false => Err("the password may be a hash; remove it, or put {PLAIN} before it"),
        },
        Some(_) => Ok(Some(cell)),
        None => Ok((!resembles_hash(cell) && !cell.is_empty()).then_some(cell)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::account_file::generated::{self, Sheet};

    fn accounts(bytes: &[u8]) -> Result<Vec<MigrationAccount>, String> {
        parse_list(bytes, &FormatOptions::default()).map(|list| list.accounts)
    }

    fn parsed(bytes: &[u8]) -> Vec<String> {
        let line = |account: MigrationAccount| {
            let login = account.login.unwrap_or_default();
            let password = account.password.as_ref().map_or("", Secret::reveal);
            format!("{}/{login}/{password}", account.user)
        };
        accounts(bytes).unwrap().into_iter().map(line).collect()
    }

    #[test]
    fn lists_are_read_as_people_save_them() {
        let plain = b"# first wave\r\na@x.org\r\n\r\n  b@x.org  \r\nA@x.org";
        assert_eq!(parsed(plain), ["a@x.org//", "b@x.org//"]);
        let pairs = b"a@x.org\tp,w;1\nb@x.org,\"p,w\"\nc@x.org,\n";
        assert_eq!(parsed(pairs), ["a@x.org//p,w;1", "b@x.org//p,w", "c@x.org//"]);
        let sheet = "\u{feff}sep=;\nName;E-Mail;Login;Password\nJö;a@x.org;jo;pä,ss\n;;;\n";
        assert_eq!(parsed(sheet.as_bytes()), ["a@x.org/jo/pä,ss"]);
        let titled = b"Staff, first wave;\n;\naddress;password\na@x.org;pw\n";
        assert_eq!(parsed(titled), ["a@x.org//pw"]);
        let utf16: Vec<u8> = sheet.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(parsed(&utf16), ["a@x.org/jo/pä,ss"]);
    }

    #[test]
    fn a_spreadsheets_error_value_is_not_a_comment() {
        let file = b"team;address\n#N/A;a@x.org\n# later;b@x.org\n";
        assert!(accounts(file).unwrap_err().contains("line 3"));
        let options =
            FormatOptions { commented_rows: Some(CommentedRows::Skip), ..FormatOptions::default() };
        let list = parse_list(file, &options).unwrap();
        assert_eq!((list.accounts.len(), list.skipped), (1, vec![(3, COMMENT)]));
    }

    #[test]
    fn generated_lists_are_read_exactly_or_name_the_line() {
        for seed in 0..generated::SEEDS {
            let (people, sheet) = Sheet::of_people(seed);
            let expected = people.iter().map(|one| format!("{} {}", one.address, one.password));
            let expected = Vec::from_iter(expected);
            let shown = |account: &MigrationAccount| {
                let password = account.password.as_ref().map_or("", Secret::reveal);
                format!("{} {password}", account.user)
            };
            let options = FormatOptions { encoding: sheet.options.encoding, ..Default::default() };
            match parse_list(&sheet.bytes, &options).map(|list| list.accounts) {
                Ok(found) => {
                    assert_eq!(Vec::from_iter(found.iter().map(shown)), expected, "seed {seed}")
                }
                Err(error) => {
                    let is_named = |line: &usize| error.contains(&format!("line {line}:"));
                    assert!(sheet.lines.iter().any(is_named), "seed {seed}: {error}");
                }
            }
            let found = parse_list(&sheet.bytes, &sheet.options).unwrap().accounts;
            assert_eq!(Vec::from_iter(found.iter().map(shown)), expected, "seed {seed}");
        }
    }

    #[test]
    fn only_consistent_padding_is_trimmed_from_passwords() {
        let padded = b"a@x.org, p\nb@x.org, \" q \"\nc@x.org,\n";
        assert_eq!(parsed(padded), ["a@x.org//p", "b@x.org// q ", "c@x.org//"]);
        for file in ["a@x.org,p\nb@x.org, q\n", "a@x.org, p\nb@x.org, q \n"] {
            let error = accounts(file.as_bytes()).unwrap_err();
            assert!(error.contains("line 2: the password"), "{error}");
        }
    }

    #[test]
    fn alias_column_does_not_compete_with_the_address() {
        assert_eq!(parsed(b"email,alias\na@x.org,b@x.org\n"), ["a@x.org//"]);
    }

    #[test]
    fn hashes_are_not_taken_for_passwords() {
        let file = b"address,password\na@x.org,{SHA512-CRYPT}$6$salt$hash\nb@x.org,{PLAIN}pw\n\
                     c@x.org,$1$saltsalt$0123456789012345678901\nd@x.org,$ca$h$\n";
        let expected = ["a@x.org//", "b@x.org//pw", "c@x.org//", "d@x.org//$ca$h$"];
        assert_eq!(parsed(file), expected);
        for lock in ["!", "!!", "*LK*"] {
            for hash in ["", "{SSHA}c2FsdA==", "{PLAIN}pw", "$1$saltsalt$0123456789012345678901"] {
                assert_eq!(plaintext(&format!("{lock}{hash}")), Ok(None), "{lock}{hash}");
            }
            let password = format!("{lock}{{Summer}}24");
            assert_eq!(plaintext(&password), Ok(Some(password.as_str())));
        }
    }

    #[test]
    fn every_bad_line_is_named_without_its_content() {
        let file = b"a@x.org,secret1\nalice secret2\nb@x.org,jo,secret3\nc@x.org, d@x.org\na@x.org,secret4\n";
        let error = accounts(file).unwrap_err();
        let numbers: Vec<_> = error.lines().skip(1).map(|line| &line[..6]).collect();
        assert_eq!(numbers, ["line 2", "line 3", "line 4", "line 5"]);
        assert!(!error.contains("secret"), "{error}");
        assert!(accounts(b"address\n").unwrap_err().contains("no account"));
    }
}
