//! The check of a new mailbox's name. The store accepts more, so that existing mailboxes stay usable,
//! and migration, import and restore lose no mail.

use mailrook_sharing::guest_access::{RESERVED_NAME_TEXT, is_reserved_name};
use mailrook_types::MailboxName;
use mailrook_types::dot_levels::{DOT_LEVEL_TEXT, has_dot_level};
use thiserror::Error;

use crate::NamespaceLayout;

/// Reason why a new mailbox cannot have a name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NewNameError {
    /// A level is `.` or `..`.
    #[error("{}", DOT_LEVEL_TEXT)]
    DotLevel,
    /// The mailbox would hide other users' mailboxes.
    #[error("{}", RESERVED_NAME_TEXT)]
    Reserved,
    /// IMAP clients could not use the name with the account's namespaces, for this reason.
    #[error("{0}")]
    Layout(String),
}

/// Checks the internal name of a new or renamed mailbox, under the layout of its owner.
pub fn check_new_name(
    name: &MailboxName,
    layout: Option<&NamespaceLayout>,
) -> Result<(), NewNameError> {
    if has_dot_level(name) {
        return Err(NewNameError::DotLevel);
    }
    if is_reserved_name(name) {
        return Err(NewNameError::Reserved);
    }
    layout.map_or(Ok(()), |layout| layout.check_new_name(name)).map_err(NewNameError::Layout)
}

/// Like [`check_new_name`], for a mailbox below which others are to be created.
pub fn check_new_parent(
    name: &MailboxName,
    layout: Option<&NamespaceLayout>,
) -> Result<(), NewNameError> {
    check_new_name(name, None)?;
    layout.map_or(Ok(()), |layout| layout.check_new_parent(name)).map_err(NewNameError::Layout)
}

/// Parses an argument that names a new parent, and checks it without a layout.
pub fn parse_new_parent(text: &str) -> Result<MailboxName, String> {
    let name = MailboxName::parse(text).map_err(|error| error.to_string())?;
    check_new_parent(&name, None).map_err(|why| why.to_string())?;
    Ok(name)
}
