//! LIST and LSUB (RFC 9051 §6.3.9, RFC 5258 §6, RFC 3501 §6.3.9).

use super::{
    input::{Input, ParseResult},
    mailbox::status_items,
    metadata,
};
use crate::{
    command::{ImapCommand, ListCommand, ListReturnOptions, ListSelectionOptions},
    error::ParseError,
};

/// Maximum number of LIST patterns; each is matched against every mailbox.
const PATTERNS_MAX: usize = 64;

pub(super) fn list(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    let mut list = ListCommand::default();
    input.expect_space("a reference name")?;
    if input.peek() == Some(b'(') {
        list.extended = true;
        list.select = selection(input)?;
        input.expect_space("a reference name")?;
    }
    list.reference = input.mailbox_pattern("a reference name")?;
    input.expect_space("a mailbox pattern")?;
    if input.peek() == Some(b'(') {
        list.extended = true;
        let mut count = 0;
        list.patterns = input.list("mailbox patterns", false, |input| {
            count += 1;
            if count > PATTERNS_MAX {
                return Err(ParseError::TooMany { what: "patterns", max: PATTERNS_MAX });
            }
            pattern(input)
        })?;
    } else {
        list.patterns = vec![pattern(input)?];
    }
    if !input.is_at_end() {
        list.extended = true;
        input.expect_space("RETURN")?;
        if !input.eat_word_and_space("RETURN") {
            return Err(ParseError::Expected("RETURN"));
        }
        list.returns = returns(input)?;
    }
    Ok(ImapCommand::List(list))
}

pub(super) fn xlist(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("a reference name")?;
    let reference = input.mailbox_pattern("a reference name")?;
    input.expect_space("a mailbox pattern")?;
    let patterns = vec![pattern(input)?];
    let list = ListCommand { reference, patterns, is_xlist: true, ..ListCommand::default() };
    Ok(ImapCommand::List(list))
}

pub(super) fn lsub(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("a reference name")?;
    let reference = input.mailbox_pattern("a reference name")?;
    input.expect_space("a mailbox pattern")?;
    Ok(ImapCommand::Lsub { reference, pattern: pattern(input)? })
}

fn pattern(input: &mut Input<'_>) -> ParseResult<String> {
    input.mailbox_pattern("a mailbox pattern")
}

fn selection(input: &mut Input<'_>) -> ParseResult<ListSelectionOptions> {
    let mut select = ListSelectionOptions::default();
    input.list("selection options", true, |input| {
        match input.word("a selection option")?.as_str() {
            "SUBSCRIBED" => select.subscribed = true,
            "REMOTE" => select.remote = true,
            "RECURSIVEMATCH" => select.recursive_match = true,
            "SPECIAL-USE" => select.special_use = true,
            _ => return Err(ParseError::Unknown("selection option")),
        }
        Ok(())
    })?;
    // RFC 5258 §3.1: RECURSIVEMATCH modifies the other options and is meaningless by itself.
    if select.recursive_match && !select.subscribed && !select.special_use {
        return Err(ParseError::Combination("RECURSIVEMATCH needs another selection option"));
    }
    Ok(select)
}

fn returns(input: &mut Input<'_>) -> ParseResult<ListReturnOptions> {
    let mut returns = ListReturnOptions::default();
    input.list("return options", true, |input| {
        match input.word("a return option")?.as_str() {
            "SUBSCRIBED" => returns.subscribed = true,
            "CHILDREN" => returns.children = true,
            "SPECIAL-USE" => returns.special_use = true,
            "MYRIGHTS" => returns.my_rights = true,
            "STATUS" => {
                input.expect_space("status items in parentheses")?;
                returns.status = status_items(input)?;
            }
            // RFC 9590
            "METADATA" => {
                input.expect_space("entries in parentheses")?;
                returns.metadata = metadata::entries(input)?;
            }
            _ => return Err(ParseError::Unknown("return option")),
        }
        Ok(())
    })?;
    Ok(returns)
}
