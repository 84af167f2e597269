//! Splits a table into rows and cells (RFC 4180 §2).
//!
//! The csv crate accepts an unclosed quote, and reads `"a"b` as `ab`. A cell may be a password, so
//! a row fails unless its cells, written again, give its text.

use std::{iter, ops::RangeInclusive};

use csv::{ReaderBuilder, StringRecord, Terminator};

use super::options::Dialect;

const UNCLOSED: &str = "a double quote is not closed, or does not enclose the whole cell; double \
                        the quotes within a quoted cell, or specify --dialect sql for mysql --batch";
const HIDES_ROWS: &str = "a double quote is not closed, and hides the following rows";

/// Maximum number of times that the lines after an unclosed quote are read again.
const RESTARTS_MAX: usize = 100;

/// Content of a cell, without the quotes around it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) is_quoted: bool,
}

/// Row that is not an empty line.
pub(super) struct Row<'t> {
    /// Number of the row's first line.
    pub(super) line: usize,
    /// Text of the row, with its line end.
    pub(super) source: &'t str,
    /// At least one cell.
    pub(super) cells: Result<Vec<Cell>, &'static str>,
}

impl Cell {
    pub(super) fn trimmed(&self) -> &str {
        self.text.trim()
    }
}

/// Returns the lines that may be part of a cell: those after a row with a misplaced quote, up to the
/// last quote that could close it.
pub(super) fn doubtful_lines(rows: &[Row<'_>]) -> Option<RangeInclusive<usize>> {
    let has_stray_quote = |cell: &Cell| !cell.is_quoted && cell.text.contains('"');
    let may_close =
        |row: &&Row<'_>| row.cells.as_ref().map_or(true, |it| it.iter().any(has_stray_quote));
    Some(rows.iter().find(|row| row.cells.is_err())?.line + 1..=rows.iter().rfind(may_close)?.line)
}

/// Reads the rows of a text with LF line ends. A row with an unclosed quote ends with its first line.
pub(super) fn rows(
    text: &str,
    separator: char,
    dialect: Option<Dialect>,
) -> impl Iterator<Item = Row<'_>> {
    // `mysql --batch` and PostgreSQL's `COPY` have escapes instead of quotes.
    let has_escapes = dialect == Some(Dialect::Sql) && separator == '\t';
    let mut builder = reader_builder(separator);
    builder.quoting(!has_escapes);
    let (mut reader, mut record) = (builder.from_reader(text.as_bytes()), StringRecord::new());
    let (mut rest, mut next_line, mut restarts) = (text, 1, 0);
    iter::from_fn(move || {
        let start = reader.position().byte();
        // The text is in memory and valid UTF-8, so reading cannot fail.
        reader.read_record(&mut record).ok().filter(|has_row| *has_row)?;
        let read = &rest[..(reader.position().byte() - start) as usize];
        let mut source = read.trim_start_matches('\n');
        let empty_lines = read.len() - source.len();
        let mut cells = match has_escapes {
            true => Ok(record.iter().map(unescape).collect()),
            false => check_quotes(&record, source, separator),
        };
        let first_line = source.split_inclusive('\n').next().unwrap_or_default();
        if cells.is_err()
            && let Some((whole, found)) = read_to_closing_quote(&rest[empty_lines..], separator)
        {
            (source, cells) = (whole, Ok(found));
            reader = builder.from_reader(&rest.as_bytes()[empty_lines + source.len()..]);
        } else if cells.is_err() && first_line.len() < source.len() {
            restarts += 1;
            if restarts > RESTARTS_MAX {
                cells = Err(HIDES_ROWS);
            } else {
                source = first_line;
                reader = builder.from_reader(&rest.as_bytes()[empty_lines + source.len()..]);
            }
        }
        let line = next_line + empty_lines;
        next_line = line + source.matches('\n').count();
        rest = &rest[empty_lines + source.len()..];
        Some(Row { line, source, cells })
    })
}

fn reader_builder(separator: char) -> ReaderBuilder {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(separator as u8).has_headers(false).flexible(true);
    builder
}

fn has_unpaired_quote(text: &str) -> bool {
    text.matches('"').count() % 2 == 1
}

/// Reads a row that the csv crate ends early, because a cell of several lines has a space before
/// its quote. Returns its text and its cells.
fn read_to_closing_quote(text: &str, separator: char) -> Option<(&str, Vec<Cell>)> {
    let (mut end, mut is_open) = (0, false);
    text.split_inclusive('\n').find(|line| {
        (end, is_open) = (end + line.len(), is_open ^ has_unpaired_quote(line));
        !is_open
    })?;
    let row = Some(text[..end].trim_suffix('\n')).filter(|row| row.contains('\n'))?;
    // UTF-8 has no such byte.
    let mut reader =
        reader_builder(separator).terminator(Terminator::Any(0xFF)).from_reader(row.as_bytes());
    Some((&text[..end], check_quotes(&reader.records().next()?.ok()?, row, separator).ok()?))
}

