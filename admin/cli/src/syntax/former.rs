//! Commands of earlier releases, which are translated to their current spelling before parsing.
//!
//! They are absent from the command tree, so help, completions and man pages cannot show them, and
//! they have no implementation of their own. A renamed option needs no entry here: it has a clap
//! `alias`.

use std::ffi::OsString;

use clap::Command;

use self::Change::{OperandToOption, OperandToScope, OptionToOperand};
use super::{descend, familiar::is_name_of, find_option, leading_words};
use crate::names::bare;

/// Former commands. The first entry that matches applies.
const FORMER_COMMANDS: &[Former] = &[
    Former::new("dkim", "domain dkim"),
    Former::new("report", "domain report"),
    Former::new("rebalance", "cluster rebalance"),
    Former::new("mailbox move", "cluster move"),
    Former::new("vip", "cluster vip"),
    Former::new("erase-deleted", "cluster erase-deleted"),
    Former::new("account quota", "quota set").with(ACCOUNT),
    Former::new("quota default", "quota show")
        .when(|given| given.operands.is_empty() && !given.has("messages")),
    Former::new("quota default", "quota set --site").when(lacks_scope),
    Former::new("quota default", "quota set"),
    Former::new("account share", "share add"),
    Former::new("account unshare", "share remove"),
    Former::new("account shares", "share list").with(ACCOUNT),
    Former::new("mailbox share", "share add").with(&[OperandToOption(1, "mailbox")]),
    Former::new("mailbox unshare", "share remove").with(&[OperandToOption(1, "mailbox")]),
    Former::new("mailbox shares", "share list")
        .with(&[OperandToOption(1, "mailbox"), OperandToOption(0, "account")])
        .when(|given| given.operands.len() > 1),
    Former::new("mailbox shares", "share list --mailboxes").with(ACCOUNT),
    Former::new("account app-password add", "account password add --app").with(NAME),
    Former::new("account app-password list", "account password list --app"),
    Former::new("account app-password remove", "account password remove --app").with(NAME),
    // Only for its help: `app-password set` must not replace the main password.
    Former::new("account app-password", "account password")
        .when(|given| given.operands.first().is_none_or(|word| word == "help")),
    Former::new("sending hold", "queue hold --ongoing").with(ACCOUNT),
    Former::new("sending release", "queue release --ongoing").with(ACCOUNT),
    Former::new("sending holds", "queue holds"),
    Former::positional_scope("sending limits", &[OperandToScope]),
    Former::positional_scope("sieve list", &[OperandToScope]),
    Former::positional_scope("sieve get", &[OperandToScope]),
    Former::positional_scope("sieve put", &[OperandToScope]),
    Former::positional_scope("sieve remove", &[OperandToScope]),
    Former::positional_scope("sieve activate", ACCOUNT),
    Former::positional_scope("sieve deactivate", ACCOUNT),
    Former::positional_scope("bayes stats", ACCOUNT),
    Former::positional_scope("bayes forget", ACCOUNT),
];

const ACCOUNT: &[Change] = &[OperandToOption(0, "account")];
const NAME: &[Change] = &[OptionToOperand("name")];

/// Lists each former command with the current command that replaces it.
pub fn former_commands() -> impl Iterator<Item = (&'static str, &'static str)> {
    FORMER_COMMANDS.iter().map(|one| (one.old, one.new))
}

/// Rewrites a command line that uses a former command; returns any other line unchanged. The line
/// begins with the program's name.
pub fn translate(root: &Command, line: Vec<OsString>) -> Vec<OsString> {
    let words = leading_words(root, &line);
    let translated = match words.iter().take(2).find(|(_, word)| *word == "help") {
        Some((position, _)) => {
            let mut request = line.clone();
            request.remove(*position);
            request.push("--help".into());
            translate_former(root, &request)
        }
        None => translate_former(root, &line),
    };
    translated.unwrap_or(line)
}

fn translate_former(root: &Command, line: &[OsString]) -> Option<Vec<OsString>> {
    let words = leading_words(root, line);
    (FORMER_COMMANDS.iter()).find_map(|former| former.translate(root, line, &words))
}

/// Former command and its replacement.
#[derive(Clone, Copy)]
struct Former {
    old: &'static str,
    /// Current command, and any options that select the former behaviour.
    new: &'static str,
    /// Changes to the arguments, applied in order.
    changes: &'static [Change],
    applies: fn(&Arguments) -> bool,
}

