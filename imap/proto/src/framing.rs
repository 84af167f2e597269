//! Splits client input into commands with their literals (RFC 9051 §2.2, §4.3, RFC 7888), and
//! streams APPEND messages.
//!
//! The session calls [`ImapFramer::next`] with the bytes that it has read, discards those consumed,
//! handles the event, and repeats until no event is returned and nothing is consumed. The framer
//! never reads past the end of a command, so a state change made by that command (login, IMAP4rev2,
//! TLS) applies to the next one. It holds no buffer between commands.
//!
//! The stream stays in sync after a rejected command: a synchronising literal is not requested, and
//! a non-synchronising literal is discarded, up to a limit beyond which the connection must be
//! closed.

mod event;
mod skip;

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::STANDARD};

pub use self::event::{ImapCloseReason, ImapFramerEvent};
use self::skip::{SkipProgress, SkipState};
use crate::{
    command::{AppendCommandHead, AppendMessage, AppendPiece, SecretBytes, Tag},
    error::ParseError,
    parse::{self, AppendParse, LiteralHead, OpenGroups, ParsedToLiteral},
};

/// Maximum length of a command without its literals: 64 KiB, as in Dovecot.
pub const LINE_LEN_MAX: usize = 64 * 1024;
/// Maximum length of a command before login, excluding literals. Large enough for AUTHENTICATE with
/// the longest initial response, and for ID with 30 fields of 1,024 bytes (RFC 2971 §3.3).
pub const LINE_LEN_MAX_BEFORE_LOGIN: usize = 32 * 1024;
/// Maximum total length of a command's literals, excluding APPEND message data. Search strings and
/// mailbox names need far less.
pub const LITERALS_LEN_MAX: usize = 128 * 1024;
/// Maximum length of all literals of a command before login: 8 KiB, more than any user name with
/// its password.
pub const LITERALS_LEN_MAX_BEFORE_LOGIN: usize = 8 * 1024;
/// Maximum length of a line in an AUTHENTICATE exchange; the same as for SMTP in RFC 4954 §4.5.
pub const AUTH_LINE_LEN_MAX: usize = 12_288;
/// Maximum number of bytes of a rejected command to discard before closing the connection.
pub const SKIP_MAX: u64 = 1024 * 1024;
/// Maximum number of bytes of a rejected APPEND to discard: enough for a message above the usual
/// size limits, but not for a flood.
pub const SKIP_APPEND_MAX: u64 = 256 * 1024 * 1024;
/// Maximum number of messages in one APPEND (RFC 3502): the session keeps a record of each until
/// all are received.
pub const APPEND_MESSAGES_MAX: usize = 1024;

/// Splits IMAP client input into commands and literals.
#[derive(Debug)]
pub struct ImapFramer {
    state: FramerState,
    /// Bytes of a command that is not complete yet.
    buffer: Vec<u8>,
    /// Number of bytes in `buffer` that are not part of a literal.
    text_len: usize,
    literals_len: usize,
    utf8: bool,
    authenticated: bool,
}

/// Framer state, named after the input that it expects.
#[derive(Debug)]
enum FramerState {
    /// Expects a command, or the rest of its line.
    Command,
    /// Expects the bytes of a literal, which are added to the buffer.
    Literal { left: usize },
    /// Waiting for the session to accept or reject a message.
    AppendDecision {
        append: AppendState,
        size: u64,
        synchronising: bool,
        /// Rest of the line, if no literal follows (RFC 4469).
        rest: Option<Vec<u8>>,
    },
    /// Needs no input: the buffered rest of a line must be parsed first.
    LineRemainder { append: AppendState, text: Vec<u8> },
    /// Expects the data of an APPEND message.
    Message { append: AppendState, left: u64 },
    /// Expects the end of the APPEND, or its next message.
    MessageEnd { append: AppendState },
    /// Expects `DONE`, which ends IDLE.
    Done,
    /// Expects a line of an AUTHENTICATE exchange.
    AuthResponse,
    /// Discarding the rest of a rejected command.
    Skipping(SkipState),
    /// The connection must be closed, but the session has not been notified yet.
    Closing(ImapCloseReason),
    /// Accepts no more input.
    Closed,
}

