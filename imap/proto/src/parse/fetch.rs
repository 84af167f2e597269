//! FETCH (RFC 9051 §6.4.5, RFC 3516, RFC 7162 §3.1.4 and §3.2.6, RFC 8474 §5, RFC 8514 §4.2, RFC 8970 §6).

use std::num::NonZeroU32;

use super::{
    input::{Input, ParseResult, into_text},
    search::result_range,
};
use crate::{
    command::{BodySection, ByteRange, FetchCommand, FetchItem, ImapCommand, SectionText},
    error::ParseError,
};

/// Maximum number of FETCH items, each of which adds to the response for every message.
const ITEMS_MAX: usize = 256;
/// Maximum number of header fields, each of which is compared with every field of a header.
const HEADER_FIELDS_MAX: usize = 256;
/// Maximum depth of a MIME part number; deeper than any message may be nested.
const PART_DEPTH_MAX: usize = 128;

const EXPECTED_ITEM: &str = "a fetch item";

pub(super) fn fetch(input: &mut Input<'_>, by_uid: bool) -> ParseResult<ImapCommand> {
    input.expect_space("a set of message numbers")?;
    let set = input.sequence_set()?;
    input.expect_space(EXPECTED_ITEM)?;
    let mut fetch = FetchCommand {
        set,
        by_uid,
        items: Vec::new(),
        changed_since: None,
        vanished: false,
        partial: None,
    };
    if input.peek() == Some(b'(') {
        fetch.items = fetch_items(input)?;
    } else if let Some(items) = macro_items(input) {
        fetch.items = items;
    } else {
        fetch.items = vec![item(input)?];
    }
    if input.expect_end().is_err() {
        input.expect_space("modifiers in parentheses")?;
        modifiers(input, &mut fetch)?;
    }
    Ok(ImapCommand::Fetch(fetch))
}

/// Parses items in parentheses, and removes duplicates.
pub(super) fn fetch_items(input: &mut Input<'_>) -> ParseResult<Vec<FetchItem>> {
    let mut items = Vec::new();
    input.list("fetch items", false, |input| {
        let parsed = item(input)?;
        add(&mut items, parsed)
    })?;
    Ok(items)
}

fn add(items: &mut Vec<FetchItem>, item: FetchItem) -> ParseResult<()> {
    if items.contains(&item) {
        return Ok(());
    }
    if items.len() == ITEMS_MAX {
        return Err(ParseError::TooMany { what: "fetch items", max: ITEMS_MAX });
    }
    items.push(item);
    Ok(())
}

fn modifiers(input: &mut Input<'_>, fetch: &mut FetchCommand) -> ParseResult<()> {
    input.list("modifiers in parentheses", false, |input| {
        match input.word("a modifier")?.as_str() {
            "CHANGEDSINCE" => {
                input.expect_space("a MODSEQ")?;
                fetch.changed_since = Some(input.mod_seq()?);
            }
            "VANISHED" => fetch.vanished = true,
            "PARTIAL" => fetch.partial = Some(result_range(input)?),
            _ => return Err(ParseError::Unknown("modifier")),
        }
        Ok(())
    })?;
    // RFC 7162 §3.2.6
    if fetch.vanished && !(fetch.by_uid && fetch.changed_since.is_some()) {
        return Err(ParseError::Combination("VANISHED needs UID FETCH and CHANGEDSINCE"));
    }
    if fetch.partial.is_some() && !fetch.by_uid {
        return Err(ParseError::Combination("PARTIAL needs UID FETCH"));
    }
    Ok(())
}

/// Parses the macros `ALL`, `FAST` and `FULL`, which must stand alone (RFC 9051 §6.4.5).
fn macro_items(input: &mut Input<'_>) -> Option<Vec<FetchItem>> {
    let mut items = vec![FetchItem::Flags, FetchItem::InternalDate, FetchItem::Size];
    if input.eat_word("FAST") {
    } else if input.eat_word("ALL") {
        items.push(FetchItem::Envelope);
    } else if input.eat_word("FULL") {
        items.extend([FetchItem::Envelope, FetchItem::Body]);
    } else {
        return None;
    }
    Some(items)
}

fn item(input: &mut Input<'_>) -> ParseResult<FetchItem> {
    let name = input.word(EXPECTED_ITEM)?;
    let bracket = input.peek() == Some(b'[');
    Ok(match (name.as_str(), bracket) {
        ("FLAGS", false) => FetchItem::Flags,
        ("UID", false) => FetchItem::Uid,
        ("MODSEQ", false) => FetchItem::ModSeq,
        ("INTERNALDATE", false) => FetchItem::InternalDate,
        ("RFC822.SIZE", false) => FetchItem::Size,
        ("SAVEDATE", false) => FetchItem::SaveDate,
        ("PREVIEW", false) => FetchItem::Preview { lazy: preview_is_lazy(input)? },
        ("ENVELOPE", false) => FetchItem::Envelope,
        ("BODY", false) => FetchItem::Body,
        ("BODYSTRUCTURE", false) => FetchItem::BodyStructure,
        ("EMAILID", false) => FetchItem::EmailId,
        ("THREADID", false) => FetchItem::ThreadId,
        ("RFC822", false) => FetchItem::Rfc822,
        ("RFC822.HEADER", false) => FetchItem::Rfc822Header,
        ("RFC822.TEXT", false) => FetchItem::Rfc822Text,
        ("BODY" | "BODY.PEEK", true) => FetchItem::Section {
            section: section(input)?,
            partial: partial(input)?,
            peek: name.len() > "BODY".len(),
        },
        ("BINARY" | "BINARY.PEEK", true) => FetchItem::Binary {
            part: binary_part(input)?,
            partial: partial(input)?,
            peek: name.len() > "BINARY".len(),
        },
        ("BINARY.SIZE", true) => FetchItem::BinarySize { part: binary_part(input)? },
        ("BODY.PEEK" | "BINARY" | "BINARY.PEEK" | "BINARY.SIZE", false) => {
            return Err(ParseError::Expected("a section in brackets"));
        }
        _ => return Err(ParseError::Unknown("fetch item")),
    })
}

