//! Tables with a header row: spreadsheets, and database exports such as PostfixAdmin's `mailbox`
//! and `alias`. The header determines the separator and the meaning of each column.

use mailrook_admin_api::ImportedAccount;
use mailrook_types::{Address, Domain};

use super::{AccountFile, Defaults, Entry, csv_record, values};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// Number of lines to search for the header row, which title lines may precede.
const HEADER_LINES_MAX: usize = 20;
/// NULL, as MySQL and PostgreSQL export it.
const NULLS: [&str; 2] = ["NULL", "\\N"];

/// Accepted names of each column, without case or punctuation; the preferred name is first.
const NAMES: [(Column, &str); 15] = [
    (
        Column::Address,
        "address emailaddress email mailaddress primaryemail emailadresse mailadresse mail username \
         user login account mailbox userprincipalname benutzername benutzer adresse source alias",
    ),
    (Column::Domain, "domain"),
    (
        Column::Name,
        "displayname fullname realname anzeigename name",
    ),
    (Column::GivenName, "firstname givenname vorname"),
    (Column::Surname, "lastname surname familyname nachname"),
    (
        Column::Password,
        "password passwordhash passwd pass pw hash crypt passwort kennwort",
    ),
    (Column::Quota, "quota storagequota quotasize kontingent"),
    (Column::Messages, "quotamessages messagequota maxmessages"),
    (Column::Active, "active enabled status aktiv accountenabled"),
    (
        Column::Disabled,
        "disabled locked suspended gesperrt blockcredential",
    ),
    (Column::Aliases, "aliases alias aliase"),
    (Column::ProxyAddresses, "proxyaddresses"),
    (
        Column::Targets,
        "goto destination targets target forwarding",
    ),
    (Column::Backend, "backend"),
    (Column::BackendLogin, "backendlogin"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Address,
    Domain,
    Name,
    GivenName,
    Surname,
    Password,
    Quota,
    Messages,
    Active,
    Disabled,
    Aliases,
    /// Aliases in Microsoft's syntax.
    ProxyAddresses,
    /// Alias targets. A table with this column lists aliases rather than accounts.
    Targets,
    Backend,
    BackendLogin,
}

/// Layout of a table.
struct Header {
    line: usize,
    separator: char,
    titles: Vec<String>,
    columns: Vec<(Column, usize)>,
    quota_unit: Option<String>,
    /// True if cells are padded with spaces, as in `address, password`.
    is_padded: bool,
}

/// Row of a table.
struct Cells<'a> {
    header: &'a Header,
    record: &'a [String],
    line: usize,
    defaults: &'a Defaults,
}

/// Parses a table; `None` if the text has no header row.
pub(super) fn parse(text: &str, defaults: &Defaults) -> Option<AccountFile> {
    let header = Header::find(text)?;
    let mut file = AccountFile::default();
    for (index, title) in header.titles.iter().enumerate() {
        if !title.is_empty() && !header.columns.iter().any(|(_, used)| *used == index) {
            file.ignored.insert(title.clone());
        }
    }
    let mut body = text;
    for (line, above) in (1..=header.line).zip(text.split_inclusive('\n')) {
        if above.contains('@') {
            file.skip(line, "", "precedes the header row");
        }
        body = &body[above.len()..];
    }
    let mut line = header.line + 1;
    while !body.is_empty() {
        let rest = match csv_record::read(body, header.separator, header.is_padded) {
            Ok((record, rest)) => {
                let cells = Cells {
                    header: &header,
                    record: &record,
                    line,
                    defaults,
                };
                cells.read(&mut file);
                rest
            }
            Err(reason) => {
                file.fail(line, None, reason.to_owned());
                body.split_once('\n').map_or("", |(_, rest)| rest)
            }
        };
        line += body[..body.len() - rest.len()].matches('\n').count();
        body = rest;
    }
    Some(file)
}

