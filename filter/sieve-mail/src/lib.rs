//! Mail that Sieve actions generate, and the rules for when it must not be sent.
//!
//! | action | decision and message |
//! |---|---|
//! | `vacation`, and the vacation setting | [`check_vacation`], [`vacation_key`], [`vacation_period`], [`vacation_reply`] |
//! | `notify` | [`notification`] |
//! | `redirect` | [`is_redirect_loop`], after [`split_delivery_fields`] |
//! | `reject`, `ereject` | [`reject_reply_text`] in the SMTP dialogue, [`reject_notice`] after it |
//! | a script that failed | [`ScriptFailure::notice`] |
//!
//! Delivery and the dry run both use these, so they cannot disagree. Text from a script or a
//! message never becomes header syntax. The same [`Trigger`] always gives the same octets.
//!
//! *Architecture Invariant:* this crate has no I/O, clock or randomness, and remembers nothing. The
//! caller tracks which senders have received a reply, and signs and queues the mail.

mod delivery_fields;
mod failure;
mod notify;
mod redirect;
mod reject;
mod suppression;
#[cfg(test)]
mod tests;
mod trigger;
mod vacation;
mod writer;

pub use delivery_fields::{SPAM_FLAG, delivery_prefix, split_delivery_fields, without_spam_status};
pub use failure::{ScriptFailure, Setting};
pub use notify::notification;
pub use redirect::{MARK_FIELD, is_from_any, is_redirect_loop};
pub use reject::{reject_notice, reject_reply_text};
pub use suppression::Suppression;
pub use trigger::{SenderTrust, Trigger, header_recipients, parse_mailbox};
pub use vacation::{
    check_vacation, vacation_key, vacation_mime_reason, vacation_period, vacation_reply,
};
pub use writer::GeneratedMail;
