//! Events that the framer passes to the session.

use thiserror::Error;

use crate::{
    command::{AppendCommandHead, AppendMessage, AppendPiece, SecretBytes, Tag, TaggedCommand},
    error::ParseError,
};

/// Event parsed from client input.
#[derive(Debug, PartialEq, Eq)]
pub enum ImapFramerEvent<'i> {
    /// A complete command, for the session to execute.
    Command(TaggedCommand),
    /// Invalid input or a rejected command. The session responds with
    /// [`crate::writer::ImapResponseWriter::parse_error`]. During AUTHENTICATE and IDLE, whose
    /// lines are untagged, it uses that command's tag. This event also ends an APPEND in progress.
    Bad {
        /// The tag, if it could be read.
        tag: Option<Tag>,
        /// Reason why the input was rejected.
        error: ParseError,
    },
    /// The client is waiting to send a literal; the session must send a continuation request.
    Continue,
    /// Start of an APPEND. The session either calls [`super::ImapFramer::accept_message`] (and
    /// sends a continuation request for a synchronising literal), or responds with `NO` and calls
    /// [`super::ImapFramer::refuse_append`].
    Append {
        /// The command.
        head: AppendCommandHead,
        /// The first message of the APPEND.
        message: AppendMessage,
    },
    /// Data of the most recently accepted message or piece; never empty. The chunks add up to the
    /// announced size.
    AppendBytes(&'i [u8]),
    /// The message is complete and another follows. Handle like [`ImapFramerEvent::Append`].
    AppendNext(AppendMessage),
    /// The previous literal is complete and the message continues (RFC 4469). Handle like
    /// [`ImapFramerEvent::Append`].
    AppendPiece(AppendPiece),
    /// The last message is complete. The session stores all messages atomically and responds.
    AppendEnd {
        /// The command's tag.
        tag: Tag,
    },
    /// IDLE has ended.
    Done,
    /// SASL response; `None` if the client cancels (`*`).
    AuthResponse(Option<SecretBytes>),
    /// The stream is out of sync: the session sends `BYE` and closes the connection.
    Close(ImapCloseReason),
}

/// Reason why the connection has to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ImapCloseReason {
    /// The rest of a rejected command is too large to read and discard.
    #[error("rejected command is too large to discard")]
    RefusedTooLarge,
}
