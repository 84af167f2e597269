//! Email changes that train the spam filter, like the equivalent IMAP changes.

use std::collections::{HashMap, HashSet};

use mailrook_bayes::UserMailAction;
use mailrook_store_api::shard::{EmailLocation, EmailRecord, EmailUpdate, MailboxesUpdate};
use mailrook_types::{FlagUpdate, Flags, MailboxId, MessageId, SystemFlags, ThreadId, UidSet};

use crate::{account::MailAccount, index::visible_copies};

/// An email change that may classify the email as spam or ham.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TelltaleChange {
    Moved { from: EmailLocation, to: MailboxId },
    Flagged(FlagUpdate, Flags),
    Seen(ThreadId, EmailLocation),
}

impl TelltaleChange {
    /// Returns the changes in an email update that may train the spam filter.
    pub(super) fn of(email: &EmailRecord, update: &EmailUpdate) -> Vec<TelltaleChange> {
        let mut changes = Vec::new();
        if let Some(MailboxesUpdate::Change { add, remove }) = &update.mailboxes {
            let left = visible_copies(email).find(|copy| remove.contains(&copy.mailbox));
            let stays = visible_copies(email).find(|copy| !remove.contains(&copy.mailbox));
            // Leaving one of two mailboxes completes a move, or undoes a copy.
            let remaining = stays.filter(|_| add.is_empty()).map(|copy| copy.mailbox);
            for to in add.iter().copied().chain(remaining) {
                let from = left.or(stays).cloned();
                changes.extend(from.map(|from| TelltaleChange::Moved { from, to }));
            }
        }
        for (update, flags) in update.flags.iter().flatten() {
            let update = *update;
            let action = UserMailAction::Flagged { update, flags };
            if action.may_imply_label() {
                changes.push(TelltaleChange::Flagged(update, flags.clone()));
            }
            if update == FlagUpdate::Add && flags.system.contains(SystemFlags::SEEN) {
                let copy = visible_copies(email).next().cloned();
                changes.extend(copy.map(|copy| TelltaleChange::Seen(email.thread, copy)));
            }
        }
        changes
    }
}

impl MailAccount<'_> {
    /// Reports an email that was imported, or copied from another account. IMAP counts both as
    /// appended.
    pub(super) fn train_appended(&self, email: &EmailRecord) {
        for copy in &email.locations {
            self.record_action(copy, UserMailAction::Appended);
        }
    }

    /// Reports the applied changes of one call to the trainer.
    pub(super) async fn train(&self, mut changes: HashMap<MessageId, Vec<TelltaleChange>>) {
        self.train_read(&changes);
        changes.retain(|_, of_email| {
            (of_email.iter()).any(|change| !matches!(change, TelltaleChange::Seen(..)))
        });
        if self.methods.trainer.is_none() || changes.is_empty() {
            return;
        }
        // Look up the emails' current UIDs. A failure only loses this training.
        let messages = changes.keys().copied().collect();
        let Ok(Some(emails)) = self.emails(messages, false).await else {
            return;
        };
        for email in &emails {
            for change in changes.get(&email.message).into_iter().flatten() {
                self.train_changed(email, change);
            }
        }
    }

    /// Clients open a whole thread at once. A call that marks several threads is "mark all read".
    fn train_read(&self, changes: &HashMap<MessageId, Vec<TelltaleChange>>) {
        let (mut threads, mut copies) = (HashSet::new(), Vec::new());
        for change in changes.values().flatten() {
            if let TelltaleChange::Seen(thread, copy) = change {
                threads.insert(*thread);
                copies.push(copy);
            }
        }
        if threads.len() == 1 && self.guest.is_none() {
            for copy in copies {
                self.record_action(copy, UserMailAction::Read);
            }
        }
    }

    fn train_changed(&self, email: &EmailRecord, change: &TelltaleChange) {
        match change {
            TelltaleChange::Moved { from, to } => {
                let uids = &UidSet::from_range(from.uid..=from.uid);
                let from = from.mailbox;
                if let Some(copy) = visible_copies(email).find(|copy| copy.mailbox == *to) {
                    self.record_action(copy, UserMailAction::Copied { from, uids });
                }
            }
            TelltaleChange::Flagged(update, flags) => {
                let update = *update;
                if let Some(copy) = visible_copies(email).next() {
                    self.record_action(copy, UserMailAction::Flagged { update, flags });
                }
            }
            TelltaleChange::Seen(..) => {}
        }
    }

    fn record_action(&self, copy: &EmailLocation, action: UserMailAction<'_>) {
        if let Some(trainer) = &self.methods.trainer {
            let uids = UidSet::from_range(copy.uid..=copy.uid);
            trainer.record_action(self.id, copy.mailbox, &uids, action);
        }
    }
}
