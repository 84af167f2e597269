//! Divides a table into records. Every row with data is read, skipped for a reason, or failed.
//!
//! A row with two plausible readings fails, and its error names the option that chooses one.

use mailrook_types::Address;

use super::{
    csv_record::{self, Cell},
    header::{Column, Header},
    options::{CommentedRows, Dialect, FormatOptions},
    values,
};

pub(super) const COMMENT: &str = "begins with #, which marks a comment";
const MAYBE_CELL: &str = "the line may be part of a cell above, whose double quotes are misplaced";
const MAYBE_COMMENT: &str = "the row begins with #, and may be commented out; specify \
                             --commented-rows skip or --commented-rows read";
const MAYBE_SQL: &str = "a database and a spreadsheet mean different things by a cell of this \
                         row; specify --dialect sql or --dialect csv";

/// NULL, as MySQL and PostgreSQL export it.
const NULLS: [&str; 2] = ["NULL", "\\N"];
/// Labels of a spreadsheet's last row.
const TOTALS: [&str; 6] = ["total", "totals", "sum", "summe", "gesamt", "ergebnis"];

/// Reader of the rows around a header.
pub(super) struct Table<'a> {
    pub(super) header: &'a Header,
    pub(super) options: &'a FormatOptions,
    /// True if a user name without a domain can be a record's address.
    pub(super) has_domain: bool,
}

/// Row with data.
pub(super) enum Item<'a> {
    Record(Record<'a>),
    Skipped(&'static str),
    Failed(String),
}

/// Cells of a row.
pub(super) struct Record<'a> {
    table: &'a Table<'a>,
    cells: Vec<Cell>,
}

impl Table<'_> {
    /// Passes each row with data to `visit`, with its line number. Fails if the header may not apply
    /// to all rows.
    pub(super) fn read(
        &self,
        text: &str,
        mut visit: impl FnMut(usize, Item<'_>),
    ) -> Result<(), String> {
        let (head, body) = text.split_at(self.header.body_start);
        let is_detected = self.options.header_line.is_none();
        for (line, above) in (1..self.header.line).zip(head.lines()) {
            let is_record = self.resembles_body(above, body);
            if is_record && is_detected {
                return Err(format!(
                    "line {line} looks like a record, but line {} like the header row; put the \
                     header row first, or specify --header-line",
                    self.header.line
                ));
            }
            if is_record || above.contains('@') {
                visit(line, Item::Skipped("precedes the header row"));
            }
        }
        let lines_before = head.matches('\n').count();
        let rows =
            Vec::from_iter(csv_record::rows(body, self.header.separator, self.options.dialect));
        let doubtful = csv_record::doubtful_lines(&rows);
        for row in rows {
            let line = lines_before + row.line;
            let item = match row.cells.map(|cells| Record { table: self, cells }) {
                Ok(record) if record.repeats_header() => {
                    Some(Item::Skipped("repeats the header row"))
                }
                Ok(record) if is_detected && self.header.is_another(&record.cells) => {
                    return Err(format!(
                        "line {line} looks like the header row of another table; split the file, \
                         or specify --header-line"
                    ));
                }
                Ok(_) if doubtful.iter().any(|lines| lines.contains(&row.line)) => {
                    Some(Item::Failed(MAYBE_CELL.to_owned()))
                }
                Ok(record) => record.classify(row.source, line),
                Err(reason) => Some(Item::Failed(reason.to_owned())),
            };
            if let Some(item) = item {
                visit(line, item);
            }
        }
        Ok(())
    }

    fn first_record(&self, text: &str) -> Option<Record<'_>> {
        let row = csv_record::rows(text, self.header.separator, self.options.dialect).next()?;
        Some(Record { table: self, cells: row.cells.ok()? })
    }

    /// True if a line above the header row could be one of the rows in `body`.
    fn resembles_body(&self, line: &str, body: &str) -> bool {
        let Some(record) = self.first_record(line) else {
            return false;
        };
        let is_wide = record.cells.len() >= self.header.titles.len();
        if Address::parse(record.user()).is_ok() {
            return is_wide || self.header.index(Column::Address) == Some(0);
        }
        let has_addresses = self.first_record(body).is_some_and(|first| first.user().contains('@'));
        self.has_domain && !has_addresses && is_wide && record.filled() > 1
    }

    fn is_user(&self, text: &str) -> bool {
        !text.is_empty() && !text.contains(' ') && (self.has_domain || text.contains('@'))
    }

    /// True if a line would be a complete row without its quotes.
    fn is_row(&self, line: &str) -> bool {
        let cells = line.split(self.header.separator);
        let cells = Vec::from_iter(cells.map(|cell| cell.trim_matches([' ', '"'])));
        let user = (self.header.index(Column::Address)).and_then(|at| cells.get(at));
        cells.len() >= self.header.titles.len()
            && cells.iter().filter(|cell| !cell.is_empty()).count() > 1
            && (user.is_some_and(|user| self.is_user(user))
                || cells.iter().any(|cell| Address::parse(cell).is_ok()))
    }
}

