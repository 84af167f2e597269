//! Lists of accounts, as editors and spreadsheets save them.
//!
//! Without a header row, a line is an address, or an address and a password. No error quotes a cell:
//! in a damaged row, any of them may be a password.

use std::{collections::HashMap, path::Path};

use mailrook_admin_api::{MigrationAccount, MigrationExceptions, Secret};
use mailrook_types::Address;

use crate::{
    CliError,
    account_import::{self, text, values::is_formula_error},
};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];

/// Maximum number of invalid lines that an error lists.
const ERRORS_MAX: usize = 20;

/// Accepted titles of each column, without case or punctuation; the preferred title is first.
const ADDRESS_TITLES: &str = "address emailaddress email mailaddress primaryemail emailadresse \
                              mail username user account mailbox userprincipalname adresse login";
const LOGIN_TITLES: &str = "backendlogin oldlogin login";
const PASSWORD_TITLES: &str = "backendpassword oldpassword password passwd pass passwort kennwort";

/// Positions of the columns.
struct Columns {
    address: usize,
    login: Option<usize>,
    password: Option<usize>,
    /// Number of columns in the header row; `None` if there is no header row.
    width: Option<usize>,
}

/// Reads an account list, which must not be empty. The path `-` means standard input.
pub(super) fn read(path: &Path) -> Result<Vec<MigrationAccount>, CliError> {
    let bytes = account_import::read(path).map_err(|error| error.to_string());
    let accounts = bytes.and_then(|bytes| parse(&bytes));
    accounts.map_err(|why| CliError::Refused(format!("{}: {why}", path.display())))
}

fn parse(bytes: &[u8]) -> Result<Vec<MigrationAccount>, String> {
    let text = text::decode(bytes)?.content;
    let is_filler = |line: &str| {
        let line = line.trim_matches(|c: char| c.is_whitespace() || SEPARATORS.contains(&c));
        let first = line.split(SEPARATORS).next().unwrap_or_default();
        let is_comment = line.starts_with('#') && !is_formula_error(first);
        line.is_empty() || is_comment || line.starts_with("sep=")
    };
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !is_filler(line));
    // Titles may precede the header row, as for `account import`.
    let mut leading = lines.clone().take_while(|(_, line)| !line.contains('@'));
    let header_at = leading.position(|(_, line)| Columns::find(line).is_some());
    let header_row = header_at.and_then(|at| lines.nth(at)).map(|(_, line)| line);
    let header = header_row.and_then(Columns::find);
    let columns = header.unwrap_or(Columns {
        address: 0,
        login: None,
        password: Some(1),
        width: None,
    });
    let (mut accounts, mut errors) = (Vec::<MigrationAccount>::new(), Vec::new());
    let mut positions = HashMap::new();
    for (number, line) in lines {
        // An address has no separator, so the first one in the line is the right one.
        let model = header_row.unwrap_or(line);
        match cells(line, model).and_then(|cells| columns.account(&cells)) {
            Ok(account) => match positions.get(&account.user.to_lowercase()) {
                None => {
                    positions.insert(account.user.to_lowercase(), accounts.len());
                    accounts.push(account);
                }
                Some(&at) => {
                    let earlier: &MigrationAccount = &accounts[at];
                    if (&earlier.login, &earlier.password) != (&account.login, &account.password) {
                        errors.push(format!(
                            "line {number}: the address is listed earlier with another login or password"
                        ));
                    }
                }
            },
            Err(why) => errors.push(format!("line {number}: {why}")),
        }
    }
    if errors.len() > ERRORS_MAX {
        let more = errors.split_off(ERRORS_MAX).len();
        errors.push(format!("and {more} more lines"));
    }
    match (errors.is_empty(), accounts.is_empty()) {
        (false, _) => Err(format!("nothing was changed\n{}", errors.join("\n"))),
        (true, true) => Err("the file lists no account".to_owned()),
        (true, false) => Ok(accounts),
    }
}

/// Splits `line` into cells, using the first separator character that occurs in `model`.
fn cells(line: &str, model: &str) -> Result<Vec<String>, &'static str> {
    let separator = model.chars().find(|c| SEPARATORS.contains(c));
    account_import::csv_record::read(line, separator.unwrap_or(','), true).map(|(cells, _)| cells)
}

