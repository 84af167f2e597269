//! Mailbox names with a level `.` or `..`, which stop clients that map mailboxes to directories,
//! such as mbsync.
//!
//! This module knows no store, so that `mailrook sieve test` can use it.

use crate::MailboxName;

/// Reason why no mailbox with such a name is created.
pub const DOT_LEVEL_TEXT: &str =
    "a mailbox or its parent cannot be named \".\" or \"..\"; choose another name";

/// True if a level of the name is `.` or `..`.
pub fn has_dot_level(name: &MailboxName) -> bool {
    name.as_str().split(MailboxName::SEPARATOR).any(|level| matches!(level, "." | ".."))
}
