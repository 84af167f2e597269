//! Flags and keywords of a message (RFC 9051 §2.3.2).

use std::{fmt, ops};

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Set of system flags. `\Recent` is not among them: it belongs to a session, not to a message.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct SystemFlags(u8);

impl SystemFlags {
    /// Empty set.
    pub const NONE: SystemFlags = SystemFlags(0);
    /// `\Answered`
    pub const ANSWERED: SystemFlags = SystemFlags(1);
    /// `\Flagged`
    pub const FLAGGED: SystemFlags = SystemFlags(1 << 1);
    /// `\Deleted`
    pub const DELETED: SystemFlags = SystemFlags(1 << 2);
    /// `\Seen`
    pub const SEEN: SystemFlags = SystemFlags(1 << 3);
    /// `\Draft`
    pub const DRAFT: SystemFlags = SystemFlags(1 << 4);

    /// All flags with their names on the wire, in the order in which servers list them.
    pub const ALL: [(SystemFlags, &'static str); 5] = [
        (SystemFlags::ANSWERED, "\\Answered"),
        (SystemFlags::FLAGGED, "\\Flagged"),
        (SystemFlags::DELETED, "\\Deleted"),
        (SystemFlags::SEEN, "\\Seen"),
        (SystemFlags::DRAFT, "\\Draft"),
    ];

    /// Parses a flag name, including the backslash, case-insensitively.
    pub fn parse(name: &str) -> Option<SystemFlags> {
        let matching = |(_, known): &&(SystemFlags, &str)| known.eq_ignore_ascii_case(name);
        SystemFlags::ALL.iter().find(matching).map(|(flag, _)| *flag)
    }

    /// Returns the raw bits, for fixed-layout records.
    pub const fn bits(self) -> u8 {
        self.0
    }

    /// Inverse of [`SystemFlags::bits`]; unknown bits are dropped.
    pub const fn from_bits(bits: u8) -> SystemFlags {
        SystemFlags(bits & 0b1_1111)
    }

    /// True if all of `flags` are set.
    pub const fn contains(self, flags: SystemFlags) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// True if no flag is set.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Names on the wire of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        SystemFlags::ALL.iter().filter(move |(flag, _)| self.contains(*flag)).map(|(_, name)| *name)
    }
}

impl ops::BitOr for SystemFlags {
    type Output = SystemFlags;
    fn bitor(self, other: SystemFlags) -> SystemFlags {
        SystemFlags(self.0 | other.0)
    }
}

impl ops::BitOrAssign for SystemFlags {
    fn bitor_assign(&mut self, other: SystemFlags) {
        self.0 |= other.0;
    }
}

impl ops::Sub for SystemFlags {
    type Output = SystemFlags;
    fn sub(self, other: SystemFlags) -> SystemFlags {
        SystemFlags(self.0 & !other.0)
    }
}

/// Keyword: a flag without a backslash, such as `$Junk` or `Work`. Comparison is ASCII
/// case-insensitive; a mailbox shows the spelling that it saw first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Keyword(Box<str>);

/// Error for an invalid keyword.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KeywordError {
    /// The string is empty.
    #[error("an IMAP keyword must not be empty")]
    Empty,
    /// The keyword is longer than [`Keyword::LEN_MAX`] bytes.
    #[error("the IMAP keyword is {0} bytes long; the limit is {max}", max = Keyword::LEN_MAX)]
    TooLong(usize),
    /// A character that RFC 9051's `atom` does not permit.
    #[error("a keyword contains {0:?}, which is not allowed in an atom")]
    BadCharacter(char),
}

impl Keyword {
    /// Maximum keyword length in bytes. No known client uses longer ones, and the limit keeps
    /// message records small.
    pub const LEN_MAX: usize = 255;

    /// Checks that `text` is an `atom` (RFC 9051 §9, `flag-keyword`).
    pub fn parse(text: &str) -> Result<Keyword, KeywordError> {
        if text.is_empty() {
            return Err(KeywordError::Empty);
        }
        if text.len() > Keyword::LEN_MAX {
            return Err(KeywordError::TooLong(text.len()));
        }
        let not_in_atom = |c: char| !c.is_ascii_graphic() || "(){%*\"\\]".contains(c);
        match text.chars().find(|c| not_in_atom(*c)) {
            Some(c) => Err(KeywordError::BadCharacter(c)),
            None => Ok(Keyword(text.into())),
        }
    }

    /// Original spelling.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl PartialEq for Keyword {
    fn eq(&self, other: &Keyword) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }
}

impl Eq for Keyword {}

impl fmt::Display for Keyword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for Keyword {
    type Error = KeywordError;
    fn try_from(text: String) -> Result<Keyword, KeywordError> {
        Keyword::parse(&text)
    }
}

impl From<Keyword> for String {
    fn from(keyword: Keyword) -> String {
        keyword.0.into()
    }
}

/// Flags of a message: system flags and keywords.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flags {
    /// System flags.
    pub system: SystemFlags,
    /// Keywords without duplicates.
    pub keywords: Vec<Keyword>,
}

impl Flags {
    /// System flags without keywords.
    pub const fn system(system: SystemFlags) -> Flags {
        Flags { system, keywords: Vec::new() }
    }

    /// Adds a keyword unless it is already present.
    pub fn insert_keyword(&mut self, keyword: Keyword) {
        if !self.keywords.contains(&keyword) {
            self.keywords.push(keyword);
        }
    }
}

/// Effect of STORE on the flags that it names (RFC 9051 §6.4.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlagUpdate {
    /// `FLAGS`
    Replace,
    /// `+FLAGS`
    Add,
    /// `-FLAGS`
    Remove,
}