/// Parses the modifiers of PREVIEW, of which LAZY is the only one (RFC 8970 §6).
fn preview_is_lazy(input: &mut Input<'_>) -> ParseResult<bool> {
    // Look ahead: after the last item, the parentheses may hold the FETCH modifiers instead.
    let mut ahead = *input;
    if !(ahead.eat_spaces() && ahead.eat(b'(') && ahead.eat_word("LAZY")) {
        return Ok(false);
    }
    input.eat_spaces();
    input.list("LAZY in parentheses", false, |input| match input.word("LAZY")?.as_str() {
        "LAZY" => Ok(()),
        _ => Err(ParseError::Unknown("modifier")),
    })?;
    Ok(true)
}

/// Parses a section without its brackets, as in URLs (RFC 5092 §9).
pub(crate) fn section_of(text: &str) -> Option<BodySection> {
    let mut input = Input::new(text.as_bytes(), true);
    let section = section_spec(&mut input).ok()?;
    input.is_empty().then_some(section)
}

/// Parses a section with its brackets (RFC 9051 §9, `section`).
fn section(input: &mut Input<'_>) -> ParseResult<BodySection> {
    input.expect_byte(b'[', "a section")?;
    let section = section_spec(input)?;
    input.expect_byte(b']', "']'")?;
    Ok(section)
}

fn section_spec(input: &mut Input<'_>) -> ParseResult<BodySection> {
    let (part, more) = part_numbers(input)?;
    let text = if !more && (!part.is_empty() || input.peek() == Some(b']')) {
        SectionText::Full
    } else {
        section_text(input, !part.is_empty())?
    };
    Ok(BodySection { part, text })
}

fn section_text(input: &mut Input<'_>, in_part: bool) -> ParseResult<SectionText> {
    let name = input.word("HEADER, HEADER.FIELDS, TEXT or MIME")?;
    Ok(match name.as_str() {
        "HEADER" => SectionText::Header,
        "TEXT" => SectionText::Text,
        "MIME" if in_part => SectionText::Mime,
        "HEADER.FIELDS" => SectionText::HeaderFields(header_fields(input)?),
        "HEADER.FIELDS.NOT" => SectionText::HeaderFieldsNot(header_fields(input)?),
        _ => return Err(ParseError::Unknown("section")),
    })
}

fn header_fields(input: &mut Input<'_>) -> ParseResult<Vec<String>> {
    input.expect_space("header fields in parentheses")?;
    let mut count = 0;
    input.list("header fields in parentheses", false, |input| {
        count += 1;
        if count > HEADER_FIELDS_MAX {
            return Err(ParseError::TooMany { what: "header fields", max: HEADER_FIELDS_MAX });
        }
        let field = into_text(input.astring("a header field name")?)?;
        // The response echoes the name in a position where some clients do not accept a literal.
        if field.chars().any(char::is_control) {
            return Err(ParseError::Expected("a header field name"));
        }
        Ok(field)
    })
}

fn binary_part(input: &mut Input<'_>) -> ParseResult<Vec<NonZeroU32>> {
    input.expect_byte(b'[', "a part in brackets")?;
    let (part, more) = part_numbers(input)?;
    if more {
        return Err(ParseError::Expected("a part number"));
    }
    input.expect_byte(b']', "']'")?;
    Ok(part)
}

/// Parses numbers separated by dots. The flag is true if a dot follows the last one.
fn part_numbers(input: &mut Input<'_>) -> ParseResult<(Vec<NonZeroU32>, bool)> {
    let mut part = Vec::new();
    while input.peek().is_some_and(|b| b.is_ascii_digit()) {
        if part.len() == PART_DEPTH_MAX {
            return Err(ParseError::TooMany { what: "levels of MIME parts", max: PART_DEPTH_MAX });
        }
        part.push(input.nz_number("part number")?);
        if !input.eat(b'.') {
            return Ok((part, false));
        }
    }
    let more = !part.is_empty();
    Ok((part, more))
}

/// Parses `<start.length>`, if present.
fn partial(input: &mut Input<'_>) -> ParseResult<Option<ByteRange>> {
    if !input.eat(b'<') {
        return Ok(None);
    }
    let start = input.number64("start offset")?;
    input.expect_byte(b'.', "a byte count")?;
    let length = input.number64("number of bytes")?;
    input.expect_byte(b'>', "'>'")?;
    if length == 0 {
        return Err(ParseError::OutOfRange("number of bytes"));
    }
    Ok(Some(ByteRange { start, length }))
}
