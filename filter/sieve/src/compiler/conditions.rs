//! Tests without a match type.

use super::arguments::Arguments;
use super::strings::check_literals;
use super::{Compiled, Compiler};
use crate::field::check_field_name;
use crate::flags::parse_special_use;
use crate::limits::{DUPLICATE_SECONDS_DEFAULT, DUPLICATE_SECONDS_MAX};
use crate::program::{Check, DuplicateTest, Test, TestKind};
use crate::syntax::Node;

impl Compiler {
    pub(super) fn test(&mut self, node: &Node) -> Compiled<Test> {
        let arguments = &mut Arguments::new(node);
        let kind = match arguments.name() {
            "not" => TestKind::Not(Box::new(self.test(arguments.test()?)?)),
            "allof" => TestKind::AllOf(self.test_list(arguments.tests()?, false)),
            "anyof" => TestKind::AnyOf(self.test_list(arguments.tests()?, true)),
            _ => self.simple_test(arguments)?,
        };
        let line = node.at.line;
        Ok(Test { line, kind })
    }

    /// Compiles tests that are evaluated until one yields `decisive`.
    fn test_list(&mut self, nodes: &[Node], decisive: bool) -> Vec<Test> {
        let mut tests = Vec::new();
        let mut is_decided = false;
        for node in nodes {
            let test = self.branch(is_decided, |compiler| {
                let result = compiler.test(node);
                compiler.report(result)
            });
            if let (Some(test), false) = (test, is_decided) {
                is_decided = test.constant() == Some(decisive);
                tests.push(test);
            }
        }
        tests
    }

    fn simple_test(&mut self, arguments: &mut Arguments<'_>) -> Compiled<TestKind> {
        let name = arguments.name();
        if let Some(extension) = extension_of_test(name) {
            self.need(extension, arguments.at, name)?;
        }
        let check = |check| TestKind::Check(Box::new(check));
        let kind = match name {
            "true" => TestKind::Constant(true),
            "false" => TestKind::Constant(false),
            "ihave" => TestKind::Constant(self.ihave(arguments)?),
            "exists" => check(self.exists(arguments)?),
            "size" => check(size(arguments)?),
            "mailboxexists" => check(Check::MailboxExists(self.texts(arguments, "the mailboxes")?)),
            "specialuse_exists" => check(self.special_use_exists(arguments)?),
            "duplicate" => check(Check::Duplicate(self.duplicate(arguments)?)),
            "valid_notify_method" => {
                check(Check::ValidNotifyMethod(self.texts(arguments, "the methods")?))
            }
            _ => TestKind::Compare(Box::new(self.comparison(arguments)?)),
        };
        arguments.end_without_test()?;
        Ok(kind)
    }

    /// Evaluates `ihave` at compile time. It enables its extensions for the rest of the script
    /// (RFC 5463 §4).
    fn ihave(&mut self, arguments: &mut Arguments<'_>) -> Compiled<bool> {
        let mut extensions = Vec::new();
        for (_, name) in arguments.strings("the extensions")? {
            // These change the meaning of what is already compiled.
            let is_too_late = ["variables", "encoded-character", "notify"]
                .iter()
                .any(|late| late.as_bytes() == name && !self.has(late));
            match self.available(name) {
                Some(available) if !is_too_late => extensions.extend(available),
                _ => return Ok(false),
            }
        }
        self.enable(extensions);
        Ok(true)
    }

    fn exists(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Check> {
        while let Some(tag) = arguments.tag()? {
            match tag {
                "mime" | "anychild" => self.need_for_tag("mime", arguments)?,
                _ => return Err(arguments.unknown_tag()),
            }
        }
        self.fields(arguments, None).map(Check::Exists)
    }

    fn special_use_exists(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Check> {
        let mailbox = match arguments.remaining() {
            0 | 1 => None,
            _ => Some(self.text(arguments, "the mailbox")?),
        };
        let attributes = self.texts(arguments, "the attributes")?;
        check_literals(arguments.at, &attributes, parse_special_use)?;
        Ok(Check::SpecialUseExists { mailbox, attributes })
    }

    fn duplicate(&mut self, arguments: &mut Arguments<'_>) -> Compiled<DuplicateTest> {
        let mut test =
            DuplicateTest { seconds: DUPLICATE_SECONDS_DEFAULT, ..DuplicateTest::default() };
        while let Some(tag) = arguments.tag()? {
            match tag {
                "handle" => test.handle = self.text(arguments, "the handle")?,
                "header" => {
                    test.header = Some(self.text(arguments, "the header name")?);
                    self.warn_unless(arguments.at, test.header.as_slice(), check_field_name);
                }
                "uniqueid" => test.unique_id = Some(self.text(arguments, "the id")?),
                "seconds" => {
                    test.seconds = arguments.number("the period")?.min(DUPLICATE_SECONDS_MAX)
                }
                "last" => test.last = true,
                _ => return Err(arguments.unknown_tag()),
            }
        }
        arguments.exclusive(&["header", "uniqueid"])?;
        Ok(test)
    }
}

fn size(arguments: &mut Arguments<'_>) -> Compiled<Check> {
    let over = match arguments.tag()? {
        Some("over") => true,
        Some("under") => false,
        _ => return Err(arguments.at.problem("'size' needs ':over' or ':under'")),
    };
    let limit = arguments.number("the limit")?;
    Ok(Check::Size { over, limit })
}

fn extension_of_test(name: &str) -> Option<&str> {
    Some(match name {
        "envelope" | "body" | "date" | "duplicate" | "environment" | "ihave" | "spamtest" => name,
        "currentdate" => "date",
        "string" => "variables",
        "hasflag" => "imap4flags",
        "mailboxexists" => "mailbox",
        "specialuse_exists" => "special-use",
        "valid_notify_method" | "notify_method_capability" => "enotify",
        _ => return None,
    })
}
