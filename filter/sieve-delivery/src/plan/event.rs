//! Effects of a plan, for the mail log and the metrics.

use std::{fmt, sync::atomic::AtomicU64};

use mailrook_types::{Address, MailboxName};

use crate::SieveMetrics;

/// Effect of an action. String fields give the reason why mail was not sent.
pub(crate) enum Event {
    Kept,
    /// The message was kept, because no bounce would be sent if the redirect failed.
    KeptForLackOfBounce,
    Filed(MailboxName),
    Discarded,
    Redirected(Address),
    NotRedirected(String, String),
    /// The address has this message already, from an earlier redirect or through the same alias.
    RedirectedBefore(Address),
    /// Rejected in the SMTP dialogue, or after acceptance; the note describes the notification to
    /// the sender.
    Rejected(Option<String>),
    Replied(Address),
    NotReplied(String),
    Notified(usize),
    NotNotified(String),
}

impl Event {
    /// True if the event describes the disposition of the message itself, not of generated mail.
    pub(crate) fn disposes_of_message(&self) -> bool {
        matches!(
            self,
            Event::Kept
                | Event::KeptForLackOfBounce
                | Event::Filed(_)
                | Event::Redirected(_)
                | Event::RedirectedBefore(_)
                | Event::Rejected(_)
        )
    }

    pub(crate) fn counter<'a>(&self, metrics: &'a SieveMetrics) -> Option<&'a AtomicU64> {
        match self {
            Event::Filed(_) => Some(&metrics.filed),
            Event::Discarded => Some(&metrics.discarded),
            Event::Redirected(_) => Some(&metrics.redirects),
            Event::NotRedirected(..) => Some(&metrics.redirects_suppressed),
            Event::Rejected(_) => Some(&metrics.rejected),
            Event::Replied(_) => Some(&metrics.vacation_replies),
            Event::Notified(_) => Some(&metrics.notifications),
            Event::Kept
            | Event::KeptForLackOfBounce
            | Event::RedirectedBefore(_)
            | Event::NotReplied(_)
            | Event::NotNotified(_) => None,
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Kept => f.write_str("keep"),
            Event::KeptForLackOfBounce => f.write_str("keep (a failed redirect could not bounce)"),
            Event::Filed(mailbox) => write!(f, "fileinto {mailbox}"),
            Event::Discarded => f.write_str("discard"),
            Event::Redirected(to) => write!(f, "redirect to {to}"),
            Event::NotRedirected(to, why) => write!(f, "no redirect to {to} ({why})"),
            Event::RedirectedBefore(to) => write!(f, "no redirect to {to} (already sent)"),
            Event::Rejected(None) => f.write_str("reject"),
            Event::Rejected(Some(note)) => write!(f, "reject ({note})"),
            Event::Replied(to) => write!(f, "vacation reply to {to}"),
            Event::NotReplied(why) => write!(f, "no vacation reply ({why})"),
            Event::Notified(recipients) => write!(f, "notify {recipients} recipient(s)"),
            Event::NotNotified(why) => write!(f, "no notification ({why})"),
        }
    }
}
