//! STORE, COPY, MOVE and UID EXPUNGE (RFC 9051 §6.4.6 to §6.4.9).

use mailrook_types::{FlagUpdate, Flags};

use super::input::{Input, ParseResult};
use crate::{
    command::{CopyOrMoveCommand, ImapCommand, StoreCommand},
    error::ParseError,
};

const EXPECTED_ITEM: &str = "FLAGS, +FLAGS or -FLAGS";

// RFC 9051 §6.4.6, RFC 7162 §3.1.3
pub(super) fn store(input: &mut Input<'_>, by_uid: bool) -> ParseResult<ImapCommand> {
    input.expect_space("a set of message numbers")?;
    let set = input.sequence_set()?;
    input.expect_space(EXPECTED_ITEM)?;
    let mut unchanged_since = None;
    if input.peek() == Some(b'(') {
        input.list("UNCHANGEDSINCE", false, |input| {
            if !input.eat_word_and_space("UNCHANGEDSINCE") {
                return Err(ParseError::Unknown("parameter"));
            }
            unchanged_since = Some(input.mod_seq()?);
            Ok(())
        })?;
        input.expect_space(EXPECTED_ITEM)?;
    }
    let update = match (input.eat(b'+'), input.eat(b'-')) {
        (false, false) => FlagUpdate::Replace,
        (true, false) => FlagUpdate::Add,
        (false, true) => FlagUpdate::Remove,
        (true, true) => return Err(ParseError::Expected(EXPECTED_ITEM)),
    };
    let silent = match input.word(EXPECTED_ITEM)?.as_str() {
        "FLAGS" => false,
        "FLAGS.SILENT" => true,
        _ => return Err(ParseError::Expected(EXPECTED_ITEM)),
    };
    input.expect_space("flags")?;
    let flags = store_flags(input)?;
    Ok(ImapCommand::Store(StoreCommand { set, by_uid, unchanged_since, update, silent, flags }))
}

/// Parses a parenthesized flag list, or one or more bare flags.
fn store_flags(input: &mut Input<'_>) -> ParseResult<Flags> {
    if input.peek() == Some(b'(') {
        return input.flag_list();
    }
    let mut flags = Flags::default();
    loop {
        input.flag(&mut flags)?;
        if input.expect_end().is_ok() {
            return Ok(flags);
        }
        input.expect_space("another flag")?;
    }
}

// RFC 9051 §6.4.7, §6.4.8
pub(super) fn transfer(input: &mut Input<'_>, by_uid: bool) -> ParseResult<CopyOrMoveCommand> {
    input.expect_space("a set of message numbers")?;
    let set = input.sequence_set()?;
    input.expect_space("a mailbox's name")?;
    Ok(CopyOrMoveCommand { set, by_uid, mailbox: input.mailbox()? })
}

// RFC 9051 §6.4.9
pub(super) fn uid_expunge(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("a set of UIDs")?;
    Ok(ImapCommand::Expunge { uids: Some(input.sequence_set()?) })
}
