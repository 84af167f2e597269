//! Grammar of RFC 5228 §8, which is the same for all extensions.

mod lexer;
mod mailbox_names;
mod parser;

pub use mailbox_names::{
    filing_targets, locate_mailbox_warnings, rename_mailboxes, written_mailboxes,
};
pub(crate) use parser::parse;

use crate::diagnostic::Position;

/// Command or test, with arguments that are not checked yet.
#[derive(Debug)]
pub(crate) struct Node {
    /// Name in lower case.
    pub name: String,
    pub at: Position,
    pub arguments: Vec<(Position, Argument)>,
    pub tests: Vec<Node>,
    /// True if `tests` were in parentheses.
    pub has_test_list: bool,
    pub block: Option<Vec<Node>>,
}

#[derive(Debug)]
pub(crate) enum Argument {
    /// Name in lower case, without the colon.
    Tag(String),
    Number(u64),
    String(Vec<u8>),
    List(Vec<(Position, Vec<u8>)>),
}
