//! ACL commands (RFC 4314 §7).

use mailrook_types::{Rights, RightsUpdate};

use super::input::{Input, ParseResult};
use crate::{command::ImapCommand, error::ParseError};

// RFC 4314 §3.1
pub(super) fn set(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    let mailbox = mailbox(input)?;
    let identifier = identifier(input)?;
    input.expect_space("rights")?;
    let letters = input.text("rights")?;
    let (update, letters) = match letters.split_at_checked(1) {
        Some(("+", added)) => (RightsUpdate::Add, added),
        Some(("-", removed)) => (RightsUpdate::Remove, removed),
        _ => (RightsUpdate::Replace, letters.as_str()),
    };
    Ok(ImapCommand::SetAcl {
        mailbox,
        identifier,
        update,
        // An unknown right must be answered with BAD.
        rights: Rights::parse(letters).map_err(|_| ParseError::Unknown("right"))?,
    })
}

// RFC 4314 §3.2
pub(super) fn delete(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    Ok(ImapCommand::DeleteAcl { mailbox: mailbox(input)?, identifier: identifier(input)? })
}

// RFC 4314 §3.3
pub(super) fn get(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    Ok(ImapCommand::GetAcl { mailbox: mailbox(input)? })
}

// RFC 4314 §3.4
pub(super) fn list_rights(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    Ok(ImapCommand::ListRights { mailbox: mailbox(input)?, identifier: identifier(input)? })
}

// RFC 4314 §3.5
pub(super) fn my_rights(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    Ok(ImapCommand::MyRights { mailbox: mailbox(input)? })
}

fn mailbox(input: &mut Input<'_>) -> ParseResult<String> {
    input.expect_space("a mailbox's name")?;
    input.mailbox()
}

fn identifier(input: &mut Input<'_>) -> ParseResult<String> {
    input.expect_space("a user's name")?;
    input.text("a user's name")
}
