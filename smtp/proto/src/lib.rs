//! SMTP (RFC 5321), submission (RFC 6409) and LMTP (RFC 2033) as state machines: the server side of a session, and the
//! client side ([`client`]).
//!
//! Bytes from the client go into [`SmtpSession::step`], which returns the next [`SmtpSessionEvent`]; replies collect in
//! [`SmtpSession::output`]. The driver answers an event that needs a decision (does this recipient exist? is the
//! message stored?) with [`SmtpSession::accept`], [`SmtpSession::reject`] or a similar method before the next step. So
//! any session can be driven from a byte slice, and the tests here are conversations.
//!
//! Strict rules, with their reasons:
//! - only `<CR><LF>.<CR><LF>` ends DATA, and a bare CR or LF never gets through (SMTP smuggling);
//! - commands end in `<CR><LF>`; one with a bare LF, a bare CR or a control character is refused unread;
//! - what a client sent together with `STARTTLS_SERVICES` is never read (CVE-2011-0411), the connection ends;
//! - an address is parsed once and never interpreted beyond RFC 5321: source routes are dropped, `%` and `!` mean
//!   nothing, so that no spelling of a recipient leads elsewhere.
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
