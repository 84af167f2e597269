//! Finds the header row of a table, which determines the separator and the meaning of each column.

use super::{
    csv_record::{self, Cell},
    options::FormatOptions,
    values,
};

pub(super) const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// Number of lines to search for the header row, which title lines may precede.
const HEADER_LINES_MAX: usize = 20;

pub(super) const ADDRESS_NAMES: &str = "address emailaddress email mailaddress primaryemail emailadresse \
     mailadresse adresseemail courriel correo correoelectrónico mail username user account \
     mailbox userprincipalname login benutzername benutzer utilisateur usuario adresse source alias";

/// Accepted names of each column, without case or punctuation; the preferred name is first.
pub(super) type Names = &'static [(Column, &'static str)];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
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
    /// Networks to which the old server restricts logins.
    Networks,
    Aliases,
    /// Aliases in Microsoft's syntax.
    ProxyAddresses,
    /// Alias targets. A table with this column lists aliases rather than accounts.
    Targets,
    Backend,
    BackendLogin,
}

/// Layout of a table.
pub(super) struct Header {
    pub(super) line: usize,
    pub(super) separator: char,
    pub(super) titles: Vec<String>,
    /// Titles without case, punctuation and remarks.
    pub(super) names: Vec<String>,
    pub(super) columns: Vec<(Column, usize)>,
    /// Further columns whose titles have the meaning of one in `columns`.
    pub(super) alternatives: Vec<(Column, usize)>,
    /// For each column, true if its cells are padded with spaces, as in `address, password`.
    pub(super) padded: Vec<bool>,
    /// Offset of the first row in the text.
    pub(super) body_start: usize,
    known: Names,
}

impl Header {
    /// Chooses the line and separator that yield the most known column names. The search stops at
    /// the first address after a candidate row. `has_domain` is true if users need no domain.
    pub(super) fn find(
        text: &str,
        known: Names,
        options: &FormatOptions,
        has_domain: bool,
    ) -> Result<Option<Header>, String> {
        let mut assigned = Vec::new();
        for (field, title) in &options.columns {
            let column = meaning(known, field).ok_or_else(|| {
                format!("--column: {field:?} is not a field such as address or password")
            })?;
            assigned.push((column, title.as_str()));
        }
        let is_stated = options.header_line.is_some() || !assigned.is_empty();
        let last = options.header_line.unwrap_or(HEADER_LINES_MAX);
        let (mut best, mut start, mut is_first) = (None::<Header>, 0, true);
        for (number, line) in (1..=last).zip(text.split_inclusive('\n')) {
            if best.is_some() && line.contains('@') {
                break;
            }
            // In a plain list of names, `mail` is a user unless it comes first.
            let may_be_alone = is_stated || (!line.starts_with('#') && (is_first || !has_domain));
            for separator in SEPARATORS {
                let found = Header::parse(text, start, separator, known, &assigned)
                    .filter(|_| options.header_line.is_none_or(|wanted| wanted == number))
                    .filter(|header| may_be_alone || header.titles.len() > 1);
                let width = |header: &Header| (header.columns.len(), header.titles.len());
                if found.as_ref().map(width) > best.as_ref().map(width) {
                    best = found;
                }
            }
            start += line.len();
            is_first &= line.trim().is_empty() || line.starts_with('#');
        }
        if best.is_none() && is_stated {
            return Err(
                "no header row fits --column and --header-line; it needs a column for the address"
                    .to_owned(),
            );
        }
        Ok(best)
    }

    pub(super) fn index(&self, column: Column) -> Option<usize> {
        let found = self.columns.iter().find(|(known, _)| *known == column);
        found.map(|(_, index)| *index)
    }

    pub(super) fn has_name(&self, wanted: &str) -> bool {
        self.names.iter().any(|name| name == wanted)
    }

