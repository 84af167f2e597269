//! Reads the arguments of a command or test: tags first, then positional ones (RFC 5228 §2.6).

use super::Compiled;
use crate::diagnostic::{Position, Problem};
use crate::syntax::{Argument, Node};

pub(super) struct Arguments<'n> {
    node: &'n Node,
    rest: &'n [(Position, Argument)],
    tags: Vec<&'n str>,
    /// Position of the last argument read, or else of the command or test name.
    pub at: Position,
}

impl<'n> Arguments<'n> {
    pub fn new(node: &'n Node) -> Self {
        Self { node, rest: &node.arguments, tags: Vec::new(), at: node.at }
    }

    pub fn name(&self) -> &'n str {
        &self.node.name
    }

    /// Returns the number of arguments not read yet.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Reads a tag, if one is next.
    pub fn tag(&mut self) -> Compiled<Option<&'n str>> {
        let Some((_, Argument::Tag(tag))) = self.rest.first() else {
            return Ok(None);
        };
        self.advance();
        if self.has_tag(tag) {
            return Err(self.at.problem(format!("':{tag}' is given twice")));
        }
        self.tags.push(tag);
        Ok(Some(tag))
    }

    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.contains(&tag)
    }

    /// Returns the tag read last, with its colon.
    pub fn last_tag(&self) -> String {
        format!(":{}", self.tags.last().unwrap_or(&""))
    }

    pub fn unknown_tag(&self) -> Problem {
        self.at.problem(format!("'{}' has no option '{}'", self.name(), self.last_tag()))
    }

    /// Checks that at most one of `tags` was given.
    pub fn exclusive(&self, tags: &[&str]) -> Compiled<()> {
        let mut given = self.tags.iter().filter(|tag| tags.contains(tag));
        match (given.next(), given.next()) {
            (Some(first), Some(second)) => {
                Err(self.at.problem(format!("':{first}' and ':{second}' exclude each other")))
            }
            _ => Ok(()),
        }
    }

    /// Checks that `tag` was not given without `other`.
    pub fn depends(&self, tag: &str, other: &str) -> Compiled<()> {
        if self.has_tag(tag) && !self.has_tag(other) {
            return Err(self.at.problem(format!("':{tag}' needs ':{other}'")));
        }
        Ok(())
    }

    pub fn number(&mut self, role: &str) -> Compiled<u64> {
        match self.advance() {
            Some(Argument::Number(number)) => Ok(*number),
            found => Err(self.expected(role, "a number", found)),
        }
    }

    /// Reads a string as it stands in the source.
    pub fn string(&mut self, role: &str) -> Compiled<&'n [u8]> {
        match self.advance() {
            Some(Argument::String(text)) => Ok(text),
            found => Err(self.expected(role, "a string", found)),
        }
    }

    /// Reads a string list as it stands in the source.
    pub fn strings(&mut self, role: &str) -> Compiled<Vec<(Position, &'n [u8])>> {
        match self.advance() {
            Some(Argument::String(text)) => Ok(vec![(self.at, text)]),
            Some(Argument::List(list)) => {
                Ok(list.iter().map(|(at, text)| (*at, &text[..])).collect())
            }
            found => Err(self.expected(role, "a string or string list", found)),
        }
    }

    /// Checks that all arguments were read.
    pub fn end(&mut self) -> Compiled<()> {
        let name = self.name();
        let message = match self.advance() {
            None => return Ok(()),
            Some(Argument::Tag(tag)) => format!("'{name}' takes no option ':{tag}' here"),
            Some(_) => format!("'{name}' has too many arguments"),
        };
        Err(self.at.problem(message))
    }

    /// Checks that all arguments were read, and that no test follows.
    pub fn end_without_test(&mut self) -> Compiled<()> {
        self.end()?;
        let Some(test) = self.node.tests.first() else {
            return Ok(());
        };
        let (name, next) = (self.name(), &test.name);
        Err(test
            .at
            .problem(format!("unexpected '{next}' after '{name}'; is a ';' or ',' missing?")))
    }

    /// Returns the single test that follows the arguments.
    pub fn test(&mut self) -> Compiled<&'n Node> {
        self.end()?;
        match &self.node.tests[..] {
            [test] if !self.node.has_test_list => Ok(test),
            _ => Err(self
                .at
                .problem(format!("'{}' needs one test, without parentheses", self.name()))),
        }
    }

    /// Returns the list of tests that follows the arguments.
    pub fn tests(&mut self) -> Compiled<&'n [Node]> {
        self.end()?;
        if !self.node.has_test_list {
            return Err(self
                .at
                .problem(format!("'{}' needs a list of tests in parentheses", self.name())));
        }
        Ok(&self.node.tests)
    }

    fn advance(&mut self) -> Option<&'n Argument> {
        let (at, argument) = self.rest.split_off_first()?;
        self.at = *at;
        Some(argument)
    }

    fn expected(&self, role: &str, kind: &str, found: Option<&Argument>) -> Problem {
        let found = match found {
            None => String::new(),
            Some(Argument::Tag(tag)) => format!(", not ':{tag}'"),
            Some(Argument::Number(_)) => ", not a number".into(),
            Some(Argument::String(_)) => ", not a string".into(),
            Some(Argument::List(_)) => ", not a list".into(),
        };
        self.at.problem(format!("'{}' needs {kind} as {role}{found}", self.name()))
    }
}
