//! Records of the email index: lookup by ID, threads, and the account's change history. All but the
//! first are small, and a delivery that starts a new conversation writes none of them.

use mailrook_types::{MailboxId, ModSeq};
use serde::{Deserialize, Serialize};

/// Cursor position before the first index entry of any mailbox.
const BEFORE_ALL_COPIES: (MailboxId, u32) = (MailboxId(0), 0);

/// Number of recently changed mailboxes that are tracked: enough for those that receive mail and
/// those to which the user files it.
const RECENT_MAILBOXES_MAX: usize = 8;

/// State of an account's index of emails, a part of the account's record.
///
/// For an account created before feature level 12, the index is built in two phases: first each
/// message's copies are recorded, in mailbox order; then the messages are threaded, in message
/// order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EmailIndex {
    /// Index entry after which copies still have to be recorded; `None` if all are recorded.
    pub copies_after: Option<(MailboxId, u32)>,
    /// Number of the first message without a thread.
    pub next_message: u64,
    /// MODSEQ before which the change history is unavailable.
    pub floor: ModSeq,
    /// Number of [`RemovedEmails`].
    pub history_records: u32,
    /// Mailboxes whose messages changed last, the latest first.
    pub recent: Vec<(MailboxId, ModSeq)>,
    /// MODSEQ of the last change in any other mailbox.
    pub others_changed: ModSeq,
}

impl EmailIndex {
    /// Creates an index that covers the changes after `now`.
    pub(crate) fn new(now: ModSeq) -> EmailIndex {
        EmailIndex {
            copies_after: Some(BEFORE_ALL_COPIES),
            next_message: 1,
            floor: now,
            history_records: 0,
            recent: Vec::new(),
            others_changed: now,
        }
    }

    /// True if every message's record lists its copies.
    pub(crate) fn has_all_copies(&self) -> bool {
        self.copies_after.is_none()
    }

    /// Notes that messages of a mailbox have changed.
    pub(crate) fn note_change(&mut self, mailbox: MailboxId, modseq: ModSeq) {
        let known = self.recent.iter().position(|(known, _)| *known == mailbox);
        match known {
            Some(0) => {}
            Some(at) => self.recent[..=at].rotate_right(1),
            None => {
                if self.recent.len() >= RECENT_MAILBOXES_MAX
                    && let Some((_, changed)) = self.recent.pop()
                {
                    self.others_changed = changed;
                }
                self.recent.insert(0, (mailbox, modseq));
            }
        }
        self.recent[0].1 = modseq;
    }
}

/// Record of a thread with several emails, or with a single email that did not start it. Any other
/// thread has no record, and its number is that of its only email.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ThreadRecord {
    /// Numbers of the thread's emails, in ascending order.
    pub messages: Vec<u64>,
    /// Thread keys of deleted emails. Replies to these emails still join the thread.
    pub thread_keys: Vec<u64>,
}

/// Emails that were removed from a mailbox at the same MODSEQ, and purged together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovedEmails(pub Vec<RemovedEmail>);

/// Email that was removed from a mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovedEmail {
    pub message: u64,
    /// MODSEQ at which the email was added to the account.
    pub created: u64,
    /// Number of the email's thread; zero if it had none yet.
    pub thread: u64,
}

/// Deleted mailboxes of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletedMailboxes {
    /// MODSEQ up to which deletions have been dropped from the list.
    pub floor: ModSeq,
    /// Deleted mailboxes with the MODSEQ of their deletion, ascending by MODSEQ.
    pub mailboxes: Vec<(ModSeq, MailboxId)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mailboxes_that_changed_last_are_known() {
        let mut index = EmailIndex::new(ModSeq(5));
        for (modseq, mailbox) in (6..).zip([1, 2, 1, 3, 4, 5, 6, 7, 8, 9, 2]) {
            index.note_change(MailboxId(mailbox), ModSeq(modseq));
        }
        let recent: Vec<_> = index.recent.iter().map(|(of, at)| (of.0, at.0)).collect();
        let expected = [(2, 16), (9, 15), (8, 14), (7, 13), (6, 12), (5, 11), (4, 10), (3, 9)];
        assert_eq!(recent, expected);
        assert_eq!(index.others_changed, ModSeq(8));
    }
}
