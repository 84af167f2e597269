//! Commands that change variables (RFC 5229, RFC 5703 §7), flags (RFC 5232) or the header
//! (RFC 5293).

use super::arguments::Arguments;
use super::comparisons::MatchOptions;
use super::{Compiled, Compiler};
use crate::bytes::quoted;
use crate::field::check_field_name;
use crate::flags;
use crate::modifier::Modifier;
use crate::program::{Change, FlagOperation, Text, Variable};

impl Compiler {
    /// Compiles a command that changes variables, flags or the header. `None` for any other
    /// command.
    pub(super) fn change(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Option<Change>> {
        let flagged = |operation| Change::Flags {
            operation,
            variable: Variable::Flags,
            flags: vec![Text::Literal(b"\\Flagged".into())],
        };
        Ok(Some(match arguments.name() {
            "set" | "extracttext" => self.assignment(arguments)?,
            "setflag" => self.change_flags(arguments, FlagOperation::Set)?,
            "addflag" => self.change_flags(arguments, FlagOperation::Add)?,
            "removeflag" => self.change_flags(arguments, FlagOperation::Remove)?,
            "mark" => flagged(FlagOperation::Add),
            "unmark" => flagged(FlagOperation::Remove),
            "addheader" => self.add_header(arguments)?,
            "deleteheader" => self.delete_header(arguments)?,
            _ => return Ok(None),
        }))
    }

    fn assignment(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Change> {
        let is_set = arguments.name() == "set";
        self.need("variables", arguments.at, arguments.name())?;
        if !is_set && self.loops.is_empty() {
            return Err(arguments.at.problem("'extracttext' is not inside a 'foreverypart'"));
        }
        let (mut modifiers, mut first) = (Vec::new(), None);
        while let Some(tag) = arguments.tag()? {
            if tag == "first" && !is_set {
                first = Some(arguments.number("the length")?.try_into().unwrap_or(usize::MAX));
                continue;
            }
            let (modifier, extension) =
                Modifier::from_tag(tag).ok_or_else(|| arguments.unknown_tag())?;
            self.need_for_tag(extension, arguments)?;
            modifiers.push(modifier);
        }
        arguments.exclusive(&["lower", "upper"])?;
        arguments.exclusive(&["lowerfirst", "upperfirst"])?;
        arguments.exclusive(&["quotewildcard", "quoteregex"])?;
        modifiers.sort_by_key(|modifier| std::cmp::Reverse(modifier.precedence()));
        let variable = self.named_variable(arguments)?;
        if !is_set {
            return Ok(Change::ExtractText { variable, modifiers, first });
        }
        let value = self.text(arguments, "the value")?;
        Ok(Change::Set { variable, modifiers, value })
    }

    fn named_variable(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Variable> {
        let name = self.constant(arguments, "the variable name")?;
        self.need("variables", arguments.at, "a variable name")?;
        self.variable(arguments.at, &name)
    }

    fn change_flags(
        &mut self,
        arguments: &mut Arguments<'_>,
        operation: FlagOperation,
    ) -> Compiled<Change> {
        let variable = match arguments.remaining() {
            0 | 1 => Variable::Flags,
            _ => self.named_variable(arguments)?,
        };
        let flags = self.flag_list(arguments)?;
        Ok(Change::Flags { operation, variable, flags })
    }

    pub(super) fn flag_list(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Vec<Text>> {
        let lists = self.texts(arguments, "the flags")?;
        self.warn_unless(arguments.at, &lists, |list| {
            match flags::words(list).find(|flag| !flags::is_valid(flag)) {
                Some(flag) => {
                    Err(format!("{} is not a valid IMAP flag, and is ignored", quoted(flag)))
                }
                None => Ok(()),
            }
        });
        Ok(lists)
    }

    fn add_header(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Change> {
        let last = match arguments.tag()? {
            None => false,
            Some("last") => true,
            Some(_) => return Err(arguments.unknown_tag()),
        };
        Ok(Change::AddHeader {
            name: self.checked_text(arguments, "the header name", check_field_name)?,
            value: self.text(arguments, "the value")?,
            last,
        })
    }

    fn delete_header(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Change> {
        let (mut options, mut number) = (MatchOptions::default(), None);
        while let Some(tag) = arguments.tag()? {
            match tag {
                "index" => number = Some(arguments.number("the index")?),
                "last" => {}
                _ => self.match_option(tag, arguments, &mut options)?,
            }
        }
        let index = Self::index(arguments, number)?;
        let name = self.checked_text(arguments, "the header name", check_field_name)?;
        let matcher = match arguments.remaining() {
            0 => None,
            _ => Some(self.matcher(arguments, options)?),
        };
        Ok(Change::DeleteHeader { name, index, matcher })
    }
}