impl<'a> Record<'a> {
    /// Trimmed content of a cell, unless it is empty or the table lacks the column.
    pub(super) fn get(&self, column: Column) -> Option<&str> {
        self.value(self.table.header.index(column)?)
    }

    /// Like [`Record::get`], for the column with this name.
    pub(super) fn named(&self, name: &str) -> Option<&str> {
        self.value(self.table.header.names.iter().position(|known| known == name)?)
    }

    /// Content of the address column.
    pub(super) fn user(&self) -> &str {
        self.get(Column::Address).unwrap_or_default()
    }

    /// Contents of all cells whose titles mean `column`.
    pub(super) fn all(&self, column: Column) -> Vec<&str> {
        let header = self.table.header;
        let places = header.columns.iter().chain(&header.alternatives);
        let places = places.filter(|(known, _)| *known == column);
        places.filter_map(|(_, at)| self.value(*at)).collect()
    }

    /// Returns the password with its spaces. `is_plaintext` is true if any text can be a password.
    pub(super) fn password(&self, is_plaintext: bool) -> Result<&str, String> {
        let header = self.table.header;
        let at = header.index(Column::Password);
        let Some((at, cell)) = at.and_then(|at| Some((at, self.cells.get(at)?))) else {
            return Ok("");
        };
        let is_plaintext = is_plaintext || cell.text.starts_with("{PLAIN}");
        if is_plaintext && self.table.options.dialect.is_none() && self.depends_on_dialect(cell) {
            return Err(MAYBE_SQL.to_owned());
        }
        Ok(if self.is_null(cell) {
            ""
        } else if header.padded[at] && !cell.is_quoted {
            cell.trimmed()
        } else {
            cell.text.as_str()
        })
    }