impl Columns {
    /// Parses a header row; `None` if the line is not a header row.
    fn find(line: &str) -> Option<Columns> {
        let name = |title: &str| -> String {
            let title = title.split(['(', '[']).next().unwrap_or_default();
            let letters = title.chars().filter(|c| c.is_alphanumeric());
            letters.flat_map(char::to_lowercase).collect()
        };
        let row = cells(line, line).ok()?;
        let names: Vec<String> = row.iter().map(|title| name(title)).collect();
        let position = |titles: &str| {
            let mut titles = titles.split(' ');
            titles.find_map(|title| names.iter().position(|name| name == title))
        };
        let address = position(ADDRESS_TITLES)?;
        Some(Columns {
            address,
            login: position(LOGIN_TITLES).filter(|login| *login != address),
            password: position(PASSWORD_TITLES),
            width: Some(names.len()),
        })
    }

    fn account(&self, record: &[String]) -> Result<MigrationAccount, &'static str> {
        let cell = |at: Option<usize>| {
            let cell = record.get(at?)?.trim();
            (!cell.is_empty()).then_some(cell)
        };
        let user = cell(Some(self.address)).and_then(|text| Address::parse(text).ok());
        let user = user.ok_or("expected an address such as alice@example.org")?;
        let mut excess = record.iter().skip(self.width.unwrap_or(2));
        if excess.any(|cell| !cell.trim().is_empty()) {
            return Err("too many cells; name the columns in a header row, such as \
                 address,login,password, and quote a password that contains the separator");
        }
        let password = cell(self.password);
        let is_address = |text: &str| Address::parse(text).is_ok_and(|it| it.domain == user.domain);
        if self.width.is_none() && password.is_some_and(is_address) {
            return Err("expected one address per line, or a header row such as address,login");
        }
        Ok(MigrationAccount {
            login: cell(self.login).map(str::to_owned),
            password: password.and_then(plaintext).map(Secret::new),
            exceptions: MigrationExceptions::default(),
            user,
        })
    }
}

/// Returns the password unless it is a hash, so that the file for `account import` also works here.
fn plaintext(cell: &str) -> Option<String> {
    let is_scheme = |name: &str| {
        let is_allowed = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || "-.".contains(c);
        name.len() >= 3 && name.chars().all(is_allowed)
    };
    let is_crypt = cell.starts_with('$') && cell.matches('$').count() >= 3 && cell.len() > 26;
    match cell.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        Some(("PLAIN" | "CLEAR" | "CLEARTEXT", password)) => Some(password.to_owned()),
        Some((scheme, _)) if is_scheme(scheme) => None,
        _ => (!is_crypt).then(|| cell.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(bytes: &[u8]) -> Vec<String> {
        let line = |account: MigrationAccount| {
            let login = account.login.unwrap_or_default();
            let password = account.password.as_ref().map_or("", Secret::reveal);
            format!("{}/{login}/{password}", account.user)
        };
        parse(bytes).unwrap().into_iter().map(line).collect()
    }

    #[test]
    fn lists_are_read_as_people_save_them() {
        let plain = b"# first wave\r\na@x.org\r\n\r\n  b@x.org  \r\nA@x.org";
        assert_eq!(parsed(plain), ["a@x.org//", "b@x.org//"]);
        let pairs = b"a@x.org\tp,w;1\nb@x.org,\"p,w\"\nc@x.org,\n";
        assert_eq!(
            parsed(pairs),
            ["a@x.org//p,w;1", "b@x.org//p,w", "c@x.org//"]
        );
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
        assert_eq!(parsed(file), ["a@x.org//"]);
    }

    #[test]
    fn hashes_are_not_taken_for_passwords() {
        let file = b"address,password\na@x.org,{SHA512-CRYPT}$6$salt$hash\nb@x.org,{PLAIN}pw\n\
                     c@x.org,$1$saltsalt$0123456789012345678901\nd@x.org,$ca$h$\n";
        let expected = ["a@x.org//", "b@x.org//pw", "c@x.org//", "d@x.org//$ca$h$"];
        assert_eq!(parsed(file), expected);
    }

    #[test]
    fn every_bad_line_is_named_without_its_content() {
        let file = b"a@x.org,secret1\nalice secret2\nb@x.org,jo,secret3\nc@x.org, d@x.org\na@x.org,secret4\n";
        let error = parse(file).unwrap_err();
        let numbers: Vec<_> = error.lines().skip(1).map(|line| &line[..6]).collect();
        assert_eq!(numbers, ["line 2", "line 3", "line 4", "line 5"]);
        assert!(!error.contains("secret"), "{error}");
        assert!(parse(b"address\n").unwrap_err().contains("no account"));
    }
}
