//! Actions that a run asks its caller to carry out.

use std::sync::Arc;

/// Action with its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    /// Operation and its arguments.
    pub kind: ActionKind,
    /// Index in the chain of the script that caused the action, directly or by an `include`.
    pub chain_index: usize,
    /// Line of the command; 0 for the implicit keep.
    pub line: u32,
    /// Header as edited by `addheader` and `deleteheader` (RFC 5293) up to this action, with its
    /// empty line. It replaces both [`Input::prefix`](crate::Input::prefix) and the message's own
    /// header, and is followed by [`Message::body`](crate::Message::body). `None` if unedited.
    pub header: Option<Arc<[u8]>>,
}

/// Operation of an [`Action`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActionKind {
    /// `keep`, `fileinto` or the implicit keep. A mailbox name occurs at most once in an outcome.
    Store(Store),
    /// `redirect` (RFC 5228 §4.2). An address occurs at most once in an outcome.
    Redirect {
        /// Valid `local@domain`, without display name or angle brackets.
        address: String,
    },
    /// `reject` or `ereject` (RFC 5429). Never occurs with a store or a vacation, and with a
    /// redirect only if that is from another script of the chain.
    Reject {
        /// Text for the sender; may have several lines and non-ASCII characters.
        reason: String,
        /// True for `ereject`.
        extended: bool,
    },
    /// `vacation` (RFC 5230), at most once in an outcome. The caller decides if a reply is due.
    Vacation(Vacation),
    /// `notify` (RFC 5435) by `mailto:`.
    Notify(Notify),
    /// `discard`. Informational: it cancels only the implicit keep, so other actions still apply.
    Discard,
}

/// Request to store the message in a mailbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Store {
    /// Mailbox name in UTF-8, as the script gave it; `INBOX` for a keep and for any spelling of it.
    pub mailbox: String,
    /// True for an explicit or implicit keep, which goes to the recipient's default mailbox.
    pub keep: bool,
    /// Valid IMAP flags without repetitions (RFC 5232); system flags are spelled as in `\Seen`.
    pub flags: Vec<String>,
    /// `:create` (RFC 5490 §3.2).
    pub create: bool,
    /// `:specialuse` (RFC 8579 §4), such as `\Junk`: a mailbox with this attribute takes precedence
    /// over `mailbox`.
    pub special_use: Option<String>,
}

/// Arguments of `vacation` (RFC 5230 §4), with variables expanded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vacation {
    /// Text of the reply, or a MIME entity if `mime` is set.
    pub reason: String,
    /// `:mime`.
    pub mime: bool,
    /// `:subject`.
    pub subject: Option<String>,
    /// `:from`, possibly with a display name. The caller checks that the user may use it.
    pub from: Option<String>,
    /// `:addresses`.
    pub addresses: Vec<String>,
    /// `:days` or `:seconds` in seconds. The caller applies its default, minimum and maximum.
    pub period_seconds: Option<u64>,
    /// `:handle`, or else a text made of the unexpanded arguments (§4.2). May be long: hash it.
    pub handle: String,
}

/// Arguments of `notify` (RFC 5435 §3), with variables expanded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notify {
    /// The `mailto:` URI as the script gave it. The next four fields are its decoded content.
    pub method: String,
    /// Valid addresses from the URI's path and `to` fields.
    pub to: Vec<String>,
    /// Valid addresses from the URI's `cc` fields.
    pub cc: Vec<String>,
    /// Other fields of the URI, `subject` too, without those that RFC 5436 §2.7 ignores. The names
    /// are valid; the values may hold any character.
    pub headers: Vec<(String, String)>,
    /// The URI's `body` field.
    pub body: Option<String>,
    /// `:from`. The caller checks that the user may use it.
    pub from: Option<String>,
    /// `:importance`: 1 (high), 2 (normal) or 3 (low).
    pub importance: u8,
    /// `:message`.
    pub message: Option<String>,
}
