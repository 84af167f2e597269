//! Verdict of a filter on a message, with instructions for its delivery.

use std::collections::BTreeMap;

use bytes::Bytes;
use mailrook_mailauth::AuthenticationResults;
use mailrook_smtp_proto::SmtpReply;
use mailrook_types::{AccountId, ReversePath};

use crate::RecipientChange;

/// Verdict of the filter on a message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "never stored; a box would cost an allocation per message"
)]
pub enum MessageVerdict {
    /// Deliver the message with these instructions.
    Deliver(DeliveryInstructions),
    /// Defer (4yz) or reject (5yz) the message for all recipients.
    Refuse(SmtpReply),
    /// Accept the message and silently discard it. Contains the filter's name, for the trace.
    Discard(String),
}

/// Instructions for the delivery of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryInstructions {
    /// Header fields to insert after this server's Return-Path and Received, as complete lines with
    /// `<CR><LF>`.
    pub header_fields: Vec<u8>,
    /// Replacements of `header_fields` for individual accounts. No other recipient may see them.
    pub account_fields: BTreeMap<AccountId, Vec<u8>>,
    /// Accounts that get the message in their Junk mailbox.
    pub junk_accounts: Vec<AccountId>,
    /// True to file the message into Junk for all accounts, including added recipients.
    pub is_junk_for_all: bool,
    /// Names and reasons of the hooks that quarantined the message. If set, all copies are held.
    pub quarantine: Option<Box<str>>,
    /// Set if the message must not be forwarded to a remote host. Such copies are held; if there
    /// are no others, the client gets this rejection instead.
    pub forwarding_refusal: Option<SmtpReply>,
    /// True if the client has already accepted the message for this site, and would bounce it to a
    /// possibly forged sender after a rejection.
    pub is_accepted_upstream: bool,
    /// True if the client's entry vouches for the envelope sender, also towards access rules.
    pub is_sender_vouched: bool,
    /// Changes of the recipients, in order.
    pub recipient_changes: Vec<RecipientChange>,
    /// Names of the filters that removed recipients, for the trace.
    pub removed_by: Vec<String>,
    /// Replacement envelope sender.
    pub reverse_path: Option<ReversePath>,
    /// Replacement message content. Duplicate detection still uses the content as received.
    pub replacement: Option<Bytes>,
    /// True to suppress bounces, because the message is spam, whose sender is probably forged.
    pub suppress_reports: bool,
    /// Spam score as a percentage of the spam threshold, from 0 to 100; `None` if not scored.
    pub spam_percent: Option<u8>,
    /// Authentication results for the sender.
    pub authentication: SenderAuthentication,
}

/// Authentication status of a message's origin. Limits what this server may vouch for when it
/// forwards the message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SenderAuthentication {
    /// No filter has checked the message.
    #[default]
    NotChecked,
    /// The client is trusted to use any sender.
    Trusted,
    /// The authentication checks could not be run.
    Unavailable,
    /// Results of SPF, DKIM, DMARC and ARC.
    Checked(Box<AuthenticationResults>),
}
