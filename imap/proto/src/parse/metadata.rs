//! GETMETADATA and SETMETADATA (RFC 5464 §5).

use super::input::{Input, ParseResult, into_text};
use crate::{
    command::{
        GetMetadataCommand, ImapCommand, MetadataDepth, MetadataEntryName, SetMetadataCommand,
    },
    error::ParseError,
};

/// Maximum number of metadata entries in one command, each of which is compared with every
/// annotation of a mailbox.
const ENTRIES_MAX: usize = 256;

const ENTRY: &str = "an entry name";

pub(super) fn get(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    let mut get = GetMetadataCommand::default();
    input.expect_space("a mailbox's name")?;
    if input.peek() == Some(b'(') {
        options(input, &mut get)?;
        input.expect_space("a mailbox's name")?;
    }
    get.mailbox = input.mailbox()?;
    input.expect_space(ENTRY)?;
    if starts_options(input) {
        // The grammar puts the options before the mailbox; the examples in §4.2.1 and §4.2.2 put
        // them after it.
        options(input, &mut get)?;
        input.expect_space(ENTRY)?;
    }
    get.entries = match input.peek() {
        Some(b'(') => entries(input)?,
        _ => bare_entries(input)?,
    };
    Ok(ImapCommand::GetMetadata(get))
}

pub(super) fn set(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("a mailbox's name")?;
    let mailbox = input.mailbox()?;
    input.expect_space("entries with their values in parentheses")?;
    let mut count = 0;
    let values = input.list("entries with their values in parentheses", false, |input| {
        count_entry(&mut count)?;
        let name = entry(input)?;
        if name.is_scope() {
            return Err(ParseError::Expected(ENTRY));
        }
        input.expect_space("a value")?;
        Ok((name, input.nstring8("a value")?))
    })?;
    Ok(ImapCommand::SetMetadata(SetMetadataCommand { mailbox, values }))
}

/// Parses entry names in parentheses, and removes duplicates.
pub(super) fn entries(input: &mut Input<'_>) -> ParseResult<Vec<MetadataEntryName>> {
    let (mut entries, mut count) = (Vec::new(), 0);
    input.list("entries in parentheses", false, |input| {
        count_entry(&mut count)?;
        let name = entry(input)?;
        if !entries.contains(&name) {
            entries.push(name);
        }
        Ok(())
    })?;
    Ok(entries)
}

/// Parses one entry name, or several without parentheses, as in the examples of §4.4.1.
fn bare_entries(input: &mut Input<'_>) -> ParseResult<Vec<MetadataEntryName>> {
    let (mut entries, mut count) = (vec![entry(input)?], 1);
    while !input.is_at_end() {
        count_entry(&mut count)?;
        input.expect_space(ENTRY)?;
        let name = entry(input)?;
        if !entries.contains(&name) {
            entries.push(name);
        }
    }
    Ok(entries)
}

fn count_entry(count: &mut usize) -> ParseResult<()> {
    *count += 1;
    if *count > ENTRIES_MAX {
        return Err(ParseError::TooMany { what: "entries", max: ENTRIES_MAX });
    }
    Ok(())
}

fn entry(input: &mut Input<'_>) -> ParseResult<MetadataEntryName> {
    let name = into_text(input.astring(ENTRY)?)?;
    MetadataEntryName::parse(&name)
        .ok_or(ParseError::Expected("an entry name under /private or /shared"))
}

/// True if options follow. Options start with a letter, whereas entries start with `/` or are
/// strings.
fn starts_options(input: &Input<'_>) -> bool {
    let mut ahead = *input;
    ahead.eat(b'(') && {
        ahead.eat_spaces();
        ahead.peek().is_some_and(|b| b.is_ascii_alphabetic())
    }
}

fn options(input: &mut Input<'_>, get: &mut GetMetadataCommand) -> ParseResult<()> {
    input.list("options in parentheses", false, |input| {
        match input.word("DEPTH or MAXSIZE")?.as_str() {
            "DEPTH" => {
                input.expect_space("0, 1 or infinity")?;
                get.depth = match input.word("0, 1 or infinity")?.as_str() {
                    "0" => MetadataDepth::Zero,
                    "1" => MetadataDepth::One,
                    "INFINITY" => MetadataDepth::Infinity,
                    _ => return Err(ParseError::Expected("0, 1 or infinity")),
                };
            }
            "MAXSIZE" => {
                input.expect_space("a size")?;
                get.max_size = Some(input.number64("size")?);
            }
            _ => return Err(ParseError::Unknown("option")),
        }
        Ok(())
    })?;
    Ok(())
}