/// Change to the arguments of a former command.
enum Change {
    /// The operand at this index becomes the value of this option.
    OperandToOption(usize, &'static str),
    /// The first operand becomes `--account`, `--domain` or `--site`.
    OperandToScope,
    /// The value of this option becomes the last operand.
    OptionToOperand(&'static str),
}

impl Former {
    const fn new(old: &'static str, new: &'static str) -> Former {
        Former { old, new, changes: &[], applies: |_| true }
    }

    /// Declares a command that still exists, but took its scope as the first operand.
    const fn positional_scope(name: &'static str, changes: &'static [Change]) -> Former {
        Former::new(name, name).with(changes).when(lacks_scope)
    }

    const fn with(self, changes: &'static [Change]) -> Former {
        Former { changes, ..self }
    }

    const fn when(self, applies: fn(&Arguments) -> bool) -> Former {
        Former { applies, ..self }
    }

    /// Translates `line`, whose leading words are `words`; `None` if it is another command.
    fn translate(
        &self,
        root: &Command,
        line: &[OsString],
        words: &[(usize, &str)],
    ) -> Option<Vec<OsString>> {
        let words = words.get(..self.old.split(' ').count())?;
        let mut pairs = words.iter().zip(self.old.split(' '));
        if !pairs.all(|((_, word), name)| is_name_of(word, name)) {
            return None;
        }
        let (head, rest) = line.split_at(words.last()?.0 + 1);
        let new: Vec<&str> = self.new.split(' ').collect();
        let (_, command) = descend(root, &new);
        let mut arguments = Arguments::split(rest, &|name| {
            let option = find_option(command, name).or_else(|| find_option(root, name));
            option.is_some_and(|option| option.get_action().takes_values())
                || (self.changes.iter())
                    .any(|change| matches!(change, OptionToOperand(of) if *of == name))
        });
        if !(self.applies)(&arguments) {
            return None;
        }
        // Global options stay in front: after `cluster move`, they would exclude its subcommands.
        let is_word = |position: usize| words.iter().any(|(at, _)| *at == position);
        let kept = head.iter().enumerate().filter(|(at, _)| !is_word(*at));
        let mut translated: Vec<OsString> = kept.map(|(_, word)| word.clone()).collect();
        translated.extend(new.into_iter().map(OsString::from));
        if self.changes.is_empty() {
            translated.extend_from_slice(rest);
        } else {
            for change in self.changes {
                arguments.apply(change);
            }
            arguments.append_to(&mut translated);
        }
        Some(translated)
    }
}

fn lacks_scope(given: &Arguments) -> bool {
    !(given.has("account") || given.has("domain") || given.has("site"))
}

/// Arguments that follow a command.
#[derive(Default)]
struct Arguments {
    options: Vec<GivenOption>,
    operands: Vec<OsString>,
}

/// Option as typed: `--name` or `--name=value`, and the value if it is a word of its own.
struct GivenOption {
    word: OsString,
    value: Option<OsString>,
}

impl GivenOption {
    fn is(&self, name: &str) -> bool {
        let word = self.word.to_string_lossy();
        word.split('=').next().and_then(|one| one.strip_prefix("--")) == Some(name)
    }

    fn value(&self) -> Option<OsString> {
        let attached = || Some(OsString::from(self.word.to_str()?.split_once('=')?.1));
        self.value.clone().or_else(attached)
    }
}

impl Arguments {
    fn split(words: &[OsString], takes_value: &dyn Fn(&str) -> bool) -> Arguments {
        let mut arguments = Arguments::default();
        let mut words = words.iter().cloned().peekable();
        while let Some(word) = words.next() {
            if word == "--" {
                arguments.operands.extend(words.by_ref());
            } else if is_option(&word) {
                let name = word.to_str().and_then(|word| word.strip_prefix("--"));
                let value = words.next_if(|next| name.is_some_and(takes_value) && !is_option(next));
                arguments.options.push(GivenOption { word, value });
            } else {
                arguments.operands.push(word);
            }
        }
        arguments
    }

    fn has(&self, name: &str) -> bool {
        self.options.iter().any(|option| option.is(name))
    }

    /// Applies a change. A missing argument is left for the parser to report.
    fn apply(&mut self, change: &Change) {
        match *change {
            OperandToOption(index, name) if index < self.operands.len() => {
                let mut word = OsString::from(format!("--{name}="));
                word.push(self.operands.remove(index));
                self.options.push(GivenOption { word, value: None });
            }
            OperandToScope if !self.operands.is_empty() => {
                let owner = self.operands[0].to_string_lossy().into_owned();
                let owner = bare(&owner).trim_start_matches('@');
                if owner.eq_ignore_ascii_case("site") {
                    self.operands.remove(0);
                    let word = "--site".into();
                    self.options.push(GivenOption { word, value: None });
                } else if owner.contains('@') {
                    self.apply(&OperandToOption(0, "account"));
                } else {
                    self.apply(&OperandToOption(0, "domain"));
                }
            }
            OptionToOperand(name) => {
                if let Some(index) = self.options.iter().position(|option| option.is(name)) {
                    self.operands.extend(self.options.remove(index).value());
                }
            }
            OperandToOption(..) | OperandToScope => {}
        }
    }

    /// Appends the arguments to `line`. Operands come first where possible, so that an option that
    /// lacks its value cannot take one of them.
    fn append_to(self, line: &mut Vec<OsString>) {
        let options = self.options.into_iter();
        let options = options.flat_map(|option| [option.word].into_iter().chain(option.value));
        if self.operands.iter().any(is_option) {
            line.extend(options.chain(["--".into()]).chain(self.operands));
        } else {
            line.extend(self.operands.into_iter().chain(options));
        }
    }
}

fn is_option(word: &OsString) -> bool {
    word != "-" && word.as_encoded_bytes().starts_with(b"-")
}
