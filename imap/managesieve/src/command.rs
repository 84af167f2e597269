//! Commands and their arguments (RFC 5804 §2).

use std::{fmt, mem};

use crate::framing::{Token, number};

/// Command of a client. `Debug` shows only its name.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Command {
    /// AUTHENTICATE (§2.1): the mechanism, and the initial response in base64.
    Authenticate(String, Option<Vec<u8>>),
    /// STARTTLS (§2.2).
    StartTls,
    /// LOGOUT (§2.3).
    Logout,
    /// CAPABILITY (§2.4).
    Capability,
    /// NOOP (§2.13), with a tag to echo.
    Noop(Option<Vec<u8>>),
    /// UNAUTHENTICATE (§2.14.1).
    Unauthenticate,
    /// A command on the user's scripts.
    Script(ScriptCommand),
}

/// Command on the user's scripts. Each `String` is the name of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScriptCommand {
    /// HAVESPACE (§2.5), with the size in bytes.
    HaveSpace(String, usize),
    /// PUTSCRIPT (§2.6).
    Put(String, Vec<u8>),
    /// LISTSCRIPTS (§2.7).
    List,
    /// SETACTIVE (§2.8); `None` leaves no script active.
    SetActive(Option<String>),
    /// GETSCRIPT (§2.9).
    Get(String),
    /// DELETESCRIPT (§2.10).
    Delete(String),
    /// RENAMESCRIPT (§2.11): the old name, then the new one.
    Rename(String, String),
    /// CHECKSCRIPT (§2.12).
    Check(Vec<u8>),
}

/// Syntax of each command, for error messages.
const USAGES: [&str; 14] = [
    "AUTHENTICATE \"mechanism\" [\"initial response\"]",
    "CAPABILITY",
    "CHECKSCRIPT {script}",
    "DELETESCRIPT \"name\"",
    "GETSCRIPT \"name\"",
    "HAVESPACE \"name\" size",
    "LISTSCRIPTS",
    "LOGOUT",
    "NOOP [\"tag\"]",
    "PUTSCRIPT \"name\" {script}",
    "RENAMESCRIPT \"old name\" \"new name\"",
    "SETACTIVE \"name\"",
    "STARTTLS",
    "UNAUTHENTICATE",
];

impl Command {
    /// Parses the tokens of a request.
    ///
    /// # Errors
    /// Returns the text for a `NO` response.
    pub(crate) fn parse(mut tokens: Vec<Token>) -> Result<Command, String> {
        use ScriptCommand::{Check, Delete, Get, HaveSpace, List, Put, Rename, SetActive};
        use Token::{Atom, String as Text};

        let [Atom(verb), arguments @ ..] = &mut tokens[..] else {
            return Err("expected a command".to_owned());
        };
        let verb = String::from_utf8_lossy(verb).to_ascii_uppercase();
        let mechanism = |bytes: &[u8]| String::from_utf8_lossy(bytes).to_ascii_uppercase();
        Ok(match (verb.as_str(), arguments) {
            ("AUTHENTICATE", [Text(name)]) => Command::Authenticate(mechanism(name), None),
            ("AUTHENTICATE", [Text(name), Text(initial)]) => {
                Command::Authenticate(mechanism(name), Some(mem::take(initial)))
            }
            ("STARTTLS", []) => Command::StartTls,
            ("LOGOUT", []) => Command::Logout,
            ("CAPABILITY", []) => Command::Capability,
            ("NOOP", []) => Command::Noop(None),
            ("NOOP", [Text(tag)]) => Command::Noop(Some(mem::take(tag))),
            ("UNAUTHENTICATE", []) => Command::Unauthenticate,
            ("HAVESPACE", [Text(name), Atom(size)]) => {
                let size = number(size).ok_or_else(|| usage(&verb))?;
                Command::Script(HaveSpace(utf8(name)?, size))
            }
            ("PUTSCRIPT", [Text(name), Text(script)]) => {
                Command::Script(Put(utf8(name)?, mem::take(script)))
            }
            ("LISTSCRIPTS", []) => Command::Script(List),
            ("SETACTIVE", [Text(name)]) => {
                Command::Script(SetActive(Some(utf8(name)?).filter(|name| !name.is_empty())))
            }
            ("GETSCRIPT", [Text(name)]) => Command::Script(Get(utf8(name)?)),
            ("DELETESCRIPT", [Text(name)]) => Command::Script(Delete(utf8(name)?)),
            ("RENAMESCRIPT", [Text(old), Text(new)]) => {
                Command::Script(Rename(utf8(old)?, utf8(new)?))
            }
            ("CHECKSCRIPT", [Text(script)]) => Command::Script(Check(mem::take(script))),
            _ => return Err(usage(&verb)),
        })
    }

    /// Name of the command, in upper case.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Command::Authenticate(..) => "AUTHENTICATE",
            Command::StartTls => "STARTTLS",
            Command::Logout => "LOGOUT",
            Command::Capability => "CAPABILITY",
            Command::Noop(_) => "NOOP",
            Command::Unauthenticate => "UNAUTHENTICATE",
            Command::Script(ScriptCommand::HaveSpace(..)) => "HAVESPACE",
            Command::Script(ScriptCommand::Put(..)) => "PUTSCRIPT",
            Command::Script(ScriptCommand::List) => "LISTSCRIPTS",
            Command::Script(ScriptCommand::SetActive(_)) => "SETACTIVE",
            Command::Script(ScriptCommand::Get(_)) => "GETSCRIPT",
            Command::Script(ScriptCommand::Delete(_)) => "DELETESCRIPT",
            Command::Script(ScriptCommand::Rename(..)) => "RENAMESCRIPT",
            Command::Script(ScriptCommand::Check(_)) => "CHECKSCRIPT",
        }
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

fn utf8(name: &[u8]) -> Result<String, String> {
    String::from_utf8(name.to_vec()).map_err(|_| "a script name must be UTF-8".to_owned())
}

fn usage(verb: &str) -> String {
    let mut usages = USAGES.into_iter();
    match usages.find(|usage| usage.split(' ').next() == Some(verb)) {
        Some(usage) => format!("invalid arguments; expected: {usage}"),
        None => "unknown command".to_owned(),
    }
}
