//! Variables and their expansion (RFC 5229 §3).

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::Interpreter;
use crate::budget::{Fallible, OPERATION_STEPS};
use crate::bytes::{lossy, truncated};
use crate::limits::{EXPANDED_BYTES_MAX, VARIABLE_BYTES_MAX, VARIABLES_MAX};
use crate::program::{Piece, Text, Variable};

/// Steps for looking up a piece of a string, or an item of a list.
const LOOKUP_STEPS: usize = 20;

#[derive(Default)]
pub(super) struct Variables {
    pub scope: Scope,
    pub flags: Vec<u8>,
    globals: BTreeMap<Box<str>, Vec<u8>>,
}

/// Variables that an included script does not share (RFC 6609 §3.4).
#[derive(Default)]
pub(super) struct Scope {
    pub captures: Vec<Vec<u8>>,
    locals: Vec<Vec<u8>>,
}

impl Variables {
    pub fn new(flags: Vec<u8>) -> Self {
        Self { flags, ..Self::default() }
    }

    pub fn get(&self, variable: &Variable) -> &[u8] {
        let value = match variable {
            Variable::Local(index) => self.scope.locals.get(*index),
            Variable::Global(name) => self.globals.get(name),
            Variable::Flags => Some(&self.flags),
        };
        value.map_or(&[], Vec::as_slice)
    }

    pub fn set(&mut self, variable: &Variable, value: &[u8]) -> Fallible<()> {
        let slot = match variable {
            Variable::Local(index) => {
                let locals = &mut self.scope.locals;
                locals.resize(locals.len().max(index + 1), Vec::new());
                &mut locals[*index]
            }
            Variable::Global(name) => {
                if self.globals.len() == VARIABLES_MAX && !self.globals.contains_key(name) {
                    return Err(format!("more than {VARIABLES_MAX} global variables"));
                }
                self.globals.entry(name.clone()).or_default()
            }
            Variable::Flags => &mut self.flags,
        };
        truncated(value, VARIABLE_BYTES_MAX).clone_into(slot);
        Ok(())
    }
}

impl Interpreter<'_, '_> {
    pub(super) fn expand<'t>(&self, text: &'t Text) -> Fallible<Cow<'t, [u8]>> {
        let pieces = match text {
            Text::Literal(bytes) => {
                self.budget.charge(LOOKUP_STEPS + bytes.len())?;
                return Ok(bytes.into());
            }
            Text::Template(pieces) => pieces,
        };
        self.budget.charge(OPERATION_STEPS)?;
        let mut expanded = Vec::new();
        for piece in pieces {
            let bytes = match piece {
                Piece::Literal(bytes) => bytes,
                Piece::Variable(variable) => self.variables.get(variable),
                Piece::Capture(index) => {
                    self.variables.scope.captures.get(*index).map_or(&[][..], Vec::as_slice)
                }
            };
            self.budget.charge(LOOKUP_STEPS + bytes.len())?;
            check_expanded_len(expanded.len() + bytes.len())?;
            expanded.extend_from_slice(bytes);
        }
        Ok(expanded.into())
    }

    pub(super) fn expand_list<'t>(&self, texts: &'t [Text]) -> Fallible<Vec<Cow<'t, [u8]>>> {
        let mut len = 0;
        let expand = |text| {
            let expanded = self.expand(text)?;
            if let Cow::Owned(bytes) = &expanded {
                len += bytes.len();
            }
            check_expanded_len(len).map(|()| expanded)
        };
        texts.iter().map(expand).collect()
    }

    /// Expands an argument of an action, replacing invalid UTF-8.
    pub(super) fn expand_string(&self, text: &Text) -> Fallible<String> {
        self.expand(text).map(|bytes| lossy(&bytes))
    }

    pub(super) fn expand_optional(&self, text: Option<&Text>) -> Fallible<Option<String>> {
        text.map(|text| self.expand_string(text)).transpose()
    }
}

pub(super) fn check_expanded_len(len: usize) -> Fallible<()> {
    if len > EXPANDED_BYTES_MAX {
        return Err(format!("an argument expands to more than {EXPANDED_BYTES_MAX} bytes"));
    }
    Ok(())
}
