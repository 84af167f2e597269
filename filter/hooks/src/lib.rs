//! Filters in an SMTP session. [`smtp_filter`] is the interface between the server and its filter.
//!
//! Hooks are external mail filters that speak the milter protocol (Sendmail, Postfix) or rspamd's HTTP protocol.
//!
//! [`Hooks`] holds them in their order. A [`HookSession`] passes one SMTP connection through all of them: `MAIL`, each
//! `RCPT` and the whole message. It returns a rejection or a [`CombinedVerdict`]. Each hook sees the message as the
//! previous ones have changed it.
//!
//! - `milter` implements the milter protocol: `session` is the state machine without I/O, and `connection` does the
//!   I/O.
//! - `rspamd` sends HTTP requests, and `rspamd_reply` parses the replies. [`RspamdController`] trains rspamd.
//! - `participant` holds one hook's state in an SMTP session, and enforces its timeout.
//! - `circuit_breaker` skips hooks that do not respond.
//! - `message` splits a message into fields and body, and applies changes.
//!
//! Hooks see only clients that send mail: a milter is contacted at `MAIL`, and receives the
//! connection and HELO events then. All replies are bounded in number, size and time.
//! [`mailrook_config::HookFailureConfig`] determines what happens to mail when a hook fails.
//!
//! *Architecture Invariant:* this crate knows neither the SMTP server nor the built-in filter. It does
//! not deliver, and does not know where mail goes.

mod address;
mod circuit_breaker;
mod envelope;
mod error;
mod hooks;
mod message;
mod milter;
mod participant;
mod reply;
mod rspamd;
mod setup_error;
pub mod smtp_filter;
mod verdict;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use envelope::{HookClientInfo, HookTlsInfo, MailFrom, RcptTo};
pub use hooks::{HookSession, HookStatus, Hooks};
pub use rspamd::RspamdController;
pub use setup_error::HookSetupError;
pub use verdict::{CombinedChanges, CombinedVerdict, HookNote, RecipientChange};

/// Entry points for `mailrook-fuzz`: replies of milters and rspamd.
#[doc(hidden)]
pub mod fuzzing {
    use crate::milter::HookChanges;
    pub use crate::{
        message::EditableMessage,
        milter::{MilterSession, MilterStep, MilterVerdict},
        rspamd::{HookVerdict, parse_reply},
    };

    /// Applies a hook's changes to a message.
    pub fn apply(mut message: EditableMessage, changed: HookChanges) -> EditableMessage {
        changed.edits.into_iter().for_each(|edit| message.apply(edit));
        message
    }
}
