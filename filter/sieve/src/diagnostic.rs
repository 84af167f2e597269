//! Compile errors and warnings.

use std::fmt;

use crate::bytes::count_characters;

/// Error or warning at a place in a script. Displays as `line 3, column 7: cause`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Line, from 1.
    pub line: u32,
    /// Column in characters, from 1.
    pub column: u32,
    /// Cause, on one line.
    pub message: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (line, column) = (self.line, self.column);
        write!(f, "line {line}, column {column}: {}", self.message)
    }
}

/// Errors of a script in source order; never empty. Displays one error per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompileErrors(pub Vec<Diagnostic>);

impl fmt::Display for CompileErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.iter().map(Diagnostic::to_string).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for CompileErrors {}

/// Place in a script.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub line: u32,
    pub offset: usize,
}

/// [`Diagnostic`] whose column has not been counted yet.
#[derive(Debug)]
pub(crate) struct Problem {
    pub at: Position,
    pub message: String,
}

impl Position {
    pub fn problem(self, message: impl Into<String>) -> Problem {
        Problem { at: self, message: message.into() }
    }
}

impl Problem {
    pub fn locate(self, source: &[u8]) -> Diagnostic {
        let before = &source[..self.at.offset.min(source.len())];
        let line_start = memchr::memrchr(b'\n', before).map_or(0, |at| at + 1);
        Diagnostic {
            line: self.at.line,
            column: count_characters(&before[line_start..]) as u32 + 1,
            message: self.message,
        }
    }
}