fn check_quotes(
    record: &StringRecord,
    mut source: &str,
    separator: char,
) -> Result<Vec<Cell>, &'static str> {
    let (mut cells, mut padded, mut is_open) = (Vec::new(), String::new(), false);
    for text in record {
        let is_quoted = source.starts_with('"');
        let (text, written) = match is_quoted {
            true => quoted_cell(text, source).ok_or(UNCLOSED)?,
            false => (text, text.to_owned()),
        };
        source = source.strip_prefix(written.as_str()).ok_or(UNCLOSED)?.trim_prefix(separator);
        if !is_open && (is_quoted || !text.trim_start().starts_with('"')) {
            cells.push(Cell { text: text.to_owned(), is_quoted });
            continue;
        }
        // The csv crate takes a quote after a space as text, and splits that cell at separators.
        padded.extend(is_open.then_some(separator));
        padded.push_str(&written);
        is_open ^= has_unpaired_quote(&written);
        if !is_open {
            let text = padded.trim()[1..].strip_suffix('"');
            let text = text.filter(|text| !text.replace("\"\"", "").contains('"'));
            cells.push(Cell { text: text.ok_or(UNCLOSED)?.replace("\"\"", "\""), is_quoted: true });
            padded.clear();
        }
    }
    if is_open { Err(UNCLOSED) } else { Ok(cells) }
}

/// Returns the content of the quoted cell at the start of `source`, and the way to write it. The csv
/// crate has added the spaces after the closing quote to `text`.
fn quoted_cell<'t>(text: &'t str, source: &str) -> Option<(&'t str, String)> {
    let trimmed = text.trim_end_matches(' ');
    let end = source.get(1 + trimmed.len() + trimmed.matches('"').count()..)?;
    let inner_spaces = end.len() - end.trim_start_matches(' ').len();
    let (content, padding) = text.split_at_checked(trimmed.len() + inner_spaces)?;
    Some((content, format!("\"{}\"{padding}", content.replace('"', "\"\""))))
}

fn unescape(cell: &str) -> Cell {
    let parts = cell.split("\\\\").map(|part| part.replace("\\t", "\t").replace("\\n", "\n"));
    Cell { text: Vec::from_iter(parts).join("\\"), is_quoted: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_quoted_cell_reads_back_unchanged() {
        let pieces = ["", "ä", "\"", ",", "\n", " "];
        for number in 0..6_usize.pow(4) {
            let cell = [1, 6, 36, 216].map(|unit| pieces[number / unit % 6]).concat();
            let text = format!("\"{0}\",\"{0}\"\nnext", cell.replace('"', "\"\""));
            let found = Vec::from_iter(rows(&text, ',', None));
            assert_eq!(found[0].cells, Ok(vec![Cell { text: cell, is_quoted: true }; 2]));
            assert_eq!((found[1].line, found[1].source), (text.lines().count(), "next"));
        }
    }

    #[test]
    fn quoted_cell_after_a_space_may_have_separators_and_quotes() {
        for cell in ["", "Berg, Ann", "a,,b", "Bo \"B\" C", "\"a\", \"b\""] {
            let text = format!("x, \"{0}\", \"{0}\" \n", cell.replace('"', "\"\""));
            let cells = rows(&text, ',', None).next().unwrap().cells.unwrap();
            let expected = vec![Cell { text: cell.to_owned(), is_quoted: true }; 2];
            assert_eq!(cells[1..].to_vec(), expected);
        }
    }

    #[test]
    fn spaces_outside_the_quotes_are_ignored() {
        for cell in ["a ", "a\nb@a.test,pw", "a,\n\n\"b\" \n"] {
            for (before, after) in [("", " "), (" ", ""), ("  ", "  "), ("\t\u{a0}", "")] {
                let written = format!("{before}\"{}\"{after}", cell.replace('"', "\"\""));
                let text = format!("x,{written},{written}\nnext");
                let found = Vec::from_iter(rows(&text, ',', None));
                let expected = vec![Cell { text: cell.to_owned(), is_quoted: true }; 2];
                assert_eq!(found[0].cells.as_ref().map(|it| it[1..].to_vec()), Ok(expected));
                assert_eq!((found[1].line, found[1].source), (text.lines().count(), "next"));
            }
        }
    }

    #[test]
    fn all_later_lines_of_a_misquoted_cell_are_in_doubt() {
        for first in ["\"a", "\"a 5\" disk", "\"a\"b\",\"c", "\"a\"b\na 3\" disk"] {
            for last in ["c\"d", "and a 3\" disk\"", "\"d"] {
                let text = format!("x,{first}\nb@a.test,pw\n{last}\nnext,\"1\n2\"\n");
                let found = Vec::from_iter(rows(&text, ',', None));
                let doubtful = doubtful_lines(&found);
                let is_sure = |row: &&Row<'_>| {
                    row.cells.is_ok() && doubtful.as_ref().is_none_or(|it| !it.contains(&row.line))
                };
                let sure = Vec::from_iter(found.iter().filter(is_sure).map(|row| row.source));
                assert_eq!(sure, ["next,\"1\n2\"\n"], "{text}");
            }
        }
    }

    #[test]
    fn misplaced_quote_fails_only_its_own_line() {
        for bad in ["\"a", "\"a\"b", "\"a\"b\"", "\"a\"\"", "x, \"a,b", "x, \"a\"b\"c\""] {
            let text = format!("\n{bad}\n\nc\n\"d\"\n");
            let found = Vec::from_iter(rows(&text, ',', None));
            assert!(doubtful_lines(&found).unwrap().is_empty(), "{bad}");
            let found = found.iter().map(|row| (row.line, row.cells.is_ok()));
            assert_eq!(Vec::from_iter(found), [(2, false), (4, true), (5, true)], "{bad}");
        }
    }

    #[test]
    fn endless_unclosed_quotes_are_not_read_again_and_again() {
        let text = "a\",\"b\n".repeat(1_000);
        let found = Vec::from_iter(rows(&text, ',', None));
        assert_eq!(found.len(), RESTARTS_MAX + 1);
        assert_eq!(found[RESTARTS_MAX].cells, Err(HIDES_ROWS));
    }
}