impl Header {
    /// Finds the header row by choosing the line and separator that yield the most known column
    /// names. The search stops at the first address after a candidate row.
    fn find(text: &str) -> Option<Header> {
        let mut best: Option<Header> = None;
        for (number, line) in (1..).zip(text.lines()).take(HEADER_LINES_MAX) {
            if best.is_some() && line.contains('@') {
                break;
            }
            for separator in SEPARATORS {
                let found = Header::parse(number, line, separator);
                let width = |header: &Header| (header.columns.len(), header.titles.len());
                if found.as_ref().map(width) > best.as_ref().map(width) {
                    best = found;
                }
            }
        }
        // In a plain list of names, `mail` is a user unless it comes first.
        let first = text.lines().position(|line| !line.trim().is_empty())? + 1;
        best.filter(|header| header.titles.len() > 1 || header.line == first)
    }

    fn parse(number: usize, line: &str, separator: char) -> Option<Header> {
        let (record, _) = csv_record::read(line, separator, false).ok()?;
        let titles: Vec<String> = record.iter().map(|title| title.trim().to_owned()).collect();
        if line.contains('@') || titles.iter().all(|title| title.contains(':')) {
            return None;
        }
        let (names, units): (Vec<String>, Vec<Option<String>>) =
            titles.iter().map(|title| name_and_unit(title)).unzip();
        let mut columns: Vec<(Column, usize)> = Vec::new();
        for (column, known) in NAMES {
            let is_free = |index: &usize| columns.iter().all(|(_, used)| used != index);
            let position = |known: &str| names.iter().position(|name| name == known);
            let index = known.split(' ').filter_map(position).find(is_free);
            columns.extend(index.map(|index| (column, index)));
        }
        let mut header = Header {
            line: number,
            separator,
            is_padded: record.iter().any(|title| title != title.trim())
                || line.contains(&format!("{separator} \"")),
            titles,
            columns,
            quota_unit: None,
        };
        header.index(Column::Address)?;
        let has = |known: &str| names.iter().any(|name| name == known);
        // Only in iRedMail's `forwardings` are these alias targets. Other tables list accounts.
        if !has("destdomain") {
            header
                .columns
                .retain(|(_, index)| names[*index] != "forwarding");
        }
        // Aliases have no display name.
        if header.index(Column::Targets).is_some() {
            let of_person = [Column::Name, Column::GivenName, Column::Surname];
            (header.columns).retain(|(column, _)| !of_person.contains(column));
        }
        // iRedMail's `mailbox` has PostfixAdmin's columns too, but another unit.
        let implied_unit = match has("storagenode") {
            true => Some("MiB"),
            false => (has("maildir") || has("localpart")).then_some("B"),
        };
        let unit = header
            .index(Column::Quota)
            .and_then(|index| units[index].clone());
        header.quota_unit = unit.or_else(|| implied_unit.map(str::to_owned));
        Some(header)
    }

    fn index(&self, column: Column) -> Option<usize> {
        let found = self.columns.iter().find(|(known, _)| *known == column);
        found.map(|(_, index)| *index)
    }
}

/// Reduces `Quota (MB)` and `quota_mb` to `quota` and `MB`, and `E-Mail [required]` to `email`.
fn name_and_unit(title: &str) -> (String, Option<String>) {
    let letters = |text: &str| -> String {
        let letters = text.chars().filter(|c| c.is_alphanumeric());
        letters.flat_map(char::to_lowercase).collect()
    };
    let (name, remark) = title.split_once(['(', '[']).unwrap_or((title, ""));
    let (name, remark) = (letters(name), letters(remark));
    let unit = |text: &str| values::unit(text.trim_start_matches("in")).ok();
    match name.strip_prefix("quota").and_then(unit) {
        Some(unit) => ("quota".to_owned(), Some(unit)),
        None => (name, unit(&remark)),
    }
}

