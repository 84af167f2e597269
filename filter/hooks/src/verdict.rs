//! Combined verdict of all hooks on a message.

use bytes::Bytes;
use mailrook_smtp_proto::{NotifyParameter, SmtpReply};
use mailrook_types::{Address, ReversePath};

use crate::RcptTo;

/// Verdict of all hooks on a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CombinedVerdict {
    /// Accept, with changes if there are any.
    Pass(CombinedChanges),
    /// Defer (4yz) or reject (5yz).
    Refuse(SmtpReply),
    /// Accept and drop, as the named hook requests.
    Discard(String),
}

/// Changes by all hooks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CombinedChanges {
    /// Changed message.
    pub octets: Option<Bytes>,
    /// A hook classified the message as spam.
    pub junk: bool,
    /// Hooks that quarantined the message, with their reasons.
    pub quarantined_by: Vec<HookNote>,
    /// Changes of recipients, in order.
    pub recipients: Vec<RecipientChange>,
    /// Names of the hooks that removed recipients.
    pub removed_by: Vec<String>,
    /// Changed sender.
    pub reverse_path: Option<ReversePath>,
    /// Notes from hooks, for a header field or the log.
    pub notes: Vec<HookNote>,
}

/// Change of the recipients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecipientChange {
    /// Adds a recipient, under the same rules as at RCPT.
    Add {
        /// Address.
        address: Address,
        /// DSN `NOTIFY` parameter for this recipient.
        notify: Option<NotifyParameter>,
    },
    /// Removes a recipient.
    Remove(Address),
}

impl RecipientChange {
    /// Applies the change to the recipient list that later hooks see.
    pub(crate) fn apply(&self, recipients: &mut Vec<RcptTo>) {
        match self {
            RecipientChange::Add { address, .. } => {
                recipients.push(RcptTo { address: address.clone(), parameters: Vec::new() })
            }
            RecipientChange::Remove(address) => {
                let address = address.to_lowercase();
                recipients.retain(|recipient| recipient.address.to_lowercase() != address);
            }
        }
    }
}

/// Note from a hook, or the reason why it failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookNote {
    /// Name of the hook.
    pub hook: String,
    /// Text on one line, in printable ASCII unless it is the reason for a quarantine.
    pub text: String,
    /// The hook failed, and the mail was accepted without it.
    pub failed: bool,
}

/// Maximum note length: about a dozen rspamd symbols with their scores.
const NOTE_CHARS_MAX: usize = 400;

impl HookNote {
    /// Keeps the letters of all scripts, because the reason goes into no header.
    pub(crate) fn of_quarantine(hook: &str, reason: &str) -> HookNote {
        let is_shown = |c: char| c.is_alphanumeric() || matches!(c, ' '..='~');
        let reason = &reason[..reason.floor_char_boundary(NOTE_CHARS_MAX)];
        HookNote {
            hook: hook.to_owned(),
            text: reason.replace(|c: char| !is_shown(c), "?"),
            failed: false,
        }
    }

    pub(crate) fn new(hook: &str, text: &str, failed: bool) -> HookNote {
        let printable = |c| if matches!(c, ' '..='~') { c } else { '?' };
        HookNote {
            hook: hook.to_owned(),
            text: text.chars().take(NOTE_CHARS_MAX).map(printable).collect(),
            failed,
        }
    }
}
