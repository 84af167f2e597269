//! Tests without a match type. `allof` and `anyof` stop as soon as their result is known
//! (RFC 5229 §3.2).

use super::Interpreter;
use super::actions::mailbox_name;
use crate::budget::{Fallible, OPERATION_STEPS};
use crate::bytes::{lossy, quoted};
use crate::flags::parse_special_use;
use crate::limits::VARIABLE_BYTES_MAX;
use crate::mailto::parse_method;
use crate::program::{Check, DuplicateTest, Fields, Test, TestKind, Text};
use crate::{DuplicateId, DuplicateRecord, Question};

impl Interpreter<'_, '_> {
    pub(super) fn test(&mut self, test: &Test) -> Fallible<bool> {
        self.line = test.line;
        self.budget.charge(OPERATION_STEPS)?;
        match &test.kind {
            TestKind::Constant(value) => Ok(*value),
            TestKind::Not(test) => self.test(test).map(|value| !value),
            TestKind::AllOf(tests) => self.any_is(tests, false).map(|any| !any),
            TestKind::AnyOf(tests) => self.any_is(tests, true),
            TestKind::Compare(comparison) => self.compare(&comparison.0, &comparison.1),
            TestKind::Check(check) => self.check(check),
        }
    }

    fn any_is(&mut self, tests: &[Test], wanted: bool) -> Fallible<bool> {
        for test in tests {
            if self.test(test)? == wanted {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn check(&mut self, check: &Check) -> Fallible<bool> {
        match check {
            Check::Exists(fields) => self.exists(fields),
            Check::Size { over, limit } => {
                let size = self.round.header.message_size(self.budget)?;
                let matched = if *over { size > *limit } else { size < *limit };
                self.trace(Some(matched), || {
                    let (not, side) =
                        (if matched { "" } else { "not " }, if *over { "over" } else { "under" });
                    format!("size: {size} is {not}{side} {limit}")
                });
                Ok(matched)
            }
            Check::MailboxExists(names) => {
                self.all("mailboxexists", "exists", names, |this, name| match mailbox_name(name) {
                    Ok(name) => this.ask(Question::MailboxExists(name)),
                    Err(_) => Ok(false),
                })
            }
            Check::SpecialUseExists { mailbox, attributes } => {
                let mailbox = mailbox.as_ref().map(|name| self.expand(name)).transpose()?;
                let mailbox = mailbox.map(|name| mailbox_name(&name)).transpose();
                self.all("specialuse_exists", "exists", attributes, |this, attribute| {
                    match (mailbox.clone(), parse_special_use(attribute)) {
                        (Ok(mailbox), Ok(attribute)) => {
                            this.ask(Question::SpecialUseExists { mailbox, attribute })
                        }
                        _ => Ok(false),
                    }
                })
            }
            Check::Duplicate(test) => self.duplicate(test),
            Check::ValidNotifyMethod(methods) => {
                self.all("valid_notify_method", "is valid", methods, |this, method| {
                    this.budget.charge_parsing(method.len())?;
                    Ok(parse_method(method).is_ok())
                })
            }
        }
    }

    /// Tests every item of a list. It does not short-circuit, so that one round collects all
    /// lookups.
    fn all(
        &mut self,
        test: &str,
        property: &str,
        items: &[Text],
        holds: impl Fn(&mut Self, &[u8]) -> Fallible<bool>,
    ) -> Fallible<bool> {
        let mut matched = true;
        for item in self.expand_list(items)? {
            self.budget.charge(OPERATION_STEPS)?;
            let result = holds(self, &item)?;
            self.trace(Some(result), || {
                format!(
                    "{test}: {} {property}: {}",
                    quoted(&item),
                    if result { "yes" } else { "no" }
                )
            });
            matched &= result;
        }
        Ok(matched)
    }

    fn exists(&mut self, fields: &Fields) -> Fallible<bool> {
        self.all("exists", "is in the header", &fields.names, |this, name| {
            let mut found = false;
            this.visit_fields(fields, &[name.into()], |_| {
                found = true;
                Ok(true)
            })?;
            Ok(found)
        })
    }

    /// Evaluates `duplicate` (RFC 7352 §3). False if there is no id or no period.
    fn duplicate(&mut self, test: &DuplicateTest) -> Fallible<bool> {
        let id = match &test.unique_id {
            Some(id) => self.expand_string(id)?,
            None => {
                let name = self.expand_optional(test.header.as_ref())?;
                let name = name.as_deref().unwrap_or("message-id").as_bytes();
                let field = self.round.header.find(name, self.budget)?.next();
                field.map(|(_, field)| lossy(field.text())).unwrap_or_default()
            }
        };
        let handle = self.expand_string(&test.handle)?;
        self.budget.charge_parsing(id.len() + handle.len() + self.duplicates.len())?;
        // A shortened id could make different messages equal.
        if id.is_empty() || test.seconds == 0 || id.len().max(handle.len()) > VARIABLE_BYTES_MAX {
            self.trace(Some(false), || "duplicate: no id to track".into());
            return Ok(false);
        }
        let id = DuplicateId { handle, id };
        let is_duplicate = self.ask(Question::Duplicate(id.clone()))?;
        self.trace(Some(is_duplicate), || {
            let state = if is_duplicate { "was seen before" } else { "is new" };
            format!("duplicate: {} {state}", quoted(id.id.as_bytes()))
        });
        if (test.last || !is_duplicate) && !self.duplicates.iter().any(|record| record.id == id) {
            let seconds = test.seconds;
            self.duplicates.push(DuplicateRecord { id, seconds });
        }
        Ok(is_duplicate)
    }
}
