//! Command grammar (RFC 9051 §9, RFC 3501 §9 and extensions), with one file per command group.
//!
//! Each parser reads from an [`Input`] that holds one complete command, with its literals in wire
//! format. Parsers never backtrack by more than a word, so parsing takes linear time.

mod acl;
mod append;
mod auth;
mod date;
mod fetch;
mod flags;
mod input;
mod list;
mod mailbox;
mod metadata;
mod notify;
mod search;
mod sequence;
mod store;
#[cfg(test)]
mod tests;

use self::input::{Input, ParseResult};
pub(crate) use self::{
    append::{AppendParse, OpenGroups, ParsedToLiteral, append_next, append_piece, append_start},
    fetch::section_of,
    input::{LITERAL_HEAD_LEN_MAX, LiteralHead, without_line_end},
};
use crate::{
    command::{ImapCommand, Tag, TaggedCommand},
    error::ParseError,
};

/// Parses one command, including its literals and line ending.
pub(crate) fn command(
    bytes: &[u8],
    utf8: bool,
) -> Result<TaggedCommand, (Option<Tag>, ParseError)> {
    let mut input = Input::new(bytes, utf8);
    let tag = input.tag().ok_or((None, ParseError::NoTag))?;
    match untagged_command(&mut input) {
        Ok(command) => Ok(TaggedCommand { tag, command }),
        Err(error) => Err((Some(tag), error)),
    }
}

/// Extracts the tag from a line that may not be a valid command.
pub(crate) fn tag_of(bytes: &[u8]) -> Option<Tag> {
    Input::new(bytes, false).tag()
}

fn untagged_command(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_byte(b' ', "a command name after the tag")?;
    let command = match input.word("a command name")?.as_str() {
        "CAPABILITY" => ImapCommand::Capability,
        "NOOP" => ImapCommand::Noop,
        "LOGOUT" => ImapCommand::Logout,
        "UNAUTHENTICATE" => ImapCommand::Unauthenticate,
        "STARTTLS" => ImapCommand::StartTls,
        "NAMESPACE" => ImapCommand::Namespace,
        "IDLE" => ImapCommand::Idle,
        "CHECK" => ImapCommand::Check,
        "CLOSE" => ImapCommand::Close,
        "UNSELECT" => ImapCommand::Unselect,
        "EXPUNGE" => ImapCommand::Expunge { uids: None },
        "UID" => uid_command(input)?,
        with_arguments => command_with_arguments(with_arguments, input)?,
    };
    input.expect_end()?;
    Ok(command)
}

fn command_with_arguments(name: &str, input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    match name {
        "AUTHENTICATE" => auth::authenticate(input),
        "LOGIN" => auth::login(input),
        "ENABLE" => auth::enable(input),
        "ID" => auth::id(input),
        "COMPRESS" => auth::compress(input),
        "SELECT" => mailbox::select(input, false),
        "EXAMINE" => mailbox::select(input, true),
        "CREATE" => mailbox::create(input),
        "DELETE" => mailbox::delete(input),
        "RENAME" => mailbox::rename(input),
        "SUBSCRIBE" => mailbox::subscribe(input),
        "UNSUBSCRIBE" => mailbox::unsubscribe(input),
        "STATUS" => mailbox::status(input),
        "GETQUOTA" => mailbox::get_quota(input),
        "GETQUOTAROOT" => mailbox::get_quota_root(input),
        "SETQUOTA" => mailbox::set_quota(input),
        "SETACL" => acl::set(input),
        "DELETEACL" => acl::delete(input),
        "GETACL" => acl::get(input),
        "LISTRIGHTS" => acl::list_rights(input),
        "MYRIGHTS" => acl::my_rights(input),
        "GETMETADATA" => metadata::get(input),
        "SETMETADATA" => metadata::set(input),
        "NOTIFY" => notify::notify(input),
        "LIST" => list::list(input),
        "XLIST" => list::xlist(input),
        "LSUB" => list::lsub(input),
        "SEARCH" => search::search(input, false),
        "SORT" => search::sort(input, false),
        "THREAD" => search::thread(input, false),
        "FETCH" => fetch::fetch(input, false),
        "STORE" => store::store(input, false),
        "COPY" => store::transfer(input, false).map(ImapCommand::Copy),
        "MOVE" => store::transfer(input, false).map(ImapCommand::Move),
        // APPEND and REPLACE with a message are handled by `append_start`.
        "APPEND" | "REPLACE" => Err(ParseError::Expected("a message as a literal")),
        _ => Err(ParseError::UnknownCommand),
    }
}

fn uid_command(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_byte(b' ', "a command name after UID")?;
    match input.word("a command name after UID")?.as_str() {
        "SEARCH" => search::search(input, true),
        "SORT" => search::sort(input, true),
        "THREAD" => search::thread(input, true),
        "FETCH" => fetch::fetch(input, true),
        "STORE" => store::store(input, true),
        "COPY" => store::transfer(input, true).map(ImapCommand::Copy),
        "MOVE" => store::transfer(input, true).map(ImapCommand::Move),
        "EXPUNGE" => store::uid_expunge(input),
        "REPLACE" => Err(ParseError::Expected("a message as a literal")),
        _ => Err(ParseError::UnknownCommand),
    }
}