/// APPEND or REPLACE in progress.
#[derive(Debug)]
struct AppendState {
    tag: Tag,
    messages: usize,
    messages_max: usize,
    /// Parentheses to be closed after the literal.
    open: OpenGroups,
}

impl Default for ImapFramer {
    fn default() -> ImapFramer {
        ImapFramer::new()
    }
}

impl ImapFramer {
    /// Returns a framer for a new connection: before login, with names in modified UTF-7.
    pub const fn new() -> ImapFramer {
        ImapFramer {
            state: FramerState::Command,
            buffer: Vec::new(),
            text_len: 0,
            literals_len: 0,
            utf8: false,
            authenticated: false,
        }
    }

    /// Sets whether the user is logged in. After login, the limits are higher and APPEND is
    /// streamed.
    pub fn set_authenticated(&mut self, authenticated: bool) {
        self.authenticated = authenticated;
    }

    /// Sets whether mailbox names are UTF-8, as after `ENABLE IMAP4rev2` (RFC 9051 §6.3.1).
    pub fn set_utf8(&mut self, utf8: bool) {
        self.utf8 = utf8;
    }

    /// Expects `DONE` as the next line, after IDLE has begun.
    pub fn expect_done(&mut self) {
        self.state = FramerState::Done;
    }

    /// Expects a SASL response as the next line.
    pub fn expect_auth_response(&mut self) {
        self.state = FramerState::AuthResponse;
    }

    /// True if no bytes of the next command have been consumed, so that the transport can be
    /// switched, for example to TLS.
    pub fn is_between_commands(&self) -> bool {
        matches!(self.state, FramerState::Command) && self.buffer.is_empty()
    }

    /// Accepts the message or piece announced by [`ImapFramerEvent::Append`],
    /// [`ImapFramerEvent::AppendNext`] or [`ImapFramerEvent::AppendPiece`]. For a synchronising
    /// literal, the session must send a continuation request.
    pub fn accept_message(&mut self) {
        self.state = match self.take_state() {
            FramerState::AppendDecision { append, rest: Some(text), .. } => {
                FramerState::LineRemainder { append, text }
            }
            FramerState::AppendDecision { append, size: 0, .. } => {
                FramerState::MessageEnd { append }
            }
            FramerState::AppendDecision { append, size, .. } => {
                FramerState::Message { append, left: size }
            }
            other => other,
        };
    }

    /// Aborts the APPEND at any point, after the session has responded with `NO`. The rest of the
    /// command is discarded without events; the next event belongs to the next command.
    pub fn refuse_append(&mut self) {
        self.state = match self.take_state() {
            FramerState::AppendDecision { synchronising: true, .. } => FramerState::Command,
            FramerState::AppendDecision { rest: Some(text), .. }
            | FramerState::LineRemainder { text, .. } => match LiteralHead::at_end_of(&text) {
                Some(literal) if !literal.synchronising => {
                    ImapFramer::skip_literal(literal.size, SKIP_APPEND_MAX)
                }
                _ => FramerState::Command,
            },
            FramerState::AppendDecision { size: left, .. } | FramerState::Message { left, .. } => {
                ImapFramer::skip_literal(left, SKIP_APPEND_MAX)
            }
            FramerState::MessageEnd { .. } => {
                let skip = SkipState::line(&self.buffer, SKIP_APPEND_MAX);
                self.release_buffer();
                FramerState::Skipping(skip)
            }
            other => other,
        };
    }