    /// Returns `None` for a row without data. `source` is the row's text.
    fn classify(self, source: &str, line: usize) -> Option<Item<'a>> {
        let is_ruler = |cell: &Cell| cell.trimmed().chars().all(|c| matches!(c, '-' | '+'));
        if self.cells.iter().all(is_ruler) {
            return None;
        }
        // This comes first, because a comment may open a quote too.
        if self.hides_rows(source) {
            return Some(Item::Failed(format!(
                "a double quote is not closed, and hides the rows up to line {}; if they are one \
                 cell, specify --dialect csv",
                line + source.lines().count() - 1
            )));
        }
        let first = self.cells[0].trimmed();
        if first.starts_with('#') && !values::is_formula_error(first) {
            let is_first = |column| self.table.header.index(column) == Some(0);
            let width = self.table.header.titles.len();
            let has_data = source.contains('@') || self.filled() > 1;
            let is_record = match self.table.is_user(self.user()) {
                true => has_data || self.cells.len() >= width,
                false => {
                    !is_first(Column::Address) && self.filled() > 1 && self.cells.len() >= width
                }
            };
            let is_value = is_first(Column::Password)
                || (self.cells[0].is_quoted && !is_first(Column::Address));
            match self.table.options.commented_rows {
                _ if !is_record => return has_data.then_some(Item::Skipped(COMMENT)),
                Some(CommentedRows::Skip) => return Some(Item::Skipped(COMMENT)),
                None if !is_value => return Some(Item::Failed(MAYBE_COMMENT.to_owned())),
                _ => {}
            }
        }
        Some(match self.check() {
            Ok(()) => Item::Record(self),
            Err(reason) => Item::Failed(reason),
        })
    }

    /// True if a stray quote in a later row may have closed one that was left open.
    fn hides_rows(&self, source: &str) -> bool {
        let rows = source.lines().filter(|line| self.table.is_row(line));
        self.table.options.dialect.is_none() && source.trim_end().contains('\n') && rows.count() > 1
    }

    /// Rejects a row whose cells may be in the wrong columns.
    fn check(&self) -> Result<(), String> {
        let header = self.table.header;
        let mut excess = self.cells.iter().skip(header.titles.len());
        if excess.any(|cell| !cell.trimmed().is_empty()) {
            return Err(format!(
                "the row has more cells than the header; put a cell that contains {:?} in double \
                 quotes",
                header.separator
            ));
        }
        for text in [self.user(), self.get(Column::Password).unwrap_or_default()] {
            if values::is_formula_error(text) {
                return Err("the address or password is a spreadsheet's error value".to_owned());
            }
            if text.contains('\n') {
                return Err("the address or password has a line break; check its quotes".to_owned());
            }
        }
        self.check_alternatives()?;
        if self.table.options.dialect.is_some() {
            return Ok(());
        }
        if values::is_rounded_number(self.get(Column::Password).unwrap_or_default()) {
            let why = "the password looks like a number that a spreadsheet has rounded; if it is \
                       right, specify --dialect csv";
            return Err(why.to_owned());
        }
        let is_missing = |column| header.index(column).is_some_and(|at| at >= self.cells.len());
        if self.filled() > 1 && (is_missing(Column::Password) || is_missing(Column::Disabled)) {
            return Err(
                "the row has fewer cells than the header; if its last ones are empty, specify \
                 --dialect csv"
                    .to_owned(),
            );
        }
        if TOTALS.contains(&self.user().to_lowercase().as_str()) {
            return Err("the row may be a total; remove it, or specify --dialect csv".to_owned());
        }
        let is_null = |column| self.cell(column).is_some_and(|cell| self.is_null(cell));
        // Null is also a surname, but not in the output of a database client.
        let is_export = header.separator == '\t' || header.has_name("maildir");
        let has_null_name = !is_export && (is_null(Column::Name) || is_null(Column::Surname));
        match has_null_name || is_null(Column::Address) {
            true => Err(MAYBE_SQL.to_owned()),
            false => Ok(()),
        }
    }

    /// Rejects a row in which two columns with one meaning disagree.
    fn check_alternatives(&self) -> Result<(), String> {
        let header = self.table.header;
        for &(column, at) in &header.alternatives {
            let (Some(chosen), Some(other)) = (header.index(column), self.value(at)) else {
                continue;
            };
            let value = self.value(chosen).unwrap_or_default();
            let has_same_name = header.names[at] == header.names[chosen];
            let disagrees = match column {
                Column::Aliases | Column::Targets | Column::Networks => false,
                // Microsoft's principal name is a login, which only looks like an address.
                Column::Address => {
                    (has_same_name || (other.contains('@') && header.names[at] != "alias"))
                        && header.names[at] != "userprincipalname"
                        && !other.eq_ignore_ascii_case(value)
                }
                Column::Password if value.is_empty() => true,
                Column::Active | Column::Disabled => {
                    let state = |text: &str| values::is_disabled(text, column == Column::Disabled);
                    state(other) == Ok(true) && state(value) == Ok(false)
                }
                _ => has_same_name && other != value,
            };
            if disagrees {
                return Err(format!(
                    "columns {0} and {1} disagree; choose one, as in --column {2}={0}",
                    chosen + 1,
                    at + 1,
                    match column {
                        Column::Address => "address",
                        _ => header.names[chosen].as_str(),
                    }
                ));
            }
        }
        Ok(())
    }

    /// True if `mysql --batch` and a spreadsheet write this cell for different values.
    fn depends_on_dialect(&self, cell: &Cell) -> bool {
        let text = cell.text.as_str();
        let has_escape = ["\\\\", "\\t", "\\n"].into_iter().any(|escape| text.contains(escape));
        // A program that adds needless quotes also quotes the address.
        let user = self.cell(Column::Address);
        let may_be_batch =
            self.table.header.separator == '\t' && !user.is_some_and(|user| user.is_quoted);
        let has_needless_quotes = cell.is_quoted && !text.contains(['"', '\t', ',', ';']);
        self.is_null(cell) || (may_be_batch && (has_escape || has_needless_quotes))
    }

    fn repeats_header(&self) -> bool {
        let titles = self.table.header.titles.iter().map(String::as_str);
        self.cells.iter().map(Cell::trimmed).eq(titles)
    }

    fn cell(&self, column: Column) -> Option<&Cell> {
        self.cells.get(self.table.header.index(column)?)
    }

    fn value(&self, at: usize) -> Option<&str> {
        let cell = self.cells.get(at).filter(|cell| !self.is_null(cell))?;
        Some(cell.trimmed()).filter(|text| !text.is_empty())
    }

    fn is_null(&self, cell: &Cell) -> bool {
        NULLS.contains(&cell.trimmed()) && self.table.options.dialect != Some(Dialect::Csv)
    }

    /// Number of cells that are not empty.
    fn filled(&self) -> usize {
        let cells = self.cells.iter();
        cells.filter(|cell| !cell.trimmed().is_empty()).count()
    }
}
