//! Commands, tests and arguments (RFC 5228 §8.2). Parsing ends at the first error.

use super::lexer::{Lexer, Token};
use super::{Argument, Node};
use crate::diagnostic::{Position, Problem};
use crate::limits::{NESTING_MAX, NODES_MAX};

/// Parses a script into its commands.
pub(crate) fn parse(source: &[u8]) -> Result<Vec<Node>, Problem> {
    let mut lexer = Lexer::new(source);
    lexer.check_text_format()?;
    let (at, token) = lexer.next_token()?;
    let mut parser = Parser { lexer, at, token, nodes: 0 };
    let commands = parser.commands(0)?;
    match parser.token {
        Token::End => Ok(commands),
        _ => Err(parser.expected("a command")),
    }
}

struct Parser<'s> {
    lexer: Lexer<'s>,
    /// Position of `token`.
    at: Position,
    /// Next token.
    token: Token,
    nodes: usize,
}

impl Parser<'_> {
    fn commands(&mut self, depth: usize) -> Result<Vec<Node>, Problem> {
        let mut commands = Vec::new();
        while matches!(self.token, Token::Identifier(_)) {
            let mut command = self.node(0)?;
            let open = self.at;
            if self.skip(b'{')? {
                if depth == NESTING_MAX {
                    return Err(open.problem(format!("blocks nest more than {NESTING_MAX} deep")));
                }
                command.block = Some(self.commands(depth + 1)?);
                let line = open.line;
                self.expect(b'}', &format!("a command, or '}}' for the '{{' of line {line}"))?;
            } else if !self.skip(b';')? {
                return Err(self.expected(&format!("';' or '{{' after '{}'", command.name)));
            }
            commands.push(command);
        }
        Ok(commands)
    }

    /// Parses a name with its arguments and tests.
    fn node(&mut self, depth: usize) -> Result<Node, Problem> {
        let at = self.at;
        let Token::Identifier(name) = &mut self.token else {
            return Err(self.expected("a test"));
        };
        let name = std::mem::take(name);
        self.nodes += 1;
        if depth > NESTING_MAX {
            return Err(at.problem(format!("tests nest more than {NESTING_MAX} deep")));
        }
        if self.nodes > NODES_MAX {
            return Err(at.problem(format!("more than {NODES_MAX} commands and tests")));
        }
        self.advance()?;
        let arguments = self.arguments()?;
        let mut tests = Vec::new();
        let has_test_list = self.skip(b'(')?;
        if has_test_list {
            tests.push(self.node(depth + 1)?);
            while self.skip(b',')? {
                tests.push(self.node(depth + 1)?);
            }
            self.expect(b')', "',' or ')'")?;
        } else if matches!(self.token, Token::Identifier(_)) {
            tests = vec![self.node(depth + 1)?];
        }
        Ok(Node { name, at, arguments, tests, has_test_list, block: None })
    }

    fn arguments(&mut self) -> Result<Vec<(Position, Argument)>, Problem> {
        let mut arguments = Vec::new();
        loop {
            let at = self.at;
            let argument = match &mut self.token {
                Token::Tag(name) => Argument::Tag(std::mem::take(name)),
                Token::Number(number) => Argument::Number(*number),
                Token::String(text) => Argument::String(std::mem::take(text)),
                Token::Punctuation(b'[') => Argument::List(self.string_list()?),
                _ => return Ok(arguments),
            };
            self.advance()?;
            arguments.push((at, argument));
        }
    }

    /// Parses from `[` up to, but not including, `]`.
    fn string_list(&mut self) -> Result<Vec<(Position, Vec<u8>)>, Problem> {
        let mut list = Vec::new();
        loop {
            self.advance()?;
            let Token::String(text) = &mut self.token else {
                return Err(self.expected("a string"));
            };
            list.push((self.at, std::mem::take(text)));
            self.advance()?;
            match self.token {
                Token::Punctuation(b',') => {}
                Token::Punctuation(b']') => return Ok(list),
                _ => return Err(self.expected("',' or ']'")),
            }
        }
    }

    fn advance(&mut self) -> Result<(), Problem> {
        (self.at, self.token) = self.lexer.next_token()?;
        Ok(())
    }

    fn skip(&mut self, punctuation: u8) -> Result<bool, Problem> {
        let found = self.token == Token::Punctuation(punctuation);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn expect(&mut self, punctuation: u8, expected: &str) -> Result<(), Problem> {
        match self.skip(punctuation)? {
            true => Ok(()),
            false => Err(self.expected(expected)),
        }
    }

    fn expected(&self, expected: &str) -> Problem {
        let found = self.token.describe();
        self.at.problem(format!("expected {expected}, found {found}"))
    }
}