    /// Reads from `input`. Returns the number of bytes consumed and the event that they complete.
    ///
    /// No event and no bytes consumed means that the framer needs more input, or is waiting for the
    /// session to accept or reject an APPEND.
    pub fn next<'i>(&mut self, input: &'i [u8]) -> (usize, Option<ImapFramerEvent<'i>>) {
        let mut used = 0;
        loop {
            let rest = &input[used..];
            let (more, step) = match &self.state {
                FramerState::Command
                | FramerState::MessageEnd { .. }
                | FramerState::Done
                | FramerState::AuthResponse => self.line(rest),
                FramerState::Literal { left } => {
                    let left = *left;
                    self.literal(rest, left)
                }
                FramerState::Message { left, .. } => {
                    let left = *left;
                    self.message(rest, left)
                }
                FramerState::Skipping(_) => self.skip_refused(rest),
                FramerState::AppendDecision { .. } => (0, FramerStep::Wait),
                FramerState::LineRemainder { .. } => (0, self.resume_line()),
                FramerState::Closing(reason) => {
                    let reason = *reason;
                    self.state = FramerState::Closed;
                    (rest.len(), FramerStep::Event(ImapFramerEvent::Close(reason)))
                }
                FramerState::Closed => (rest.len(), FramerStep::Wait),
            };
            used += more;
            match step {
                FramerStep::Event(event) => return (used, Some(event)),
                FramerStep::Wait => return (used, None),
                FramerStep::GoOn => {}
            }
        }
    }

    fn take_state(&mut self) -> FramerState {
        std::mem::replace(&mut self.state, FramerState::Command)
    }

    /// Frees the buffer.
    fn release_buffer(&mut self) {
        self.buffer = Vec::new();
        (self.text_len, self.literals_len) = (0, 0);
    }

    fn line_len_max(&self) -> usize {
        match (&self.state, self.authenticated) {
            (FramerState::AuthResponse, _) => AUTH_LINE_LEN_MAX,
            (_, true) => LINE_LEN_MAX,
            (_, false) => LINE_LEN_MAX_BEFORE_LOGIN,
        }
    }

    fn literals_len_max(&self) -> usize {
        if self.authenticated { LITERALS_LEN_MAX } else { LITERALS_LEN_MAX_BEFORE_LOGIN }
    }

    /// Reads up to the end of a line.
    fn line<'i>(&mut self, rest: &'i [u8]) -> (usize, FramerStep<'i>) {
        let room = self.line_len_max().saturating_sub(self.text_len);
        let window = &rest[..rest.len().min(room)];
        let Some(end) = memchr::memchr(b'\n', window) else {
            self.buffer.extend_from_slice(window);
            self.text_len += window.len();
            if window.len() == room {
                return (window.len(), self.line_too_long());
            }
            return (window.len(), FramerStep::Wait);
        };
        let line = &window[..=end];
        self.text_len += line.len();
        if self.buffer.is_empty() {
            // The usual case: the line is complete and need not be copied.
            return (line.len(), self.whole_line(Cow::Borrowed(line)));
        }
        self.buffer.extend_from_slice(line);
        let buffer = std::mem::take(&mut self.buffer);
        (line.len(), self.whole_line(Cow::Owned(buffer)))
    }

    fn line_too_long<'i>(&mut self) -> FramerStep<'i> {
        let error = ParseError::LineTooLong(self.line_len_max());
        let skip = SkipState::line(&self.buffer, SKIP_MAX);
        let tag = match self.take_state() {
            FramerState::MessageEnd { append } => Some(append.tag),
            FramerState::Command => parse::tag_of(&self.buffer),
            _ => None,
        };
        self.release_buffer();
        self.state = FramerState::Skipping(skip);
        FramerStep::Event(ImapFramerEvent::Bad { tag, error })
    }

    /// Handles a complete line. `text` holds the whole command so far, which is no longer in the
    /// buffer.
    fn whole_line<'i>(&mut self, text: Cow<'_, [u8]>) -> FramerStep<'i> {
        let literal = LiteralHead::at_end_of(&text);
        match self.take_state() {
            FramerState::MessageEnd { append } => self.after_message(append, &text, literal),
            // Some clients send an empty line after IDLE.
            FramerState::Done if parse::without_line_end(&text).is_empty() => {
                self.release_buffer();
                self.expect_done();
                FramerStep::GoOn
            }
            FramerState::Done => {
                let done = parse::without_line_end(&text).eq_ignore_ascii_case(b"DONE");
                let outcome = if done {
                    Ok(ImapFramerEvent::Done)
                } else {
                    Err(ParseError::Expected("DONE"))
                };
                self.complete(None, outcome, literal.filter(|_| !done))
            }
            FramerState::AuthResponse => {
                let outcome = match parse::without_line_end(&text) {
                    b"*" => Ok(ImapFramerEvent::AuthResponse(None)),
                    line => match STANDARD.decode(line) {
                        Ok(response) => {
                            Ok(ImapFramerEvent::AuthResponse(Some(SecretBytes::new(response))))
                        }
                        Err(_) => Err(ParseError::BadBase64),
                    },
                };
                self.complete(None, outcome, literal)
            }
            _ => match literal {
                Some(literal) => self.command_with_literal(text, literal),
                None => {
                    self.release_buffer();
                    match parse::command(&text, self.utf8) {
                        Ok(tagged) => FramerStep::Event(ImapFramerEvent::Command(tagged)),
                        Err((tag, error)) => match self.append_without_literal(&text) {
                            Some(event) => FramerStep::Event(event),
                            None => FramerStep::Event(ImapFramerEvent::Bad { tag, error }),
                        },
                    }
                }
            },
        }
    }

    /// Finishes a single-line command or exchange. After an error, a trailing literal is discarded.
    fn complete<'i>(
        &mut self,
        tag: Option<Tag>,
        outcome: Result<ImapFramerEvent<'i>, ParseError>,
        literal: Option<LiteralHead>,
    ) -> FramerStep<'i> {
        self.release_buffer();
        match outcome {
            Ok(event) => FramerStep::Event(event),
            Err(error) => {
                if let Some(literal) = literal.filter(|literal| !literal.synchronising) {
                    self.state = ImapFramer::skip_literal(literal.size, SKIP_MAX);
                }
                FramerStep::Event(ImapFramerEvent::Bad { tag, error })
            }
        }
    }

    fn command_with_literal<'i>(
        &mut self,
        text: Cow<'_, [u8]>,
        literal: LiteralHead,
    ) -> FramerStep<'i> {
        if self.authenticated {
            match parse::append_start(&text, self.utf8) {
                AppendParse::NotYetAppend => {}
                AppendParse::Bad(tag, error) => {
                    return self.complete(Some(tag), Err(error), Some(literal));
                }
                AppendParse::Message(head, message) => {
                    self.release_buffer();
                    return FramerStep::Event(self.begin_append(head, message));
                }
            }
        }
        let Some(tag) = parse::tag_of(&text) else {
            return self.complete(None, Err(ParseError::NoTag), Some(literal));
        };
        let room = self.literals_len_max() - self.literals_len;
        let Some(size) = usize::try_from(literal.size).ok().filter(|size| *size <= room) else {
            let error = ParseError::LiteralTooLarge(self.literals_len_max());
            return self.complete(Some(tag), Err(error), Some(literal));
        };
        self.literals_len += size;
        // Move the text back if it came from the buffer; copying it for each literal would take
        // quadratic time.
        self.buffer = text.into_owned();
        self.state = FramerState::Literal { left: size };
        if literal.synchronising {
            FramerStep::Event(ImapFramerEvent::Continue)
        } else {
            FramerStep::GoOn
        }
    }

    /// Parses an APPEND that consists only of URL references (RFC 4469).
    fn append_without_literal<'i>(&mut self, text: &[u8]) -> Option<ImapFramerEvent<'i>> {
        match self.authenticated.then(|| parse::append_start(text, self.utf8)) {
            Some(AppendParse::Message(head, message)) => Some(self.begin_append(head, message)),
            _ => None,
        }
    }

    fn begin_append<'i>(
        &mut self,
        head: AppendCommandHead,
        message: ParsedToLiteral<AppendMessage>,
    ) -> ImapFramerEvent<'i> {
        let append = AppendState {
            tag: head.tag.clone(),
            messages: 1,
            // RFC 8508 §4.7
            messages_max: match head.replaced {
                Some(_) => 1,
                None => APPEND_MESSAGES_MAX,
            },
            open: message.open,
        };
        let message = self.await_decision(append, message, |message| &message.piece);
        ImapFramerEvent::Append { head, message }
    }

    fn await_decision<T>(
        &mut self,
        append: AppendState,
        found: ParsedToLiteral<T>,
        piece: impl Fn(&T) -> &AppendPiece,
    ) -> T {
        let ParsedToLiteral { read, open, rest } = found;
        let piece = piece(&read);
        self.state = FramerState::AppendDecision {
            append: AppendState { open, ..append },
            size: piece.size,
            synchronising: piece.synchronising,
            rest,
        };
        read
    }

    /// Continues with the line that follows a message without a literal.
    fn resume_line<'i>(&mut self) -> FramerStep<'i> {
        match self.take_state() {
            FramerState::LineRemainder { append, text } => {
                let literal = LiteralHead::at_end_of(&text);
                self.after_message(append, &text, literal)
            }
            other => {
                self.state = other;
                FramerStep::GoOn
            }
        }
    }

    fn literal<'i>(&mut self, rest: &'i [u8], left: usize) -> (usize, FramerStep<'i>) {
        let taken = left.min(rest.len());
        self.buffer.extend_from_slice(&rest[..taken]);
        if taken < left {
            self.state = FramerState::Literal { left: left - taken };
            return (taken, FramerStep::Wait);
        }
        self.state = FramerState::Command;
        (taken, FramerStep::GoOn)
    }

    fn message<'i>(&mut self, rest: &'i [u8], left: u64) -> (usize, FramerStep<'i>) {
        if rest.is_empty() {
            return (0, FramerStep::Wait);
        }
        let taken = usize::try_from(left).map_or(rest.len(), |left| left.min(rest.len()));
        let remaining = left - taken as u64;
        if let FramerState::Message { append, .. } = self.take_state() {
            self.state = match remaining {
                0 => FramerState::MessageEnd { append },
                left => FramerState::Message { append, left },
            };
        }
        (taken, FramerStep::Event(ImapFramerEvent::AppendBytes(&rest[..taken])))
    }

    fn after_message<'i>(
        &mut self,
        append: AppendState,
        text: &[u8],
        literal: Option<LiteralHead>,
    ) -> FramerStep<'i> {
        self.release_buffer();
        if append.open != OpenGroups::default() {
            let more = match parse::append_piece(text, append.open, self.utf8) {
                Ok(more) => more,
                Err(error) => return self.complete(Some(append.tag), Err(error), literal),
            };
            return match more {
                ParsedToLiteral { read, open, rest: Some(text) } if read.urls.is_empty() => {
                    self.state =
                        FramerState::LineRemainder { append: AppendState { open, ..append }, text };
                    FramerStep::GoOn
                }
                more => {
                    let piece = self.await_decision(append, more, |piece| piece);
                    FramerStep::Event(ImapFramerEvent::AppendPiece(piece))
                }
            };
        }
        if parse::without_line_end(text).iter().all(|b| *b == b' ') {
            return FramerStep::Event(ImapFramerEvent::AppendEnd { tag: append.tag });
        }
        if append.messages == append.messages_max {
            let error = ParseError::TooMany { what: "messages", max: append.messages_max };
            return self.complete(Some(append.tag), Err(error), literal);
        }
        match parse::append_next(text, self.utf8) {
            Ok(message) => {
                let append = AppendState { messages: append.messages + 1, ..append };
                let message = self.await_decision(append, message, |message| &message.piece);
                FramerStep::Event(ImapFramerEvent::AppendNext(message))
            }
            Err(error) => self.complete(Some(append.tag), Err(error), literal),
        }
    }

    fn skip_refused<'i>(&mut self, rest: &'i [u8]) -> (usize, FramerStep<'i>) {
        let FramerState::Skipping(skip) = &mut self.state else {
            return (0, FramerStep::Wait);
        };
        let (used, skipped) = skip.next(rest);
        match skipped {
            SkipProgress::More => (used, FramerStep::Wait),
            SkipProgress::All => {
                self.state = FramerState::Command;
                (used, FramerStep::GoOn)
            }
            SkipProgress::TooMuch => {
                self.state = FramerState::Closing(ImapCloseReason::RefusedTooLarge);
                (used, FramerStep::GoOn)
            }
        }
    }

    fn skip_literal(size: u64, budget: u64) -> FramerState {
        match SkipState::literal(size, budget) {
            Some(skip) => FramerState::Skipping(skip),
            None => FramerState::Closing(ImapCloseReason::RefusedTooLarge),
        }
    }
}

/// Result of a step of the framer.
enum FramerStep<'i> {
    /// Event for the session.
    Event(ImapFramerEvent<'i>),
    /// Waiting for more input or for the session's decision.
    Wait,
    /// No event yet; continue with the same input.
    GoOn,
}