    /// True if the cells are the titles of another table.
    pub(super) fn is_another(&self, cells: &[Cell]) -> bool {
        let mut filled = cells.iter().filter(|cell| !cell.trimmed().is_empty());
        filled.clone().count() > 1
            && !filled.clone().any(|cell| cell.text.contains('@'))
            && filled.all(|cell| {
                self.titles.contains(&cell.text) || meaning(self.known, &cell.text).is_some()
            })
    }

    fn parse(
        text: &str,
        start: usize,
        separator: char,
        known: Names,
        assigned: &[(Column, &str)],
    ) -> Option<Header> {
        let first =
            csv_record::rows(&text[start..], separator, None).next().filter(|row| row.line == 1)?;
        let (cells, row) = (first.cells.ok()?, first.source);
        let body_start = start + row.len();
        let titles = Vec::from_iter(cells.iter().map(|cell| cell.trimmed().to_owned()));
        if row.contains('@') || titles.iter().all(|title| title.contains(':')) {
            return None;
        }
        let pads_quotes = row.contains(&format!("{separator} \""));
        let padded = (cells.iter()).map(|cell| pads_quotes || cell.text != cell.trimmed());
        let mut header = Header {
            line: text[..start].matches('\n').count() + 1,
            separator,
            names: titles.iter().map(|title| name_and_unit(title).0).collect(),
            titles,
            columns: Vec::new(),
            alternatives: Vec::new(),
            padded: padded.collect(),
            body_start,
            known,
        };
        for (column, title) in assigned.iter().filter(|(_, title)| !title.is_empty()) {
            let index = (0..cells.len()).find(|at| {
                header.titles[*at].eq_ignore_ascii_case(title)
                    || title.parse::<usize>() == Ok(*at + 1)
            })?;
            header.columns.push((*column, index));
        }
        for (column, names) in known {
            if assigned.iter().all(|(other, _)| other != column) {
                header.detect(*column, names);
            }
        }
        header.index(Column::Address).is_some().then_some(header)
    }

    /// Gives `column` the free position with the best of `names`, and the others as alternatives.
    fn detect(&mut self, column: Column, names: &str) {
        // Only in iRedMail's `forwardings` are these alias targets. Other tables list accounts.
        let has_forwardings = self.has_name("destdomain");
        for name in (names.split(' ')).filter(|name| has_forwardings || *name != "forwarding") {
            for (at, found) in self.names.iter().enumerate() {
                if found != name || self.columns.iter().any(|(_, used)| *used == at) {
                    continue;
                }
                self.alternatives.retain(|(_, other)| *other != at);
                match self.index(column) {
                    Some(_) => self.alternatives.push((column, at)),
                    None => self.columns.push((column, at)),
                }
            }
        }
    }
}

/// Reduces `Quota (MB)` and `quota_mb` to `quota` and `MB`, `E-Mail [required]` to `email`, and
/// `Alias 2` to `aliases`.
pub(super) fn name_and_unit(title: &str) -> (String, Option<String>) {
    let letters = |text: &str| -> String {
        let letters = text.chars().filter(|c| c.is_alphanumeric());
        letters.flat_map(char::to_lowercase).collect()
    };
    let (name, remark) = title.split_once(['(', '[', '（']).unwrap_or((title, ""));
    let (name, remark) = (letters(name), letters(remark));
    let unit = |text: &str| values::unit(text.trim_start_matches("in")).ok();
    if (name.strip_prefix("alias")).is_some_and(|number| number.parse::<u8>().is_ok()) {
        return ("aliases".to_owned(), None);
    }
    match name.strip_prefix("quota").and_then(unit) {
        Some(unit) => ("quota".to_owned(), Some(unit)),
        None => (name, unit(&remark)),
    }
}

/// Returns the column for a title. The address comes first, and borrows names such as `alias`.
fn meaning(known: Names, title: &str) -> Option<Column> {
    let (name, _) = name_and_unit(title);
    let found = (known.iter()).rfind(|(_, names)| names.split(' ').any(|one| one == name));
    found.map(|(column, _)| *column)
}
