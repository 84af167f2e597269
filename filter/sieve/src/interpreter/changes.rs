//! Commands that change variables, flags or the header.

use super::Interpreter;
use crate::budget::Fallible;
use crate::bytes::{first_characters, lossy, quoted, truncated};
use crate::field::{Field, check_field_name};
use crate::flags;
use crate::limits::{ADDED_FIELD_BYTES_MAX, VARIABLE_BYTES_MAX};
use crate::modifier::Modifier;
use crate::program::{Change, FlagOperation, Index, Matcher, Text, Variable};

/// Fields that prevent mail loops, so attempts to delete them are ignored (RFC 5293 §6).
const PROTECTED_FIELDS: [&[u8]; 2] = [b"received", b"auto-submitted"];

impl Interpreter<'_, '_> {
    pub(super) fn change(&mut self, change: &Change) -> Fallible<()> {
        match change {
            Change::Set { variable, modifiers, value } => {
                let value = self.expand(value)?;
                self.assign(variable, modifiers, value.into_owned())
            }
            Change::ExtractText { variable, modifiers, first } => {
                let message = self.round.input.message;
                let text = message.parts()[self.part.unwrap_or(0)].text(message.raw);
                let text = truncated(text, VARIABLE_BYTES_MAX);
                self.assign(
                    variable,
                    modifiers,
                    first_characters(text, first.unwrap_or(usize::MAX)).to_vec(),
                )
            }
            Change::Flags { operation, variable, flags } => {
                self.change_flags(*operation, variable, flags)
            }
            Change::AddHeader { name, value, last } => self.add_header(name, value, *last),
            Change::DeleteHeader { name, index, matcher } => {
                self.delete_header(name, *index, matcher.as_ref())
            }
        }
    }

    fn assign(
        &mut self,
        variable: &Variable,
        modifiers: &[Modifier],
        mut value: Vec<u8>,
    ) -> Fallible<()> {
        self.budget.charge_parsing(value.len() * (1 + modifiers.len()))?;
        for modifier in modifiers {
            modifier.apply(&mut value);
        }
        self.trace(None, || format!("set a variable to {}", quoted(&value)));
        self.variables.set(variable, &value)
    }

    fn change_flags(
        &mut self,
        operation: FlagOperation,
        variable: &Variable,
        lists: &[Text],
    ) -> Fallible<()> {
        let (old, given) = (self.variables.get(variable), self.expand_list(lists)?.join(&b' '));
        let new = match operation {
            FlagOperation::Set => self.normalize_flags(&given, b""),
            FlagOperation::Add => self.normalize_flags(&[old, &given].join(&b' '), b""),
            FlagOperation::Remove => self.normalize_flags(old, &given),
        }?;
        self.trace(None, || format!("set the flags to {}", quoted(&new)));
        self.variables.set(variable, &new)
    }

    pub(super) fn normalize_flags(&self, list: &[u8], without: &[u8]) -> Fallible<Vec<u8>> {
        // Each flag, which may have two bytes, is copied and looked up.
        self.budget.charge_parsing((list.len() + without.len()) * 4)?;
        Ok(flags::normalize(list, without))
    }

    fn add_header(&mut self, name: &Text, value: &Text, last: bool) -> Fallible<()> {
        let (name, value) = (self.expand(name)?, self.expand(value)?);
        check_field_name(&name)?;
        if name.len() + value.len() > ADDED_FIELD_BYTES_MAX {
            return Err(format!(
                "the added field {} is longer than {ADDED_FIELD_BYTES_MAX} bytes",
                quoted(&name)
            ));
        }
        self.trace(None, || format!("addheader {}: {}", lossy(&name), quoted(&value)));
        self.round.header.add(Field::compose(&name, &value), last)
    }

    fn delete_header(
        &mut self,
        name: &Text,
        index: Option<Index>,
        matcher: Option<&Matcher>,
    ) -> Fallible<()> {
        let name = self.expand(name)?;
        check_field_name(&name)?;
        if PROTECTED_FIELDS.iter().any(|protected| name.eq_ignore_ascii_case(protected)) {
            self.trace(None, || {
                format!("deleteheader {}: ignored, as it is protected", lossy(&name))
            });
            return Ok(());
        }
        let mut fields: Vec<_> = self.round.header.find(&name, self.budget)?.collect();
        if let Some(index) = index {
            fields = Vec::from_iter(index.position(fields.len()).map(|at| fields[at]));
        }
        let mut search = matcher.map(|matcher| self.search(matcher, false)).transpose()?;
        let mut positions = Vec::new();
        for (position, field) in fields {
            if search.as_mut().map_or(Ok(true), |search| search.matches(field.text()))? {
                positions.push(position);
            }
        }
        self.trace(None, || format!("deleteheader {}: {} deleted", lossy(&name), positions.len()));
        self.round.header.delete(&positions);
        Ok(())
    }
}
