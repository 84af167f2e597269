//! Parses APPEND and REPLACE up to the message data (RFC 9051 §6.3.12, RFC 3502, RFC 4469,
//! RFC 8508).

use mailrook_types::Flags;

use super::input::{Input, ParseResult, into_text};
use crate::{
    command::{AppendCommandHead, AppendMessage, AppendPiece, ReplacedMessage, SequenceSet, Tag},
    error::ParseError,
};

/// Parentheses opened before an APPEND literal, which must be closed after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OpenGroups {
    /// `CATENATE (`
    pub(crate) catenate: bool,
    /// `UTF8 (`
    pub(crate) utf8: bool,
}

/// Value that was parsed up to a literal or, in CATENATE, up to the end of a message without one.
#[derive(Debug)]
pub(crate) struct ParsedToLiteral<T> {
    pub(crate) read: T,
    pub(crate) open: OpenGroups,
    /// Rest of the line, if no literal follows.
    pub(crate) rest: Option<Vec<u8>>,
}

/// Result of parsing the first line of a possible APPEND or REPLACE.
#[derive(Debug)]
pub(crate) enum AppendParse {
    /// Either another command, or the literal is the mailbox name. More of the command must be read
    /// first.
    NotYetAppend,
    /// An APPEND or REPLACE whose literal is part of its first message.
    Message(AppendCommandHead, ParsedToLiteral<AppendMessage>),
    /// An APPEND or REPLACE that is not well formed.
    Bad(Tag, ParseError),
}

/// Error for a URL sent as a literal, which is unnecessary because URLs are ASCII. Such a URL is
/// still accepted in the command's first line.
const URL_AS_LITERAL: ParseError = ParseError::Expected("a URL in quotes");

/// Maximum number of URLs sent as literals, because the command is reparsed from the start after
/// each one.
const URL_LITERALS_MAX: usize = 100;

/// Parses a line that ends with a literal prefix, if the command is APPEND or REPLACE.
pub(crate) fn append_start(bytes: &[u8], utf8: bool) -> AppendParse {
    let mut input = Input::new(bytes, utf8);
    let Some(tag) = input.tag() else {
        return AppendParse::NotYetAppend;
    };
    if !input.eat(b' ') {
        return AppendParse::NotYetAppend;
    }
    let mut replaced = None;
    if !input.eat_word_and_space("APPEND") {
        let by_uid = input.eat_word_and_space("UID");
        if !input.eat_word_and_space("REPLACE") {
            return AppendParse::NotYetAppend;
        }
        replaced = match input.replaced(by_uid) {
            Ok(replaced) => Some(replaced),
            Err(error) => return AppendParse::Bad(tag, error),
        };
    }
    let mut ahead = input;
    if ahead.literal_head().is_ok() && ahead.is_empty() {
        return AppendParse::NotYetAppend;
    }
    match mailbox_and_message(&mut input) {
        Ok((mailbox, message)) => {
            let head = AppendCommandHead { tag, mailbox, replaced };
            AppendParse::Message(head, message)
        }
        Err(URL_AS_LITERAL) => AppendParse::NotYetAppend,
        Err(error) => AppendParse::Bad(tag, error),
    }
}

impl Input<'_> {
    /// Parses the message number argument of REPLACE and the following space.
    fn replaced(&mut self, by_uid: bool) -> ParseResult<ReplacedMessage> {
        const EXPECTED: &str = "a single message number";
        let set = self.sequence_set()?;
        let is_one = match &set {
            SequenceSet::Ranges(ranges) => {
                matches!(&ranges[..], [range] if range.start == range.end)
            }
            SequenceSet::Saved => false,
        };
        if !is_one {
            return Err(ParseError::Expected(EXPECTED));
        }
        self.expect_space("a mailbox's name")?;
        Ok(ReplacedMessage { set, by_uid })
    }
}

/// Parses the text between two messages of one APPEND, up to the literal of the second.
pub(crate) fn append_next(bytes: &[u8], utf8: bool) -> ParseResult<ParsedToLiteral<AppendMessage>> {
    message(&mut Input::new(bytes, utf8))
}

