//! Levels of a mailbox name that clients may not create.

use mailrook_types::MailboxName;

/// Refuses the levels `.` and `..`, which stop clients that map mailboxes to directories, such as
/// mbsync. The store accepts them, so that migration, restore and delivery lose no mail.
pub fn check_new_levels(name: &MailboxName) -> Result<(), &'static str> {
    let mut levels = name.as_str().split(MailboxName::SEPARATOR);
    match levels.any(|level| matches!(level, "." | "..")) {
        true => Err("a mailbox or its parent cannot be named \".\" or \"..\"; choose another name"),
        false => Ok(()),
    }
}
