//! Inputs of a run.

use crate::{Limits, Message, Script, Tz};

/// Script in a chain.
///
/// As in Pigeonhole, the next script runs only if this one leaves a keep, explicit or implicit,
/// and only the last script's keep is carried out. Other actions and header edits accumulate.
#[derive(Clone, Copy, Debug)]
pub struct ChainEntry<'a> {
    /// Name for errors and the trace.
    pub name: &'a str,
    /// Compiled script.
    pub script: &'a Script,
    /// Runs the next script even if this one cancels the implicit keep, which then stays
    /// cancelled. For scripts generated from settings that act together with the user's own.
    /// If a later one of the joined scripts discards or rejects the message and stores no copy,
    /// this script's `redirect` and `vacation` are withdrawn.
    pub joins_next: bool,
}

impl<'a> ChainEntry<'a> {
    /// Creates an entry with `joins_next` off.
    pub fn new(name: &'a str, script: &'a Script) -> Self {
        Self { name, script, joins_next: false }
    }
}

/// Message and context of one delivery to one recipient.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    /// Message, which all recipients can share.
    pub message: &'a Message<'a>,
    /// Complete header fields that delivery prepends for this recipient, such as `Return-Path`
    /// and `Received`. Scripts see them as the start of the message.
    pub prefix: &'a [u8],
    /// SMTP envelope.
    pub envelope: Envelope<'a>,
    /// Time, spam score and the like.
    pub environment: Environment<'a>,
    /// Limits on actions and work.
    pub limits: Limits,
    /// Fills [`Outcome::trace`](crate::Outcome::trace).
    pub trace: bool,
}

impl<'a> Input<'a> {
    /// Creates an input without prefix or trace, with the default environment and limits.
    pub fn new(message: &'a Message<'a>, envelope: Envelope<'a>, now: i64) -> Self {
        Self {
            message,
            prefix: &[],
            envelope,
            environment: Environment { now, ..Environment::default() },
            limits: Limits::default(),
            trace: false,
        }
    }
}

/// SMTP envelope; addresses have no angle brackets.
#[derive(Clone, Copy, Debug, Default)]
pub struct Envelope<'a> {
    /// Sender; empty for the null sender.
    pub from: &'a str,
    /// Recipient that `envelope "to"` tests: the `RCPT TO` that led here, with its subaddress.
    pub to: &'a str,
    /// Further recipients of the transaction that led to the same account; `envelope "to"` tests
    /// them too.
    pub other_to: &'a [String],
    /// Authenticated submitter, for `envelope "auth"`.
    pub auth: Option<&'a str>,
}

/// Delivery context that is not part of the message.
#[derive(Clone, Copy, Debug)]
pub struct Environment<'a> {
    /// Seconds since the Unix epoch.
    pub now: i64,
    /// Local time zone (RFC 5260 §4.1); UTC by default.
    pub zone: &'a Tz,
    /// Spam likelihood from 0 to 100 (RFC 5235); `None` if the message was not tested.
    pub spam_percent: Option<u8>,
    /// Characters that each separate user from detail (RFC 5233); `+` by default.
    pub subaddress_separators: &'a str,
    /// Local part of the recipient's account or alias. A separator within it starts no detail.
    pub recipient_user: &'a str,
    /// Items of RFC 5183 §4.1, such as `domain`, `host` and `remote-ip`. The items `name`,
    /// `version`, `location` and `phase` have defaults.
    pub items: &'a [(&'a str, &'a str)],
}

impl Default for Environment<'_> {
    fn default() -> Self {
        static UTC: Tz = Tz::UTC;
        Self {
            now: 0,
            zone: &UTC,
            spam_percent: None,
            subaddress_separators: "+",
            recipient_user: "",
            items: &[],
        }
    }
}