impl Cells<'_> {
    /// Adds the row to the file. Only a row without data leaves no trace in the report.
    fn read(&self, file: &mut AccountFile) {
        let cells = || self.record.iter().map(|cell| cell.trim());
        let first = cells().next().unwrap_or_default();
        let is_comment = first.starts_with('#') && !values::is_formula_error(first);
        if cells().all(|cell| cell.chars().all(|c| matches!(c, '-' | '+')))
            || cells().eq(self.header.titles.iter().map(String::as_str))
            || (is_comment && !first.contains('@') && cells().skip(1).all(str::is_empty))
        {
            return;
        }
        let address = self.check_shape().and_then(|()| self.address()).ok();
        if is_comment {
            let name = address.as_ref().map(Address::to_string).unwrap_or_default();
            return file.skip(self.line, &name, "begins with #, which marks a comment");
        }
        let read = self
            .check_shape()
            .and_then(|()| match self.header.index(Column::Targets) {
                Some(_) => self.read_alias(file),
                None => self.read_account(file),
            });
        if let Err(reason) = read {
            file.fail(self.line, address.as_ref(), reason);
        }
    }

    /// Rejects a row whose cells may be in the wrong columns, or that has absorbed later rows.
    fn check_shape(&self) -> Result<(), String> {
        let width = self.header.titles.len();
        let separator = self.header.separator;
        if self
            .record
            .iter()
            .skip(width)
            .any(|cell| !cell.trim().is_empty())
        {
            return Err(format!(
                "the row has more cells than the header; put a cell that contains {separator:?} in \
                 double quotes"
            ));
        }
        let credentials = [Column::Address, Column::Password].map(|column| self.get(column));
        let credentials = credentials.map(Option::unwrap_or_default);
        if credentials.into_iter().any(values::is_formula_error) {
            return Err("the address or password is a spreadsheet's error value".to_owned());
        }
        // A stray quote in a later row may close one that was left open.
        let is_row = |line: &str| line.contains('@') && line.split(separator).count() >= width;
        let has_rows = self
            .record
            .iter()
            .any(|cell| cell.lines().skip(1).any(is_row));
        match has_rows || credentials.iter().any(|cell| cell.contains('\n')) {
            true => Err(format!(
                "a double quote is not closed, and hides the rows up to line {}",
                self.line + self.record.concat().matches('\n').count()
            )),
            false => Ok(()),
        }
    }

    fn raw(&self, column: Column) -> Option<&str> {
        let cell = self
            .record
            .get(self.header.index(column)?)
            .map_or("", String::as_str);
        Some(if NULLS.contains(&cell.trim()) {
            ""
        } else {
            cell
        })
    }

    /// Trimmed content of a cell, unless it is empty or the table lacks the column.
    fn get(&self, column: Column) -> Option<&str> {
        self.raw(column)
            .map(str::trim)
            .filter(|cell| !cell.is_empty())
    }

    fn domain(&self) -> Option<Domain> {
        match self.get(Column::Domain) {
            Some(domain) => Domain::parse(domain).ok(),
            None => self.defaults.domain.clone(),
        }
    }

    fn address(&self) -> Result<Address, String> {
        let text = self.get(Column::Address).unwrap_or_default();
        values::address(text, self.domain().as_ref())
    }

    fn name(&self) -> Option<String> {
        let (name, given) = (self.get(Column::Name), self.get(Column::GivenName));
        let parts = match (name, given, self.get(Column::Surname)) {
            // In German sheets, `Name` beside a given name is the surname.
            (Some(name), Some(given), _)
                if self.header.index(Column::Surname).is_none() && !name.contains(given) =>
            {
                [Some(given), Some(name)]
            }
            (Some(name), ..) => [Some(name), None],
            (None, given, surname) => [given, surname],
        };
        let parts: Vec<&str> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join(" "))
    }

    fn is_disabled(&self) -> Result<bool, String> {
        let state = |column, yes_disables| match self.raw(column) {
            Some(cell) => values::is_disabled(cell.trim(), yes_disables),
            None => Ok(false),
        };
        Ok(state(Column::Active, false)? || state(Column::Disabled, true)?)
    }

    fn list(&self, column: Column) -> impl Iterator<Item = &str> {
        let cell = self.get(column).unwrap_or_default();
        let items = cell.split(|c: char| c.is_whitespace() || matches!(c, ',' | ';'));
        items.filter(|item| !item.is_empty())
    }

    fn read_account(&self, file: &mut AccountFile) -> Result<(), String> {
        let mut account = ImportedAccount::new(self.address()?);
        account.name = self.name();
        let user = self.get(Column::Address).unwrap_or_default();
        let password = self.raw(Column::Password);
        let scheme = self.defaults.scheme.as_deref();
        account.password = values::password(password.unwrap_or_default(), scheme, user)?;
        let unit = self.header.quota_unit.as_deref();
        let unit = self.defaults.quota_unit.as_deref().or(unit);
        let quota = self
            .get(Column::Quota)
            .map(|text| values::quota(text, unit));
        account.quota_bytes = quota.transpose()?;
        account.quota_messages = self.get(Column::Messages).map(values::count).transpose()?;
        account.disabled = self.is_disabled()?;
        let backend = self.get(Column::Backend).map(str::to_owned);
        account.backend = backend.or_else(|| self.defaults.backend.clone());
        account.backend_login = self.get(Column::BackendLogin).map(str::to_owned);
        if account.backend.is_none() && account.backend_login.is_some() {
            return Err(
                "the row has a back end login, but no back end is set; specify one with \
                 --backend"
                    .to_owned(),
            );
        }
        let owner = account.address.clone();
        file.push(self.line, Entry::Account(account));
        let proxies = values::proxy_addresses(self.get(Column::ProxyAddresses).unwrap_or_default());
        for alias in self.list(Column::Aliases).chain(proxies) {
            match values::address(alias, Some(&owner.domain)) {
                Ok(address) if address.to_lowercase() == owner.to_lowercase() => {}
                Ok(address) if address.domain.as_str().ends_with(".onmicrosoft.com") => {
                    file.skip(self.line, alias, "the domain belongs to Microsoft");
                }
                Ok(address) => {
                    let alias = Entry::Alias {
                        address,
                        targets: vec![owner.clone()],
                        may_forward: false,
                    };
                    file.push(self.line, alias);
                }
                Err(why) => file.fail(self.line, Some(&owner), format!("alias {alias:?}: {why}")),
            }
        }
        Ok(())
    }

    fn read_alias(&self, file: &mut AccountFile) -> Result<(), String> {
        let name = self.get(Column::Address).unwrap_or_default();
        if self.is_disabled()? {
            file.skip(self.line, name, "not active");
            return Ok(());
        }
        let catch_all = name.strip_prefix('@').or(name.strip_prefix("*@"));
        // iRedMail writes a catch-all as the bare domain.
        let catch_all = catch_all.or(self.get(Column::Domain).filter(|domain| *domain == name));
        let domain = match catch_all {
            Some(domain) => Domain::parse(domain).map_err(|error| error.to_string())?,
            None => self.address()?.domain,
        };
        let mut targets = Vec::new();
        for target in self.list(Column::Targets) {
            // PostfixAdmin's vacation service: `user#domain@autoreply.domain`.
            if target.contains(&format!("#{domain}@")) {
                file.skip(
                    self.line,
                    name,
                    "has a vacation reply; it is not imported, so set it again in Mailrook",
                );
                continue;
            }
            let target = values::address(target, Some(&domain))
                .map_err(|why| format!("target {target:?}: {why}"))?;
            targets.push(target);
        }
        let entry = match (catch_all, targets.as_slice()) {
            (_, []) => return Err("the alias has no target".to_owned()),
            (Some(_), [target]) => {
                let target = target.clone();
                Entry::CatchAll { domain, target }
            }
            (Some(_), _) => {
                return Err(format!(
                    "the catch-all of {domain} can have only one target; add an alias for these \
                     addresses, and use it as the target"
                ));
            }
            (None, _) => Entry::Alias {
                address: self.address()?,
                targets,
                may_forward: true,
            },
        };
        file.push(self.line, entry);
        Ok(())
    }
}
