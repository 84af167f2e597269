//! SMTP (RFC 5321), submission (RFC 6409) and LMTP (RFC 2033) as state machines: the server side of a session, and the
//! client side ([`client`]).
//!
//! Bytes from the client go into [`SmtpSession::step`], which returns the next
//! [`SmtpSessionEvent`]; replies accumulate in [`SmtpSession::output`]. If an event needs a
//! decision (such as whether a recipient exists or a message was stored), the driver calls
//! [`SmtpSession::accept`], [`SmtpSession::reject`] or a similar method before the next step. A
//! session can therefore be driven from a byte slice, and the tests are scripted conversations.
//!
//! The server session enforces these rules:
//! - only `<CR><LF>.<CR><LF>` ends DATA, and a bare CR or LF never gets through (SMTP smuggling);
//! - commands must end in `<CR><LF>`; a line with a bare LF, a bare CR or a control character is
//!   rejected without being parsed;
//! - input pipelined after `STARTTLS` is never processed, and ends the connection (CVE-2011-0411);
//! - an address is parsed once and never interpreted beyond RFC 5321: source routes are dropped,
//!   and `%` and `!` have no special meaning, so address syntax cannot be used to relay mail.
//!
//! *Architecture Invariant:* this crate knows no sockets, clock, directory or store. It knows which commands are valid
//! in which state; its driver decides who may send what to whom.

pub mod client;
mod command;
mod config;
#[cfg(test)]
mod conversation;
mod data;
pub mod limits;
mod line;
mod reply;
#[cfg(test)]
mod second_parser;
mod session;

pub use command::xtext::encode_xtext;
pub use command::{
    BodyType, ForwardPath, HelloName, HelloVerb, MailCommand, NotifyParameter, OriginalRecipient,
    RcptCommand, RetParameter,
};
pub use config::{BareNewlinePolicy, SmtpServiceKind, SmtpSessionConfig};
pub use reply::{EnhancedCode, ReplyCode, SmtpReply};
pub use session::{
    MessageRefusal, RefusedCommand, SecretAuthData, SmtpCloseReason, SmtpSession, SmtpSessionEvent,
    SmtpSessionStep, SmtpSessionWait,
};