/// Parses the text after a literal inside open parentheses. If the text only closes them, the
/// result has neither a literal nor URLs.
pub(crate) fn append_piece(
    bytes: &[u8],
    mut open: OpenGroups,
    utf8: bool,
) -> ParseResult<ParsedToLiteral<AppendPiece>> {
    let mut input = Input::new(bytes, utf8);
    if open.utf8 {
        input.expect_byte(b')', "')'")?;
        open.utf8 = false;
    }
    if !open.catenate {
        return Ok(ParsedToLiteral {
            read: AppendPiece::default(),
            open,
            rest: Some(input.left().to_vec()),
        });
    }
    input.eat_spaces();
    piece(&mut input)
}

fn mailbox_and_message(
    input: &mut Input<'_>,
) -> ParseResult<(String, ParsedToLiteral<AppendMessage>)> {
    Ok((input.mailbox()?, message(input)?))
}

fn message(input: &mut Input<'_>) -> ParseResult<ParsedToLiteral<AppendMessage>> {
    const EXPECTED: &str = "flags, a date or a message as a literal";
    input.expect_space(EXPECTED)?;
    let mut flags = Flags::default();
    if input.peek() == Some(b'(') {
        flags = input.flag_list()?;
        input.expect_space("a date or a message as a literal")?;
    }
    let mut internal_date = None;
    if input.peek() == Some(b'"') {
        internal_date = Some(input.date_time()?);
        input.expect_space("a message as a literal")?;
    }
    // RFC 4469 §5
    let is_catenated = input.eat_word_and_space("CATENATE");
    let ParsedToLiteral { read, open, rest } = match is_catenated {
        true => {
            input.expect_byte(b'(', "URL or TEXT in parentheses")?;
            input.eat_spaces();
            if input.peek() == Some(b')') {
                return Err(ParseError::Expected(URL_OR_TEXT));
            }
            piece(input)?
        }
        false => literal(input, false)?,
    };
    Ok(ParsedToLiteral {
        read: AppendMessage { flags, internal_date, is_catenated, piece: read },
        open,
        rest,
    })
}

const URL_OR_TEXT: &str = "URL or TEXT";

/// Parses the parts of CATENATE up to a literal, or to the end of the list (RFC 4469 §5,
/// `cat-part`).
fn piece(input: &mut Input<'_>) -> ParseResult<ParsedToLiteral<AppendPiece>> {
    let (mut urls, mut literals) = (Vec::new(), 0);
    loop {
        if input.eat(b')') {
            return Ok(ParsedToLiteral {
                read: AppendPiece { urls, ..AppendPiece::default() },
                open: OpenGroups::default(),
                rest: Some(input.left().to_vec()),
            });
        }
        if !input.eat_word_and_space("URL") {
            let is_utf8 = input.peek().is_some_and(|b| b.eq_ignore_ascii_case(&b'u'));
            if !is_utf8 && !input.eat_word_and_space("TEXT") {
                return Err(ParseError::Expected(URL_OR_TEXT));
            }
            let mut last = literal(input, true)?;
            last.read.urls = urls;
            return Ok(last);
        }
        let mut ahead = *input;
        if ahead.literal_head().is_ok() {
            literals += 1;
            if literals > URL_LITERALS_MAX {
                return Err(ParseError::TooMany {
                    what: "URLs as literals",
                    max: URL_LITERALS_MAX,
                });
            }
            if ahead.is_empty() {
                return Err(URL_AS_LITERAL);
            }
        }
        urls.push(into_text(input.astring("a URL")?)?);
        if !input.eat_spaces() && input.peek() != Some(b')') {
            return Err(ParseError::Expected("')'"));
        }
    }
}

/// Parses a literal prefix at the end of the line, including the `UTF8 (~{n}` form of RFC 6855.
fn literal(input: &mut Input<'_>, catenate: bool) -> ParseResult<ParsedToLiteral<AppendPiece>> {
    const EXPECTED: ParseError = ParseError::Expected("a message as a literal");
    let utf8 = input.eat_word_and_space("UTF8");
    if utf8 && !input.eat(b'(') {
        return Err(EXPECTED);
    }
    let head = input.literal_head().map_err(|_| EXPECTED)?;
    input.expect_end()?;
    Ok(ParsedToLiteral {
        read: AppendPiece {
            urls: Vec::new(),
            size: head.size,
            binary: head.binary,
            synchronising: head.synchronising,
        },
        open: OpenGroups { catenate, utf8 },
        rest: None,
    })
}
