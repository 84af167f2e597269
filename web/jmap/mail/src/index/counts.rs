//! Email and thread counts of a mailbox (RFC 8621 §2).

use std::collections::HashMap;

use mailrook_types::{MailboxId, SystemFlags, ThreadId};
use rustc_hash::{FxHashMap, FxHashSet};

use super::AccountIndex;

/// Email and thread counts of one mailbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MailboxCounts {
    pub(crate) emails: u64,
    pub(crate) unread_emails: u64,
    pub(crate) threads: u64,
    pub(crate) unread_threads: u64,
}

/// Records where a thread has unread emails: in the trash, or in other mailboxes.
#[derive(Clone, Copy, Default)]
struct UnreadPlaces {
    in_trash: bool,
    elsewhere: bool,
}

impl AccountIndex {
    /// Computes the email and thread counts of every non-empty mailbox.
    ///
    /// A thread is unread if any of its emails is, in any mailbox. The trash is counted separately,
    /// because clients do not mix its emails with those of other mailboxes in a thread.
    pub(crate) fn count(&self, trash: Option<MailboxId>) -> HashMap<MailboxId, MailboxCounts> {
        let is_unread = |system: SystemFlags| {
            !system.contains(SystemFlags::SEEN) && !system.contains(SystemFlags::DRAFT)
        };
        let is_trash = |mailbox: &MailboxId| Some(*mailbox) == trash;
        let mut unread: FxHashMap<ThreadId, UnreadPlaces> = FxHashMap::default();
        for row in self.by_received().filter(|row| is_unread(row.system)) {
            let mailboxes = self.mailboxes(row);
            let places = unread.entry(row.thread).or_default();
            places.in_trash |= mailboxes.iter().any(is_trash);
            places.elsewhere |= !mailboxes.iter().all(is_trash);
        }
        let mut counts: FxHashMap<MailboxId, MailboxCounts> = FxHashMap::default();
        let mut seen: FxHashSet<(MailboxId, ThreadId)> = FxHashSet::default();
        seen.reserve(self.by_received().len());
        for row in self.by_received() {
            for mailbox in self.mailboxes(row) {
                let count = counts.entry(*mailbox).or_default();
                count.emails += 1;
                count.unread_emails += u64::from(is_unread(row.system));
                if !seen.insert((*mailbox, row.thread)) {
                    continue;
                }
                count.threads += 1;
                let places = unread.get(&row.thread).copied().unwrap_or_default();
                let is_thread_unread = match is_trash(mailbox) {
                    true => places.in_trash,
                    false => places.elsewhere,
                };
                count.unread_threads += u64::from(is_thread_unread);
            }
        }
        counts.into_iter().collect()
    }
}
