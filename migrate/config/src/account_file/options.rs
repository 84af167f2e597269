//! Options that settle what a file leaves ambiguous.

use clap::{Args, ValueEnum};
use encoding_rs::Encoding;

// No doc comment, because clap would show it as the description of each command.
#[derive(Debug, Default, Args)]
pub struct FormatOptions {
    /// Encoding of the file, such as windows-1250 or shift_jis
    #[arg(long, value_parser = parse_encoding, value_name = "NAME", requires = "file")]
    pub encoding: Option<&'static Encoding>,
    /// Origin of the table: csv takes cells literally, and sql reads NULL and backslash escapes
    #[arg(long, value_enum, requires = "file")]
    pub dialect: Option<Dialect>,
    /// Line number of the header row
    #[arg(long, value_name = "N", requires = "file")]
    pub header_line: Option<usize>,
    /// Read a field from the column with this title or number, or from none if the title is empty
    #[arg(long = "column", value_parser = assignment, value_name = "FIELD=TITLE", requires = "file")]
    pub columns: Vec<(String, String)>,
    /// Treatment of rows that begin with #
    #[arg(long, value_enum, value_name = "ACTION", requires = "file")]
    pub commented_rows: Option<CommentedRows>,
}

/// Conventions of the program that wrote a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Dialect {
    Csv,
    Sql,
}

/// Treatment of a record that begins with `#`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CommentedRows {
    Skip,
    Read,
}

/// Parses the name of an encoding.
///
/// # Errors
/// Fails if the name is unknown.
pub fn parse_encoding(label: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or_else(|| "expected an encoding such as windows-1252, macintosh or gbk".to_owned())
}

fn assignment(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((field, title)) => Ok((field.trim().to_owned(), title.trim().to_owned())),
        None => Err("expected a field and a column, such as address=Email or address=2".to_owned()),
    }
}
