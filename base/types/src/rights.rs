//! Mailbox access rights (RFC 4314 §2).

use std::{fmt, ops};

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Set of rights to a mailbox.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Rights(u16);

/// Change to a set of rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RightsUpdate {
    /// Replaces the rights by the given ones.
    Replace,
    /// Adds the given rights.
    Add,
    /// Removes the given rights.
    Remove,
}

/// Error for a letter that is not a known right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("unknown right {0:?}; valid rights are lrswipkxtea")]
pub struct UnknownRight(pub char);

impl Rights {
    /// Empty set.
    pub const NONE: Rights = Rights(0);
    /// `l`: see the mailbox in LIST.
    pub const LOOKUP: Rights = Rights(1);
    /// `r`: select the mailbox and read its messages.
    pub const READ: Rights = Rights(1 << 1);
    /// `s`: set and clear `\Seen`.
    pub const SEEN: Rights = Rights(1 << 2);
    /// `w`: set and clear flags other than `\Seen` and `\Deleted`.
    pub const WRITE: Rights = Rights(1 << 3);
    /// `i`: add messages to the mailbox.
    pub const INSERT: Rights = Rights(1 << 4);
    /// `p`: send mail to the mailbox. Not enforced by IMAP.
    pub const POST: Rights = Rights(1 << 5);
    /// `k`: create child mailboxes.
    pub const CREATE: Rights = Rights(1 << 6);
    /// `x`: delete and rename the mailbox.
    pub const DELETE_MAILBOX: Rights = Rights(1 << 7);
    /// `t`: set and clear `\Deleted`.
    pub const DELETE_MESSAGES: Rights = Rights(1 << 8);
    /// `e`: expunge messages.
    pub const EXPUNGE: Rights = Rights(1 << 9);
    /// `a`: administer the ACL.
    pub const ADMINISTER: Rights = Rights(1 << 10);
    /// All rights: those of the owner.
    pub const ALL: Rights = Rights((1 << 11) - 1);

    /// All rights with their letters, in the order in which servers list them.
    pub const LETTERS: [(Rights, char); 11] = [
        (Rights::LOOKUP, 'l'),
        (Rights::READ, 'r'),
        (Rights::SEEN, 's'),
        (Rights::WRITE, 'w'),
        (Rights::INSERT, 'i'),
        (Rights::POST, 'p'),
        (Rights::CREATE, 'k'),
        (Rights::DELETE_MAILBOX, 'x'),
        (Rights::DELETE_MESSAGES, 't'),
        (Rights::EXPUNGE, 'e'),
        (Rights::ADMINISTER, 'a'),
    ];

    /// Obsolete RFC 2086 letters and the rights that they were split into (RFC 4314 §2.1.1).
    const RFC2086_LETTERS: [(Rights, char); 2] = [
        (Rights(Rights::CREATE.0 | Rights::DELETE_MAILBOX.0), 'c'),
        (Rights(Rights::DELETE_MESSAGES.0 | Rights::EXPUNGE.0), 'd'),
    ];

    /// Parses a string of rights letters, including the obsolete `c` and `d`.
    ///
    /// # Errors
    /// Returns [`UnknownRight`] for a letter that is not a known right.
    pub fn parse(letters: &str) -> Result<Rights, UnknownRight> {
        let mut rights = Rights::NONE;
        for letter in letters.chars() {
            let mut known = Rights::LETTERS.iter().chain(&Rights::RFC2086_LETTERS);
            let found = known.find(|(_, known)| *known == letter);
            rights |= found.ok_or(UnknownRight(letter))?.0;
        }
        Ok(rights)
    }

    /// Returns the union of both sets.
    pub const fn union(self, others: Rights) -> Rights {
        Rights(self.0 | others.0)
    }

    /// Returns the rights that both sets have.
    pub const fn intersection(self, others: Rights) -> Rights {
        Rights(self.0 & others.0)
    }

    /// True if all of `rights` are in the set.
    pub const fn contains(self, rights: Rights) -> bool {
        self.0 & rights.0 == rights.0
    }

    /// True if at least one of `rights` is in the set.
    pub const fn has_any(self, rights: Rights) -> bool {
        self.0 & rights.0 != 0
    }

    /// True if the holder can read the mailbox's messages, or can grant that right.
    pub const fn exposes_mail(self) -> bool {
        self.has_any(Rights::READ.union(Rights::ADMINISTER))
    }

    /// True for the empty set.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the set of rights after applying an update.
    pub fn with_update(self, update: RightsUpdate, rights: Rights) -> Rights {
        match update {
            RightsUpdate::Replace => rights,
            RightsUpdate::Add => self | rights,
            RightsUpdate::Remove => Rights(self.0 & !rights.0),
        }
    }

    /// Returns the rights letters, adding `c` and `d` if any of their constituent rights is set,
    /// for RFC 2086 clients (RFC 4314 §2.1.1).
    pub fn to_letters_with_rfc2086(self) -> String {
        let mut letters = self.to_string();
        let some = Rights::RFC2086_LETTERS.iter().filter(|(of, _)| self.has_any(*of));
        letters.extend(some.map(|(_, letter)| letter));
        letters
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut known = Rights::LETTERS.iter();
        known.try_for_each(|(right, letter)| match self.contains(*right) {
            true => write!(f, "{letter}"),
            false => Ok(()),
        })
    }
}

impl ops::BitOr for Rights {
    type Output = Rights;
    fn bitor(self, other: Rights) -> Rights {
        self.union(other)
    }
}

impl ops::BitOrAssign for Rights {
    fn bitor_assign(&mut self, other: Rights) {
        self.0 |= other.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_read_back() {
        assert_eq!(Rights::parse("lrswipkxtea"), Ok(Rights::ALL));
        assert_eq!(Rights::ALL.to_string(), "lrswipkxtea");
        assert_eq!(Rights::parse(""), Ok(Rights::NONE));
        assert_eq!(Rights::parse("lrq"), Err(UnknownRight('q')));
        assert_eq!(Rights::parse("L"), Err(UnknownRight('L')));
    }

    #[test]
    fn old_letters_stand_for_new_ones() {
        assert_eq!(Rights::parse("lcd"), Rights::parse("lkxte"));
        assert_eq!(Rights::parse("lrt").unwrap().to_letters_with_rfc2086(), "lrtd");
        assert_eq!(Rights::parse("lrk").unwrap().to_letters_with_rfc2086(), "lrkc");
        assert_eq!(Rights::parse("lr").unwrap().to_letters_with_rfc2086(), "lr");
    }

    #[test]
    fn rights_are_added_and_taken() {
        let rights = Rights::parse("lr").unwrap();
        let changed = |update, letters| {
            let changed = rights.with_update(update, Rights::parse(letters).unwrap());
            changed.to_string()
        };
        assert_eq!(changed(RightsUpdate::Add, "rs"), "lrs");
        assert_eq!(changed(RightsUpdate::Remove, "rs"), "l");
        assert_eq!(changed(RightsUpdate::Replace, "p"), "p");
    }
}
