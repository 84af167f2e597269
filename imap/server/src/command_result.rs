//! Command results: tagged responses, and errors classified by cause.

use std::{borrow::Cow, io};

use mailrook_imap_proto::response::{ImapResponseCode, ResponseStatus};
use mailrook_net::{SESSION_END_TIMEOUT, SessionEndReason};
use mailrook_store_api::{StoreError, shard::CommandRefusal};
use mailrook_types::MailboxNameError;

use crate::{BackendSession, buffered_stream::BufferedStream, client_info::InputError};

/// Tagged response that ends a command.
#[derive(Debug)]
pub(crate) struct TaggedResponse {
    pub(crate) status: ResponseStatus,
    pub(crate) code: Option<ImapResponseCode>,
    pub(crate) text: Cow<'static, str>,
}

/// Error that ends a command, or the session.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The request is invalid or cannot be fulfilled.
    Refused(TaggedResponse),
    /// The store failed.
    Store(StoreError),
    /// The command has already sent its tagged response, because it then changed the transport.
    AlreadyAnswered,
    /// The connection is broken, so that no response can be sent.
    Connection(io::Error),
    /// The session cannot continue, for example as its mailbox was deleted.
    CloseSession(&'static str),
    /// The server is shutting down, or an administrator terminated the session.
    Terminated(SessionEndReason),
    /// An external back end has accepted the login and serves the rest of the session. The login
    /// has already been answered.
    Proxied(Box<dyn BackendSession>),
}

/// Result of a command.
pub(crate) type CommandResult = Result<TaggedResponse, CommandError>;

/// Message for a client whose session is being terminated.
pub fn end_reason_text(end_reason: &SessionEndReason) -> &str {
    match end_reason {
        SessionEndReason::ServerShutdown => "server shutting down, please reconnect",
        SessionEndReason::EndedByAdmin(reason) => reason.as_str(),
    }
}

/// Logs why a session terminated by an administrator is closed without a response.
pub fn log_forced_close(stream: &BufferedStream) {
    let seconds = SESSION_END_TIMEOUT.as_secs();
    if stream.is_sending() {
        tracing::info!(
            seconds,
            "closing the connection of a session terminated by an administrator: the client is not reading"
        );
    } else {
        tracing::info!(
            seconds,
            "closing the connection of a session terminated by an administrator: the running command timed out"
        );
    }
}

/// Error that closes a session after another session has deleted its selected mailbox.
pub(crate) const MAILBOX_GONE: CommandError =
    CommandError::CloseSession("the selected mailbox no longer exists");

impl TaggedResponse {
    pub(crate) fn ok(text: impl Into<Cow<'static, str>>) -> TaggedResponse {
        TaggedResponse::with(ResponseStatus::Ok, None, text)
    }

    pub(crate) fn no(text: impl Into<Cow<'static, str>>) -> TaggedResponse {
        TaggedResponse::with(ResponseStatus::No, None, text)
    }

    pub(crate) fn bad(text: impl Into<Cow<'static, str>>) -> TaggedResponse {
        TaggedResponse::with(ResponseStatus::Bad, None, text)
    }

    pub(crate) fn with_code(mut self, code: ImapResponseCode) -> TaggedResponse {
        self.code = Some(code);
        self
    }

    fn with(
        status: ResponseStatus,
        code: Option<ImapResponseCode>,
        text: impl Into<Cow<'static, str>>,
    ) -> TaggedResponse {
        TaggedResponse { status, code, text: text.into() }
    }
}

impl From<TaggedResponse> for CommandError {
    fn from(reply: TaggedResponse) -> CommandError {
        CommandError::Refused(reply)
    }
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> CommandError {
        CommandError::Store(error)
    }
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> CommandError {
        CommandError::Connection(error)
    }
}

impl From<InputError> for CommandError {
    fn from(error: InputError) -> CommandError {
        match error {
            InputError::Terminated(end_reason) => CommandError::Terminated(end_reason),
            InputError::Connection(error) => CommandError::Connection(error),
            InputError::IdleTimeout => CommandError::CloseSession("autologout: idle for too long"),
        }
    }
}

