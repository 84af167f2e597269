//! Names of mailboxes (RFC 9051 §5.1) and their special uses (RFC 6154).

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Full name of a mailbox in its account: UTF-8, levels separated by `/`, `INBOX` always in capitals.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct MailboxName(Box<str>);

/// Error for an invalid mailbox name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MailboxNameError {
    /// The string is empty.
    #[error("a mailbox name must not be empty")]
    Empty,
    /// The mailbox name is longer than [`MailboxName::LEN_MAX`] bytes.
    #[error("the mailbox name is {0} bytes long; the limit is {max}", max = MailboxName::LEN_MAX)]
    TooLong(usize),
    /// The mailbox name has more than [`MailboxName::DEPTH_MAX`] levels.
    #[error("the mailbox name has {0} hierarchy levels; the limit is {max}", max = MailboxName::DEPTH_MAX)]
    TooDeep(usize),
    /// A level is empty: the name starts or ends with the separator, or has it twice in a row.
    #[error("a mailbox name has an empty level: it starts or ends with '/', or has '//'")]
    EmptyLevel,
    /// The mailbox name contains a control character.
    #[error("a mailbox name must not contain the character {0:?}")]
    BadCharacter(char),
}

impl MailboxName {
    /// Hierarchy separator.
    pub const SEPARATOR: char = '/';
    /// Maximum length of a mailbox name in bytes; fits easily in an IMAP command line.
    pub const LEN_MAX: usize = 1000;
    /// Maximum hierarchy depth. Far beyond real use, but keeps walks over the ancestors short.
    pub const DEPTH_MAX: usize = 100;

    /// Returns `INBOX`.
    pub fn inbox() -> MailboxName {
        MailboxName("INBOX".into())
    }

    /// Validates a mailbox name. A first level of `INBOX` is matched case-insensitively
    /// (RFC 9051 §5.1).
    pub fn parse(name: &str) -> Result<MailboxName, MailboxNameError> {
        if name.is_empty() {
            return Err(MailboxNameError::Empty);
        }
        if name.len() > MailboxName::LEN_MAX {
            return Err(MailboxNameError::TooLong(name.len()));
        }
        let depth = name.split(MailboxName::SEPARATOR).count();
        if depth > MailboxName::DEPTH_MAX {
            return Err(MailboxNameError::TooDeep(depth));
        }
        if name.split(MailboxName::SEPARATOR).any(str::is_empty) {
            return Err(MailboxNameError::EmptyLevel);
        }
        // RFC 9051 §5.1. Names may contain LIST wildcards, although LIST then cannot match them
        // exactly.
        if let Some(c) =
            name.chars().find(|c| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}'))
        {
            return Err(MailboxNameError::BadCharacter(c));
        }
        let (first, rest) = name.split_at(name.find(MailboxName::SEPARATOR).unwrap_or(name.len()));
        if first.eq_ignore_ascii_case("INBOX") {
            return Ok(MailboxName(format!("INBOX{rest}").into()));
        }
        Ok(MailboxName(name.into()))
    }

    /// Returns the mailbox name in UTF-8.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True for `INBOX`.
    pub fn is_inbox(&self) -> bool {
        &*self.0 == "INBOX"
    }

    /// True if the name contains `*` or `%`, which versions below feature level 9 reject.
    pub fn has_wildcards(&self) -> bool {
        self.0.contains(['*', '%'])
    }

    /// Returns the name of the parent mailbox, or `None` at the top level.
    pub fn parent(&self) -> Option<MailboxName> {
        self.0.rsplit_once(MailboxName::SEPARATOR).map(|(parent, _)| MailboxName(parent.into()))
    }

    /// Returns the name of the topmost ancestor, or this name at the top level.
    pub fn top_level(&self) -> MailboxName {
        MailboxName(self.0.split(MailboxName::SEPARATOR).next().unwrap_or_default().into())
    }

    /// True if this mailbox is a descendant of `ancestor`.
    pub fn is_below(&self, ancestor: &MailboxName) -> bool {
        self.0
            .strip_prefix(&*ancestor.0)
            .is_some_and(|rest| rest.starts_with(MailboxName::SEPARATOR))
    }
}

impl fmt::Display for MailboxName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for MailboxName {
    type Error = MailboxNameError;
    fn try_from(name: String) -> Result<MailboxName, MailboxNameError> {
        MailboxName::parse(&name)
    }
}

impl From<MailboxName> for String {
    fn from(name: MailboxName) -> String {
        name.0.into()
    }
}

/// Purpose of a mailbox (RFC 6154 §2). `\All` and `\Flagged` are views, which Mailrook does not offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SpecialUse {
    /// `\Archive`
    Archive,
    /// `\Drafts`
    Drafts,
    /// `\Junk`
    Junk,
    /// `\Sent`
    Sent,
    /// `\Trash`
    Trash,
    /// `\Scheduled`. Only JMAP assigns it: imported or restored mail is not waiting to be sent.
    Scheduled,
}

impl SpecialUse {
    /// The uses of RFC 6154 with their attributes on the wire.
    pub const ALL: [(SpecialUse, &'static str); 5] = [
        (SpecialUse::Archive, "\\Archive"),
        (SpecialUse::Drafts, "\\Drafts"),
        (SpecialUse::Junk, "\\Junk"),
        (SpecialUse::Sent, "\\Sent"),
        (SpecialUse::Trash, "\\Trash"),
    ];

    /// Parses a special-use attribute, case-insensitively.
    pub fn parse(attribute: &str) -> Option<SpecialUse> {
        let matching = |(_, known): &&(SpecialUse, &str)| known.eq_ignore_ascii_case(attribute);
        SpecialUse::ALL.iter().find(matching).map(|(special_use, _)| *special_use)
    }

    /// Attribute on the wire.
    pub fn attribute(self) -> &'static str {
        match self {
            SpecialUse::Archive => "\\Archive",
            SpecialUse::Drafts => "\\Drafts",
            SpecialUse::Junk => "\\Junk",
            SpecialUse::Sent => "\\Sent",
            SpecialUse::Trash => "\\Trash",
            SpecialUse::Scheduled => "\\Scheduled",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_what_other_servers_take() {
        for name in ["50% off", "***", "R&D", "~x", "Entwürfe/a*b%"] {
            assert_eq!(MailboxName::parse(name).map(String::from).as_deref(), Ok(name));
        }
        assert!(MailboxName::parse("a%").is_ok_and(|name| name.has_wildcards()));
        assert!(!MailboxName::inbox().has_wildcards());
        for (name, character) in [("a\nb", '\n'), ("\u{2028}", '\u{2028}')] {
            let error = Err(MailboxNameError::BadCharacter(character));
            assert_eq!(MailboxName::parse(name), error);
        }
    }
}
