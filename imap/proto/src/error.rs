//! Errors of the command parser, and the responses to them.

use thiserror::Error;

use crate::response::{ImapResponseCode, ResponseStatus};

/// Reason why client input is not a valid command. The text is shown to the user and contains no
/// byte offsets.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ParseError {
    /// The line does not start with a tag.
    #[error("expected a tag of at most 128 bytes, a space and a command name")]
    NoTag,
    /// The command is not supported.
    #[error("unknown command")]
    UnknownCommand,
    /// The input does not match the grammar; the string names what was expected.
    #[error("expected {0}")]
    Expected(&'static str),
    /// Extra input follows a complete command.
    #[error("too many arguments")]
    TrailingArguments,
    /// An argument has an unknown value; the string names the kind of argument.
    #[error("unknown {0}")]
    Unknown(&'static str),
    /// Invalid combination of arguments.
    #[error("{0}")]
    Combination(&'static str),
    /// A number that is zero or too large.
    #[error("the {0} is out of range")]
    OutOfRange(&'static str),
    /// A day, time or zone that does not exist.
    #[error("invalid date or time")]
    NoSuchDate,
    /// An argument is not valid base64.
    #[error("invalid base64")]
    BadBase64,
    /// Search keys that are nested too deeply.
    #[error("search keys are nested more than {0} deep")]
    TooDeep(usize),
    /// The command has too many elements of one kind.
    #[error("more than {max} {what} in one command")]
    TooMany {
        /// Name of the elements that exceed the limit.
        what: &'static str,
        /// Maximum number.
        max: usize,
    },
    /// The text of a command, without its literals, is too long.
    #[error("the command line is longer than {0} bytes")]
    LineTooLong(usize),
    /// A non-message literal is too large, either by itself or together with the command's other
    /// literals.
    #[error("literal exceeds the limit of {0} bytes")]
    LiteralTooLarge(usize),
    /// A mailbox name that is not valid modified UTF-7, or not UTF-8 after IMAP4rev2 was enabled.
    #[error("the mailbox name is not valid modified UTF-7 or UTF-8")]
    MailboxEncoding,
    /// A string that must be text, but is not UTF-8.
    #[error("invalid UTF-8 in string")]
    NotUtf8,
    /// A NUL in a string.
    #[error("NUL byte in string")]
    Nul,
    /// SEARCH in an unknown charset.
    #[error("unsupported charset")]
    BadCharset,
    /// Error in a SEARCH with the `SAVE` option. The saved result becomes empty.
    #[error("{0}")]
    SearchNotSaved(Box<ParseError>),
    /// A keyword that cannot be stored.
    #[error("{0}")]
    BadKeyword(String),
    /// CREATE with an unsupported special-use attribute (RFC 6154 §3).
    #[error("unsupported special-use attribute")]
    UnsupportedSpecialUse,
    /// COMPRESS with an unknown mechanism (RFC 4978 §3).
    #[error("only DEFLATE is supported")]
    UnsupportedCompression,
    /// NOTIFY for an unknown event (RFC 5465 §3.1).
    #[error("unsupported NOTIFY event")]
    BadEvent,
    /// NOTIFY for too many mailboxes.
    #[error("too many mailboxes to watch")]
    NotificationOverflow,
}

/// Kind of a parse error, which determines the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseErrorKind {
    /// The client violates the grammar: `BAD`.
    Protocol,
    /// The command is syntactically valid but cannot be executed: `NO`.
    Request,
}

impl ParseError {
    /// Kind of the error.
    pub fn kind(&self) -> ParseErrorKind {
        match self {
            ParseError::SearchNotSaved(error) => error.kind(),
            ParseError::TooDeep(_)
            | ParseError::TooMany { .. }
            | ParseError::LineTooLong(_)
            | ParseError::LiteralTooLarge(_)
            | ParseError::MailboxEncoding
            | ParseError::BadCharset
            | ParseError::BadKeyword(_)
            | ParseError::UnsupportedSpecialUse
            | ParseError::UnsupportedCompression
            | ParseError::BadEvent
            | ParseError::NotificationOverflow => ParseErrorKind::Request,
            _ => ParseErrorKind::Protocol,
        }
    }

    /// Status of the response: `NO` or `BAD`.
    pub fn response_status(&self) -> ResponseStatus {
        match self.kind() {
            ParseErrorKind::Protocol => ResponseStatus::Bad,
            ParseErrorKind::Request => ResponseStatus::No,
        }
    }

    /// Response code for the error, if there is one.
    pub fn response_code(&self) -> Option<ImapResponseCode> {
        match self {
            ParseError::SearchNotSaved(error) => error.response_code(),
            ParseError::TooDeep(_) | ParseError::TooMany { .. } | ParseError::BadKeyword(_) => {
                Some(ImapResponseCode::Limit)
            }
            // RFC 7888 §4 defines TOOBIG for literals; other limits use LIMIT from RFC 5530.
            ParseError::LineTooLong(_) => Some(ImapResponseCode::Limit),
            ParseError::LiteralTooLarge(_) => Some(ImapResponseCode::TooBig),
            ParseError::MailboxEncoding => Some(ImapResponseCode::Cannot),
            ParseError::BadCharset => Some(ImapResponseCode::BadCharset),
            ParseError::UnsupportedSpecialUse => Some(ImapResponseCode::UseAttr),
            ParseError::BadEvent => Some(ImapResponseCode::BadEvent),
            ParseError::NotificationOverflow => Some(ImapResponseCode::NotificationOverflow),
            _ => None,
        }
    }
}