impl From<MailboxNameError> for CommandError {
    fn from(error: MailboxNameError) -> CommandError {
        TaggedResponse::no(error.to_string()).with_code(ImapResponseCode::Cannot).into()
    }
}

impl From<CommandRefusal> for CommandError {
    fn from(refusal: CommandRefusal) -> CommandError {
        CommandError::Refused(refusal_reply(&refusal))
    }
}

/// Maps a store refusal to a response with an RFC 5530 code.
fn refusal_reply(refusal: &CommandRefusal) -> TaggedResponse {
    let code = match refusal {
        CommandRefusal::NoSuchMailbox => ImapResponseCode::NonExistent,
        CommandRefusal::MailboxExists => ImapResponseCode::AlreadyExists,
        CommandRefusal::InboxIsFixed
        | CommandRefusal::BelowItself
        | CommandRefusal::MailboxHasMessages => ImapResponseCode::Cannot,
        // RFC 6154 §3
        CommandRefusal::SpecialUseTaken => ImapResponseCode::UseAttr,
        CommandRefusal::OverQuota => ImapResponseCode::OverQuota,
        CommandRefusal::Limit(_) => ImapResponseCode::Limit,
        // Response for a message that has been expunged (RFC 5530 §3).
        CommandRefusal::NoSuchMessage => ImapResponseCode::ExpungeIssued,
        CommandRefusal::TooManyAnnotations => ImapResponseCode::MetadataTooMany,
        // No IMAP command gets this refusal.
        CommandRefusal::MaildropLost => ImapResponseCode::InUse,
        CommandRefusal::NoSuchAccount
        | CommandRefusal::BodyMissing
        | CommandRefusal::StaleOperation
        | CommandRefusal::SlotNotHere(_)
        | CommandRefusal::StaleSlotMove(_)
        | CommandRefusal::AccountNotHere
        | CommandRefusal::StaleAccountMove
        | CommandRefusal::SieveDelivery(_)
        | CommandRefusal::AccountMigrating
        | CommandRefusal::StaleMigration
        | CommandRefusal::TransmissionTimeNeeded => {
            // The account may be moving, or was removed after login. Slot refusals do not apply to
            // sessions.
            return TaggedResponse::no("the mailbox is temporarily unavailable, try again later")
                .with_code(ImapResponseCode::Unavailable);
        }
    };
    TaggedResponse::no(refusal.to_string()).with_code(code)
}

/// Maps a store error to a response. An unavailable store is never reported as "no such mailbox".
pub(crate) fn store_error_reply(error: &StoreError) -> TaggedResponse {
    match error {
        StoreError::Unavailable(cause) if cause == StoreError::OVERLOADED => {
            TaggedResponse::no(StoreError::OVERLOADED).with_code(ImapResponseCode::Unavailable)
        }
        error if error.is_tier_failure() => {
            TaggedResponse::no(StoreError::COLD_TIER).with_code(ImapResponseCode::Unavailable)
        }
        StoreError::Unavailable(_) => {
            TaggedResponse::no("the mail store is temporarily unavailable, try again later")
                .with_code(ImapResponseCode::Unavailable)
        }
        StoreError::Full(_) => {
            TaggedResponse::no("the mail store is out of space, try again later")
                .with_code(ImapResponseCode::Unavailable)
        }
        StoreError::Unacceptable(_) => {
            TaggedResponse::no("request too large").with_code(ImapResponseCode::Limit)
        }
        // RFC 5530 §3
        StoreError::Damaged(_) => TaggedResponse::no(
            "the data is damaged on the server's disk; if this persists, the administrator can restore it from a backup",
        )
        .with_code(ImapResponseCode::Corruption),
        StoreError::Internal(_) => {
            TaggedResponse::no("internal error, see the server log").with_code(ImapResponseCode::ServerBug)
        }
    }
}
